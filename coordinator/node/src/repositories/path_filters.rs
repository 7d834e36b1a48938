//! Finds the runs that a pull request does not start only because of the files that it changes.
//! They get the commit status "skipped", so that a required status does not prevent the merge.

use std::collections::BTreeMap;

use tenon_forge::{CommitState, Event, Repository, StatusReport};
use tenon_intake::as_code::{ChangedFiles, TriggerDecision, TriggerEvent, TriggerKind, answer};
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

/// The maximum number of statuses "skipped" for one event.
const MAX_SKIPPED_STATUSES: usize = 500;
/// The maximum number of changed files that are tried one by one for all runs of an event.
const MAX_SINGLE_FILE_TRIALS: usize = 20_000;
/// The cost of splitting one byte of an annotation into the items of a list.
const LIST_BYTE_COST: usize = 32;

/// Matches the annotations of runs against an event with other changed files.
pub struct PathFilters<'a> {
    event: &'a TriggerEvent,
    /// A copy of the event with a budget of its own, so that trials cannot make real runs fail.
    trial: Option<TriggerEvent>,
    single_file_trials: usize,
}

impl<'a> PathFilters<'a> {
    pub fn new(event: &'a TriggerEvent) -> PathFilters<'a> {
        PathFilters { event, trial: None, single_file_trials: 0 }
    }

    /// Returns whether a run that the pull request does not start would start for other files. If
    /// in doubt, returns `false`.
    pub fn are_only_obstacle(&mut self, annotations: &BTreeMap<String, String>) -> bool {
        let event = self.event;
        // Path filters only see the new path of a renamed file, but the run may need the old one.
        let old_paths = event.files.renamed_from.iter().map(String::as_str);
        if event.kind != TriggerKind::PullRequest || !self.are_irrelevant(annotations, old_paths) {
            return false;
        }
        let key = |name: &str| format!("{PIPELINES_AS_CODE_PREFIX}{name}");
        if let Some(expression) = annotations.get(&key("on-cel-expression")) {
            // The paths for which an expression waits are in quotes.
            let quoted = expression.split(['"', '\'']).skip(1).step_by(2);
            let examples = quoted.map(|pattern| pattern.replace(['*', '?'], "x")).collect();
            return self.starts(annotations, examples) == Some(true);
        }
        let mut unfiltered = annotations.clone();
        let has_filter = unfiltered.remove(&key("on-path-change")).is_some();
        let ignores_files = unfiltered.remove(&key("on-path-change-ignore")).is_some();
        if !(has_filter || ignores_files) || self.starts(&unfiltered, Vec::new()) != Some(true) {
            return false;
        }
        // One ignored file prevents the run, even if other changed files need it.
        !ignores_files || self.are_irrelevant(annotations, event.files.all())
    }

    /// Returns whether none of these files would start a run if it were the only changed file.
    fn are_irrelevant(
        &mut self,
        annotations: &BTreeMap<String, String>,
        mut files: impl Iterator<Item = &'a str>,
    ) -> bool {
        files.all(|file| {
            self.single_file_trials += 1;
            self.single_file_trials <= MAX_SINGLE_FILE_TRIALS
                && self.starts(annotations, vec![file.to_owned()]) == Some(false)
        })
    }

    /// Returns whether the event would start a run if it changed these files. `None` after an error.
    fn starts(
        &mut self,
        annotations: &BTreeMap<String, String>,
        files: Vec<String>,
    ) -> Option<bool> {
        let copy = || TriggerEvent { budget: Default::default(), ..self.event.clone() };
        let trial = self.trial.get_or_insert_with(copy);
        // Patterns and expressions charge the budget themselves, but plain lists do not.
        let lists = ["on-event", "on-label"]
            .map(|name| annotations.get(&format!("{PIPELINES_AS_CODE_PREFIX}{name}")));
        let bytes: usize = lists.into_iter().flatten().map(String::len).sum();
        trial.budget.meter().charge(LIST_BYTE_COST * bytes).ok()?;
        trial.files = ChangedFiles { modified: files, ..ChangedFiles::default() };
        Some(answer(annotations, trial).ok()? == TriggerDecision::Starts)
    }
}

/// Creates the commit statuses for the runs that path filters have skipped.
pub fn create_skipped_statuses(
    repository: &Repository,
    event: &Event,
    runs: &[String],
) -> Vec<StatusReport> {
    let create = |run: &String| StatusReport {
        verdict: Some(CommitState::Succeeded),
        is_skipped: true,
        text: "Skipped: no changed file matches the path filter, so nothing was run".to_owned(),
        ..StatusReport::new(event, &event.commit, repository.commit_status_name(Some(run)))
    };
    runs.iter().take(MAX_SKIPPED_STATUSES).map(create).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moving_a_file_out_of_the_filtered_paths_does_not_skip_the_run() {
        let annotations = [
            ("on-event", "[pull_request]"),
            ("on-target-branch", "[main]"),
            ("on-path-change", "[src/**]"),
        ]
        .map(|(key, value)| (format!("{PIPELINES_AS_CODE_PREFIX}{key}"), value.to_owned()));
        let annotations = BTreeMap::from(annotations);
        let is_skipped = |old_path: &str| {
            let files = ChangedFiles::of_diff(&format!("R100\0{old_path}\0docs/new\0"));
            let event =
                TriggerEvent { files, ..TriggerEvent::new(TriggerKind::PullRequest, "main") };
            PathFilters::new(&event).are_only_obstacle(&annotations)
        };
        assert!(is_skipped("docs/old"));
        assert!(!is_skipped("src/old"));
    }
}
