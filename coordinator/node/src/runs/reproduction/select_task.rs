//! Selects the TaskRun that a user wants to reproduce.

use tenon_engine::RunId;
use tenon_engine::rerun::task_runs_by_task;
use tenon_fault::{Fault, Result, codes};
use tenon_tekton::Object;
use tenon_tekton::k8s::Condition;
use tenon_tekton::v1::TaskRun;

/// The maximum number of names that an error suggests.
const MAX_SUGGESTIONS: usize = 10;

/// A TaskRun with the names of its task.
struct Candidate<'a> {
    task_run: &'a TaskRun,
    /// The task of the outermost Pipeline. Empty for a standalone TaskRun.
    outer: &'a str,
    task: &'a str,
}

impl Candidate<'_> {
    fn name(&self) -> String {
        if self.outer.is_empty() || self.outer == self.task {
            return self.task.to_owned();
        }
        format!("{}/{}", self.outer, self.task)
    }

    fn matches(&self, wanted: &str) -> bool {
        let is_path = wanted.contains('/')
            && wanted.split('/').next() == Some(self.outer)
            && wanted.rsplit('/').next() == Some(self.task);
        is_path || [self.task_run.metadata.name.as_str(), self.outer, self.task].contains(&wanted)
    }
}

fn condition(task_run: &TaskRun) -> Option<&Condition> {
    task_run.status.as_ref()?.conditions.first()
}

/// Returns whether a TaskRun has ended without success.
pub fn has_failed(task_run: &TaskRun) -> bool {
    condition(task_run).is_some_and(|condition| condition.status == "False")
}

/// Returns whether the failure of a TaskRun is probably not the cause of its run's failure.
fn is_secondary(task_run: &TaskRun) -> bool {
    condition(task_run)
        .is_some_and(|it| matches!(it.reason.as_str(), "TaskRunCancelled" | "FailureIgnored"))
}

/// Returns the TaskRun that `wanted` names, and its name for users. Prefers one that has failed.
pub(super) fn select_task<'a>(
    run: RunId,
    objects: &'a [Object],
    wanted: &str,
) -> Result<(String, &'a TaskRun)> {
    let all = task_runs_by_task(objects).into_iter().map(|(outer, task_run)| {
        let metadata = &task_run.metadata;
        let task = metadata.labels.get("tekton.dev/pipelineTask").unwrap_or(&metadata.name);
        Candidate { task_run, outer, task }
    });
    let all: Vec<Candidate<'a>> = all.collect();
    let named: Vec<&Candidate<'a>> =
        all.iter().filter(|it| wanted.is_empty() || it.matches(wanted)).collect();
    let failed = named.iter().copied().filter(|it| has_failed(it.task_run));
    let selected = match (failed.min_by_key(|it| is_secondary(it.task_run)), &named[..]) {
        (Some(failed), _) => failed,
        (None, [only]) if !wanted.is_empty() => *only,
        (None, [_, _, ..]) if !wanted.is_empty() => {
            let names = named.iter().map(|it| it.task_run.metadata.name.clone());
            let message = format!("task {wanted} has several TaskRuns, and none has failed");
            return Err(Fault::new(codes::INVALID_TASK, message).hint(suggest(names)));
        }
        (None, _) => {
            let message = if wanted.is_empty() {
                format!("no task with steps has failed in run {run}")
            } else {
                format!("run {run} has not started a task {wanted:?} with steps")
            };
            let hint = if all.is_empty()
                || wanted.is_empty() && objects.iter().any(|it| matches!(it, Object::CustomRun(_)))
            {
                format!("`tenon runs explain {run}` shows why the run has ended")
            } else {
                suggest(all.iter().map(Candidate::name))
            };
            return Err(Fault::new(codes::NOT_FOUND_TASK, message).hint(hint));
        }
    };
    let rows = all.iter().filter(|it| (it.outer, it.task) == (selected.outer, selected.task));
    let mut name = selected.name();
    if rows.count() > 1 {
        name = format!("{name} ({})", selected.task_run.metadata.name);
    }
    Ok((name, selected.task_run))
}

fn suggest(names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<String> = names.collect();
    names.dedup();
    names.truncate(MAX_SUGGESTIONS);
    format!("select a task with --task: {}", names.join(", "))
}
