//! The interface through which the services of a coordinator use the cluster.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use tenon_engine::resolved::Reference;
use tenon_engine::{RunId, Time, VerifiedOrigin};
use tenon_fault::Result;
use tenon_intake::PreparedRun;
use tenon_proto::control::v1::{ExplainRunResponse, Run};
use tenon_replica::command::{Command, IdempotencyKey};
use tenon_replica::coordinator::{Request, RequestResult};
use tenon_replica::event_log::EventLogReader;
use tenon_replica::metrics::Metrics;
use tenon_replica::replica::{Changes, Objects, RunIndex};
use tenon_replica::seal::SealKey;
use tenon_replica::wall_clock::now;
use tenon_tekton::Object;
use tenon_webclient::HostPattern;
use tokio::time::Instant;

use crate::ObjectChange;
use crate::parser::ParserPool;
use crate::references::{FetchScope, FetchedReferences};

/// Read access to the replicated state, as far as this coordinator has applied it.
pub struct ClusterState {
    /// The index of all runs.
    pub index: RunIndex,
    /// The stored objects, such as Tasks and Secrets.
    pub objects: Objects,
    /// The recent changes of runs and objects.
    pub changes: Changes,
    /// The event log.
    pub events: EventLogReader,
    /// The key that encrypts stored Secrets.
    pub key: Option<SealKey>,
    /// See [`crate::Repositories::encrypted_kinds`].
    pub encrypted_kinds: &'static [&'static str],
}

/// Gives read access to the replicated state. The node and the repository service both implement it.
pub trait ReadState: Send + Sync {
    /// Returns the state. Fails if the coordinator belongs to no cluster, or has stopped.
    fn state(&self) -> Result<Arc<ClusterState>>;
}

/// A coordinator, as its repositories, schedules and listeners see it.
#[async_trait]
pub trait Cluster: ReadState {
    /// Waits until the coordinator has joined a cluster.
    async fn wait_until_member(&self);

    /// Returns whether the coordinator is a member of a cluster, and has not stopped.
    fn is_running(&self) -> bool;

    fn is_leader(&self) -> bool;

    /// Returns the time that the next command would get.
    async fn time(&self) -> Result<Time>;

    /// Sends a request to the replica. Fails if no response arrives by `deadline`.
    async fn request(&self, request: Request, deadline: Time) -> RequestResult;

    /// Checks and executes a command. Returns when a majority of the coordinators has stored it.
    async fn perform(&self, command: Command, deadline: Instant) -> Result<()>;

    /// Returns `change` if the objects of its kind stay within `limit` bytes in each namespace.
    async fn check_object_sizes(&self, change: ObjectChange, limit: usize) -> Result<ObjectChange>;

    /// Starts a run after all checks of the cluster, including those of [`crate::Repositories`].
    /// If `only` is set, no other run may have its kind, namespace and name.
    async fn submit_run(
        &self,
        prepared: Box<PreparedRun>,
        origin: VerifiedOrigin,
        key: Option<IdempotencyKey>,
        only: bool,
        deadline: Instant,
    ) -> Result<StartedRun>;

    /// Deletes a run that has ended. Without `force`, a run that can be resumed stays.
    async fn remove_run(&self, run: RunId, force: bool, deadline: Instant) -> Result<()>;

    /// Returns the state of each task of a run, and what it is waiting for. Blocks the thread.
    fn explain_run(&self, run: RunId) -> Result<Option<ExplainRunResponse>>;

    /// Returns the Kubernetes objects of a run. Blocks the thread.
    fn run_objects(&self, run: RunId) -> Result<Option<RunObjects>>;

    /// Returns the objects of a run as JSON, or `only` those of one kind. Blocks the thread.
    fn run_objects_as_json(
        &self,
        run: RunId,
        only: Option<&str>,
    ) -> Result<Option<RunObjects<Value>>>;

    /// Fetches remote references with the stored Secrets that `scope` allows.
    async fn fetch_references(
        &self,
        wanted: Vec<Reference>,
        scope: &FetchScope<'_>,
    ) -> Result<FetchedReferences>;

    /// Returns the private hosts that all users may let the coordinators contact.
    fn shared_hosts(&self) -> Vec<HostPattern>;

    /// Returns the URL under which users and Git servers reach the cluster, without a final slash.
    fn public_url(&self) -> String;

    /// Returns whether an operator has set [`Cluster::public_url`].
    fn has_public_url(&self) -> bool;

    fn data_dir(&self) -> &Path;

    fn parsers(&self) -> &ParserPool;

    fn metrics(&self) -> &Metrics;

    /// Returns a random number.
    fn entropy(&self) -> u64;
}

impl dyn Cluster {
    /// Waits until this coordinator has applied all log entries that were committed before the
    /// call. After that, reads on this coordinator include every write that was acknowledged before
    /// the call.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<()> {
        self.state()?;
        self.request(Request::Read, to_wall_clock(deadline)).await?;
        Ok(())
    }
}

/// The response to a request that starts a run. If a client repeats a request with the same
/// idempotency key, it gets the run that the first request has started.
#[derive(Clone, Debug, PartialEq)]
pub struct StartedRun {
    pub run: Run,
    /// Whether the run was started by an earlier request with the same idempotency key.
    pub replayed: bool,
}

/// The Kubernetes objects of a run. Secret values are replaced by `***`.
#[derive(Clone, Debug, PartialEq)]
pub struct RunObjects<T = Object> {
    /// The index of the Raft log entry that last changed the run.
    pub version: u64,
    /// The time when somebody asked to delete the run. The run is
    /// deleted when it has ended.
    pub deletion_requested_at: Option<Time>,
    /// The run's own PipelineRun or TaskRun, followed by its child TaskRuns and CustomRuns, oldest
    /// first.
    pub objects: Vec<T>,
}

/// Converts a deadline to wall-clock time.
pub fn to_wall_clock(deadline: Instant) -> Time {
    let left = deadline.saturating_duration_since(Instant::now()).as_millis();
    now().plus_millis(i64::try_from(left).unwrap_or(i64::MAX / 2))
}
