//! Adds the objects to a request to which its runs refer by name, and which are stored in the
//! cluster.
//!
//! They are added before the runs are created. Each run therefore keeps its copy, even if a stored
//! object changes later.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tenon_engine::resolved::Reference;
use tenon_engine::{Submission, Time};
use tenon_steps::{RESOLVER, visit_native_params};
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::connection;
use tenon_tekton::external_secret::{self, ExternalSecret};
use tenon_tekton::k8s::Secret;
use tenon_tekton::load::{Bundle, Document, Node, Source, Value, parse_values};
use tenon_tekton::object::Object;
use tenon_tekton::pod::NATIVE_IMAGE;
use tenon_tekton::references;
use tenon_tekton::signed::checksum;
use tenon_tekton::substitute::can_expand_to;

use super::complete::collect_materials;
use super::documents::{check_within, load_within};
use super::error::Result;
use super::native::find_native_secrets;
use super::resolved::{FetchedReference, FetchedReferencesByKey, first_document};
use super::workspaces::{CONFIG_MAP, SECRET};
use super::{PreparedRun, RunRequest, check_diagnostics};

/// The number of operations for each known document when a stored object is added.
const SEARCH_OPERATIONS: usize = 16;
/// The number of operations for a call of [`can_expand_to`], apart from reading the variables.
const MATCH_OPERATIONS: usize = 256;

/// Access to the objects that are stored in the cluster, such as Tasks and Secrets, in all
/// namespaces.
pub trait StoredObjects {
    /// Returns the YAML text of a stored object. `None` if it does not exist.
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source>;

    /// Returns the names of all stored objects of a kind in a namespace.
    fn names(&mut self, namespace: &str, kind: &str) -> Vec<String>;
}

/// The kind and the name of an object to which a document refers. The name can contain variables.
type ObjectName = (&'static str, String);

/// Adds the stored objects that the request itself names: the Pipeline or Task to run, and the
/// Secrets and ConfigMaps for its workspaces.
pub(super) fn add_named(
    request: &RunRequest,
    namespace: &str,
    bundle: &mut Bundle,
    shelf: &mut dyn StoredObjects,
) -> Result<()> {
    let named = [("Pipeline", &request.pipeline), ("Task", &request.task)];
    let named = named.into_iter().filter_map(|(kind, name)| Some((kind, name.clone()?)));
    let sources = request.workspaces.iter().filter_map(|(_, source)| {
        let secret = source.strip_prefix(SECRET).map(|name| ("Secret", name.to_owned()));
        secret.or_else(|| Some(("ConfigMap", source.strip_prefix(CONFIG_MAP)?.to_owned())))
    });
    add_objects(request, namespace, bundle, shelf, named.chain(sources).collect())
}

/// Adds all stored objects that the documents and the fetched objects reference, directly or
/// transitively.
pub(super) fn add_referred(
    request: &RunRequest,
    answers: &FetchedReferencesByKey,
    namespace: &str,
    bundle: &mut Bundle,
    shelf: &mut dyn StoredObjects,
) -> Result<()> {
    let mut references = Vec::new();
    // Runs without a service account use this one.
    collect_account(&request.flags.defaults.default_service_account, &mut references);
    bundle.documents.iter().for_each(|document| collect_references(document, &mut references));
    let budget = Budget::new();
    for (found, text) in answers.values().filter_map(|it| Some((it, it.text.as_ref().ok()?))) {
        let text = first_document(text).into();
        let source = Source { name: found.what.clone(), text };
        let input = load_within(&[source], &request.flags, &budget)?;
        input
            .bundle
            .documents
            .iter()
            .for_each(|document| collect_references(document, &mut references));
    }
    add_objects(request, namespace, bundle, shelf, references)
}

fn add_objects(
    request: &RunRequest,
    namespace: &str,
    bundle: &mut Bundle,
    shelf: &mut dyn StoredObjects,
    mut references: Vec<ObjectName>,
) -> Result<()> {
    let mut seen = BTreeSet::new();
    let mut secrets = Vec::new();
    let mut names_by_kind = BTreeMap::new();
    let budget = Budget::new();
    while let Some((kind, name)) = references.pop() {
        let known = bundle.find(kind, &name);
        if known.is_some_and(|it| !is_placeholder(it)) || !seen.insert((kind, name.clone())) {
            continue;
        }
        if kind == "Secret" && connection::account_name(&name).is_none() {
            secrets.push(name.clone());
        }
        if name.contains("$(") {
            // The value of the variable may only be known after some tasks have ended. Add all
            // objects whose names are possible.
            let names = names_by_kind.entry(kind).or_insert_with(|| shelf.names(namespace, kind));
            charge_matches(&name, names.len(), &budget)?;
            let possible = names.iter().filter(|stored| can_expand_to(&name, stored));
            references.extend(possible.map(|stored| (kind, stored.clone())));
            continue;
        }
        budget.charge_operations(SEARCH_OPERATIONS * bundle.documents.len())?;
        let Some(source) = shelf.get(namespace, kind, &name) else { continue };
        let input = check_within(&[source], &request.flags, &budget)?;
        check_diagnostics(&input)?;
        for document in input.bundle.documents {
            collect_references(&document, &mut references);
            insert_stored(bundle, document);
        }
    }
    secrets.retain(|name| bundle.find("Secret", name).is_none());
    add_external_secrets(request, namespace, bundle, shelf, &secrets, &budget)
}

/// Charges the comparison of a name that may contain variables with `count` other names.
pub(super) fn charge_matches(
    name: &str,
    count: usize,
    budget: &Budget,
) -> std::result::Result<(), Exceeded> {
    budget.charge_operations((MATCH_OPERATIONS + 8 * name.len()).saturating_mul(count))
}

/// Returns whether a document is the placeholder Secret of an ExternalSecret.
fn is_placeholder(document: &Document) -> bool {
    matches!(&document.object, Object::Secret(it) if ExternalSecret::from_placeholder(it).is_some())
}

/// Adds a stored object to the documents of a request. An existing document takes precedence,
/// except that a Secret with values replaces an ExternalSecret with the same name.
fn insert_stored(bundle: &mut Bundle, stored: Document) {
    let has_values = matches!(&stored.object,
        Object::Secret(it) if !it.data.is_empty() || !it.string_data.is_empty());
    let is_replaced =
        |it: &&mut Document| has_values && it.name() == stored.name() && is_placeholder(it);
    match bundle.documents.iter_mut().find(is_replaced) {
        Some(placeholder) => *placeholder = stored,
        None => drop(bundle.insert(stored)),
    }
}

/// Adds the stored ExternalSecrets that provide the `missing` Secrets. All ExternalSecrets of the
/// namespace are read, because the name of the Secret can differ from that of its ExternalSecret.
fn add_external_secrets(
    request: &RunRequest,
    namespace: &str,
    bundle: &mut Bundle,
    shelf: &mut dyn StoredObjects,
    missing: &[String],
    budget: &Budget,
) -> Result<()> {
    if missing.is_empty() {
        return Ok(());
    }
    let names = shelf.names(namespace, external_secret::KIND);
    for wanted in missing {
        charge_matches(wanted, names.len(), budget)?;
    }
    for name in names {
        let Some(source) = shelf.get(namespace, external_secret::KIND, &name) else { continue };
        for document in load_within(&[source], &request.flags, budget)?.bundle.documents {
            if missing.iter().any(|wanted| can_expand_to(wanted, document.name())) {
                // An existing document takes precedence.
                let _ = bundle.insert(document);
            }
        }
    }
    Ok(())
}

/// Finds the object for a reference that uses Tekton's resolver `cluster`. This resolver reads
/// objects that are stored in the same cluster. `own` is the namespace of the run.
pub(super) fn resolve_cluster_reference(
    reference: &Reference,
    own: &str,
    shelf: &mut dyn StoredObjects,
) -> Option<FetchedReference> {
    if reference.resolver != "cluster" || reference.open_variable().is_some() {
        return None;
    }
    let param = |name: &str| {
        let param = reference.params.iter().find(|param| param.name == name);
        param.and_then(|param| param.value.as_str()).filter(|value| !value.is_empty())
    };
    let (kind, name) = (reference.kind, param("name")?);
    let namespace = param("namespace").unwrap_or(if own.is_empty() { "default" } else { own });
    let singular = kind.to_lowercase();
    let missing = || {
        let message = format!("{singular}s.tekton.dev {name:?} not found");
        if namespace == own || own.is_empty() {
            return message;
        }
        format!(
            "{message}, or this run may not read the namespace {namespace}; that needs a token for \
             it, or `tenon listeners allow --tasks-from`"
        )
    };
    let text = shelf.get(namespace, kind, name).map(|found| found.text.to_string());
    let text = text.ok_or_else(missing);
    let path = format!("/apis/tekton.dev/v1/namespaces/{namespace}/{singular}/{name}");
    let source = text.as_ref().map_or_else(|_| json!({"uri": path}), |it| ref_source(&path, it));
    Some(FetchedReference {
        what: format!("cluster: {kind} {namespace}/{name}"),
        text,
        source,
        start: Time::default(),
        duration_ms: 0,
    })
}

/// Returns the origin of a stored object for Tekton's provenance data, with its UID and checksum.
fn ref_source(path: &str, text: &str) -> serde_json::Value {
    let object = parse_values(text).and_then(|objects| objects.into_iter().next());
    let uid = object.as_ref().and_then(|it| it.get("metadata")?.get("uid")?.as_str());
    let mut source = json!({"uri": format!("{path}@{}", uid.unwrap_or_default())});
    if let Some(Ok(checksum)) = object.as_ref().map(checksum) {
        let digest = hex::encode(checksum);
        source["digest"] = json!({"sha256": digest});
    }
    source
}

impl PreparedRun {
    /// Returns whether the run has this Secret, and can select it with some values of its params.
    /// The credentials that the step `git-clone` gets for the run's own repository do not count.
    pub fn can_select_secret(&self, name: &str) -> bool {
        let PreparedRun { submission, materials } = self;
        if !materials.secrets.contains_key(name) {
            return false;
        }
        let Some((root, references)) = parse_references(submission) else { return true };
        submission.to_resolve
            || has_remote_reference(&root)
            || references.iter().any(|(kind, text)| *kind == "Secret" && can_expand_to(text, name))
    }
}

/// Parses the documents of a submission, and returns them with the objects that they refer to.
fn parse_references(submission: &Submission) -> Option<(Node, Vec<ObjectName>)> {
    let actions = submission.step_actions.values();
    let actions: Vec<_> = actions.filter(|action| action.spec.image != NATIVE_IMAGE).collect();
    let objects = json!([
        submission.run,
        submission.tasks,
        submission.pipelines,
        submission.service_accounts,
        actions,
    ]);
    let root = parse_values(&objects.to_string())?.pop()?;
    let mut references = Vec::new();
    collect_from_node(&root, &mut references);
    visit_native_params(&root, &mut |_, param, value| {
        let secret = value.as_str().filter(|_| param == "secret");
        references.extend(secret.map(|secret| ("Secret", secret.to_owned())));
    });
    Some((root, references))
}

/// Reads the stored Secrets that a submission refers to, and those with the names `more`.
pub fn read_stored_secrets(
    submission: &Submission,
    more: Vec<String>,
    shelf: &mut dyn StoredObjects,
) -> Result<BTreeMap<String, Secret>> {
    // All documents together can exceed the limits of the parser. Then only `more` is read.
    let mut references = parse_references(submission).map_or_else(Vec::new, |(_, found)| found);
    references.retain(|(kind, _)| *kind == "Secret");
    references.extend(more.into_iter().map(|name| ("Secret", name)));
    let request = RunRequest { flags: submission.flags.clone(), ..RunRequest::default() };
    let mut bundle = Bundle::default();
    add_objects(&request, &submission.run.metadata().namespace, &mut bundle, shelf, references)?;
    Ok(collect_materials(&bundle).secrets)
}

/// Returns whether a part of a document refers to a remote object. This includes the references that
/// only a nested run fetches.
fn has_remote_reference(node: &Node) -> bool {
    let resolver = node.get("resolver").and_then(Node::as_str);
    resolver.is_some_and(|resolver| !resolver.is_empty() && resolver != RESOLVER)
        || node.as_seq().unwrap_or_default().iter().any(has_remote_reference)
        || node.as_map().unwrap_or_default().iter().any(|entry| has_remote_reference(&entry.value))
}

/// Collects the objects to which a document refers by name.
fn collect_references(document: &Document, references: &mut Vec<ObjectName>) {
    references.extend(references::referenced_objects(&document.object));
    references.extend(find_native_secrets(document).into_iter().map(|(name, _)| ("Secret", name)));
    collect_from_node(&document.root, references);
    // The ServiceAccount of a connection decides whether steps get it.
    if matches!(document.object, Object::Secret(_))
        && let Some(account) = connection::account_name(document.name())
    {
        references.push(("ServiceAccount", account.to_owned()));
    }
}

/// Collects a ServiceAccount, and the Secret with its connection to a Kubernetes cluster.
fn collect_account(name: &str, references: &mut Vec<ObjectName>) {
    let name = if name.is_empty() { "default" } else { name };
    references.push(("ServiceAccount", name.to_owned()));
    references.push(("Secret", connection::secret_name(name)));
}

/// Collects references to Secrets, ConfigMaps and ServiceAccounts from a part of a document. All
/// kinds of objects use the same fields for them.
fn collect_from_node(node: &Node, references: &mut Vec<ObjectName>) {
    let entries = match &node.value {
        Value::Seq(items) => {
            return items.iter().for_each(|item| collect_from_node(item, references));
        }
        Value::Map(entries) => entries,
        _ => return,
    };
    for entry in entries {
        let value = &entry.value;
        match &*entry.key {
            "secretKeyRef" | "secretRef" => collect_name(value, "name", "Secret", references),
            "secret" => {
                collect_name(value, "secretName", "Secret", references);
                collect_name(value, "name", "Secret", references);
            }
            "secrets" | "imagePullSecrets" => {
                if let Value::Seq(items) = &value.value {
                    items.iter().for_each(|item| collect_name(item, "name", "Secret", references));
                }
            }
            "configMapKeyRef" | "configMapRef" | "configMap" => {
                collect_name(value, "name", "ConfigMap", references);
            }
            "serviceAccountName" => {
                if let Value::String(name) = &value.value {
                    collect_account(name, references);
                }
            }
            _ => {}
        }
        collect_from_node(value, references);
    }
}

fn collect_name(node: &Node, key: &str, kind: &'static str, references: &mut Vec<ObjectName>) {
    let Value::Map(entries) = &node.value else { return };
    for entry in entries.iter().filter(|entry| *entry.key == *key) {
        if let Value::String(name) = &entry.value.value {
            references.push((kind, name.to_string()));
        }
    }
}
