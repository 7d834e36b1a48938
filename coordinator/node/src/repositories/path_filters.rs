//! Finds the runs that a pull request does not start only because of the files that it changes.
//! They get the commit status "skipped", so that a required status does not prevent the merge.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenon_forge::{CommitState, Event, Repository, StatusReport};
use tenon_intake::as_code::{
    AnnotationError, ChangedFiles, TriggerDecision, TriggerEvent, TriggerKind, answer,
    needs_any_path,
};
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

/// The maximum number of statuses "skipped" for one event.
const MAX_SKIPPED_STATUSES: usize = 500;

/// Matches the annotations of runs against an event with other changed files.
pub struct PathFilters<'a> {
    event: &'a TriggerEvent,
    /// A copy of the event with a budget of its own, so that trials cannot make real runs fail.
    trial: TriggerEvent,
    /// The old paths of renamed files. Path filters do not see them, but a run may need them.
    old_paths: Arc<ChangedFiles>,
}

impl<'a> PathFilters<'a> {
    pub fn new(event: &'a TriggerEvent) -> PathFilters<'a> {
        let trial = TriggerEvent { budget: Default::default(), ..event.clone() };
        PathFilters { event, trial, old_paths: modified(event.files.renamed_from.clone()) }
    }

    /// Returns whether a run that the pull request does not start would start for other files.
    pub fn are_only_obstacle(
        &mut self,
        annotations: &BTreeMap<String, String>,
    ) -> Result<bool, AnnotationError> {
        if self.event.kind != TriggerKind::PullRequest {
            return Ok(false);
        }
        let key = |name: &str| format!("{PIPELINES_AS_CODE_PREFIX}{name}");
        if let Some(expression) = annotations.get(&key("on-cel-expression")) {
            let has_renames = !self.old_paths.modified.is_empty();
            if has_renames && self.starts(annotations, self.old_paths.clone())? {
                return Ok(false);
            }
            // The paths for which an expression waits are in quotes.
            let quoted = expression.split(['"', '\'']).skip(1).step_by(2);
            let examples = quoted.map(|pattern| pattern.replace(['*', '?'], "x")).collect();
            return self.starts(annotations, modified(examples));
        }
        let mut unfiltered = annotations.clone();
        let has_filter = unfiltered.remove(&key("on-path-change")).is_some();
        let ignores_files = unfiltered.remove(&key("on-path-change-ignore")).is_some();
        if !(has_filter || ignores_files) || !self.starts(&unfiltered, Arc::default())? {
            return Ok(false);
        }
        // One ignored file prevents the run, even if other changed files need it.
        let new_paths = self.event.files.all().take_while(|_| ignores_files);
        let paths = self.old_paths.all().chain(new_paths);
        Ok(!needs_any_path(annotations, paths, &self.trial.budget.meter())?)
    }

    /// Returns whether the event would start a run if it changed these files.
    fn starts(
        &mut self,
        annotations: &BTreeMap<String, String>,
        files: Arc<ChangedFiles>,
    ) -> Result<bool, AnnotationError> {
        self.trial.files = files;
        Ok(answer(annotations, &self.trial)? == TriggerDecision::Starts)
    }
}

fn modified(paths: Vec<String>) -> Arc<ChangedFiles> {
    Arc::new(ChangedFiles { modified: paths, ..ChangedFiles::default() })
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
            let files = ChangedFiles::of_diff(&format!("R100\0{old_path}\0docs/new\0")).into();
            let event =
                TriggerEvent { files, ..TriggerEvent::new(TriggerKind::PullRequest, "main") };
            PathFilters::new(&event).are_only_obstacle(&annotations).unwrap()
        };
        assert!(is_skipped("docs/old"));
        assert!(!is_skipped("src/old"));
    }

    #[test]
    fn many_renamed_files_do_not_prevent_that_many_runs_are_skipped() {
        let files = ChangedFiles::of_diff(&"R100\0docs/old\0docs/new\0".repeat(1_000)).into();
        let event = TriggerEvent { files, ..TriggerEvent::new(TriggerKind::PullRequest, "main") };
        let mut filters = PathFilters::new(&event);
        for filter in
            [("on-cel-expression", "'src/*'.pathChanged()"), ("on-path-change-ignore", "docs/*")]
        {
            let annotations = [("on-event", "pull_request"), ("on-target-branch", "main"), filter]
                .map(|(key, value)| (format!("{PIPELINES_AS_CODE_PREFIX}{key}"), value.to_owned()));
            let annotations = BTreeMap::from(annotations);
            assert!((0..30).all(|_| filters.are_only_obstacle(&annotations).unwrap()));
        }
    }
}
