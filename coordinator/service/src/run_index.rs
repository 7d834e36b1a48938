//! Reads the summaries of runs from the index of this coordinator.

use std::ops::ControlFlow;

use tenon_common::shown::summary_with_origin;
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_proto::control::v1::Run;
use tenon_replica::replica::RunRecord;

use crate::ClusterState;

impl ClusterState {
    /// Returns a run, or `None` if it does not exist. Blocks the thread.
    pub fn get_run(&self, run: RunId) -> Result<Option<Run>> {
        Ok(self.index.get(run)?.map(|record| to_api_run(&record)))
    }

    /// Calls `visit` for each run that is older than `before`, from the newest to the oldest, until
    /// `visit` returns `Break`. If `before` is `None`, begins with the newest run. Only reads the
    /// namespaces that `is_wanted` selects. Blocks the thread.
    pub fn visit_runs(
        &self,
        is_wanted: &dyn Fn(&str) -> bool,
        before: Option<RunId>,
        visit: &mut dyn FnMut(Run) -> ControlFlow<()>,
    ) -> Result<()> {
        let mut visit = |record| visit(to_api_run(&record));
        Ok(self.index.visit_namespaces(is_wanted, before, &mut visit)?)
    }

    /// Returns the runs that have not ended.
    pub fn live_runs(&self) -> Vec<RunId> {
        self.index.live()
    }
}

/// Converts the record of a run to the summary that the API returns.
pub fn to_api_run(record: &RunRecord) -> Run {
    let origin = record.origin();
    let mut run = Run {
        rerun_of: record.rerun_of.map(|run| run.to_string()),
        last_seq: record.last_seq,
        ..summary_with_origin(&record.summary, &record.labels, &origin)
    };
    // A patch or a Pipeline can have changed the label by which clients select main branches.
    if origin.verified_main_branch().is_some() {
        origin.correct_labels(&mut run.labels);
    }
    run
}
