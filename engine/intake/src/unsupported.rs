//! Refuses the runs that need a field or a setting that Tenon cannot obey. Runs that a Kubernetes
//! cluster executes are exempt.

use std::collections::{BTreeSet, HashSet};

use tenon_engine::{RunObject, Submission};
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::ignored;
use tenon_tekton::load::{Bundle, Diagnostic, Document};
use tenon_tekton::object::Object;
use tenon_tekton::references::referenced_names;
use tenon_tekton::substitute::can_expand_to;

use crate::error::{Error, Result};
use crate::stored::charge_matches;
use crate::{PreparedRun, codes};

/// The maximum number of errors that one check returns.
const MAX_ERRORS: usize = 100;
const KNOWN_HOSTS: &str = "known_hosts";

/// Returns the errors about unsupported fields and settings, except in the documents that only runs on
/// Kubernetes use.
pub fn find_unsupported(bundle: &Bundle) -> Vec<Diagnostic> {
    let used_by = |is_delegated: bool| {
        let objects = bundle.documents.iter().map(|document| &document.object);
        let runs: Vec<&Object> =
            objects.filter(|it| is_for_cluster(it) == Some(is_delegated)).collect();
        find_used(bundle, &runs, Vec::new(), &Budget::new()).unwrap_or_default()
    };
    let mut exempt = used_by(true);
    if !exempt.is_empty() {
        exempt = &exempt - &used_by(false);
    }
    let documents = bundle.documents.iter().filter(|it| !exempt.contains(&address(it)));
    documents.flat_map(ignored::find_unsupported).take(MAX_ERRORS).collect()
}

/// Fails if a document that a run uses has an unsupported field. `object` is the run as it is in
/// `bundle`. Fetched objects are checked when they are added.
pub(crate) fn check_run(bundle: &Bundle, object: &Object, submission: &Submission) -> Result<()> {
    let has_errors = |document: &&Document| {
        ignored::find_unsupported(document).iter().any(|it| it.code == codes::UNSUPPORTED_FIELD)
    };
    let refused: Vec<&Document> = bundle.documents.iter().filter(has_errors).collect();
    if submission.delegated || refused.is_empty() {
        return Ok(());
    }
    // The options of the request can bind further claims.
    let mut names = claim_names(&to_object(submission.run.clone()));
    for key in submission.resolved.keys() {
        let pipeline =
            submission.pipelines.get(key).map(|it| Object::Pipeline(Box::new(it.clone())));
        let task = submission.tasks.get(key).map(|it| Object::Task(Box::new(it.clone())));
        names.extend(pipeline.iter().chain(&task).flat_map(names_in));
    }
    let used = find_used(bundle, &[object], names, &Budget::new())?;
    let documents = refused.into_iter().filter(|document| used.contains(&address(document)));
    let errors: Vec<_> = documents.flat_map(ignored::find_unsupported).take(MAX_ERRORS).collect();
    if errors.is_empty() { Ok(()) } else { Err(Error::Documents(errors)) }
}

impl PreparedRun {
    /// Fails if the run has an unsupported setting, or violates `require-git-ssh-secret-known-hosts`.
    pub fn check_settings(&self) -> Result<()> {
        let flags = &self.submission.flags;
        if self.submission.delegated {
            return Ok(());
        }
        if let Some(message) = ignored::find_unsupported_flag(flags) {
            return Err(Error::request("featureFlags", codes::INVALID_FEATURE_FLAG, message));
        }
        let is_required = flags.require_git_ssh_secret_known_hosts && !flags.disable_creds_init;
        let Some(name) = is_required.then(|| self.find_key_without_known_hosts()).flatten() else {
            return Ok(());
        };
        let message = format!(
            "the SSH Secret {name} has no key {KNOWN_HOSTS}, which the feature flag \
             require-git-ssh-secret-known-hosts requires"
        );
        Err(Error::request("manifest", codes::INVALID_KNOWN_HOSTS, message)
            .hint(format!("add the server's public key to the Secret as {KNOWN_HOSTS}")))
    }

    /// Returns the name of an SSH Secret of the run's ServiceAccounts that lacks [`KNOWN_HOSTS`].
    fn find_key_without_known_hosts(&self) -> Option<&str> {
        let PreparedRun { submission, materials } = self;
        let (own, of_tasks) = match &submission.run {
            RunObject::TaskRun(run) => (&run.spec.service_account_name, &[][..]),
            RunObject::PipelineRun(run) => {
                (&run.spec.task_run_template.service_account_name, &run.spec.task_run_specs[..])
            }
        };
        let of_tasks = of_tasks.iter().map(|task| task.service_account_name.as_str());
        let own = if own.is_empty() { "default" } else { own };
        let names: BTreeSet<&str> = of_tasks.chain([own]).collect();
        let has_variables = names.iter().any(|name| name.contains("$("));
        let accounts = submission.service_accounts.iter();
        let accounts = accounts.filter(|(name, _)| has_variables || names.contains(name.as_str()));
        let mut listed = accounts.flat_map(|(_, account)| &account.secrets).map(|it| &*it.name);
        listed.find(|name| {
            let limited = materials.limited.get(*name).and_then(|limited| limited.secret.as_ref());
            limited.or(materials.secrets.get(*name)).is_some_and(|secret| {
                secret.r#type == "kubernetes.io/ssh-auth"
                    && !secret.data.contains_key(KNOWN_HOSTS)
                    && !secret.string_data.contains_key(KNOWN_HOSTS)
            })
        })
    }
}

/// The kind and the name of a referenced object. The name can contain variables.
type ObjectName = (&'static str, String);

/// Returns the [addresses](address) of the documents of `runs`, and of all documents that these runs
/// or `names` refer to, directly or indirectly.
fn find_used(
    bundle: &Bundle,
    runs: &[&Object],
    mut names: Vec<ObjectName>,
    budget: &Budget,
) -> Result<HashSet<*const Document>, Exceeded> {
    let mut next: Vec<&Document> =
        bundle.documents.iter().filter(|document| runs.contains(&&document.object)).collect();
    let mut used = HashSet::new();
    loop {
        for (kind, name) in names.drain(..) {
            if name.contains("$(") {
                charge_matches(&name, bundle.documents.len(), budget)?;
                next.extend(bundle.of_kind(kind).filter(|it| can_expand_to(&name, it.name())));
            } else {
                next.extend(bundle.find(kind, &name));
            }
        }
        let Some(document) = next.pop() else { return Ok(used) };
        if used.insert(address(document)) {
            names.extend(names_in(&document.object));
        }
    }
}

fn address(document: &Document) -> *const Document {
    std::ptr::from_ref(document)
}

fn names_in(object: &Object) -> Vec<ObjectName> {
    referenced_names(object).chain(claim_names(object)).collect()
}

/// Returns the claims that the workspaces and volumes in an object name.
fn claim_names(object: &Object) -> Vec<ObjectName> {
    let json = match object {
        Object::Task(task) => serde_json::to_string(&task.spec),
        Object::Pipeline(pipeline) => serde_json::to_string(&pipeline.spec),
        Object::TaskRun(run) => serde_json::to_string(&run.spec),
        Object::PipelineRun(run) => serde_json::to_string(&run.spec),
        _ => return Vec::new(),
    };
    let json = json.expect("a Kubernetes object has only string keys, so it is always valid JSON");
    // A script cannot match, because its quotes are escaped.
    let names = json.split(r#""claimName":""#).skip(1).filter_map(|rest| rest.split('"').next());
    names.map(|name| ("PersistentVolumeClaim", name.to_owned())).collect()
}

fn to_object(run: RunObject) -> Object {
    match run {
        RunObject::PipelineRun(run) => Object::PipelineRun(run),
        RunObject::TaskRun(run) => Object::TaskRun(run),
    }
}

/// Returns whether Kubernetes executes a run, or `None` if the object is no run.
fn is_for_cluster(object: &Object) -> Option<bool> {
    match object {
        Object::PipelineRun(run) => Some(RunObject::PipelineRun(run.clone()).is_for_cluster()),
        Object::TaskRun(run) => Some(RunObject::TaskRun(run.clone()).is_for_cluster()),
        _ => None,
    }
}
