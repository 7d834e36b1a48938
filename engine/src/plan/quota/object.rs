//! Reads and writes quotas in the format of a Kubernetes ResourceQuota.
//!
//! `spec.hard` contains the limits that the user has requested. As in Kubernetes, only the limits
//! in `status.hard` are enforced. Releases without quotas stored ResourceQuotas without a status,
//! so these objects have no effect until an operator changes them.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{QuotaLimits, QuotaResource};

/// The Kubernetes kind of quotas.
pub const KIND: &str = "ResourceQuota";
/// The annotation with the CPU that a task without a CPU request counts as.
pub const DEFAULT_CPU_ANNOTATION: &str = "tenon.dev/default-cpu";
/// The annotation with the memory that a task without a memory request counts as.
pub const DEFAULT_MEMORY_ANNOTATION: &str = "tenon.dev/default-memory";

const DEFAULT_ANNOTATIONS: [(QuotaResource, &str); 2] = [
    (QuotaResource::Cpu, DEFAULT_CPU_ANNOTATION),
    (QuotaResource::Memory, DEFAULT_MEMORY_ANNOTATION),
];

/// An invalid value in a ResourceQuota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidQuota {
    /// The path of the field, such as `spec.hard[pods]`.
    pub field: String,
    /// The invalid value.
    pub value: Value,
    /// A description of the valid values, such as `must be a whole number`.
    pub expected: &'static str,
}

/// Validates a ResourceQuota, and sets `status.hard` to the limits that Tenon will enforce.
pub fn activate(object: &mut Value) -> Result<(), InvalidQuota> {
    let requested = &object["spec"]["hard"];
    if !requested.is_object() && !requested.is_null() {
        let (field, expected) = ("spec.hard".to_owned(), "must map resource names to quantities");
        return Err(InvalidQuota { field, value: requested.clone(), expected });
    }
    let mut hard = Map::new();
    for (key, value) in requested.as_object().into_iter().flatten() {
        let Some(resource) = QuotaResource::from_key(key) else { continue };
        let amount = parse_field(resource, value, format!("spec.hard[{key}]"))?;
        hard.insert(key.clone(), resource.to_quantity(amount).into());
    }
    for (resource, name) in DEFAULT_ANNOTATIONS {
        if let Some(value) = object["metadata"]["annotations"].get(name) {
            parse_field(resource, value, format!("metadata.annotations[{name}]"))?;
        }
    }
    object["status"] = json!({"hard": hard});
    Ok(())
}

/// Returns which part of a ResourceQuota Tenon would not enforce, and what to do about it.
pub fn explain_unenforced(object: &Value) -> Option<String> {
    let spec = &object["spec"];
    if has_scopes(spec) {
        let reason = "Tenon does not support the scopes of a quota; remove them, so that the quota \
                      applies to all tasks of the namespace";
        return Some(reason.to_owned());
    }
    let key =
        spec["hard"].as_object()?.keys().find(|key| QuotaResource::from_key(key).is_none())?;
    Some(format!("Tenon does not enforce the limit {key}; remove all but {}", supported_keys()))
}

/// Returns the keys of all resources that a quota can limit, separated by commas.
pub fn supported_keys() -> String {
    QuotaResource::ALL.map(QuotaResource::key).join(", ")
}

/// Returns the limits that a stored ResourceQuota enforces.
pub fn read_limits(object: &Value) -> QuotaLimits {
    let mut limits = QuotaLimits::default();
    for (key, value) in object["status"]["hard"].as_object().into_iter().flatten() {
        if let Some(resource) = QuotaResource::from_key(key)
            && let Some(limit) = parse_amount(resource, value)
        {
            limits.restrict(resource, limit);
        }
    }
    for (resource, name) in DEFAULT_ANNOTATIONS.into_iter().filter(|_| !limits.hard.is_empty()) {
        let amount = parse_amount(resource, &object["metadata"]["annotations"][name]);
        limits.defaults.extend(amount.map(|amount| (resource, amount)));
    }
    limits
}

/// Sets `status.used` for each limit that a ResourceQuota enforces.
pub fn set_used(object: &mut Value, used: &BTreeMap<QuotaResource, u64>) {
    let Some(hard) = object["status"]["hard"].as_object() else { return };
    let entries = hard.keys().filter_map(|key| {
        let resource = QuotaResource::from_key(key)?;
        Some((key.clone(), resource.to_quantity(*used.get(&resource)?).into()))
    });
    object["status"]["used"] = Value::Object(entries.collect());
}

fn has_scopes(spec: &Value) -> bool {
    let lists = [&spec["scopes"], &spec["scopeSelector"]["matchExpressions"]];
    lists.iter().any(|list| list.as_array().is_some_and(|items| !items.is_empty()))
}

fn parse_amount(resource: QuotaResource, value: &Value) -> Option<u64> {
    match value {
        Value::String(quantity) => resource.parse(quantity),
        Value::Number(number) => resource.parse(&number.to_string()),
        _ => None,
    }
}

fn parse_field(resource: QuotaResource, value: &Value, field: String) -> Result<u64, InvalidQuota> {
    let expected = match resource {
        QuotaResource::Tasks | QuotaResource::Runs => "must be a whole number, such as 10",
        QuotaResource::Cpu => "must be a number of CPUs, such as 8 or 500m",
        QuotaResource::Memory | QuotaResource::Storage => "must be a size, such as 512Mi or 20Gi",
    };
    parse_amount(resource, value).ok_or_else(|| InvalidQuota {
        field,
        value: value.clone(),
        expected,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_activated_limits_are_enforced() {
        let hard = json!({"pods": 3, "cpu": "1.5", "requests.cpu": "2", "services": "1"});
        let mut object = json!({"spec": {"hard": hard}});
        assert_eq!(read_limits(&object), QuotaLimits::default());
        activate(&mut object).unwrap();
        let expected = [(QuotaResource::Tasks, 3), (QuotaResource::Cpu, 1500)];
        assert_eq!(read_limits(&object).hard, expected.into());

        set_used(&mut object, &[(QuotaResource::Tasks, 1), (QuotaResource::Cpu, 250)].into());
        let used = json!({"pods": "1", "cpu": "250m", "requests.cpu": "250m"});
        assert_eq!(object["status"]["used"], used);
    }

    #[test]
    fn scopes_and_unknown_limits_are_not_enforced() {
        let explain = |spec: Value| explain_unenforced(&json!({"spec": spec}));
        assert_eq!(explain(json!({"hard": {"pods": 1, "cpu": 2}, "scopes": []})), None);
        assert!(explain(json!({"scopes": ["BestEffort"]})).unwrap().contains("scopes"));
        assert!(explain(json!({"hard": {"limits.cpu": 2}})).unwrap().contains("limits.cpu"));
    }

    #[test]
    fn invalid_quantities_are_rejected() {
        for (key, value) in [
            ("pods", json!("1.5")),
            ("pods", json!(-1)),
            ("requests.cpu", json!("many")),
            ("requests.memory", json!("2GB")),
            ("requests.memory", json!([])),
            ("requests.storage", json!("1e30")),
        ] {
            let error = activate(&mut json!({"spec": {"hard": {key: value}}})).unwrap_err();
            assert_eq!(error.field, format!("spec.hard[{key}]"));
        }
        assert!(activate(&mut json!({"spec": {"hard": "pods=1"}})).is_err());
    }
}
