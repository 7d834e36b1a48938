//! The resolver `cluster`, which fetches an object with the program `kubectl` and its credentials.

use serde_json::{Value, json};
use tokio::process::Command;

use super::{MAX_OBJECT_SIZE, sha256, too_large};
use crate::error::{Error, ErrorKind, Result};
use crate::plan::ClusterObject;
use crate::process;
use crate::{RefSource, ResolvedObject};

pub(crate) async fn fetch(object: &ClusterObject) -> Result<ResolvedObject> {
    let ClusterObject { context, namespace, kind, name } = object;
    let version = if *kind == "stepaction" { "v1beta1" } else { "v1" };
    let path = format!("/apis/tekton.dev/{version}/namespaces/{namespace}/{kind}s/{name}");
    let mut command = Command::new("kubectl");
    command.arg(format!("--context={context}")).args(["get", &format!("--raw={path}")]);
    let output = process::run(command, b"", 2 * MAX_OBJECT_SIZE, Default::default())
        .await
        .map_err(|error| {
            Error::new(ErrorKind::Unreachable, format!("cannot run kubectl: {error}"))
                .help("install the program kubectl, which the cluster resolver uses")
        })?;
    if output.too_much {
        return Err(too_large(name));
    }
    if !output.status.success() {
        let reason = output.why();
        let kind_of = match &output.stderr {
            text if text.contains("NotFound") || text.contains("not found") => ErrorKind::Missing,
            text if text.contains("Forbidden") || text.contains("Unauthorized") => {
                ErrorKind::Denied
            }
            _ => ErrorKind::Unreachable,
        };
        let message = format!("failed to load {kind} {name} from namespace {namespace}: {reason}");
        return Err(Error::new(kind_of, message)
            .help(format!("the request used the context {context} of your kubeconfig")));
    }
    let found: Value = serde_json::from_slice(&output.stdout).map_err(|error| {
        Error::new(ErrorKind::Unusable, format!("the output of kubectl is not valid JSON: {error}"))
    })?;
    // Other metadata only concerns the original cluster.
    let mut metadata = json!({"name": name});
    for key in ["labels", "annotations"] {
        if found["metadata"][key].is_object() {
            metadata[key] = found["metadata"][key].clone();
        }
    }
    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    let text = json!({
        "apiVersion": found["apiVersion"],
        "kind": found["kind"],
        "metadata": metadata,
        "spec": found["spec"],
    })
    .to_string();
    let uid = found["metadata"]["uid"].as_str().unwrap_or_default();
    let uri = format!("/apis/tekton.dev/{version}/namespaces/{namespace}/{kind}/{name}@{uid}");
    let source = RefSource::new(&uri, "sha256", &sha256(text.as_bytes()), "");
    Ok(ResolvedObject { text, source, cached: false })
}
