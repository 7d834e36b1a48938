//! Decides whether the outcome of a run with shortcuts is correct.

use serde_json::Value;

use super::definition::PLAIN_RUN_NAME;
use super::files::{Listing, differences};
use super::scenario::{ConflictKind, Scenario};

/// The reasons with which Tenon refuses to combine the changes of tasks.
const CONFLICT_REASONS: [&str; 2] = ["WorkspaceConflict", "ChangesNotApplied"];

/// The events and the final files of a run.
pub struct Outcome {
    pub events: Vec<Value>,
    /// The final files, or the error of their download. Empty if the run has failed.
    pub files: Result<Listing, String>,
    /// The name of the run, and of the run that it repeats.
    pub run_names: Vec<String>,
}

/// Returns whether these events belong to a successful run.
pub fn has_succeeded(events: &[Value]) -> bool {
    events.iter().any(|event| event["kind"] == "run-end" && event["status"] == "succeeded")
}

impl Outcome {
    pub fn has_succeeded(&self) -> bool {
        has_succeeded(&self.events)
    }

    pub fn task_ends(&self) -> impl Iterator<Item = &Value> {
        self.events.iter().filter(|event| event["kind"] == "task-end")
    }

    /// Returns the messages with which the run or the download of its files has failed because of a
    /// conflict.
    pub fn conflicts(&self) -> Vec<&str> {
        let is_conflict =
            |event: &&Value| CONFLICT_REASONS.iter().any(|reason| event["reason"] == *reason);
        let events = self.events.iter().filter(is_conflict);
        let messages = events.filter_map(|event| event["message"].as_str());
        messages.chain(self.files.as_ref().err().map(String::as_str)).collect()
    }

    /// Describes a conflict that the generator has not added.
    pub fn find_false_conflict(&self, scenario: &Scenario) -> Option<String> {
        let is_real = |message: &str| {
            scenario.conflict.as_ref().is_some_and(|conflict| message.contains(&conflict.path))
        };
        let message = self.conflicts().into_iter().find(|message| !is_real(message))?;
        Some(format!("false conflict: {message}"))
    }

    /// Returns the reason why this outcome is wrong, or `None` if it is correct.
    pub fn find_fault(&self, plain: &Outcome, scenario: &Scenario) -> Option<String> {
        if let Some(fault) = self.find_false_conflict(scenario) {
            return Some(fault);
        }
        let is_green = self.has_succeeded() && self.files.is_ok();
        if let Some(conflict) = &scenario.conflict {
            let is_reported =
                !self.conflicts().is_empty() || conflict.kind == ConflictKind::InToolCache;
            if is_reported && !is_green {
                return None;
            }
            if conflict.kind != ConflictKind::SameResult {
                return Some(format!("the conflict in {} is not reported", conflict.path));
            }
        }
        if is_green != plain.has_succeeded() {
            let verdict = if is_green { "succeeded" } else { "failed" };
            return Some(format!("the run has {verdict}, unlike the plain run"));
        }
        // After a failure, the files depend on which independent tasks had started.
        if is_green { self.compare_files(plain.files.as_ref().unwrap()) } else { None }
    }

    /// The files may contain any name of the run, but all must contain the same one.
    fn compare_files(&self, plain: &Listing) -> Option<String> {
        let with_name = |name: &String| {
            let mut files = self.files.clone().unwrap();
            files.values_mut().for_each(|file| *file = file.replace(name, PLAIN_RUN_NAME));
            differences(plain, &files)
        };
        let fewest = self.run_names.iter().map(with_name).min_by_key(Vec::len).unwrap();
        (!fewest.is_empty()).then(|| format!("the files differ:\n{}", fewest.join("\n")))
    }

    /// Returns the reason why this rerun should have kept a task of the run `first`.
    pub fn find_needless_repetition(&self, first: &Outcome, scenario: &Scenario) -> Option<String> {
        // Otherwise, Tenon can have a reason to repeat a successful task.
        let must_keep_tasks = scenario.has_separate_workspaces
            && scenario.conflict.is_none()
            && !scenario.uses_run_name();
        let mut succeeded = first.task_ends().filter(|end| end["status"] == "succeeded");
        let repeated =
            succeeded.find(|end| self.task_ends().any(|again| again["task"] == end["task"]));
        let end = repeated.filter(|_| must_keep_tasks)?;
        Some(format!("the rerun has repeated the successful task {}", end["task"]))
    }

    /// Returns one line for each end of a task, and for each line of output.
    pub fn describe(&self) -> String {
        let kinds = ["task-end", "task-skip", "step-log", "run-end"];
        let describe = |event: &Value| {
            let keys =
                ["/kind", "/task", "/status", "/cache/status", "/reason", "/message", "/line"];
            let words = keys.iter().filter_map(|key| event.pointer(key)?.as_str());
            words.collect::<Vec<_>>().join(" ")
        };
        let events =
            self.events.iter().filter(|event| kinds.iter().any(|kind| event["kind"] == *kind));
        events.map(describe).collect::<Vec<_>>().join("\n")
    }
}
