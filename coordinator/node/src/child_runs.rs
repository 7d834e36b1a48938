//! Runs that are started by the tasks of other runs.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tenon_builtin::drivers::{
    ChildRun, ChildRunControl, ChildRunOutcome, ExecutorPermissions, executors,
};
use tenon_common::children;
use tenon_common::executor_link::{ExecutorLink, converse};
use tenon_engine::command::CancelMode;
use tenon_engine::{RunId, VerifiedOrigin};
use tenon_executor::Trouble;
use tenon_fault::{Fault, codes};
use tenon_intake::{PreparedRun, RequestOrigin};
use tenon_replica::command::{Cancel, IdempotencyKey};
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_webclient::AllowedHosts;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::Handle;
use super::origins::trusted_origin;
use crate::blocking;

/// The timeout for finding or cancelling a run that a task has started.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of child runs that are prepared and submitted at the same time.
const MAX_PREPARATIONS: usize = 2;
/// The constant that is used instead of a request hash in the idempotency keys of runs started by
/// tasks. It must never change, because a key cannot be reused with a different request.
const IDEMPOTENCY_REQUEST: &str = "started by a task";

/// Starts child runs on behalf of tasks, and reports their status. The semaphore limits how many of
/// them start at the same time, because each can need the memory of a whole budget, and delays other
/// requests while it is applied.
struct NodeRuns(Handle, Arc<Semaphore>);

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn to_trouble(fault: Fault) -> Trouble {
    Trouble::new(fault.to_string())
}

fn idempotency_key(run_name: &str) -> String {
    format!("task-{run_name}")
}

impl Handle {
    /// Finds the run with this name that a task has started. Runs that clients have submitted with
    /// the same name are ignored, so that they cannot provide the result of the task.
    fn find_started_run(&self, object: &ObjectKey) -> Result<Option<RunId>, Fault> {
        let member = self.require_member()?;
        let key = Some(idempotency_key(&object.name));
        for run in member.names.of(object)? {
            let record = member.index.get(run)?;
            if record.is_some_and(|record| record.key == key || record.stored_origin.is_none()) {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    /// Follows the parents of a nested run up to the first run. Blocks the thread.
    pub fn find_root_run(&self, mut run: RunId) -> Result<RunId, Fault> {
        let index = &self.require_member()?.index;
        while let Some(parent) = index.get(run)?.and_then(|record| record.stored_origin?.parent()) {
            run = parent;
        }
        Ok(run)
    }

    /// Runs Tenon's built-in custom tasks whenever this node is the leader. Their HTTP requests are
    /// restricted to `hosts`.
    pub fn run_builtin_tasks(&self, hosts: AllowedHosts) {
        let (link, end) = ExecutorLink::pair();
        self.executor(link);
        let surroundings = ExecutorPermissions { hosts, is_own_machine: false };
        let executors = executors(
            NodeRuns(self.clone(), Arc::new(Semaphore::new(MAX_PREPARATIONS))),
            surroundings,
        );
        self.shared.runtime.spawn(converse(executors, end));
    }
}

impl NodeRuns {
    async fn read_child(&self, id: RunId) -> Result<Option<ChildRun>, Trouble> {
        let handle = self.0.clone();
        let read_child = move || -> Result<Option<ChildRun>, Fault> {
            let Some(run) = handle.get_run(id)? else { return Ok(None) };
            let mut child = ChildRun { id: run.id, end: None };
            if run.ended_at.is_some() {
                let objects =
                    handle.run_objects(id)?.map(|found| found.objects).unwrap_or_default();
                let mut end = children::end_of(&objects);
                if end.results.values().any(|text| text.contains("***"))
                    && let Some(results) = handle.reveal_results(id)?
                {
                    end.results = results;
                }
                // If a run could not start, its summary contains more information than its objects.
                let has_reason = !end.reason.is_empty();
                child.end = Some(match has_reason {
                    true => end,
                    false => ChildRunOutcome { reason: run.reason, message: run.message, ..end },
                });
            }
            Ok(Some(child))
        };
        blocking(read_child).await.map_err(to_trouble)
    }
}

impl ChildRunControl for NodeRuns {
    async fn find(&self, namespace: &str, name: &str) -> Result<Option<ChildRun>, Trouble> {
        self.0.read_barrier(Instant::now() + REQUEST_TIMEOUT).await.map_err(to_trouble)?;
        let key = ObjectKey::new("PipelineRun", namespace, name);
        let handle = self.0.clone();
        let found = blocking(move || handle.find_started_run(&key)).await;
        match found.map_err(to_trouble)? {
            Some(run) => self.read_child(run).await,
            None => Ok(None),
        }
    }

    async fn start(
        &self,
        parent: &str,
        run: Value,
        within: Duration,
    ) -> Result<Result<ChildRun, String>, Trouble> {
        let parent: RunId = parent.parse()?;
        let name = run["metadata"]["name"].as_str().unwrap_or_default();
        let key =
            IdempotencyKey { key: idempotency_key(name), request: IDEMPOTENCY_REQUEST.to_owned() };
        let handle = self.0.clone();
        let prepare = move || -> Result<Result<(PreparedRun, VerifiedOrigin), String>, Fault> {
            let (submission, materials, record) = handle.submission(parent)?;
            let origin = trusted_origin(&submission, &materials, &record).for_nested_run(parent);
            let disk = handle.shared.disk.clone();
            let family = (&submission, &materials);
            let prepared =
                children::prepare(family, &run, RequestOrigin::Api, now(), &mut || disk.entropy());
            Ok(prepared.map(|(draft, mut prepared)| {
                draft.leave_to_cluster(&mut prepared);
                (prepared, origin)
            }))
        };
        // The deadline is before the end of the call, so that the run does not start after the call
        // has failed.
        let within = if within.is_zero() { REQUEST_TIMEOUT } else { within.mul_f64(0.8) };
        let deadline = Instant::now() + within;
        let permit = timeout_at(deadline, Arc::clone(&self.1).acquire_owned()).await;
        let permit = permit.map_err(|_| Trouble::new("other runs are being prepared"))?;
        // Move the permit into the thread, which keeps running if this future is dropped.
        let prepared = blocking(move || Ok((prepare()?, permit))).await;
        let (prepared, _permit) = prepared.map_err(to_trouble)?;
        let (prepared, origin) = match prepared {
            Ok(prepared) => prepared,
            Err(why) => return Ok(Err(why)),
        };
        match self.0.submit_run(Box::new(prepared), origin, Some(key), false, deadline).await {
            Ok(started) => Ok(Ok(ChildRun { id: started.run.id, end: None })),
            Err(fault) if fault.code() == codes::CONFLICT_REPOSITORY_SECRETS => {
                Ok(Err(fault.to_string()))
            }
            Err(fault) => match fault.code().split('/').next() {
                Some("invalid" | "too-large" | "unsupported" | "denied") => {
                    Ok(Err(fault.to_string()))
                }
                _ => Err(to_trouble(fault)),
            },
        }
    }

    async fn root_of(&self, run: &str) -> Result<String, Trouble> {
        let (handle, run) = (self.0.clone(), run.parse()?);
        let root = blocking(move || handle.find_root_run(run)).await.map_err(to_trouble)?;
        Ok(root.to_string())
    }

    async fn cancel(&self, id: &str, message: &str) -> Result<(), Trouble> {
        let (run, time) = (id.parse()?, now());
        let (mode, message) = (CancelMode::CancelledRunFinally, message.to_owned());
        let cancel = Cancel { time, run, mode, message, now: false, forget: false };
        match self.0.perform(cancel.into(), Instant::now() + REQUEST_TIMEOUT).await {
            Err(fault) if fault.code() != codes::CONFLICT_RUN_ENDED => Err(to_trouble(fault)),
            _ => Ok(()),
        }
    }
}
