//! Plans the steps of a *job*: a task whose steps behave as in GitHub Actions or GitLab CI.
//!
//! The steps of a job share a container, and their scripts run in the job shell.

use std::collections::BTreeSet;
use std::io;

use tenon_confined::ConfinedDir;
use tenon_job_shell::{ALWAYS_RUN, JOB, SHELL, runs_script};
use tenon_tekton::pod::{NATIVE_IMAGE, Pod};
use tenon_tekton::v1::Step;

use super::{PodDir, PodPlan, Tmpfs};

/// The directory in which the job shell keeps variables. It is in memory, because they can be secret.
const STATE_DIRECTORY: &str = "/tekton/job";
const MAX_STATE_BYTES: u64 = 64 << 20;
const SHELL_FILE: &str = "job-shell";

fn is_job(pod: &Pod) -> bool {
    pod.annotations.get(JOB).is_some_and(|value| value == "true")
}

/// Returns the content of a step's script file, if the script runs in the job shell.
pub fn script_text(pod: &Pod, script: &str) -> Option<String> {
    let uses_shell = is_job(pod) && runs_script(script);
    uses_shell.then(|| format!("#!/bin/sh /tekton/scripts/{SHELL_FILE}\n{script}\n"))
}

/// Writes the job shell and assigns the steps to containers, if the task is a job.
pub fn apply(pod: &Pod, dir: &PodDir, plan: &mut PodPlan) -> io::Result<()> {
    if !is_job(pod) {
        return Ok(());
    }
    ConfinedDir::open(&dir.scripts())?.write(SHELL_FILE, SHELL.as_bytes(), 0o644)?;
    let names = pod.annotations.get(ALWAYS_RUN).into_iter().flat_map(|names| names.split(','));
    let always_run: BTreeSet<&str> = names.map(str::trim).collect();
    let clean_copy = pod.annotations.get("tenon.dev/clean-copy");
    for step in &mut plan.steps {
        step.spec.runs_after_failure = always_run.contains(step.name.as_str());
        if step.is_native() {
            continue;
        }
        step.spec.skip_file = Some(format!("{STATE_DIRECTORY}/skipped"));
        step.spec.env.extend(clean_copy.map(|name| ("TENON_CLEAN_COPY".to_owned(), name.clone())));
        let target = STATE_DIRECTORY.to_owned();
        step.tmpfs.push(Tmpfs { target, mode: 0o1777, size: Some(MAX_STATE_BYTES) });
    }
    plan.container_owners = find_container_owners(&pod.steps);
    Ok(())
}

/// Returns, for each step, the last step with which it shares a container. No container spans a
/// native step, because that step may wait until all earlier containers have exited.
fn find_container_owners(steps: &[Step]) -> Vec<usize> {
    let mut owners = vec![0; steps.len()];
    let mut candidates: Vec<usize> = Vec::new();
    for (index, step) in steps.iter().enumerate().rev() {
        let owner = candidates.iter().copied().find(|other| can_share(step, &steps[*other]));
        owners[index] = owner.unwrap_or(index);
        if step.image == NATIVE_IMAGE {
            candidates.clear();
        } else if owner.is_none() && has_command(step) {
            candidates.push(index);
        }
    }
    owners
}

fn has_command(step: &Step) -> bool {
    !step.script.is_empty() || !step.command.is_empty()
}

fn can_share(step: &Step, owner: &Step) -> bool {
    has_command(step)
        && step.image == owner.image
        && step.image_pull_policy == owner.image_pull_policy
        && step.working_dir.is_empty() == owner.working_dir.is_empty()
        && step.security_context == owner.security_context
        && step.compute_resources == owner.compute_resources
        && step.volume_mounts == owner.volume_mounts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_steps_with_the_same_container_settings_share_one() {
        let plain = json!({"image": "a", "script": "x"});
        let mounts = json!([{"name": "key", "mountPath": "/key"}]);
        for (middle, owners) in [
            (json!({"image": "a", "command": ["x"]}), [2, 2, 2]),
            (json!({"image": "a"}), [2, 1, 2]),
            (json!({"image": "b", "script": "x"}), [2, 1, 2]),
            (json!({"image": "a", "script": "x", "securityContext": {"runAsUser": 0}}), [2, 1, 2]),
            (json!({"image": "a", "script": "x", "volumeMounts": mounts}), [2, 1, 2]),
            (json!({"image": NATIVE_IMAGE, "command": ["x"]}), [0, 1, 2]),
        ] {
            let steps: Vec<Step> = serde_json::from_value(json!([plain, middle, plain])).unwrap();
            assert_eq!(find_container_owners(&steps), owners, "{middle}");
        }
    }
}
