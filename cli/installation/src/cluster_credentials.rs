//! Finds the steps that use their Pod's access to Kubernetes or to a cloud provider, and the
//! ServiceAccounts of their runs.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::category::Category;
use crate::command_line::{CommandLine, name_or};
use crate::objects::{Installation, fields, text};
use crate::plans::{Origin, Plans};
use crate::report::{Finding, with_objects};
use crate::shell::{self, ShellCommand};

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
/// The annotations with which a ServiceAccount gets an identity at a cloud provider.
const CLOUD_IDENTITIES: [&str; 3] = [
    "azure.workload.identity/client-id",
    "eks.amazonaws.com/role-arn",
    "iam.gke.io/gcp-service-account",
];

pub fn steps(installation: &Installation, plans: &Plans<'_>) -> Vec<Finding> {
    with_objects([kubernetes_step(installation, plans), cloud_step(installation)])
}

fn cloud_step(installation: &Installation) -> Finding {
    let accounts = installation.supported("ServiceAccount").filter(|account| {
        let annotations = &account.json["metadata"]["annotations"];
        CLOUD_IDENTITIES.iter().any(|key| annotations.get(key).is_some())
    });
    let step = Finding::new(
        "cloud-identity",
        "On Tenon, the annotations of these ServiceAccounts give steps no identity at a cloud \
         provider. Let the provider trust Tenon's ID tokens, and mount a token in the steps, as \
         docs/pipelines/id-tokens.md describes.",
    );
    step.about(accounts).commands([CommandLine::new("tenon id-tokens set --issuer URL")]).blocking()
}

fn kubernetes_step(installation: &Installation, plans: &Plans<'_>) -> Finding {
    // No plan contains the steps of ClusterTasks, of invalid objects or of unused StepActions.
    let unplanned = installation.of_category(Category::Supported).filter(|object| {
        let steps =
            object.fields().into_iter().filter(|(key, _)| matches!(*key, "steps" | "sidecars"));
        let action = (object.kind == "StepAction").then(|| &object.json["spec"]);
        !plans.contains(object)
            && steps.map(|(_, step)| step).chain(action).any(container_uses_cluster)
    });
    let mut direct_users: Vec<_> = unplanned.collect();
    let mut accounts = BTreeSet::new();
    // Finished runs count too, because they show which ServiceAccounts are in use.
    for run in plans.runs.iter().chain(&plans.past_runs) {
        for task in run.plan.tasks.iter().filter(|task| task.needs.uses_cluster) {
            direct_users.push(run.definition_of(task, installation));
            if !matches!(run.origin, Origin::Unused) {
                let account = task.needs.service_account.as_deref().unwrap_or_default();
                accounts
                    .insert((run.plan.namespace.as_deref(), name_or(account, "SERVICE_ACCOUNT")));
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
    step.details(details).about(direct_users).commands(commands)
}

/// Returns whether the Task with this name in Tekton's catalog uses the Pod's credentials.
pub fn is_catalog_task(name: &str) -> bool {
    CATALOG_TASKS.contains(&name)
}

/// Returns whether a step or sidecar seems to use the Pod's credentials.
pub fn container_uses_cluster(container: &Value) -> bool {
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
