//! Namespace objects. Users can use any namespace without creating it. The API therefore shows all
//! namespaces that contain something, and those that were created explicitly.

use serde_json::{Value, json};
use tenon_engine::RunId;
use tenon_node::Handle;

/// The kind under which the cluster stores namespaces that clients have created explicitly.
pub const KIND: &str = "Namespace";

/// Creates the Namespace object for a namespace that is in use, but was not created explicitly.
pub fn implicit_namespace(name: &str) -> Value {
    let mut namespace = json!({"metadata": {"name": name}});
    add_standard_fields(&mut namespace);
    namespace
}

/// Sets the creation time of a built-in object to the creation time of the cluster. No client
/// creates such objects, so they are as old as the cluster.
pub fn add_creation_time(node: &Handle, object: &mut Value) {
    if let Some(time) = node.cluster_creation_time() {
        object["metadata"]["creationTimestamp"] = time.to_seconds_string().into();
    }
}

/// Sets the fields that every Namespace object has.
pub fn add_standard_fields(namespace: &mut Value) {
    let name = namespace["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    namespace["apiVersion"] = "v1".into();
    namespace["kind"] = KIND.into();
    namespace["metadata"]["uid"] = RunId::default().object_uid(KIND, &name).into();
    namespace["metadata"]["labels"]["kubernetes.io/metadata.name"] = name.into();
    namespace["spec"] = json!({"finalizers": ["kubernetes"]});
    namespace["status"] = json!({"phase": "Active"});
}

/// Creates the ServiceAccount with the name `default`, which exists in every namespace.
pub fn default_account(namespace: &str) -> Value {
    let uid = RunId::default().object_uid("ServiceAccount", namespace);
    json!({
        "apiVersion": "v1",
        "kind": "ServiceAccount",
        "metadata": {"name": "default", "namespace": namespace, "uid": uid},
    })
}
