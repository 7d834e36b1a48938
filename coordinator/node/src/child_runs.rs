//! Runs that are started by the tasks of other runs.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tenon_builtin::drivers::{ChildRun, ChildRunControl, ExecutorPermissions, executors};
use tenon_common::children::{self, ChildRefusal};
use tenon_common::executor_link::{ExecutorLink, converse};
use tenon_engine::cancellation::CancelCause;
use tenon_engine::origin::RunPool;
use tenon_engine::{RunId, VerifiedOrigin};
use tenon_executor::{Task, Trouble};
use tenon_fault::{Fault, codes};
use tenon_intake::PreparedRun;
use tenon_limits::{Limit, Pool};
use tenon_replica::command::{Cancel, IdempotencyKey};
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tenon_service::namespace_slots::run_in_slot;
use tenon_service::origins::trusted_origin;
use tenon_service::parser::{NoQuestion, PrepareNestedRun};
use tenon_tekton::budget::LIMIT_EXCEEDED;
use tenon_tekton::codes::TOO_LARGE_EXPANSION;
use tenon_webclient::AllowedHosts;
use tokio::time::{Instant, timeout_at};

use super::Handle;
use crate::oversized_children::OversizedChildren;

const MAX_STARTS: Limit = Limit::count("a coordinator", 4, "starts of nested runs");
const MAX_STARTS_PER_POOL: Limit =
    Limit::count("a namespace and origin class", 1, "starts of nested runs");

/// The conflicts that another attempt to start a nested run would not resolve.
const PERMANENT_CONFLICTS: [&str; 3] = [
    codes::CONFLICT_REPOSITORY_SECRETS,
    codes::CONFLICT_REPOSITORY_EXISTS,
    codes::CONFLICT_RUN_EXISTS,
];

/// The timeout for finding or cancelling a run that a task has started.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The constant that is used instead of a request hash in the idempotency keys of runs started by
/// tasks. It must never change, because a key cannot be reused with a different request.
const IDEMPOTENCY_REQUEST: &str = "started by a task";

/// Starts child runs on behalf of tasks, and reports their status.
///
/// Starting a large run, or reading its outcome, can need more than 100 MiB. Each [`RunPool`] can
/// therefore start only one nested run at a time, and read only one.
struct NodeRuns {
    handle: Handle,
    start_slots: Pool<RunPool>,
    read_slots: Pool<RunPool>,
    oversized: Arc<OversizedChildren>,
}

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

    /// Returns a nested run, with its outcome if it has ended. Blocks the thread.
    fn read_child_run(&self, id: RunId) -> Result<Option<ChildRun>, Fault> {
        let Some(run) = self.get_run(id)? else { return Ok(None) };
        if run.ended_at.is_none() {
            return Ok(Some(ChildRun { id: run.id, end: None }));
        }
        let objects = self.run_objects(id)?.map(|found| found.objects).unwrap_or_default();
        let mut end = children::end_of(&objects);
        drop(objects);
        if end.results.values().any(|text| text.contains("***"))
            && let Some(results) = self.reveal_results(id)?
        {
            end.results = results;
        }
        // If a run could not start, its summary contains more information than its objects.
        if end.reason.is_empty() {
            (end.reason, end.message) = (run.reason, run.message);
        }
        Ok(Some(ChildRun { id: run.id, end: Some(end) }))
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
        let [start_slots, read_slots] =
            [(); 2].map(|()| Pool::new(MAX_STARTS, MAX_STARTS_PER_POOL));
        let runs =
            NodeRuns { handle: self.clone(), start_slots, read_slots, oversized: Arc::default() };
        self.shared.runtime.spawn(converse(executors(runs, surroundings), end));
    }
}

impl NodeRuns {
    async fn pool_of(&self, run: RunId) -> Result<RunPool, Trouble> {
        let pool = self.handle.query(move |it| it.replica().engine().pool_of(run)).await;
        pool.flatten().ok_or_else(|| Trouble::new(format!("run {run} is not active")))
    }

    /// Calls `read` on a separate thread. It waits until no other run in the [`RunPool`] of
    /// `parent` is reading.
    async fn read<T: Send + 'static>(
        &self,
        parent: RunId,
        read: impl FnOnce(&Handle) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Trouble> {
        let pool = self.pool_of(parent).await?;
        let slot = self.read_slots.acquire(&pool).await;
        let handle = self.handle.clone();
        run_in_slot(&slot, blocking(move || read(&handle))).await.map_err(to_trouble)
    }
}

impl ChildRunControl for NodeRuns {
    async fn find(&self, task: &Task) -> Result<Option<ChildRun>, Trouble> {
        self.handle.read_barrier(Instant::now() + REQUEST_TIMEOUT).await.map_err(to_trouble)?;
        let key = ObjectKey::new("PipelineRun", task.namespace(), &task.key);
        let oversized = self.oversized.clone();
        self.read(task.run_id.parse()?, move |handle| {
            let Some(run) = handle.find_started_run(&key)? else { return Ok(None) };
            let child = handle.read_child_run(run)?;
            let end = child.as_ref().and_then(|child| child.end.as_ref());
            if end.is_some_and(|end| end.reason == LIMIT_EXCEEDED) {
                oversized.record(handle.find_root_run(run)?, &key.name);
            }
            Ok(child)
        })
        .await
    }

    async fn start(
        &self,
        parent: &str,
        run: Value,
        within: Duration,
    ) -> Result<Result<ChildRun, String>, Trouble> {
        // The deadline is before the end of the call, so that the run does not start after the call
        // has failed.
        let within = if within.is_zero() { REQUEST_TIMEOUT } else { within.mul_f64(0.8) };
        let deadline = Instant::now() + within;
        let parent: RunId = parent.parse()?;
        let name = run["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let root = self.read(parent, move |handle| handle.find_root_run(parent)).await?;
        let key =
            IdempotencyKey { key: idempotency_key(&name), request: IDEMPOTENCY_REQUEST.to_owned() };
        let handle = self.handle.clone();
        let oversized = self.oversized.clone();
        let child_name = name.clone();
        let prepare = move || -> Result<Result<(PreparedRun, VerifiedOrigin), String>, Fault> {
            if let Some(message) = oversized.find_refusal(root) {
                return Ok(Err(message));
            }
            let (submission, materials, record) = handle.submission(parent)?;
            let mut origin =
                trusted_origin(&submission, &materials, &record).for_nested_run(parent);
            // The ID tokens of a fork contain this name, so it must come from the repository.
            if !origin.has_repository() && !origin.from_fork && origin.pipeline.is_empty() {
                record.summary.pipeline_name().clone_into(&mut origin.pipeline);
            }
            let parent = PreparedRun { submission, materials };
            let job = PrepareNestedRun { parent, run, now: now() };
            let refusal = match handle.shared.parsers.run(&job, &mut NoQuestion::answer) {
                Ok(Ok(prepared)) => return Ok(Ok((prepared, origin))),
                Ok(Err(refusal)) => refusal,
                Err(fault) if fault.code() == codes::UNAVAILABLE_PARSER => return Err(fault),
                Err(fault) => ChildRefusal {
                    message: fault.to_string(),
                    is_oversized: fault.code() == TOO_LARGE_EXPANSION,
                },
            };
            if refusal.is_oversized {
                oversized.record(root, &child_name);
            }
            Ok(Err(refusal.message))
        };
        let pool = self.pool_of(parent).await?;
        let slot = timeout_at(deadline, self.start_slots.acquire(&pool)).await;
        let slot = slot.map_err(|_| Trouble::new("other nested runs are being started"))?;
        let (prepared, origin) =
            match run_in_slot(&slot, blocking(prepare)).await.map_err(to_trouble)? {
                Ok(prepared) => prepared,
                Err(why) => return Ok(Err(why)),
            };
        let submit = self.handle.submit_run(Box::new(prepared), origin, Some(key), false, deadline);
        let submitted = run_in_slot(&slot, submit).await;
        let is_oversized = match &submitted {
            Ok(started) => started.run.reason == LIMIT_EXCEEDED,
            Err(fault) => fault.code().starts_with("too-large/"),
        };
        if is_oversized {
            self.oversized.record(root, &name);
        }
        match submitted {
            Ok(started) => Ok(Ok(ChildRun { id: started.run.id, end: None })),
            Err(fault) if PERMANENT_CONFLICTS.contains(&fault.code()) => Ok(Err(fault.to_string())),
            Err(fault) => match fault.code().split('/').next() {
                Some("invalid" | "too-large" | "unsupported" | "denied") => {
                    Ok(Err(fault.to_string()))
                }
                _ => Err(to_trouble(fault)),
            },
        }
    }

    async fn root_of(&self, run: &str) -> Result<String, Trouble> {
        let run = run.parse()?;
        let root = self.read(run, move |handle| handle.find_root_run(run)).await?;
        Ok(root.to_string())
    }

    async fn cancel(&self, id: &str, message: &str) -> Result<(), Trouble> {
        let cancel = Cancel::with_finally(now(), id.parse()?, CancelCause::ParentRun.into());
        let cancel = Cancel { message: message.to_owned(), ..cancel };
        match self.handle.perform(cancel.into(), Instant::now() + REQUEST_TIMEOUT).await {
            Err(fault) if fault.code() != codes::CONFLICT_RUN_ENDED => Err(to_trouble(fault)),
            _ => Ok(()),
        }
    }
}
