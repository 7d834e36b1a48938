//! Finds the steps that use their Pod's access to Kubernetes, and the ServiceAccounts of their runs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::category::{Category, PIPELINES_GROUP};
use super::command_line::{CommandLine, name_or};
use super::missing_objects::Reference;
use super::objects::{Installation, Object, fields, is_literal, items, named, text};
use super::report::{Finding, with_objects};
use super::shell::{self, ShellCommand};

/// Tasks of Tekton's catalog and of OpenShift that use the Pod's credentials.
const CATALOG_TASKS: [&str; 7] = [
    "helm-upgrade-from-repo",
    "helm-upgrade-from-source",
    "kn",
    "kn-apply",
    "kubernetes-actions",
    "openshift-client",
    "tkn",
];
/// Texts with which a script finds the API server or the token itself.
const POD_CREDENTIALS: [&str; 3] =
    ["/run/secrets/kubernetes.io", "KUBERNETES_SERVICE_HOST", "kubernetes.default.svc"];

pub fn steps(installation: &Installation) -> Vec<Finding> {
    let mut users = Users::default();
    let mut direct_users = Vec::new();
    for object in installation.of_category(Category::Supported) {
        let is_action = object.kind == "StepAction" && container_uses_cluster(&object.json["spec"]);
        if is_action || uses_cluster_directly(&object.json["spec"], installation) {
            direct_users.push(object);
            users.0.insert((definition_kind(&object.kind), &object.name));
        }
    }
    // Tasks refer to StepActions, and Pipelines refer to Tasks.
    for object in installation.supported("Task").chain(installation.supported("Pipeline")) {
        if users.is_referenced_in(&object.json["spec"]) {
            users.0.insert((&object.kind, &object.name));
        }
    }
    // Finished runs count too, because they show which ServiceAccounts are in use.
    let mut accounts = BTreeSet::new();
    let mut pipelines = BTreeMap::new();
    for owner in &installation.objects {
        for run in runs(owner) {
            let spec = &run["spec"];
            let namespace = match text(&run["metadata"]["namespace"]) {
                Some(namespace) => Some(resolve_param(namespace, owner)),
                None => owner.namespace.as_deref(),
            };
            let stored = text(&spec["pipelineRef"]["name"])
                .and_then(|name| installation.find("Pipeline", resolve_param(name, owner), None));
            let tasks = match stored {
                Some(pipeline) => pipelines
                    .entry(pipeline.index)
                    .or_insert_with(|| users.tasks_in(&pipeline.json["spec"], installation))
                    .clone(),
                None if run["kind"] == "TaskRun" && users.includes(spec, installation) => vec![""],
                None => users.tasks_in(&spec["pipelineSpec"], installation),
            };
            for task in tasks {
                let account = resolve_param(service_account(spec, task), owner);
                accounts.insert((namespace, name_or(account, "SERVICE_ACCOUNT")));
            }
        }
    }
    let mut details = Vec::new();
    if let (true, Some(user)) = (accounts.is_empty(), direct_users.first()) {
        accounts.insert((user.namespace.as_deref(), "SERVICE_ACCOUNT"));
        details.push("The files do not show which ServiceAccount runs these steps.".to_owned());
    }
    let commands = accounts.into_iter().map(|(namespace, account)| {
        let connect = CommandLine::new("tenon service-accounts connect").name(account);
        connect.code("--kubeconfig FILE").namespace(namespace)
    });
    let step = Finding::new(
        "cluster-credentials",
        "Steps of these objects seem to use their Pod's access to Kubernetes, for example with \
         kubectl. Connect the ServiceAccounts of their runs to that cluster.",
    );
    with_objects([step.details(details).about(direct_users).commands(commands)])
}

/// The kinds and names of the definitions that use the Pod's credentials.
#[derive(Default)]
struct Users<'a>(BTreeSet<(&'a str, &'a str)>);

impl Users<'_> {
    fn is_referenced_in(&self, value: &Value) -> bool {
        let references = fields(value).into_iter();
        references
            .filter_map(|(key, value)| Reference::parse(key, value))
            .any(|found| self.0.contains(&(definition_kind(found.kind), found.name)))
    }

    fn includes(&self, task: &Value, installation: &Installation) -> bool {
        self.is_referenced_in(task) || uses_cluster_directly(task, installation)
    }

    /// Returns the names of a Pipeline's tasks that use the credentials.
    fn tasks_in<'v>(&self, spec: &'v Value, installation: &Installation) -> Vec<&'v str> {
        let tasks = items(&spec["tasks"]).iter().chain(items(&spec["finally"]));
        let tasks = tasks.filter(|task| self.includes(task, installation));
        tasks.filter_map(|task| text(&task["name"])).collect()
    }
}

fn definition_kind(kind: &str) -> &str {
    if kind == "ClusterTask" { "Task" } else { kind }
}

/// Returns the object if it is a run, and otherwise the runs in its TriggerTemplates.
pub fn runs(object: &Object) -> Vec<&Value> {
    if object.group == PIPELINES_GROUP && matches!(&*object.kind, "PipelineRun" | "TaskRun") {
        return vec![&object.json];
    }
    let fields = object.fields().into_iter();
    let templates = fields.filter(|(key, _)| key.eq_ignore_ascii_case("resourcetemplates"));
    templates.map(|(_, run)| run).collect()
}

/// Replaces `$(tt.params.NAME)` with the default in a TriggerTemplate, if it is a constant.
fn resolve_param<'a>(value: &'a str, template: &'a Object) -> &'a str {
    let name = value.strip_prefix("$(tt.params.").and_then(|rest| rest.strip_suffix(')'));
    let default =
        name.and_then(|name| text(&named(&template.json["spec"]["params"], name)["default"]));
    default.filter(|default| is_literal(default)).unwrap_or(value)
}

/// Returns the ServiceAccount of a task in the `spec` of a run, in either API version.
fn service_account<'a>(spec: &'a Value, task: &str) -> &'a str {
    let own = items(&spec["taskRunSpecs"]).iter().find(|own| own["pipelineTaskName"] == task);
    let own = own.unwrap_or(&Value::Null);
    let choices = [
        &own["serviceAccountName"],
        &own["taskServiceAccountName"],
        &spec["taskRunTemplate"]["serviceAccountName"],
        &spec["serviceAccountName"],
    ];
    choices.into_iter().find_map(text).unwrap_or("default")
}

/// Returns whether a step in `spec`, or a catalog Task that it refers to, uses the credentials.
fn uses_cluster_directly(spec: &Value, installation: &Installation) -> bool {
    fields(spec).into_iter().any(|(key, value)| match key {
        "steps" | "sidecars" => container_uses_cluster(value),
        _ => Reference::parse(key, value).is_some_and(|task| {
            CATALOG_TASKS.contains(&task.name)
                && installation.find(task.kind, task.name, None).is_none()
        }),
    })
}

fn container_uses_cluster(container: &Value) -> bool {
    let code = ["script", "command", "args"].into_iter().flat_map(|key| fields(&container[key]));
    let mut code = code.filter_map(|(_, value)| text(value));
    code.any(|code| POD_CREDENTIALS.iter().any(|marker| code.contains(marker)))
        || shell::container_commands(container).iter().any(command_uses_cluster)
}

fn command_uses_cluster(command: &ShellCommand) -> bool {
    let has_any = |words: &[&str]| {
        command.arguments().any(|word| words.contains(&word.split('=').next().unwrap_or(word)))
    };
    let contacts_cluster = match command.program() {
        "kubectl" | "oc" | "tkn" | "kn" | "flux" => {
            let verb = command.arguments().next();
            !matches!(verb, Some("kustomize" | "version" | "config" | "bundle" | "image"))
        }
        "helm" | "helmfile" | "skaffold" => {
            has_any(&[
                "apply",
                "deploy",
                "install",
                "list",
                "rollback",
                "status",
                "sync",
                "test",
                "uninstall",
                "upgrade",
            ]) && !has_any(&["plugin", "repo"])
        }
        _ => false,
    };
    contacts_cluster && !command.has_kubeconfig && !has_any(&["--kubeconfig", "--token"])
}
