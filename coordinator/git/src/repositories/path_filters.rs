//! Finds the runs that an event does not start only because of the files that it changes. For a pull
//! request, they get the commit status "skipped", so that a required status does not prevent the merge.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenon_intake::as_code::{
    AnnotationError, ChangedFiles, TriggerDecision, TriggerEvent, TriggerKind, answer,
    answer_for_any_files, example_path, has_path_filters,
};
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

/// Matches the annotations of runs against an event with other changed files.
pub struct PathFilters {
    /// A copy of the event with a budget of its own, so that trials cannot make real runs fail.
    trial: TriggerEvent,
}

impl PathFilters {
    pub fn new(event: &TriggerEvent) -> PathFilters {
        PathFilters { trial: TriggerEvent { budget: Default::default(), ..event.clone() } }
    }

    /// Returns whether the conditions of a run that do not concern files may accept the event.
    pub fn may_be_only_obstacle(&mut self, annotations: &BTreeMap<String, String>) -> bool {
        if !has_path_filters(annotations) {
            return false;
        }
        let files = std::mem::take(&mut self.trial.files);
        let decision = answer_for_any_files(annotations, &self.trial);
        self.trial.files = files;
        matches!(decision, Ok(TriggerDecision::Starts) | Err(_))
    }

    /// Returns whether a run that the pull request does not start would start for other files.
    pub fn are_only_obstacle(
        &mut self,
        annotations: &BTreeMap<String, String>,
    ) -> Result<bool, AnnotationError> {
        if self.trial.kind != TriggerKind::PullRequest {
            return Ok(false);
        }
        let key = format!("{PIPELINES_AS_CODE_PREFIX}on-cel-expression");
        let may_exclude = |text: &&String| text.contains("pathChanged") || text.contains("!files.");
        let Some(expression) = annotations.get(&key).filter(may_exclude) else {
            return Ok(answer_for_any_files(annotations, &self.trial)? == TriggerDecision::Starts);
        };
        // The paths for which an expression waits are in quotes. An expression that excludes paths
        // gets no status, because one excluded file can hide other changes.
        let quoted = expression.split(['"', '\'']).skip(1).step_by(2);
        let modified = quoted.flat_map(|text| [text.replace(['*', '?'], "x"), example_path(text)]);
        let modified = modified.collect();
        self.trial.files = Arc::new(ChangedFiles { modified, ..ChangedFiles::default() });
        Ok(answer(annotations, &self.trial)? == TriggerDecision::Starts)
    }
}
