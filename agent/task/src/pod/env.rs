//! Creates the environment variables of a container. Reads values from ConfigMaps, Secrets and the
//! Pod, and then expands `$(VAR)`.
//!
//! The error messages are those of the kubelet.

use tenon_entrypoint::git_settings;
use tenon_proto::agent::v1::{AttemptId, ContinuedRun};
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::k8s::{EnvFromSource, EnvVar, KeySelector, ResourceRequirements, Volume};
use tenon_tekton::pod::{DIRECTORY_DRIVER, Pod};

use super::container_names::container_name;
use super::expand::expand;
use super::materials::{ConfigMapValues, SecretValues};
use super::{BuildError, Env, Materials, PodRefusal, quantity};
use super::{MachineContext, RECORD_DIR, VisibleFiles};
use crate::record::MASK_FILE;

/// Returns whether a task can get the files of a volume as a copy, or with other owners.
fn may_be_copied(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some()
        || volume.csi.as_ref().is_some_and(|csi| csi.driver == DIRECTORY_DRIVER)
}

/// Returns the environment variables that the Task specifies for a container. `container` is the
/// name of the container: `step-<name>` or `sidecar-<name>`.
pub fn environment(
    pod: &Pod,
    materials: &Materials,
    container: &str,
    env_from: &[EnvFromSource],
    env: &[EnvVar],
    resources: &ResourceRequirements,
    budget: &Budget,
) -> Result<Env, BuildError> {
    let mut built = Env::default();
    // Variables with these names in the Task have priority, because they are set later.
    let to_variables = |attempt| attempt_variables(attempt, materials.continued.as_ref());
    for (name, value) in materials.attempt.iter().flat_map(to_variables) {
        built.set(name, value);
    }
    if pod.volumes.iter().any(may_be_copied) {
        built.set(git_settings::VARIABLE, git_settings::DEFAULTS.to_owned());
    }
    if let Some(traceparent) = materials.traceparents.get(container) {
        built.set("TRACEPARENT", traceparent.clone());
        if !materials.tracestate.is_empty() {
            built.set("TRACESTATE", materials.tracestate.clone());
        }
    }
    for source in env_from {
        add_all(&mut built, materials, source, budget)?;
    }
    for variable in env {
        let value = match &variable.value_from {
            None => Some(expand(&variable.value, budget, |name| built.get(name))),
            Some(_) if !variable.value.is_empty() => {
                Some(expand(&variable.value, budget, |name| built.get(name)))
            }
            Some(from) => {
                if let Some(selector) = &from.config_map_key_ref {
                    config_map_key(pod, materials, selector)?
                } else if let Some(selector) = &from.secret_key_ref {
                    secret_key(pod, materials, selector)?
                } else if let Some(field) = &from.field_ref {
                    Some(pod_field(pod, &field.field_path)?)
                } else if let Some(field) = &from.resource_field_ref {
                    Some(resource_field(resources, &field.resource, &field.divisor)?)
                } else {
                    return Err(refuse(format!(
                        "environment variable \"{}\": this kind of valueFrom is not supported here",
                        variable.name
                    ))
                    .into());
                }
            }
        };
        if let Some(value) = value {
            budget.charge_size(value.len()).map_err(PodRefusal::from)?;
            built.set(&variable.name, value);
        }
    }
    Ok(built)
}

/// Adds the variables that a container gets on this machine, unless the task sets them itself.
pub fn add_default_variables(machine: &MachineContext, env: &mut Env) {
    env.add_defaults(&machine.default_env.variables);
    // The agent cannot read a mask file that a container writes on another machine.
    if machine.visible_files != VisibleFiles::Copies {
        env.add_defaults(&[("TENON_MASK_FILE".to_owned(), format!("{RECORD_DIR}/{MASK_FILE}"))]);
    }
}

/// Returns the environment variables that identify the current task attempt to a step.
fn attempt_variables(
    attempt: &AttemptId,
    continued: Option<&ContinuedRun>,
) -> [(&'static str, String); 5] {
    let (run_id, reruns) = continued.map_or((&attempt.run_id, 0), |run| (&run.run_id, run.reruns));
    [
        ("TENON_RUN_ID", run_id.clone()),
        ("TENON_TASK_RUN", attempt.task_run.clone()),
        ("TENON_ATTEMPT", attempt.attempt.to_string()),
        ("TENON_PLACEMENT", attempt.placement.to_string()),
        ("TENON_FENCING_TOKEN", fencing_token(attempt, reruns).to_string()),
    ]
}

/// Returns a fencing token: a number that increases with each execution of a TaskRun. Servers can
/// use it to reject requests from stale executions.
///
/// The last six digits count the assignments to agents (placements). The six digits before them are
/// the attempt number, and the leading digits count the reruns that have the same `TENON_RUN_ID`.
fn fencing_token(attempt: &AttemptId, reruns: u32) -> u64 {
    let parts = [reruns, attempt.attempt, attempt.placement];
    parts.into_iter().fold(0, |token, part| token * 1_000_000 + u64::from(part.min(999_999)))
}

fn add_all(
    built: &mut Env,
    materials: &Materials,
    source: &EnvFromSource,
    budget: &Budget,
) -> Result<(), BuildError> {
    let values = if let Some(from) = &source.config_map_ref {
        find_config_map(materials, &from.name, from.optional)?.map(|map| &map.texts)
    } else if let Some(from) = &source.secret_ref {
        find_secret(materials, &from.name, from.optional)?.map(|secret| &secret.values)
    } else {
        None
    };
    for (key, value) in values.into_iter().flatten() {
        let variable = format!("{}{key}", source.prefix);
        budget.charge_size(variable.len() + value.len()).map_err(PodRefusal::from)?;
        // Like the kubelet, skip keys that are not valid names of variables.
        if !variable.is_empty() && !variable.contains('=') && !variable.contains('\0') {
            built.set(&variable, String::from_utf8_lossy(value).into_owned());
        }
    }
    Ok(())
}

fn config_map_key(
    pod: &Pod,
    materials: &Materials,
    selector: &KeySelector,
) -> Result<Option<String>, BuildError> {
    let optional = selector.optional == Some(true);
    let Some(map) = find_config_map(materials, &selector.name, selector.optional)? else {
        return Ok(None);
    };
    match map.texts.get(&selector.key) {
        Some(value) => Ok(Some(String::from_utf8_lossy(value).into_owned())),
        None => absent(optional, || {
            format!(
                "couldn't find key {} in ConfigMap {}/{}",
                selector.key, pod.namespace, selector.name
            )
        }),
    }
}

fn secret_key(
    pod: &Pod,
    materials: &Materials,
    selector: &KeySelector,
) -> Result<Option<String>, BuildError> {
    let optional = selector.optional == Some(true);
    let Some(secret) = find_secret(materials, &selector.name, selector.optional)? else {
        return Ok(None);
    };
    match secret.values.get(&selector.key) {
        Some(value) => Ok(Some(String::from_utf8_lossy(value).into_owned())),
        None => absent(optional, || {
            format!(
                "couldn't find key {} in Secret {}/{}",
                selector.key, pod.namespace, selector.name
            )
        }),
    }
}

fn find_config_map<'m>(
    materials: &'m Materials,
    name: &str,
    optional: Option<bool>,
) -> Result<Option<&'m ConfigMapValues>, BuildError> {
    match materials.config_maps.get(name) {
        None if optional != Some(true) => {
            Err(refuse(format!("configmap \"{name}\" not found")).into())
        }
        found => Ok(found),
    }
}

fn find_secret<'m>(
    materials: &'m Materials,
    name: &str,
    optional: Option<bool>,
) -> Result<Option<&'m SecretValues>, BuildError> {
    match materials.secrets.get(name) {
        None if optional != Some(true) => {
            let refusal = refuse(format!("secret \"{name}\" not found"));
            Err(BuildError::MissingSecret(name.to_owned(), refusal))
        }
        found => Ok(found),
    }
}

fn absent(optional: bool, message: impl Fn() -> String) -> Result<Option<String>, BuildError> {
    if optional { Ok(None) } else { Err(refuse(message()).into()) }
}

/// Returns the value of a field of the Pod, such as `metadata.name`, as in the downward API of
/// Kubernetes.
pub fn pod_field(pod: &Pod, path: &str) -> Result<String, PodRefusal> {
    let subscript =
        |prefix: &str| path.strip_prefix(prefix)?.strip_prefix("['")?.strip_suffix("']");
    if let Some(key) = subscript("metadata.labels") {
        return Ok(pod.labels.get(key).cloned().unwrap_or_default());
    }
    if let Some(key) = subscript("metadata.annotations") {
        return Ok(pod.annotations.get(key).cloned().unwrap_or_default());
    }
    Ok(match path {
        "metadata.name" => pod.name.clone(),
        "metadata.namespace" => pod.namespace.clone(),
        "metadata.uid" => pod.task_run_uid.clone(),
        "metadata.labels" => pairs(&pod.labels),
        "metadata.annotations" => pairs(&pod.annotations),
        "spec.nodeName" => host_name(),
        "spec.serviceAccountName" if pod.service_account_name.is_empty() => "default".to_owned(),
        "spec.serviceAccountName" => pod.service_account_name.clone(),
        // The real addresses are only known when the containers are running. All containers of a
        // Pod share the loopback interface.
        "status.podIP" | "status.podIPs" | "status.hostIP" | "status.hostIPs" => {
            "127.0.0.1".to_owned()
        }
        _ => {
            return Err(refuse(format!(
                "fieldPath \"{path}\" is not supported here; supported: metadata.name, \
                 metadata.namespace, metadata.uid, metadata.labels['KEY'], \
                 metadata.annotations['KEY'], spec.nodeName, spec.serviceAccountName, \
                 status.podIP, status.hostIP"
            )));
        }
    })
}

fn pairs(map: &std::collections::BTreeMap<String, String>) -> String {
    let lines: Vec<String> = map.iter().map(|(key, value)| format!("{key}={value:?}")).collect();
    lines.join("\n")
}

#[expect(clippy::disallowed_methods, reason = "a file of the kernel")]
fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .map(|name| name.trim().to_owned())
        .unwrap_or_else(|_| "localhost".to_owned())
}

/// Returns a resource limit or request of a container in the Pod, such as `limits.cpu`. `container`
/// is the name of the container: `step-<name>` or `sidecar-<name>`.
pub fn container_resource_field(
    pod: &Pod,
    container: &str,
    resource: &str,
    divisor: &serde_json::Value,
) -> Result<String, PodRefusal> {
    let is_meant = |kind: &str, name: &str| container_name(kind, name) == container;
    let of_step = pod.steps.iter().find(|step| is_meant("step", &step.name));
    let of_sidecar = pod.sidecars.iter().find(|sidecar| is_meant("sidecar", &sidecar.name));
    let resources = of_step
        .map(|step| &step.compute_resources)
        .or_else(|| of_sidecar.map(|sidecar| &sidecar.compute_resources));
    match resources {
        Some(resources) => resource_field(resources, resource, divisor),
        None => Err(refuse(format!("container {container} not found"))),
    }
}

/// Returns a container's resource limit or request, such as `limits.cpu`, in units of the
/// selector's divisor, rounded up. A missing limit defaults to this machine's capacity.
fn resource_field(
    resources: &ResourceRequirements,
    resource: &str,
    divisor: &serde_json::Value,
) -> Result<String, PodRefusal> {
    let (list, name) = match resource.split_once('.') {
        Some(("limits", name)) => (&resources.limits, name),
        Some(("requests", name)) => (&resources.requests, name),
        _ => return Err(refuse(format!("unsupported resource: \"{resource}\""))),
    };
    let divisor = match divisor {
        serde_json::Value::String(text) => text.clone(),
        serde_json::Value::Number(number) => number.to_string(),
        _ => "1".to_owned(),
    };
    let divisor = quantity::nanos(&divisor).filter(|&d| d > 0).unwrap_or(1_000_000_000);
    let value = match list.get(name).and_then(|q| quantity::nanos(&q.0)) {
        Some(value) => value,
        None if resource.starts_with("requests.") => 0,
        None => machine_capacity(name),
    };
    Ok(((value + divisor - 1) / divisor).to_string())
}

/// Returns how much of a resource this machine has, in billionths of the base unit.
fn machine_capacity(resource: &str) -> i128 {
    let amount = match resource {
        "cpu" => std::thread::available_parallelism().map_or(1, |n| n.get() as i128),
        "memory" => super::machine_memory().map_or(0, i128::from),
        _ => 0,
    };
    amount * 1_000_000_000
}

impl From<Exceeded> for PodRefusal {
    fn from(exceeded: Exceeded) -> PodRefusal {
        refuse(format!("cannot create the environment variables and arguments: {exceeded}"))
    }
}

fn refuse(message: String) -> PodRefusal {
    PodRefusal { reason: "CreateContainerConfigError", message }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn materials() -> Materials {
        let attempt = AttemptId {
            run_id: "R".to_owned(),
            task_run: "t".to_owned(),
            attempt: 2,
            placement: 3,
        };
        Materials {
            attempt: Some(attempt),
            continued: None,
            traceparents: [("step-s".to_owned(), "00-t-s-01".to_owned())].into(),
            tracestate: "a=1".to_owned(),
            config_maps: [(
                "cm".to_owned(),
                ConfigMapValues {
                    texts: [("a".to_owned(), b"1".to_vec()), ("b".to_owned(), b"2".to_vec())]
                        .into(),
                    binary: [("bin".to_owned(), b"3".to_vec())].into(),
                },
            )]
            .into(),
            secrets: [(
                "sec".to_owned(),
                SecretValues {
                    values: [("k".to_owned(), b"hidden".to_vec())].into(),
                    ..SecretValues::default()
                },
            )]
            .into(),
        }
    }

    fn build(env_from: serde_json::Value, env: serde_json::Value) -> Result<Env, String> {
        let pod = Pod {
            name: "p".into(),
            namespace: "ns".into(),
            labels: [("l".to_owned(), "v".to_owned())].into(),
            service_account_name: "robot".into(),
            ..Pod::default()
        };
        let resources = serde_json::from_value(json!({"limits": {"cpu": "1500m"}})).unwrap();
        environment(
            &pod,
            &materials(),
            "step-s",
            &serde_json::from_value::<Vec<EnvFromSource>>(env_from).unwrap(),
            &serde_json::from_value::<Vec<EnvVar>>(env).unwrap(),
            &resources,
            &Budget::new(),
        )
        .map_err(|error| match error {
            BuildError::Refused(refusal) | BuildError::MissingSecret(_, refusal) => refusal.message,
            BuildError::Io(error) => panic!("{error}"),
        })
    }

    #[test]
    fn variables_are_looked_up_and_expanded() {
        let env = build(
            json!([{"prefix": "P_", "configMapRef": {"name": "cm"}},
                   {"secretRef": {"name": "none", "optional": true}}]),
            json!([
                {"name": "X", "value": "$(P_a)-$(LATER)"},
                {"name": "LATER", "valueFrom": {"secretKeyRef": {"name": "sec", "key": "k"}}},
                {"name": "Y", "value": "$(LATER) $$(LATER)"},
                {"name": "GONE", "valueFrom": {"secretKeyRef": {"name": "sec", "key": "z", "optional": true}}},
                {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                {"name": "L", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['l']"}}},
                {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
                {"name": "MCPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1m"}}},
                {"name": "ACCOUNT", "valueFrom": {"fieldRef": {"fieldPath": "spec.serviceAccountName"}}},
                {"name": "X", "value": "again"},
                {"name": "TENON_PLACEMENT", "value": "its own"},
            ]),
        )
        .unwrap();
        for (name, expected) in [
            ("P_a", Some("1")),
            ("P_b", Some("2")),
            ("P_bin", None),
            ("ACCOUNT", Some("robot")),
            ("X", Some("again")),
            ("LATER", Some("hidden")),
            ("Y", Some("hidden $(LATER)")),
            ("GONE", None),
            ("POD", Some("p")),
            ("L", Some("v")),
            ("CPU", Some("2")),
            ("MCPU", Some("1500")),
            ("TRACEPARENT", Some("00-t-s-01")),
            ("TRACESTATE", Some("a=1")),
            ("TENON_RUN_ID", Some("R")),
            ("TENON_TASK_RUN", Some("t")),
            ("TENON_ATTEMPT", Some("2")),
            ("TENON_PLACEMENT", Some("its own")),
            ("TENON_FENCING_TOKEN", Some("2000003")),
        ] {
            assert_eq!(env.get(name), expected, "{name}");
        }
        assert!(!format!("{env:?}").contains("hidden"));
    }

    #[test]
    fn fencing_token_increases_with_each_placement() {
        let token = |attempt, placement| {
            fencing_token(&AttemptId { attempt, placement, ..AttemptId::default() }, 0)
        };
        let tokens =
            [token(1, 1), token(1, 2), token(1, u32::MAX), token(2, 1), token(u32::MAX, 1)];
        assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    }

    #[test]
    fn a_rerun_that_keeps_tasks_has_their_run_id_and_a_higher_fencing_token() {
        let attempt =
            AttemptId { run_id: "new".into(), attempt: 1, placement: 1, ..AttemptId::default() };
        let continued = ContinuedRun { run_id: "first".into(), reruns: 2, ..Default::default() };
        let [(_, run_id), .., (_, token)] = attempt_variables(&attempt, Some(&continued));
        assert_eq!((&*run_id, &*token), ("first", "2000001000001"));
    }

    #[test]
    fn missing_values_cause_kubelet_errors() {
        for (env, message) in [
            (
                json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": "no", "key": "k"}}}]),
                "secret \"no\" not found",
            ),
            (
                json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": "sec", "key": "no"}}}]),
                "couldn't find key no in Secret ns/sec",
            ),
            (
                json!([{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "no", "key": "k"}}}]),
                "configmap \"no\" not found",
            ),
            (
                json!([{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "no"}}}]),
                "couldn't find key no in ConfigMap ns/cm",
            ),
            (
                json!([{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "bin"}}}]),
                "couldn't find key bin in ConfigMap ns/cm",
            ),
        ] {
            assert_eq!(build(json!([]), env).unwrap_err(), message);
        }
    }
}
