//! Keeps an incomplete translation from succeeding.
//!
//! A *gap* is a part of a CI file that can affect the result, but that is not translated exactly. A
//! task with gaps ends with a step that lists them and fails. Gaps that belong to no task, such as
//! omitted jobs, get a task of their own. Users accept the gaps by deleting that step or task.

use std::collections::BTreeSet;

use crate::pipeline::{Pipeline, SOURCE, Step, Task, VARIABLE_MARK, reserve_name};
use crate::{Note, shell};

/// The name of the failing step, and of the task for gaps that belong to no other task.
const NAME: &str = "not-imported";
/// The image of the additional task, unless it can share the image of another task.
const DEFAULT_IMAGE: &str = "busybox:1.37";

/// Adds the failing steps to a pipeline. Returns the gaps that fail a run with the default params,
/// and adds all gaps to `notes`.
pub fn add_failing_steps(pipeline: &mut Pipeline, notes: &mut Vec<Note>) -> Vec<Note> {
    let mut failing = BTreeSet::new();
    for task in pipeline.tasks.iter_mut().filter(|task| !task.gaps.is_empty()) {
        task.steps.push(failing_step(&task.gaps, &format!("the step {NAME} of this task")));
        notes.extend(task.gaps.iter().cloned());
        if !task.is_disabled && !task.may_fail {
            failing.extend(task.gaps.iter().cloned());
        }
    }
    if !pipeline.gaps.is_empty() {
        pipeline.tasks.push(failing_task(pipeline));
        notes.extend(pipeline.gaps.iter().cloned());
        failing.extend(pipeline.gaps.iter().cloned());
    }
    failing.into_iter().collect()
}

/// Creates the task for the gaps of the whole pipeline. It runs last, so that users first see the
/// results of the translated jobs.
fn failing_task(pipeline: &Pipeline) -> Task {
    let enabled = || pipeline.tasks.iter().filter(|task| !task.is_disabled);
    let awaited: BTreeSet<&String> = enabled().flat_map(|task| &task.run_after).collect();
    let last = enabled().map(|task| &task.name).filter(|name| !awaited.contains(name));
    let mut images = enabled().map(|task| task.image.as_str());
    let image = images.find(|image| !image.contains(VARIABLE_MARK)).unwrap_or(DEFAULT_IMAGE);
    let mut used = pipeline.tasks.iter().map(|task| task.name.clone()).collect();
    let name = reserve_name(NAME, &mut used);
    Task {
        comments: vec!["To accept what was not imported, delete this whole task.".to_owned()],
        run_after: last.cloned().collect(),
        is_source_read_only: true,
        image: image.to_owned(),
        working_dir: SOURCE.to_owned(),
        steps: vec![failing_step(&pipeline.gaps, &format!("the task {name}"))],
        name,
        ..Task::default()
    }
}

/// Creates a step that lists gaps and fails. `removable` names the part of the pipeline that users
/// delete to accept the gaps.
fn failing_step(gaps: &[Note], removable: &str) -> Step {
    let mut lines = vec![
        "cat >&2 <<'END'".to_owned(),
        "`tenon init` could not translate these parts, which can affect the result:".to_owned(),
    ];
    let sorted: BTreeSet<&Note> = gaps.iter().collect();
    lines.extend(sorted.into_iter().map(|gap| format!("  {}", to_script_line(gap))));
    lines.extend([
        "Add what you need of them to .tekton/pipeline.yaml.".to_owned(),
        format!("Then, or to accept the difference, delete {removable}."),
        "END".to_owned(),
        "exit 1".to_owned(),
    ]);
    Step::new(NAME, &lines)
}

/// Formats a note as one line without placeholders of Pipelines-as-Code.
pub fn to_script_line(note: &Note) -> String {
    shell::separate_braces(&note.to_string().replace(char::is_control, " "), " ")
}
