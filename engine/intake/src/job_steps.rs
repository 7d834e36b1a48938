//! Translates `tenon.dev/job` for Tekton, where steps cannot share a container.
//!
//! The steps become one step, which contains the job shell. A task that cannot be translated keeps
//! the annotation, and the caller refuses it.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::Submission;
use tenon_engine::command::RunObject;
use tenon_job_shell::{ALWAYS_RUN, JOB, SHELL, runs_script};
use tenon_tekton::budget::Budget;
use tenon_tekton::v1::Step;

use crate::error::Result;

const PROLOGUE: &str = r#"#!/bin/sh
TENON_JOB_STATE=$(mktemp -d /dev/shm/job.XXXXXX) || exit
export TENON_JOB_STATE TENON_JOB_FAILED=
_status=0
run_step() {
  [ $_status = 0 ] || [ "$2" = true ] || return 0
  echo "--- $1"
  sh "$TENON_JOB_STATE/shell" "$TENON_JOB_STATE/step"
  _code=$?
  [ $_code = 0 ] || [ "$3" = true ] || _status=$_code TENON_JOB_FAILED=true
}
"#;

/// Merges the steps of each job of a run.
pub(crate) fn merge_job_steps(submission: &mut Submission) -> Result<()> {
    let budget = Budget::new();
    let Submission { run, tasks, pipelines, .. } = submission;
    for task in tasks.values_mut() {
        merge(&mut task.metadata.annotations, &mut task.spec.steps, &budget)?;
    }
    let RunObject::PipelineRun(run) = run else { return Ok(()) };
    let referenced = pipelines.values_mut().map(|pipeline| &mut pipeline.spec);
    let specs = run.spec.pipeline_spec.iter_mut().chain(referenced);
    for task in specs.flat_map(|spec| spec.tasks.iter_mut().chain(&mut spec.finally)) {
        if let Some(own) = &mut task.task_spec {
            merge(&mut own.metadata.annotations, &mut own.task_spec.steps, &budget)?;
        }
    }
    Ok(())
}

fn merge(
    annotations: &mut BTreeMap<String, String>,
    steps: &mut Vec<Step>,
    budget: &Budget,
) -> Result<()> {
    // The first steps may need their own containers, for example to fetch a tool.
    let is_separate = |step: &&Step| !step.image.is_empty() || step.security_context.is_some();
    let first = steps.iter().take_while(is_separate).count();
    let is_job = annotations.get(JOB).is_some_and(|value| value == "true");
    if !is_job || first == steps.len() || !steps[first..].iter().all(is_plain_script) {
        return Ok(());
    }
    annotations.remove(JOB);
    let always_run = annotations.remove(ALWAYS_RUN).unwrap_or_default();
    let always_run: BTreeSet<&str> = always_run.split(',').map(str::trim).collect();
    let mut script = PROLOGUE.to_owned() + &write_command("shell", SHELL);
    for step in steps.drain(first..) {
        let is_always_run = always_run.contains(step.name.as_str());
        let may_fail = step.on_error == "continue";
        script.push_str(&write_command("step", &step.script));
        script.push_str(&format!("run_step '{}' {is_always_run} {may_fail}\n", step.name));
    }
    script.push_str("exit $_status\n");
    budget.charge_size(script.len())?;
    steps.push(Step { name: "job".to_owned(), script, ..Step::default() });
    Ok(())
}

/// Returns whether a step has no settings that the merged step would lose.
fn is_plain_script(step: &Step) -> bool {
    let Step { name, display_name, script, on_error, .. } = step.clone();
    !script.is_empty()
        && runs_script(&script)
        && !on_error.contains('$')
        && *step == Step { name, display_name, script, on_error, ..Step::default() }
}

/// Returns the command that writes a text to a file of the job.
fn write_command(file: &str, text: &str) -> String {
    // The delimiter is longer than each similar line in the text.
    let similar = text.lines().filter_map(|line| line.strip_prefix("END_OF_STEP"));
    let length = similar.map(|rest| rest.len() + 1).max().unwrap_or(0);
    let end = format!("END_OF_STEP{}", "_".repeat(length));
    format!("cat > \"$TENON_JOB_STATE/{file}\" <<'{end}' || exit\n{text}\n{end}\n")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn merged(steps: Value) -> Option<Vec<Step>> {
        let annotations = json!({JOB: "true", ALWAYS_RUN: "last"});
        let mut annotations = serde_json::from_value(annotations).unwrap();
        let mut steps = serde_json::from_value(steps).unwrap();
        merge(&mut annotations, &mut steps, &Budget::new()).unwrap();
        annotations.is_empty().then_some(steps)
    }

    #[test]
    fn a_merged_job_keeps_its_variables_and_its_result() {
        let steps = merged(json!([
            {"name": "tool", "image": "other", "script": "true"},
            {"name": "a", "script": "keep_variables; A=kept; exit 2", "onError": "continue"},
            {"name": "b", "script": "exit 3\nEND_OF_STEP\nexit 0"},
            {"name": "c", "script": "true"},
            {"name": "last", "script": "job_failed && echo $A"},
        ]));
        let state = tempfile::tempdir().unwrap();
        let script = steps.unwrap()[1].script.replace("/dev/shm", state.path().to_str().unwrap());
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "--- a\n--- b\n--- last\nkept\n");
        assert_eq!(output.status.code(), Some(3));
    }

    #[test]
    fn steps_with_their_own_settings_are_not_merged() {
        assert_eq!(merged(json!([{"script": "a"}, {"script": "b", "workingDir": "/b"}])), None);
    }
}
