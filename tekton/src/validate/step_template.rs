//! Merges the `stepTemplate` of a Task into its steps for the validation.
//!
//! Tekton validates the merged steps, so an error in the template is reported for every step.
//! Fields without a validation rule are not merged.

use std::borrow::Cow;

use super::Version;
use crate::k8s::{EnvVar, VolumeMount};
use crate::pod::merge_lists;
use crate::v1::{Step, StepTemplate};

/// Returns the steps of a Task after the fields of the `stepTemplate` were added. Steps that refer
/// to a StepAction stay unchanged.
pub(crate) fn merge<'a>(
    version: Version,
    template: Option<&StepTemplate>,
    steps: &'a [Step],
) -> Cow<'a, [Step]> {
    let Some(template) = template else {
        return Cow::Borrowed(steps);
    };
    let merge = |step: &Step| match step.r#ref {
        Some(_) => step.clone(),
        None => merge_step(version, template, step),
    };
    Cow::Owned(steps.iter().map(merge).collect())
}

fn merge_step(version: Version, template: &StepTemplate, step: &Step) -> Step {
    let mut merged = step.clone();
    fill(&mut merged.image, &template.image);
    fill(&mut merged.working_dir, &template.working_dir);
    fill(&mut merged.image_pull_policy, &template.image_pull_policy);
    fill_list(&mut merged.command, &template.command);
    fill_list(&mut merged.args, &template.args);
    fill_list(&mut merged.env_from, &template.env_from);
    merged.env = merge_lists(&template.env, &step.env, |env| &env.name, merge_env);
    merged.volume_mounts = merge_lists(
        &template.volume_mounts,
        &step.volume_mounts,
        |mount| &mount.mount_path,
        merge_mount,
    );
    merged.volume_devices = merge_lists(
        &template.volume_devices,
        &step.volume_devices,
        |device| &device.device_path,
        |_, device| device.clone(),
    );
    if version == Version::V1beta1 {
        // Tekton's merge function for v1beta1 omits these fields, so they are not validated.
        merged.results.clear();
        merged.params.clear();
        merged.workspaces.clear();
    }
    merged
}

fn fill(text: &mut String, default: &str) {
    if text.is_empty() {
        default.clone_into(text);
    }
}

fn fill_list<T: Clone>(list: &mut Vec<T>, default: &[T]) {
    if list.is_empty() {
        default.clone_into(list);
    }
}

fn merge_env(template: &EnvVar, step: &EnvVar) -> EnvVar {
    let mut merged = step.clone();
    if step.value.is_empty() && step.value_from.is_none() {
        merged.value.clone_from(&template.value);
        merged.value_from.clone_from(&template.value_from);
    }
    merged
}

fn merge_mount(template: &VolumeMount, step: &VolumeMount) -> VolumeMount {
    let mut merged = step.clone();
    fill(&mut merged.name, &template.name);
    fill(&mut merged.sub_path, &template.sub_path);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::tests::parsed;

    #[test]
    fn steps_are_merged_like_in_kubernetes() {
        let template: StepTemplate = parsed(
            r#"{"image":"t","args":["a"],"env":[{"name":"A","value":"t"},{"name":"B","value":"t"},{"name":"C","value":"t"}]}"#,
        );
        let steps: Vec<Step> = parsed(
            r#"[{"image":"s","env":[{"name":"X","value":"s"},{"name":"B","value":"s"}]},{"ref":{"name":"r"}}]"#,
        );
        let merged = merge(Version::V1, Some(&template), &steps);
        assert_eq!(merged[0].image, "s");
        assert_eq!(merged[0].args, ["a"]);
        let env: Vec<_> =
            merged[0].env.iter().map(|e| (e.name.as_str(), e.value.as_str())).collect();
        assert_eq!(env, [("X", "s"), ("A", "t"), ("B", "s"), ("C", "t")]);
        assert_eq!(merged[1], steps[1]);
    }
}
