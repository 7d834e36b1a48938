//! Maps the verbs of Kubernetes to the permissions of Tenon's API methods.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tenon_kubernetes::ResourceKind;
use tenon_kubernetes::kinds;

use super::errors::user_name;
use crate::access::{Caller, CallerIdentity};

/// The permission to list the kinds of objects that the Kubernetes API supports.
pub const DISCOVER: &str = "http/kubernetes";
const READ: &str = "http/objects-read";
const WRITE: &str = "http/objects-write";
const DELETE: &str = "http/objects-delete";
const NAMESPACES: &str = "http/namespaces";
const ACCESS_REVIEW: &str = "SelfSubjectAccessReview";
const RULES_REVIEW: &str = "SelfSubjectRulesReview";
const SELF_REVIEW: &str = "SelfSubjectReview";

/// Handles the Kubernetes self-review requests, in which a client asks for its own identity or
/// permissions.
pub fn answer_review(caller: &Caller, kind: &ResourceKind, review: Value) -> Value {
    match kind.kind {
        ACCESS_REVIEW => access_review(caller, review),
        RULES_REVIEW => rules_review(caller, review),
        _ => self_review(caller, review),
    }
}

/// Returns whether [`answer_review`] answers the requests for a kind.
pub fn is_review(kind: &ResourceKind) -> bool {
    [ACCESS_REVIEW, RULES_REVIEW, SELF_REVIEW].contains(&kind.kind)
}

/// Maps a Kubernetes verb, such as `list`, and a resource kind to the API method whose permission
/// is required.
pub fn permission_for(kind: &ResourceKind, verb: &str) -> &'static str {
    let is_read = ["get", "list", "watch"].contains(&verb);
    match (kind.kind, verb) {
        ("PipelineRun" | "TaskRun" | "CustomRun" | "Pod" | "Event", _) => match verb {
            "get" | "list" => "tenon.control.v1.Control/GetRunObjects",
            "watch" => "tenon.control.v1.Events/Subscribe",
            "create" => "tenon.control.v1.Control/Submit",
            "delete" => "tenon.control.v1.Control/RemoveRun",
            _ => "tenon.control.v1.Control/CancelRun",
        },
        ("PersistentVolumeClaim", "create" | "patch" | "update") => {
            "tenon.control.v1.Claims/CreateClaim"
        }
        ("PersistentVolumeClaim", "delete") => "tenon.control.v1.Claims/RemoveClaim",
        ("PersistentVolumeClaim", _) => "tenon.control.v1.Claims/ListClaims",
        ("ResourceQuota", "delete") => "tenon.control.v1.Quotas/RemoveQuota",
        ("ResourceQuota", _) if !is_read => "tenon.control.v1.Quotas/SetQuota",
        (ACCESS_REVIEW | RULES_REVIEW | SELF_REVIEW, _) => "tenon.control.v1.Trust/WhoAmI",
        // Objects without a namespace belong to the whole cluster.
        _ if !kind.namespaced && !is_read => NAMESPACES,
        // Users that may start runs must not be able to change which signatures are trusted.
        ("VerificationPolicy", _) if !is_read => DELETE,
        (_, "delete") => DELETE,
        _ if is_read => READ,
        _ => WRITE,
    }
}

/// Handles requests for `selfsubjectaccessreviews`, with which a client asks whether it may perform
/// a certain action.
fn access_review(caller: &Caller, mut review: Value) -> Value {
    let text = |name: &str| {
        let value = review.pointer(&format!("/spec/resourceAttributes/{name}"));
        value.and_then(Value::as_str).unwrap_or_default()
    };
    let (group, plural, verb) = (text("group"), text("resource"), text("verb"));
    let found: Vec<&ResourceKind> = kinds::ALL
        .iter()
        .filter(|kind| (group == "*" || kind.group == group) && matches(plural, kind.plural))
        .collect();
    let (namespace, subresource) = (text("namespace"), text("subresource"));
    let may = |kind: &&ResourceKind| {
        let verbs = match subresource {
            "" => kind.verbs,
            name => kind.subresource(name).map_or(&[][..], |it| it.verbs),
        };
        let verbs = verbs.iter().filter(|known| matches(verb, known));
        let mut verbs = verbs.peekable();
        let is_there = verbs.peek().is_some();
        is_there && verbs.all(|verb| is_permitted(caller, kind, verb, namespace))
    };
    let is_path = review.pointer("/spec/nonResourceAttributes").is_some();
    let allowed = match is_path {
        true => caller.check_method(DISCOVER).is_ok(),
        false => !found.is_empty() && found.iter().all(may),
    };
    review["status"] = json!({"allowed": allowed});
    if !allowed {
        review["status"]["reason"] = match found.is_empty() && !is_path {
            true => "unknown resource",
            false => "the role or the namespaces of the token do not permit it",
        }
        .into();
    }
    review
}

/// Handles requests for `selfsubjectrulesreviews`, with which a client asks for everything that it
/// may do in a namespace.
fn rules_review(caller: &Caller, mut review: Value) -> Value {
    let namespace = review.pointer("/spec/namespace").and_then(Value::as_str).unwrap_or_default();
    // Resources of the same group with the same verbs share a rule.
    let mut rules: BTreeMap<(&str, Vec<&str>), BTreeSet<String>> = BTreeMap::new();
    for kind in kinds::ALL.iter() {
        let namespace = if kind.namespaced { namespace } else { "" };
        let own = (kind.plural.to_owned(), kind.verbs);
        let below = kind.subresources.iter();
        let below = below.map(|it| (format!("{}/{}", kind.plural, it.name), it.verbs));
        for (resource, verbs) in std::iter::once(own).chain(below) {
            let may = |verb: &&str| is_permitted(caller, kind, verb, namespace);
            let verbs: Vec<&str> = verbs.iter().copied().filter(may).collect();
            if !verbs.is_empty() {
                rules.entry((kind.group, verbs)).or_default().insert(resource);
            }
        }
    }
    let rules = rules.into_iter().map(|((group, verbs), resources)| {
        json!({"verbs": verbs, "apiGroups": [group], "resources": resources})
    });
    let paths = ["/api", "/api/*", "/apis", "/apis/*", "/openapi/*", "/version"];
    review["status"] = json!({
        "resourceRules": rules.collect::<Vec<_>>(),
        "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": paths}],
        "incomplete": false,
    });
    review
}

/// Returns whether the caller may use a verb in a namespace. An empty namespace means any namespace.
fn is_permitted(caller: &Caller, kind: &ResourceKind, verb: &str, namespace: &str) -> bool {
    let caller = caller.for_method(permission_for(kind, verb));
    caller.is_ok_and(|caller| namespace.is_empty() || caller.can_access(namespace))
}

/// Returns whether the caller may store objects in a namespace. An empty namespace means any.
pub fn may_write_objects(caller: &Caller, namespace: &str) -> bool {
    caller
        .for_method(WRITE)
        .is_ok_and(|caller| namespace.is_empty() || caller.can_access(namespace))
}

fn matches(requested: &str, known: &str) -> bool {
    requested == "*" || requested == known
}

/// Handles requests for `selfsubjectreviews`, with which a client asks for its own user name and
/// groups.
fn self_review(caller: &Caller, mut review: Value) -> Value {
    let groups = match &caller.identity {
        CallerIdentity::User { grants, .. } => {
            grants.as_slice().iter().map(|grant| format!("tenon:{}", grant.role)).collect()
        }
        CallerIdentity::Machine(_) => vec!["tenon:machine".to_owned()],
        CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => {
            vec!["system:unauthenticated".to_owned()]
        }
    };
    review["status"] = json!({"userInfo": {"username": user_name(caller), "groups": groups}});
    review
}
