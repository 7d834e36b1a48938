//! Starts the runs of `Run` tasks inside `tenon run`. These runs end with the process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tenon_builtin::drivers::{ChildRun, ChildRunControl, ChildRunOutcome};
use tenon_common::children;
use tenon_engine::cancellation::CancelCause;
use tenon_engine::command::CancelMode;
use tenon_engine::resolved::Reference;
use tenon_engine::{RunId, Submission};
use tenon_executor::{Task, Trouble};
use tenon_intake::{PreparedRun, RequestDraft, RequestOrigin, RunMaterials};
use tenon_replica::wall_clock::now;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::local::{FinishedRun, RunHandle, RunSubmitter};

/// Tracks parent runs and the child runs that their tasks have started.
#[derive(Clone, Default)]
pub(crate) struct ChildRuns(Arc<Mutex<ChildRunsState>>);

#[derive(Default)]
struct ChildRunsState {
    parents: BTreeMap<RunId, (Submission, RunMaterials)>,
    /// The child runs that tasks have started, keyed by PipelineRun name.
    children: BTreeMap<String, StartedRun>,
    /// Prepared child runs, keyed by name. They are kept so that an interrupted submission is
    /// retried with the same run.
    drafts: BTreeMap<String, PreparedRun>,
}

struct StartedRun {
    id: RunId,
    materials: RunMaterials,
    finished: oneshot::Receiver<FinishedRun>,
    end: Option<ChildRunOutcome>,
}

impl ChildRuns {
    fn state(&self) -> MutexGuard<'_, ChildRunsState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers a new run's submission if its tasks can start child runs. The child runs reuse the
    /// parent's documents.
    pub(crate) fn register_parent(&self, run: &PreparedRun) {
        if children::starts_runs(&run.submission) {
            let parent_data = (run.submission.clone(), run.materials.clone());
            self.state().parents.insert(run.submission.run_id, parent_data);
        }
    }
}

/// Starts child runs in this process on behalf of a parent run's tasks.
pub(crate) struct LocalRuns {
    pub(crate) runner: RunSubmitter,
    pub(crate) child_runs: ChildRuns,
}

impl ChildRunControl for LocalRuns {
    async fn find(&self, task: &Task) -> Result<Option<ChildRun>, Trouble> {
        let mut state = self.child_runs.state();
        let Some(started) = state.children.get_mut(&task.key) else { return Ok(None) };
        if started.end.is_none() {
            started.end = match started.finished.try_recv() {
                Ok(finished) => {
                    let mut end = children::end_of(&finished.objects);
                    // A local child run only has Secrets that its parent also has.
                    let (stored, materials) = (finished.stored_run.as_slice(), &started.materials);
                    if let Some(results) = children::reveal_results(stored, materials, materials) {
                        end.results = results;
                    }
                    let FinishedRun { outcome, .. } = finished;
                    Some(match end.reason.is_empty() {
                        true => ChildRunOutcome {
                            reason: outcome.reason,
                            message: outcome.message,
                            ..end
                        },
                        false => end,
                    })
                }
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Closed) => return Err(Trouble::new("the coordinator has ended")),
            };
        }
        Ok(Some(ChildRun { id: started.id.to_string(), end: started.end.clone() }))
    }

    async fn start(
        &self,
        parent: &str,
        run: Value,
        _: Duration,
    ) -> Result<Result<ChildRun, String>, Trouble> {
        let parent: RunId = parent.parse()?;
        let name = run["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let draft = self.child_runs.state().drafts.get(&name).cloned();
        let prepared = if let Some(draft) = draft {
            Ok(draft)
        } else {
            let state = self.child_runs.state();
            let Some((submission, materials)) = state.parents.get(&parent) else {
                return Err(Trouble::new(format!("run {parent} does not belong to this process")));
            };
            let parent_data = (submission, materials);
            children::prepare(parent_data, &run, RequestOrigin::CommandLine, now(), &mut random)
                .map_err(|refusal| refusal.message)
                .and_then(check_resolved)
        };
        let prepared = match prepared {
            Ok(prepared) => prepared,
            Err(why) => return Ok(Err(why)),
        };
        self.child_runs.register_parent(&prepared);
        self.child_runs.state().drafts.insert(name.clone(), prepared.clone());
        let materials = prepared.materials.clone();
        let RunHandle { run_id, finished } = self.runner.submit(prepared).await?;
        let mut state = self.child_runs.state();
        state.drafts.remove(&name);
        state.children.insert(name, StartedRun { id: run_id, materials, finished, end: None });
        Ok(Ok(ChildRun { id: run_id.to_string(), end: None }))
    }

    async fn cancel(&self, id: &str, message: &str) -> Result<(), Trouble> {
        let mode = CancelMode::CancelledRunFinally;
        // If the run has already ended, the task reads its outcome.
        let _ = self.runner.cancel(id.parse()?, mode, CancelCause::ParentRun, message, false).await;
        Ok(())
    }
}

/// Returns an error if the run has unresolved references. In `tenon run`, references are only
/// resolved before the first task starts.
fn check_resolved((_, prepared): (RequestDraft, PreparedRun)) -> Result<PreparedRun, String> {
    match prepared.submission.unresolved().first() {
        None => Ok(prepared),
        Some(Reference { kind, resolver, .. }) => Err(format!(
            "a {kind} reference for the resolver {resolver:?} depends on the result of a task, but `tenon run` resolves all references \
             before the first task starts: use a {kind} in the files instead, or run it on a cluster, with --server"
        )),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "64 of the 80 random bits are sufficient")]
fn random() -> u64 {
    ulid::Ulid::generate().random() as u64
}
