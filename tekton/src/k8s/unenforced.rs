//! The Kubernetes objects that restrict or start runs on Kubernetes, but would have no effect in
//! Tenon. Accepting one would promise a protection or a run that does not exist.

use serde_json::Value;

/// The label of a Namespace that selects the enforced Pod Security Standard.
const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";
/// The annotations of a Namespace that limit the nodes of its Pods.
const NODE_SELECTORS: [&str; 2] =
    ["scheduler.alpha.kubernetes.io/node-selector", "openshift.io/node-selector"];
/// The maximum length in bytes of a value that a message repeats.
const MAX_ARGUMENT_BYTES: usize = 256;

/// Returns why Tenon refuses an object of this kind, and what to use instead.
pub fn explain(kind: &str, object: &Value) -> Option<String> {
    Some(match kind {
        "NetworkPolicy" => format!(
            "Tenon does not enforce NetworkPolicies; limit the connections of tasks with `tenon hosts set --namespace {} HOST...`, or with the annotation tenon.dev/allowed-hosts",
            argument(object, "/metadata/namespace", "NAMESPACE")
        ),
        "CronJob" => format!(
            "Tenon does not run CronJobs; use `tenon schedules add '{}' --name {}` with `-f FILE`, or with `--listener LISTENER --body JSON`",
            argument(object, "/spec/schedule", "CRON"),
            argument(object, "/metadata/name", "NAME")
        ),
        "Repository" => format!(
            "Tenon starts no runs for a Repository object; use `tenon repos add '{}'`",
            argument(object, "/spec/url", "URL")
        ),
        "Namespace" => return explain_namespace(&object["metadata"]),
        _ => return None,
    })
}

fn explain_namespace(metadata: &Value) -> Option<String> {
    if metadata["labels"][POD_SECURITY_LABEL].as_str().is_some_and(|level| level != "privileged") {
        return Some(format!(
            "Tenon does not enforce the label {POD_SECURITY_LABEL}; remove it, choose the user of steps with a securityContext in `default-pod-template`, and limit their privileges with the --allow options of the agents"
        ));
    }
    let is_set = |key: &&str| metadata["annotations"][key].as_str().is_some_and(|s| !s.is_empty());
    let key = NODE_SELECTORS.into_iter().find(is_set)?;
    Some(format!(
        "Tenon does not enforce the annotation {key}; remove it, and set a nodeSelector in the podTemplate of the runs"
    ))
}

/// Returns whether a NetworkPolicy limits the connections that the Pods of tasks can open. Other
/// policies usually belong to an application that a pipeline deploys.
pub fn limits_egress_of_tasks(policy: &Value) -> bool {
    let spec = &policy["spec"];
    let limits_egress = match spec["policyTypes"].as_array().filter(|types| !types.is_empty()) {
        Some(types) => types.iter().any(|name| name == "Egress"),
        None => spec["egress"].as_array().is_some_and(|rules| !rules.is_empty()),
    };
    let selector = &spec["podSelector"];
    let mut expressions = selector["matchExpressions"].as_array().into_iter().flatten();
    let requires_label = selector["matchLabels"].as_object().is_some_and(|all| !all.is_empty())
        || expressions.any(|term| term["operator"] == "In" || term["operator"] == "Exists");
    limits_egress && (!requires_label || selector.to_string().contains("tekton"))
}

/// Returns a value for a command that the user may paste into a shell, or else the placeholder.
fn argument<'a>(object: &'a Value, pointer: &str, placeholder: &'static str) -> &'a str {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " */,:@?._-".contains(c);
    let is_usable =
        |text: &&str| (1..=MAX_ARGUMENT_BYTES).contains(&text.len()) && text.chars().all(is_plain);
    object.pointer(pointer).and_then(Value::as_str).filter(is_usable).unwrap_or(placeholder)
}
