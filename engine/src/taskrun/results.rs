//! The results of attempts, which steps write to files.

use serde::Serialize;
use tenon_tekton::budget::{Budget, ELEMENT_SIZE, Exceeded, OBJECT_SIZE};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::results::{Artifacts, StepOutput, TaskResults, task_results};
use tenon_tekton::substitute::escape_markup;

use super::{StepProgress, TaskRunState};
use crate::report::StepEnd;

/// Collects the task results that the finished steps of the current attempt have written.
pub(super) fn collect(task_run: &TaskRunState) -> TaskResults {
    let attempt = &task_run.attempt;
    let spec = match &attempt.task_spec {
        Some(spec) => spec,
        None => &task_run.resolved.spec,
    };
    let outputs = attempt.steps.iter().enumerate().map(|(index, step)| {
        let named = spec.steps.get(index).map_or("", |step| &step.name);
        output_of(named, step)
    });
    task_results(spec, &outputs.collect::<Vec<_>>())
}

fn output_of(name: &str, step: &StepProgress) -> StepOutput {
    let (task_results, step_results) = match &step.end {
        Some((_, end)) => (end.task_results.clone(), end.step_results.clone()),
        None => Default::default(),
    };
    StepOutput { step: name.to_owned(), task_results, step_results }
}

/// Returns the artifacts that these steps have declared.
pub(super) fn artifacts(steps: &[StepProgress]) -> Artifacts {
    let ends = steps.iter().filter_map(|step| step.end.as_ref());
    let files = ends.filter_map(|(_, end)| end.artifacts.as_ref());
    let texts = files.flat_map(|files| [&files.task, &files.step]);
    Artifacts::merge(texts.map(|text| Artifacts::read(text)))
}

/// Charges the artifacts, results and message of an ended step to the run's budget.
///
/// Data that exceeds the budget is removed from `end`. The attempt then fails with `LimitExceeded`.
pub(super) fn charge_step_end(end: &mut StepEnd, ctx: &super::Context<'_>) {
    let budget = &ctx.materials.budget;
    if charge_artifacts(end, budget).is_err() {
        end.artifacts = None;
    }
    if let Some(files) = &mut end.artifacts {
        // Each status parses the files again, so they must not contain uncharged objects.
        files.step = Artifacts::normalize(&files.step);
        files.task = Artifacts::normalize(&files.task);
    }
    if charge_results(end, budget).is_err() || charge_escapes_and_entries(end, budget).is_err() {
        end.task_results.clear();
        end.step_results.clear();
    }
    if !end.message.is_empty() && budget.charge_size(end.message.len()).is_err() {
        end.message.clear();
    }
}

/// Charges the results of a step. Each step repeats the results of the task that exist at its end.
fn charge_results(end: &StepEnd, budget: &Budget) -> Result<(), Exceeded> {
    end.task_results.iter().chain(&end.step_results).try_for_each(|(name, text)| {
        let commas = if text.starts_with(['[', '{']) { text.matches(',').count() } else { 0 };
        budget.charge_size(name.len() + text.len() + (commas + 1) * ELEMENT_SIZE)
    })
}

/// Charges the memory that results need beyond their length. Special characters become escape
/// sequences in the termination message, and each entry of an object result becomes a map entry.
fn charge_escapes_and_entries(end: &StepEnd, budget: &Budget) -> Result<(), Exceeded> {
    let growth = |character: char| match character {
        '"' | '\\' | '\n' | '\t' => 3,
        '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\x1f' => 6,
        _ => 0,
    };
    let results = end.task_results.iter().chain(&end.step_results);
    let objects = results.clone().filter(|(_, text)| text.starts_with('{'));
    let entries: usize = objects.map(|(_, text)| text.matches(',').count()).sum();
    let characters = results.flat_map(|(name, text)| name.chars().chain(text.chars()));
    match characters.map(growth).sum::<usize>() + entries * (OBJECT_SIZE - ELEMENT_SIZE) {
        0 => Ok(()),
        bytes => budget.charge_size(bytes),
    }
}

/// Charges the artifacts of a step, both as text and as the objects in the TaskRun's status.
pub(super) fn charge_artifacts(end: &StepEnd, budget: &Budget) -> Result<(), Exceeded> {
    let Some(files) = &end.artifacts else { return Ok(()) };
    budget.charge(&(files, Artifacts::read(&files.step), Artifacts::read(&files.task)))
}

/// A task result in the format that Tekton's results sidecar prints.
#[derive(Serialize)]
struct Line<'a> {
    name: &'a str,
    value: &'a str,
    r#type: &'static str,
}

/// Returns Tekton's error if any single result is larger than `limit` bytes. This check is only
/// used when the size limit is per result, not a total for all results.
pub(super) fn too_large_error(task_run: &TaskRunState, limit: u32) -> Option<Rejection> {
    let ends = task_run.attempt.steps.iter().filter_map(|step| step.end.as_ref());
    let mut lengths = ends.flat_map(|(_, end)| {
        let of_task = end.task_results.iter().map(|result| (result, "task"));
        of_task.chain(end.step_results.iter().map(|result| (result, "step"))).map(
            |((name, value), r#type)| {
                let line = serde_json::to_string(&Line { name, value, r#type });
                escape_markup(&line.unwrap_or_default()).len()
            },
        )
    });
    let length = lengths.find(|length| u32::try_from(*length).is_ok_and(|it| it > limit))?;
    let name = task_run.name();
    Some(Rejection::user(
        "TaskRunResultLargerThanAllowedLimit",
        format!(
            "TaskRun \"{name:?}\" failed: {length} bytes results size exceeds configured limit of {limit} bytes"
        ),
    ))
}

/// Returns the text that Tekton writes to `terminated.message`: the results that existed when the
/// step ended, sorted by name. The text is empty if there are no results.
pub(super) fn termination_message(step: &StepProgress) -> String {
    let Some((_, end)) = &step.end else {
        return String::new();
    };
    let task = end.task_results.iter().map(|result| (result, 1));
    let own = end.step_results.iter().map(|result| (result, 4));
    let mut entries: Vec<_> = task.chain(own).collect();
    if entries.is_empty() {
        return String::new();
    }
    entries.sort_by_key(|((name, _), _)| *name);
    let entries: Vec<Entry<'_>> =
        entries.into_iter().map(|((key, value), r#type)| Entry { key, value, r#type }).collect();
    escape_markup(&serde_json::to_string(&entries).unwrap_or_default())
}

/// A result in a termination message. The fields have the same order as in Tekton.
#[derive(Serialize)]
struct Entry<'a> {
    key: &'a str,
    value: &'a str,
    r#type: u8,
}
