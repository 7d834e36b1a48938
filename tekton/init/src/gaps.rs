//! Keeps an incomplete translation from succeeding.
//!
//! A *gap* is a part of a CI file that can affect the result, but that is not translated exactly. A
//! task with gaps ends with a step that lists them and fails. If it lacks a protection, this step comes
//! first. Gaps that belong to no task, such as omitted jobs, get a task of their own. `crate::accept`
//! removes the gaps that users accept.

use std::collections::BTreeSet;

use crate::pipeline::{Pipeline, SOURCE, Step, Task, VARIABLE_MARK, reserve_name};
use crate::project::Project;
use crate::{ACCEPTED_PATH, Difference, Note, shell};

/// The name of the failing step, and of the task for gaps that belong to no other task.
pub const NAME: &str = "not-imported";
/// The first and the last lines of the failing step's script.
pub const START_OF_LIST: [&str; 2] = [
    "cat >&2 <<'END'",
    "`tenon init` could not translate these parts, which can affect the result:",
];
pub const END_OF_LIST: [&str; 2] = ["END", "exit 1"];
pub const TASK_COMMENT: &str = "`tenon init --accept all` removes this task.";
/// Skips a step that runs after failures, if its task has failed before the step `prepare`.
const SKIP_IF_BLOCKED: &str = "[ -n \"${GITHUB_ACTIONS-}${GITLAB_CI-}\" ] || skip_step\n";
/// The image of the additional task, unless it can share the image of another task.
const DEFAULT_IMAGE: &str = "busybox:1.37";

/// Adds the failing steps to a pipeline. Returns the gaps that fail a run with the default params,
/// and adds all gaps to `notes`. Gaps that the project has accepted only become notes.
pub fn add_failing_steps(
    project: &Project<'_>,
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) -> Vec<Note> {
    let record = project.text(ACCEPTED_PATH);
    let accepted: BTreeSet<&str> = record.lines().map(str::trim).collect();
    let of_tasks = pipeline.tasks.iter_mut().map(|task| (task.name.as_str(), &mut task.gaps));
    for (task, gaps) in of_tasks.chain([(NAME, &mut pipeline.gaps)]) {
        notes.extend(gaps.iter().cloned());
        gaps.retain(|gap| {
            let difference = Difference::parse(task, &to_script_line(gap));
            difference.is_none_or(|difference| !accepted.contains(difference.record().as_str()))
        });
    }
    let blocked = pipeline.tasks.iter_mut().filter(|task| task.is_blocked);
    for step in blocked.flat_map(|task| &mut task.steps).filter(|step| step.runs_after_failure) {
        step.script.insert_str(0, SKIP_IF_BLOCKED);
    }
    let mut failing = BTreeSet::new();
    for task in pipeline.tasks.iter_mut().filter(|task| !task.gaps.is_empty()) {
        let position = if task.is_blocked { 0 } else { task.steps.len() };
        task.steps.insert(position, failing_step(&task.gaps));
        if !task.is_disabled && !task.may_fail {
            failing.extend(task.gaps.iter().cloned());
        }
    }
    if !pipeline.gaps.is_empty() {
        pipeline.tasks.push(failing_task(pipeline));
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
    let mut used = pipeline.tasks.iter().map(|task| task.name.clone()).collect();
    let name = reserve_name(NAME, &mut used);
    Task {
        comments: vec![TASK_COMMENT.to_owned()],
        run_after: last.cloned().collect(),
        is_source_read_only: true,
        image: shared_image(pipeline).to_owned(),
        working_dir: SOURCE.to_owned(),
        steps: vec![failing_step(&pipeline.gaps)],
        name,
        ..Task::default()
    }
}

/// Returns an image for a task that only needs a shell. If possible, another task uses it too.
pub fn shared_image(pipeline: &Pipeline) -> &str {
    let enabled = pipeline.tasks.iter().filter(|task| !task.is_disabled);
    let mut images = enabled.filter_map(|task| {
        let of_matrix = task.matrix.first().and_then(|params| params.get("image"));
        Some(of_matrix.unwrap_or(&task.image)).filter(|image| !image.contains(VARIABLE_MARK))
    });
    images.next().map_or(DEFAULT_IMAGE, String::as_str)
}

/// Creates a step that lists gaps and fails.
fn failing_step(gaps: &[Note]) -> Step {
    let mut lines = Vec::from(START_OF_LIST.map(str::to_owned));
    let sorted: BTreeSet<&Note> = gaps.iter().collect();
    lines.extend(sorted.into_iter().map(|gap| format!("  {}", to_script_line(gap))));
    let advice = "Add what you need of them to the pipeline. Then run `tenon init --accept all`.";
    lines.extend([advice].into_iter().chain(END_OF_LIST).map(str::to_owned));
    Step::new(NAME, &lines)
}

/// Formats a note as one line without placeholders of Pipelines-as-Code.
pub fn to_script_line(note: &Note) -> String {
    shell::separate_braces(&note.to_string().replace(char::is_control, " "), " ")
}
