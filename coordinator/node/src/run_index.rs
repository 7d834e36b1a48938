//! Reads the summaries of runs from the index of this coordinator.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_proto::control::v1::Run;
use tenon_replica::replica::Children;

use super::Handle;
use crate::api_types;

impl Handle {
    /// Returns a run, or `None` if it does not exist. Blocks the thread.
    pub fn get_run(&self, run: RunId) -> Result<Option<Run>> {
        Ok(self.require_member()?.index.get(run)?.map(|record| api_types::to_api_run(&record)))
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
        let mut visit = |record| visit(api_types::to_api_run(&record));
        Ok(self.require_member()?.index.visit_namespaces(is_wanted, before, &mut visit)?)
    }

    /// Returns a run together with the names of the TaskRuns and other objects that it has created.
    /// The names are `None` if they are unknown, for example because the run has not ended. Blocks
    /// the thread.
    pub fn get_run_with_children(&self, run: RunId) -> Result<Option<(Run, Option<Children>)>> {
        let record = self.require_member()?.index.get(run)?;
        Ok(record.map(|record| (api_types::to_api_run(&record), record.children)))
    }

    /// Calls `visit` for each run, from the newest to the oldest. `visit` also gets the names of
    /// the objects that the run has created, as in [`Handle::get_run_with_children`]. Blocks the
    /// thread.
    pub fn visit_runs_with_children(
        &self,
        visit: &mut dyn FnMut(Run, Option<Children>),
    ) -> Result<()> {
        Ok(self.require_member()?.index.visit(None, &mut |record| {
            visit(api_types::to_api_run(&record), record.children);
            ControlFlow::Continue(())
        })?)
    }

    /// Returns the runs that have not ended.
    pub fn live_runs(&self) -> Result<Vec<RunId>> {
        Ok(self.require_member()?.index.live())
    }

    /// Returns the namespaces that contain runs. Blocks the thread.
    pub fn namespaces_of_runs(&self) -> Result<BTreeSet<String>> {
        Ok(self.require_member()?.names.namespaces(&["PipelineRun", "TaskRun"])?)
    }
}
