//! Adapts the steps that copy files to namespaces with the Pod Security level `restricted`. These
//! namespaces only accept Pods without any privileges.

use serde_json::{Value, json};

/// The user ID of the steps that copy files, if the run does not specify a user.
const DEFAULT_USER: u64 = 65_532;

/// Returns whether a run targets a namespace that forbids privileged Pods. Such a namespace
/// requires `runAsNonRoot` on every step.
pub(super) fn is_unprivileged(run: &Value) -> bool {
    find_field(&run["spec"], "runAsNonRoot", &|value| *value == true).is_some()
}

/// Drops all privileges from the helper TaskRun that copies a run's files. Its steps run as the
/// same user as the run's own steps, so that both can modify the files.
pub(super) fn remove_privileges(task_run: &mut Value, run: &Value) {
    let is_unprivileged = |user: &Value| user.as_u64().is_some_and(|user| user > 0);
    let user = find_field(&run["spec"], "runAsUser", &is_unprivileged);
    let user = user.cloned().unwrap_or_else(|| DEFAULT_USER.into());
    for step in task_run["spec"]["taskSpec"]["steps"].as_array_mut().into_iter().flatten() {
        step["securityContext"] = json!({
            "allowPrivilegeEscalation": false,
            "capabilities": { "drop": ["ALL"] },
            "runAsNonRoot": true,
            "runAsUser": user,
            "seccompProfile": { "type": "RuntimeDefault" },
        });
    }
    // New volumes often belong to root. This group gets write access to them.
    let group = &mut task_run["spec"]["podTemplate"]["securityContext"]["fsGroup"];
    if group.is_null() {
        *group = user;
    }
}

/// Returns the value of the first field with this name that satisfies the condition, at any depth
/// of a JSON value.
fn find_field<'a>(
    within: &'a Value,
    name: &str,
    is_wanted: &dyn Fn(&Value) -> bool,
) -> Option<&'a Value> {
    match within {
        Value::Object(fields) => {
            let own = fields.get(name).filter(|value| is_wanted(value));
            own.or_else(|| fields.values().find_map(|value| find_field(value, name, is_wanted)))
        }
        Value::Array(items) => items.iter().find_map(|item| find_field(item, name, is_wanted)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_get_the_user_of_the_run() {
        let step = json!({ "securityContext": { "runAsNonRoot": true, "runAsUser": 1000 } });
        let task =
            json!({ "taskSpec": { "steps": [{ "securityContext": { "runAsUser": 0 } }, step] } });
        let run = json!({ "spec": { "pipelineSpec": { "tasks": [task] } } });
        let plain = json!({ "spec": { "pipelineSpec": { "tasks": [] } } });
        assert!(is_unprivileged(&run) && !is_unprivileged(&plain));
        let adapted = |run: &Value, template: Value| {
            let spec = json!({ "taskSpec": { "steps": [{}, {}] }, "podTemplate": template });
            let mut task_run = json!({ "spec": spec });
            remove_privileges(&mut task_run, run);
            let spec = &task_run["spec"];
            let users = [0, 1].map(|at| {
                let context = &spec["taskSpec"]["steps"][at]["securityContext"];
                assert_eq!(context["capabilities"]["drop"][0], "ALL");
                context["runAsUser"].as_u64().unwrap()
            });
            (users, spec["podTemplate"]["securityContext"]["fsGroup"].as_u64().unwrap())
        };
        assert_eq!(adapted(&run, Value::Null), ([1000, 1000], 1000));
        let template = json!({ "securityContext": { "fsGroup": 5 } });
        assert_eq!(adapted(&plain, template), ([DEFAULT_USER, DEFAULT_USER], 5));
    }
}
