//! Checks whether a Kubernetes cluster can execute runs, and suggests fixes for problems.

use std::path::Path;
use std::process::Stdio;

use hyper::Method;
use serde_json::{Value, json};
use tenon_task::doctor::Check;
use tenon_task::health::Health;
use tokio::process::Command;

use super::ClusterOptions;
use super::api::{Api, Resource};
use super::error::{ApiError, ApiErrorKind};
use super::proxy::{KubectlProxy, missing};
use super::service_account::ServiceAccount;

/// The permissions that the agent needs in the Kubernetes cluster. Each entry contains the verbs,
/// the API group and the resource.
const REQUIRED_PERMISSIONS: [(&[&str], &str, &str); 7] = [
    (&["create", "get", "list", "watch", "patch", "delete"], "tekton.dev", "pipelineruns"),
    (&["create", "get", "list", "watch", "patch", "delete"], "tekton.dev", "taskruns"),
    (&["get"], "", "pods/log"),
    (&["create", "get", "patch", "delete"], "", "configmaps"),
    (&["create", "get", "patch", "delete"], "", "secrets"),
    (&["get"], "", "pods"),
    (&["get"], "", "serviceaccounts"),
];

/// Checks that Tekton is installed in the cluster. Returns its version, or `None` if the agent has
/// no permission to read it.
pub(super) async fn tekton(api: &Api) -> Result<Option<String>, ApiError> {
    match api.send_once(Method::GET, "/apis/tekton.dev/v1", None).await {
        Err(error) if error.kind == ApiErrorKind::NotFound => {
            let message = "Tekton Pipelines (tekton.dev/v1) is not installed in the cluster: \
                install it with `kubectl apply -f \
                https://infra.tekton.dev/tekton-releases/pipeline/latest/release.yaml`";
            return Err(ApiError::new(ApiErrorKind::Refused, message));
        }
        served => drop(served?),
    }
    let info = Resource::ConfigMaps.object_path("tekton-pipelines", "pipelines-info");
    let info = api.send_once(Method::GET, &info, None).await.unwrap_or_default();
    Ok(info["data"]["version"].as_str().map(str::to_owned))
}

/// Checks whether the Kubernetes cluster can execute runs for this agent.
pub async fn checks(data_dir: &Path, cluster: &ClusterOptions) -> Vec<Check> {
    let kubectl = kubectl(cluster).await;
    let is_there = kubectl.ok;
    let mut checks = vec![kubectl];
    if !is_there {
        return checks;
    }
    let proxy = match KubectlProxy::new(data_dir, cluster.clone()) {
        Ok(proxy) => proxy,
        Err(error) => {
            checks.push(check(
                "cluster",
                Err((
                    error.to_string(),
                    "set TENON_STATE_DIR to a directory that you can write to",
                )),
            ));
            return checks;
        }
    };
    let api = Api::new(proxy, Health::default());
    let version = api.send_once(Method::GET, "/version", None).await;
    let text =
        |version: Value| format!("Kubernetes {}", version["gitVersion"].as_str().unwrap_or("?"));
    let answers = version.is_ok();
    let hint = "try `kubectl get pods` with the same context";
    checks.push(check("cluster", version.map(text).map_err(|error| (error.message, hint))));
    if !answers {
        return checks;
    }
    let version = tekton(&api).await;
    let text = |version: Option<String>| {
        format!("Tekton Pipelines {}", version.as_deref().unwrap_or("of an unknown version"))
    };
    checks.push(check("tekton", version.map(text).map_err(|error| (error.message, ""))));
    let of_context = cluster.context_namespace().await;
    let namespace = cluster.namespace.as_deref().or(of_context.as_deref()).unwrap_or("default");
    checks.push(check("cluster rights", rights(&api, namespace).await));
    checks
}

fn check(name: &'static str, found: Result<String, (String, &str)>) -> Check {
    let ok = found.is_ok();
    let (detail, hint) =
        found.map_or_else(|(detail, hint)| (detail, hint.to_owned()), |it| (it, String::new()));
    Check { name, ok, required: true, detail, hint }
}

async fn kubectl(cluster: &ClusterOptions) -> Check {
    let mut command = Command::new("kubectl");
    command.args(["version", "--client", "--output=json"]).stdin(Stdio::null());
    let version = match command.output().await {
        Ok(output) => serde_json::from_slice(&output.stdout).unwrap_or(Value::Null),
        Err(error) => return check("kubectl", Err((missing(&error).message, ""))),
    };
    let version = version["clientVersion"]["gitVersion"].as_str().unwrap_or("?").to_owned();
    check(
        "kubectl",
        match cluster.context().await {
            None if ServiceAccount::find().is_some() => {
                Ok(format!("{version}, with the ServiceAccount of this Pod"))
            }
            None => Err((
                format!("{version}, but no context is selected"),
                "select one with `kubectl config use-context NAME`, or specify it",
            )),
            Some(context) => Ok(format!("{version}, context {context}")),
        },
    )
}

async fn rights(api: &Api, namespace: &str) -> Result<String, (String, &'static str)> {
    let mut refused = Vec::new();
    for (verbs, group, resource) in REQUIRED_PERMISSIONS {
        let (resource, part) = resource.split_once('/').unwrap_or((resource, ""));
        for verb in verbs {
            let asked = json!({
                "apiVersion": "authorization.k8s.io/v1",
                "kind": "SelfSubjectAccessReview",
                "spec": { "resourceAttributes": {
                    "namespace": namespace, "verb": verb, "group": group,
                    "resource": resource, "subresource": part,
                } },
            });
            let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
            let answer = api.send_once(Method::POST, path, Some(&asked)).await;
            let answer = answer.map_err(|error| (error.message, ""))?;
            if answer["status"]["allowed"] != true {
                let part = if part.is_empty() { String::new() } else { format!("/{part}") };
                refused.push(format!("{verb} {resource}{part}"));
            }
        }
    }
    match refused.is_empty() {
        true => Ok(format!("all required permissions in namespace {namespace}")),
        false => Err((
            format!("missing permissions in namespace {namespace}: {}", refused.join(", ")),
            "ask an administrator for a Role with these permissions, or choose another namespace",
        )),
    }
}
