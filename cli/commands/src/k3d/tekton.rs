//! Installs Tekton on a Kubernetes cluster, and waits until it is ready.

use std::time::{Duration, Instant};

use serde_json::Value;
use tenon_process::exit::{Exit, Failure};
use tenon_process::{runtime, terminal};

use super::programs::Kubectl;

const NAMESPACE: &str = "tekton-pipelines";
/// The Kubernetes deployments of Tekton that must be ready before a pipeline can run.
const REQUIRED_DEPLOYMENTS: [&str; 2] = ["tekton-pipelines-controller", "tekton-pipelines-webhook"];
/// The settings that `tenon k3d` applies to Tekton. They enable its alpha features, and keep the logs of
/// cancelled tasks.
const FEATURE_FLAGS: &str = concat!(
    r#"{"data":{"enable-api-fields":"alpha","enable-step-actions":"true","#,
    r#""enable-cel-in-whenexpression":"true","enable-param-enum":"true","#,
    r#""keep-pod-on-cancel":"true"}}"#,
);
/// The interval between checks whether Tekton is ready.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

fn get_objects(kubectl: &Kubectl, kind: &str) -> Result<Vec<Value>, Failure> {
    let said = kubectl.run(&["-n", NAMESPACE, "get", kind, "-o", "json"])?;
    let found: Value = serde_json::from_str(&said).map_err(|error| {
        let message = format!("cannot parse the output of `kubectl get {kind}`: {error}");
        Failure::new(Exit::Environment, message)
    })?;
    Ok(found["items"].as_array().cloned().unwrap_or_default())
}

fn has_name(object: &Value, name: &str) -> bool {
    object["metadata"]["name"] == name
}

/// Returns whether Tekton is already installed on the Kubernetes cluster.
pub fn is_installed(kubectl: &Kubectl) -> Result<bool, Failure> {
    let deployments = get_objects(kubectl, "deployments")?;
    Ok(REQUIRED_DEPLOYMENTS.iter().all(|name| deployments.iter().any(|it| has_name(it, name))))
}

/// Installs a release of Tekton on the Kubernetes cluster. Replaces an installed release.
pub fn install(kubectl: &Kubectl, release: &str) -> Result<(), Failure> {
    kubectl.run(&["apply", "-f", release]).map(drop)
}

/// Enables all features of Tekton on the Kubernetes cluster.
pub fn set_flags(kubectl: &Kubectl) -> Result<(), Failure> {
    let arguments = [
        "-n",
        NAMESPACE,
        "patch",
        "configmap",
        "feature-flags",
        "--type",
        "merge",
        "-p",
        FEATURE_FLAGS,
    ];
    kubectl.run(&arguments).map(drop)
}

/// Returns a message about the first component of Tekton that is not ready, or `None` if all are
/// ready.
pub fn find_unready_component(kubectl: &Kubectl) -> Result<Option<String>, Failure> {
    let deployments = get_objects(kubectl, "deployments")?;
    for name in REQUIRED_DEPLOYMENTS {
        let Some(deployment) = deployments.iter().find(|it| has_name(it, name)) else {
            return Ok(Some(format!("{name} is missing: `tenon k3d up` installs Tekton")));
        };
        let wanted = deployment["spec"]["replicas"].as_u64().unwrap_or(1).max(1);
        let ready = deployment["status"]["readyReplicas"].as_u64().unwrap_or_default();
        if ready < wanted {
            let pods = get_objects(kubectl, "pods")?;
            let why = pods.iter().filter(|pod| belongs_to(pod, name)).find_map(waiting_reason);
            let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
            return Ok(Some(format!("{name} is not ready{why}")));
        }
    }
    Ok(None)
}

fn belongs_to(pod: &Value, deployment: &str) -> bool {
    pod["metadata"]["name"].as_str().is_some_and(|name| name.starts_with(deployment))
}

/// Returns the reason why a container of a pod has not started yet, such as a missing image.
fn waiting_reason(pod: &Value) -> Option<String> {
    let statuses = pod["status"]["containerStatuses"].as_array()?;
    let waiting = statuses.iter().map(|status| &status["state"]["waiting"]);
    let waiting = waiting.filter(|it| it["reason"].is_string()).collect::<Vec<_>>();
    let first = waiting.first()?;
    let reason = first["reason"].as_str()?;
    Some(match first["message"].as_str() {
        Some(message) => format!("{reason}: {message}"),
        None => reason.to_owned(),
    })
}

/// Waits until Tekton is ready, and meanwhile tells the user what is missing. Fails after the
/// deadline.
pub fn wait_until_ready(
    kubectl: &Kubectl,
    cluster: &str,
    deadline: Instant,
) -> Result<(), Failure> {
    let (runtime, mut told) = (runtime()?, String::new());
    while let Some(what) = find_unready_component(kubectl)? {
        if Instant::now() >= deadline {
            let message = format!("Tekton did not become ready in time: {what}");
            let hint = if what.contains("Pull") {
                format!(
                    "cannot pull its images: load them into Docker, and then run `k3d image import \
                     -c {cluster} IMAGE`"
                )
            } else {
                "run `tenon k3d up` again to continue waiting; --timeout sets the limit".to_owned()
            };
            return Err(Failure::new(Exit::Environment, message).hint(hint));
        }
        if what != told {
            terminal::note(&format!("waiting: {what}"));
            told = what;
        }
        runtime.block_on(async { tokio::time::sleep(CHECK_INTERVAL).await });
    }
    Ok(())
}
