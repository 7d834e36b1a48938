//! Finds the objects that the files use but do not contain, such as Tasks, bindings and Secrets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tenon_intake::LoadedDocuments;
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

use crate::category::{Category, PIPELINES_GROUP, TRIGGERS_GROUP};
use crate::command_line::{CommandLine, name_or};
use crate::objects::{Installation, Object, is_literal, items, named, text};
use crate::plans::Plans;
use crate::report::{Finding, with_objects};
use crate::samples::is_known;

/// A reference to a Task, ClusterTask, Pipeline or StepAction.
struct Reference<'a> {
    kind: &'static str,
    name: &'a str,
    /// The namespace that the resolver `cluster` reads.
    namespace: Option<&'a str>,
    /// Whether a resolver fetches the object from outside the cluster.
    is_remote: bool,
}

impl<'a> Reference<'a> {
    /// Parses a field such as `taskRef`. Returns `None` for other fields and for custom tasks.
    fn parse(key: &str, value: &'a Value) -> Option<Reference<'a>> {
        let (kind, value) = match (key, text(&value["kind"])) {
            ("taskRef", Some("ClusterTask")) => ("ClusterTask", value),
            ("taskRef", None | Some("Task" | "task")) => ("Task", value),
            ("pipelineRef", _) => ("Pipeline", value),
            ("steps", _) => ("StepAction", &value["ref"]),
            _ => return None,
        };
        let param = |name| text(&named(&value["params"], name)["value"]);
        let resolver = text(&value["resolver"]);
        Some(Reference {
            kind,
            name: if resolver.is_some() { param("name")? } else { text(&value["name"])? },
            namespace: param("namespace").filter(|namespace| is_literal(namespace)),
            is_remote: resolver.is_some_and(|resolver| resolver != "cluster")
                || text(&value["bundle"]).is_some(),
        })
    }
}

fn references(object: &Object) -> impl Iterator<Item = Reference<'_>> {
    object.fields().into_iter().filter_map(|(key, value)| Reference::parse(key, value))
}

pub fn cluster_task_steps(installation: &Installation) -> Vec<Finding> {
    let users = installation.of_category(Category::Supported).filter(|object| {
        object.kind == "ClusterTask" || references(object).any(|found| found.kind == "ClusterTask")
    });
    let users: Vec<&Object> = users.collect();
    let files = users.iter().map(|object| object.file.as_str());
    let files: BTreeSet<&str> =
        files.map(|file| if file == "<stdin>" { "" } else { file }).collect();
    let replace = CommandLine::new(r"sed -i 's/\bClusterTask\b/Task/g'");
    let replace = files.into_iter().fold(replace, |command, file| command.argument(file, "FILE"));
    let step = Finding::new(
        "cluster-tasks",
        "Tekton has removed ClusterTasks. Use Tasks, and store them in each namespace that needs \
         them.",
    );
    with_objects([step.about(users).commands([replace]).blocking()])
}

/// Missing objects and the objects that use them.
#[derive(Default)]
pub struct Missing<'a> {
    /// The names of objects to copy, by kind and namespace.
    objects: BTreeMap<(&'static str, Option<&'a str>), BTreeSet<&'a str>>,
    users: Vec<&'a Object>,
}

impl<'a> Missing<'a> {
    pub fn add(&mut self, kind: &'static str, namespace: Option<&'a str>, name: &'a str) {
        self.objects.entry((kind, namespace)).or_default().insert(name);
    }

    /// Returns the namespace and the name of each object.
    fn names(&self) -> impl Iterator<Item = (Option<&'a str>, &'a str)> {
        let objects = self.objects.iter();
        objects
            .flat_map(|(&(_, namespace), names)| names.iter().map(move |&name| (namespace, name)))
    }

    /// Returns the commands that copy the objects from the old cluster.
    pub fn copy_commands(&self) -> Vec<CommandLine> {
        let commands = self.objects.iter().map(|(&(kind, namespace), names)| {
            let get = CommandLine::new("kubectl --context OLD get").name(&kind.to_lowercase());
            let get = names.iter().fold(get, |command, name| command.name(name));
            let create = "| kubectl --context tenon create -f -";
            if kind == "ClusterTask" {
                let converted = get.code("-o yaml").code(r"| sed 's/\bClusterTask\b/Task/g'");
                converted.code(create).namespace(namespace)
            } else {
                get.namespace(namespace).code("-o yaml").code(create)
            }
        });
        commands.collect()
    }
}

pub fn steps(
    installation: &Installation,
    checked: &LoadedDocuments,
    plans: &Plans<'_>,
) -> Vec<Finding> {
    let [secrets, config_maps] = data_steps(installation, plans);
    with_objects([
        definitions_step(installation, checked),
        triggers_step(installation),
        accounts_step(installation, plans),
        secrets,
        config_maps,
        claims_step(installation, plans),
    ])
}

fn accounts_step(installation: &Installation, plans: &Plans<'_>) -> Finding {
    let mut missing = Missing::default();
    for (run, task) in plans.tasks() {
        if let Some(name) = run.plan.missing_account(task, installation) {
            missing.add("ServiceAccount", run.plan.namespace.as_deref(), name);
            missing.users.push(run.owner);
        }
    }
    let copy_secrets = missing.names().map(|(namespace, name)| {
        CommandLine::new("kubectl --context OLD get serviceaccount")
            .name(name)
            .namespace(namespace)
            .code("-o 'jsonpath={.secrets[*].name} {.imagePullSecrets[*].name}'")
            .code("| xargs -r kubectl --context OLD get secret")
            .namespace(namespace)
            .code("-o yaml")
            .code("| kubectl --context tenon create -f -")
    });
    let message = "Runs use ServiceAccounts that are not in the files. Copy them with their Secrets, \
                   or their tasks cannot start.";
    let commands: Vec<_> = missing.copy_commands().into_iter().chain(copy_secrets).collect();
    Finding::new("missing-service-accounts", message).commands(commands).about(missing.users)
}

fn claims_step(installation: &Installation, plans: &Plans<'_>) -> Finding {
    let mut missing = Missing::default();
    for (run, task) in plans.tasks() {
        for name in run.plan.missing_claims(task, installation) {
            missing.add("PersistentVolumeClaim", run.plan.namespace.as_deref(), name);
            missing.users.push(run.owner);
        }
    }
    let create =
        |(namespace, name)| CommandLine::new("tenon claims create").name(name).namespace(namespace);
    let message = "Tasks mount claims that are not in the files. Create them, or these tasks \
                   cannot start. New claims are empty.";
    let commands: Vec<_> = missing.names().map(create).collect();
    Finding::new("missing-claims", message).commands(commands).about(missing.users)
}

/// Returns the kind and name of the Trigger, binding or template that a field refers to.
fn triggers_reference<'a>(key: &str, value: &'a Value) -> Option<(&'static str, &'a str)> {
    match (key, text(&value["kind"])) {
        ("triggerRef", _) => Some(("Trigger", text(value)?)),
        ("template", _) => Some(("TriggerTemplate", text(&value["ref"])?)),
        ("bindings", Some("ClusterTriggerBinding")) => {
            Some(("ClusterTriggerBinding", text(&value["ref"])?))
        }
        ("bindings", _) => Some(("TriggerBinding", text(&value["ref"])?)),
        _ => None,
    }
}

fn triggers_step(installation: &Installation) -> Finding {
    let mut missing = Missing::default();
    let supported = installation.of_category(Category::Supported);
    for object in supported.filter(|object| object.group == TRIGGERS_GROUP) {
        let fields = object.fields().into_iter();
        for (kind, name) in fields.filter_map(|(key, value)| triggers_reference(key, value)) {
            let namespace = object.namespace.as_deref().filter(|_| !kind.starts_with("Cluster"));
            if installation.find(kind, name, namespace).is_none() {
                missing.add(kind, namespace, name);
                missing.users.push(object);
            }
        }
    }
    let message = "Triggers, bindings or templates are used, but are not in the files. Tenon has no \
                   preinstalled ones, such as OpenShift's github-push, so copy them from the old \
                   cluster.";
    Finding::new("missing-triggers", message).commands(missing.copy_commands()).about(missing.users)
}

fn definitions_step(installation: &Installation, checked: &LoadedDocuments) -> Finding {
    // Annotations of Pipelines-as-Code can supply Tasks, and the validation has resolved them.
    let has_annotations = installation.of_category(Category::Supported).any(|object| {
        let annotations = object.json["metadata"]["annotations"].as_object().into_iter().flatten();
        annotations.into_iter().any(|(key, _)| key.starts_with(PIPELINES_AS_CODE_PREFIX))
    });
    let unresolved = checked.diagnostics.iter().filter_map(|found| found.missing.as_ref());
    let unresolved: BTreeSet<&str> = unresolved.map(|(_, name)| name.as_str()).collect();
    let mut missing = Missing::default();
    for object in installation.of_category(Category::Supported) {
        for Reference { kind, name, namespace, is_remote } in references(object) {
            let is_supplied = has_annotations
                && object.group == PIPELINES_GROUP
                && kind != "ClusterTask"
                && namespace.is_none()
                && !unresolved.contains(name);
            let namespace = namespace.or(object.namespace.as_deref());
            let is_defined = installation.find(kind, name, namespace).is_some();
            if !is_remote && !is_supplied && !is_defined && is_literal(name) {
                missing.add(kind, namespace, name);
                missing.users.push(object);
            }
        }
    }
    let message = "Tasks, Pipelines or StepActions are used, but are not in the files. Tenon has \
                   no preinstalled ones, so copy them from the old cluster. The runs that use them \
                   are only checked if you add them to the files.";
    Finding::new("missing-tasks", message).commands(missing.copy_commands()).about(missing.users)
}

/// A reference to a Secret or a ConfigMap.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataReference {
    pub kind: &'static str,
    pub name: String,
    /// The keys that the reference selects. Empty if it uses the whole object.
    pub keys: Vec<String>,
    pub is_optional: bool,
}

impl DataReference {
    /// Parses a field such as `secretKeyRef`. Returns `None` for other fields.
    pub fn parse(field: &str, value: &Value) -> Option<DataReference> {
        let name = text(&value["secretName"]).or(text(&value["name"]))?.to_owned();
        let kind = match field {
            "secretKeyRef" | "secretRef" | "secret" | "secrets" | "imagePullSecrets" => "Secret",
            // This is the param `secretRef` of an interceptor.
            "value" if text(&value["secretKey"]).is_some() => "Secret",
            "configMapKeyRef" | "configMapRef" | "configMap" => "ConfigMap",
            _ => return None,
        };
        let of_items = items(&value["items"]).iter().map(|item| &item["key"]);
        let keys = [&value["key"], &value["secretKey"]].into_iter().chain(of_items);
        let keys = keys.filter_map(text).map(str::to_owned).collect();
        Some(DataReference { kind, name, keys, is_optional: value["optional"] == true })
    }

    /// Returns whether Kubernetes or OpenShift has created the Secret for a ServiceAccount.
    pub fn is_generated_for(&self, account: &str) -> bool {
        self.name.strip_prefix(account).is_some_and(|suffix| {
            let random = suffix.strip_prefix("-token-").or(suffix.strip_prefix("-dockercfg-"));
            random.is_some_and(|random| random.len() == 5)
        })
    }
}

/// Returns the references that are written in an object.
fn written_references(object: &Object) -> Vec<DataReference> {
    let is_account = object.kind == "ServiceAccount";
    let fields = object.fields().into_iter().filter(|(field, _)| is_account || *field != "secrets");
    let found = fields.filter_map(|(field, value)| DataReference::parse(field, value));
    found.filter(|found| !(is_account && found.is_generated_for(&object.name))).collect()
}

pub fn set_secret_command(namespace: Option<&str>, name: &str, key: &str) -> CommandLine {
    let target = format!("{}:{}", name_or(name, "NAME"), name_or(key, "KEY"));
    CommandLine::new("tenon secrets set").argument(&target, "NAME:KEY").namespace(namespace)
}

/// Returns the steps for missing Secrets and for missing ConfigMaps.
fn data_steps(installation: &Installation, plans: &Plans<'_>) -> [Finding; 2] {
    // A plan has the real names and namespaces for Tasks and Pipelines.
    let unplanned = installation
        .of_category(Category::Supported)
        .filter(|object| !(matches!(&*object.kind, "Task" | "Pipeline") && plans.contains(object)));
    let written: Vec<_> = unplanned.map(|object| (object, written_references(object))).collect();
    let written = written.iter().flat_map(|(object, references)| {
        references.iter().map(|found| (*object, object.namespace.as_deref(), found))
    });
    let planned = plans.tasks().flat_map(|(run, task)| {
        let (user, namespace) =
            (run.definition_of(task, installation), run.plan.namespace.as_deref());
        task.needs.data.iter().map(move |found| (user, namespace, found))
    });
    let (mut secrets, mut config_maps) = (Missing::default(), Missing::default());
    let mut secret_keys = BTreeSet::new();
    for (user, namespace, reference) in written.chain(planned) {
        let (kind, name) = (reference.kind, reference.name.as_str());
        if reference.is_optional
            || !is_known(name)
            || installation.find(kind, name, namespace).is_some()
        {
            continue;
        }
        let missing = if kind == "Secret" { &mut secrets } else { &mut config_maps };
        missing.users.push(user);
        match reference.keys.as_slice() {
            [key] if kind == "Secret" && is_known(key) => {
                secret_keys.insert((namespace, name, key.as_str()));
            }
            _ => missing.add(kind, namespace, name),
        }
    }
    let is_copied = |namespace, name| {
        secrets.objects.get(&("Secret", namespace)).is_some_and(|names| names.contains(name))
    };
    secret_keys.retain(|&(namespace, name, _)| !is_copied(namespace, name));
    let set_commands = secret_keys
        .into_iter()
        .map(|(namespace, name, key)| set_secret_command(namespace, name, key));
    [
        Finding::new(
            "missing-secrets",
            "Store the Secrets that are used, but are not in the files.",
        )
        .commands(set_commands.chain(secrets.copy_commands()))
        .about(secrets.users),
        Finding::new("missing-config-maps", "Copy the ConfigMaps that are not in the files.")
            .commands(config_maps.copy_commands())
            .about(config_maps.users),
    ]
}
