//! Merges the `stepTemplate` into the steps, like Kubernetes' strategic merge of containers.
//!
//! The fields of a step override those of the template. `env` and resources are merged by name, and
//! mounts and devices by path. `command`, `args` and `envFrom` are replaced as a whole.

use std::collections::{HashMap, HashSet};

use super::NATIVE_IMAGE;
use crate::k8s::{EnvVar, ResourceRequirements, SecurityContext, VolumeDevice, VolumeMount};
use crate::object::Absent;
use crate::v1::{Step, StepTemplate};

fn set_if_absent<T: Absent + Clone>(own: &mut T, base: &T) {
    if own.is_absent() {
        own.clone_from(base);
    }
}

/// Returns the maximum number of copies that the steps get of any value of a `stepTemplate`. A step
/// that repeats the name of a variable or the path of a mount gets one copy for each repetition.
pub(crate) fn count_template_copies(steps: &[Step]) -> usize {
    let copies = |step: &Step| {
        let variables = count_repetitions(step.env.iter().map(|variable| &variable.name));
        let mounts = count_repetitions(step.volume_mounts.iter().map(|mount| &mount.mount_path));
        variables.max(mounts).max(1)
    };
    steps.iter().map(copies).sum()
}

/// Returns how often the most frequent key occurs.
fn count_repetitions<'a>(keys: impl Iterator<Item = &'a String>) -> usize {
    let mut counts: HashMap<&String, usize> = HashMap::new();
    keys.for_each(|key| *counts.entry(key).or_default() += 1);
    counts.into_values().max().unwrap_or_default()
}

/// Adds the fields of the `stepTemplate` to every step that does not set them itself.
pub fn merge_template(template: &StepTemplate, steps: &mut [Step]) {
    for step in steps {
        set_if_absent(&mut step.image, &template.image);
        // A script replaces the command, so the command of the template is not used.
        if step.script.is_empty() {
            set_if_absent(&mut step.command, &template.command);
        }
        // A native step has its own command, and only gets its own environment variables.
        if step.image != NATIVE_IMAGE {
            set_if_absent(&mut step.args, &template.args);
            set_if_absent(&mut step.env_from, &template.env_from);
            step.env = merge_lists(&template.env, &step.env, |e: &EnvVar| &e.name, merge_env);
        }
        set_if_absent(&mut step.working_dir, &template.working_dir);
        set_if_absent(&mut step.image_pull_policy, &template.image_pull_policy);
        step.volume_mounts = merge_lists(
            &template.volume_mounts,
            &step.volume_mounts,
            |mount: &VolumeMount| &mount.mount_path,
            merge_mount,
        );
        step.volume_devices = merge_lists(
            &template.volume_devices,
            &step.volume_devices,
            |device: &VolumeDevice| &device.device_path,
            |_, own| own.clone(),
        );
        merge_resources(&mut step.compute_resources, &template.compute_resources);
        if let Some(base) = &template.security_context {
            let own = step.security_context.get_or_insert_default();
            merge_security(own, base);
        }
    }
}

/// Copies resource requests and limits from `base` to `own`, keeping any that `own` already sets.
pub(super) fn merge_resources(own: &mut ResourceRequirements, base: &ResourceRequirements) {
    let pairs = [(&mut own.limits, &base.limits), (&mut own.requests, &base.requests)];
    for (own, base) in pairs {
        for (name, quantity) in base {
            own.entry(name.clone()).or_insert_with(|| quantity.clone());
        }
    }
    set_if_absent(&mut own.claims, &base.claims);
}

fn merge_security(own: &mut SecurityContext, base: &SecurityContext) {
    match (&mut own.capabilities, &base.capabilities) {
        (Some(own), Some(base)) => {
            set_if_absent(&mut own.add, &base.add);
            set_if_absent(&mut own.drop, &base.drop);
        }
        (own, base) => set_if_absent(own, base),
    }
    set_if_absent(&mut own.privileged, &base.privileged);
    set_if_absent(&mut own.se_linux_options, &base.se_linux_options);
    set_if_absent(&mut own.windows_options, &base.windows_options);
    set_if_absent(&mut own.run_as_user, &base.run_as_user);
    set_if_absent(&mut own.run_as_group, &base.run_as_group);
    set_if_absent(&mut own.run_as_non_root, &base.run_as_non_root);
    set_if_absent(&mut own.read_only_root_filesystem, &base.read_only_root_filesystem);
    set_if_absent(&mut own.allow_privilege_escalation, &base.allow_privilege_escalation);
    set_if_absent(&mut own.proc_mount, &base.proc_mount);
    set_if_absent(&mut own.seccomp_profile, &base.seccomp_profile);
    set_if_absent(&mut own.app_armor_profile, &base.app_armor_profile);
}

fn merge_env(base: &EnvVar, own: &EnvVar) -> EnvVar {
    // An empty value is omitted in JSON, so it cannot override the template. A variable has either
    // a value or a source.
    if own.value.is_empty() && own.value_from.is_none() { base.clone() } else { own.clone() }
}

fn merge_mount(base: &VolumeMount, own: &VolumeMount) -> VolumeMount {
    let mut merged = own.clone();
    set_if_absent(&mut merged.name, &base.name);
    set_if_absent(&mut merged.read_only, &base.read_only);
    set_if_absent(&mut merged.recursive_read_only, &base.recursive_read_only);
    set_if_absent(&mut merged.sub_path, &base.sub_path);
    set_if_absent(&mut merged.mount_propagation, &base.mount_propagation);
    set_if_absent(&mut merged.sub_path_expr, &base.sub_path_expr);
    merged
}

/// Merges two lists by key, as Kubernetes does. Items with the same key are merged. Items found
/// only in `base` are inserted before the next shared item, or at the end.
pub(crate) fn merge_lists<T: Clone>(
    base: &[T],
    own: &[T],
    key: impl Fn(&T) -> &str,
    merge: impl Fn(&T, &T) -> T,
) -> Vec<T> {
    if base.is_empty() {
        return own.to_vec();
    }
    // The order is reversed, so that the first of several items with the same key remains.
    let positions: HashMap<&str, usize> =
        base.iter().enumerate().rev().map(|(at, item)| (key(item), at)).collect();
    let own_keys: HashSet<&str> = own.iter().map(&key).collect();
    let mut base_only =
        base.iter().enumerate().filter(|(_, item)| !own_keys.contains(key(item))).peekable();
    let mut merged = Vec::with_capacity(base.len() + own.len());
    for item in own {
        match positions.get(key(item)).copied() {
            None => merged.push(item.clone()),
            Some(at) => {
                while let Some((_, before)) = base_only.next_if(|(i, _)| *i < at) {
                    merged.push(before.clone());
                }
                merged.push(merge(&base[at], item));
            }
        }
    }
    merged.extend(base_only.map(|(_, item)| item.clone()));
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn containers_are_merged_like_in_kubernetes() {
        let template: StepTemplate = serde_json::from_value(json!({
            "image": "t", "command": ["c"], "args": ["a"], "workingDir": "/t",
            "env": [{"name": "KEEP_THIS", "value": "A"}, {"name": "SOME_KEY", "value": "OLD"}, {"name": "EMPTY", "value": "E"}],
            "volumeMounts": [{"name": "ws", "mountPath": "/w", "subPath": "s"}],
            "computeResources": {"requests": {"cpu": "1", "memory": "1Mi"}},
            "securityContext": {"runAsUser": 7, "capabilities": {"add": ["X"]}},
        }))
        .expect("a template");
        let steps: Vec<Step> = serde_json::from_value(json!([
            {"image": "s", "args": ["b"],
             "env": [{"name": "NEW_KEY", "value": "A"}, {"name": "SOME_KEY", "value": "NEW"}, {"name": "EMPTY"}],
             "volumeMounts": [{"name": "mine", "mountPath": "/w"}],
             "computeResources": {"requests": {"cpu": "2"}},
             "securityContext": {"runAsUser": 8, "capabilities": {"drop": ["Y"]}}},
            {"script": "true"},
        ]))
        .expect("steps");
        let mut merged = steps;
        merge_template(&template, &mut merged);
        let [first, second] = &merged[..] else { panic!("two steps") };
        assert_eq!((first.image.as_str(), first.working_dir.as_str()), ("s", "/t"));
        assert_eq!(
            (&first.command[..], &first.args[..]),
            (&["c".to_owned()][..], &["b".to_owned()][..])
        );
        let env: Vec<String> =
            first.env.iter().map(|e| format!("{}={}", e.name, e.value)).collect();
        assert_eq!(env, ["NEW_KEY=A", "KEEP_THIS=A", "SOME_KEY=NEW", "EMPTY=E"]);
        assert_eq!(
            (first.volume_mounts[0].name.as_str(), first.volume_mounts[0].sub_path.as_str()),
            ("mine", "s")
        );
        assert_eq!(first.compute_resources.requests["cpu"].0, "2");
        assert_eq!(first.compute_resources.requests["memory"].0, "1Mi");
        let security = first.security_context.as_ref().expect("a security context");
        assert_eq!(security.run_as_user, Some(8));
        assert_eq!(security.capabilities.as_ref().expect("capabilities").add, ["X"]);
        // The command of the template is not used for a step with a script.
        assert!(second.command.is_empty());
        assert_eq!(second.args, ["a"]);
    }
}
