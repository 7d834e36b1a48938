//! Reads the summaries and submissions of runs from the state of this coordinator.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tenon_engine::{RunId, Submission, VerifiedOrigin};
use tenon_fault::Result;
use tenon_intake::RunMaterials;
use tenon_proto::control::v1::Run;
use tenon_replica::replica::{Children, RunRecord};
use tenon_service::{ReadState as _, to_api_run};

use super::Handle;

impl Handle {
    /// Returns a run, or `None` if it does not exist. Blocks the thread.
    pub fn get_run(&self, run: RunId) -> Result<Option<Run>> {
        self.state()?.get_run(run)
    }

    /// Calls `visit` for the runs of the wanted namespaces that are older than `before`, from the newest
    /// to the oldest. Blocks the thread.
    pub fn visit_runs(
        &self,
        is_wanted: &dyn Fn(&str) -> bool,
        before: Option<RunId>,
        visit: &mut dyn FnMut(Run) -> ControlFlow<()>,
    ) -> Result<()> {
        self.state()?.visit_runs(is_wanted, before, visit)
    }

    /// Returns the runs that have not ended.
    pub fn live_runs(&self) -> Result<Vec<RunId>> {
        Ok(self.state()?.live_runs())
    }

    /// Returns a run's submitted documents, its Secrets and its index record. Blocks the thread.
    pub(crate) fn submission(&self, run: RunId) -> Result<(Submission, RunMaterials, RunRecord)> {
        self.state()?.submission(run)
    }

    /// Returns the origin of a run, for decisions that grant access. Blocks the thread.
    pub fn run_origin(&self, run: RunId) -> Result<VerifiedOrigin> {
        self.state()?.run_origin(run)
    }

    /// Returns a run together with the names of the TaskRuns and other objects that it has created.
    /// The names are `None` if they are unknown, for example because the run has not ended. Blocks
    /// the thread.
    pub fn get_run_with_children(&self, run: RunId) -> Result<Option<(Run, Option<Children>)>> {
        let record = self.require_member()?.index.get(run)?;
        Ok(record.map(|record| (to_api_run(&record), record.children)))
    }

    /// Calls `visit` for each run, from the newest to the oldest. `visit` also gets the names of
    /// the objects that the run has created, as in [`Handle::get_run_with_children`]. Blocks the
    /// thread.
    pub fn visit_runs_with_children(
        &self,
        visit: &mut dyn FnMut(Run, Option<Children>),
    ) -> Result<()> {
        Ok(self.require_member()?.index.visit(None, &mut |record| {
            visit(to_api_run(&record), record.children);
            ControlFlow::Continue(())
        })?)
    }

    /// Returns the namespaces that contain runs. Blocks the thread.
    pub fn namespaces_of_runs(&self) -> Result<BTreeSet<String>> {
        Ok(self.require_member()?.names.namespaces(&["PipelineRun", "TaskRun"])?)
    }
}
