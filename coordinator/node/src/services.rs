//! Connects a node with its repositories, schedules and listeners.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use tenon_consensus::Role;
use tenon_engine::resolved::Reference;
use tenon_engine::{RunId, Time, VerifiedOrigin};
use tenon_fault::Result;
use tenon_intake::PreparedRun;
use tenon_proto::control::v1::ExplainRunResponse;
use tenon_replica::command::{Command, IdempotencyKey};
use tenon_replica::coordinator::{Coordinator, Request, RequestResult};
use tenon_replica::metrics::Metrics;
use tenon_resolve::Secrets;
use tenon_service::parser::{JobKind, ParserPool};
use tenon_service::references::{FetchScope, FetchedReferences};
use tenon_service::{
    Cluster, ClusterState, ObjectChange, ReadState, Repositories, RunObjects, StartedRun,
};
use tenon_webclient::HostPattern;
use tokio::time::Instant;

use crate::Handle;
use crate::admission::{AdmitObject, ParseBody};
use crate::membership::stopping_error;
use crate::policies::ReadPolicies;
use crate::secret_size::MeasureSecrets;

const PARSER_JOBS: &[JobKind] = &[
    JobKind::of::<AdmitObject>(),
    JobKind::of::<MeasureSecrets>(),
    JobKind::of::<ParseBody>(),
    JobKind::of::<ReadPolicies>(),
];

/// Returns the jobs that the parsers of a node with these repositories must know.
pub fn parser_jobs(repositories: &dyn Repositories) -> Vec<JobKind> {
    [PARSER_JOBS, repositories.parser_jobs()].concat()
}

impl Handle {
    /// Returns this node as its repositories, schedules and listeners see it.
    pub fn as_cluster(&self) -> Arc<dyn Cluster> {
        Arc::new(self.clone())
    }

    pub(crate) fn repositories(&self) -> &dyn Repositories {
        &*self.shared.repositories
    }
}

impl ReadState for Handle {
    fn state(&self) -> Result<Arc<ClusterState>> {
        Ok(Arc::clone(&self.require_member()?.state))
    }
}

#[async_trait]
impl Cluster for Handle {
    async fn wait_until_member(&self) {
        // The sender exists as long as this handle.
        let _ = self.became_member().wait_for(|became| *became).await;
    }

    fn is_running(&self) -> bool {
        self.member().is_some_and(|member| !*member.ended.borrow())
    }

    fn is_leader(&self) -> bool {
        self.member().is_some_and(|member| member.standing.raft().role == Role::Leader)
    }

    async fn time(&self) -> Result<Time> {
        self.query(Coordinator::time).await.ok_or_else(stopping_error)
    }

    async fn request(&self, request: Request, deadline: Time) -> RequestResult {
        Handle::request(self, request, deadline).await
    }

    async fn perform(&self, command: Command, deadline: Instant) -> Result<()> {
        Handle::perform(self, command, deadline).await
    }

    async fn check_object_sizes(&self, change: ObjectChange, limit: usize) -> Result<ObjectChange> {
        Handle::check_object_sizes(self, change, limit).await
    }

    async fn submit_run(
        &self,
        prepared: Box<PreparedRun>,
        origin: VerifiedOrigin,
        key: Option<IdempotencyKey>,
        only: bool,
        deadline: Instant,
    ) -> Result<StartedRun> {
        Handle::submit_run(self, prepared, origin, key, only, deadline).await
    }

    async fn remove_run(&self, run: RunId, force: bool, deadline: Instant) -> Result<()> {
        Handle::remove_run(self, run, force, deadline).await
    }

    fn explain_run(&self, run: RunId) -> Result<Option<ExplainRunResponse>> {
        Handle::explain_run(self, run)
    }

    fn run_objects(&self, run: RunId) -> Result<Option<RunObjects>> {
        Handle::run_objects(self, run)
    }

    fn run_objects_as_json(
        &self,
        run: RunId,
        only: Option<&str>,
    ) -> Result<Option<RunObjects<Value>>> {
        Handle::run_objects_as_json(self, run, only)
    }

    async fn fetch_references(
        &self,
        wanted: Vec<Reference>,
        scope: &FetchScope<'_>,
    ) -> Result<FetchedReferences> {
        Handle::fetch_references(self, wanted, Secrets::default(), scope).await
    }

    fn shared_hosts(&self) -> Vec<HostPattern> {
        let settings = self.shared.reference_settings.get();
        settings.map(|settings| settings.inside.clone()).unwrap_or_default()
    }

    fn public_url(&self) -> String {
        Handle::public_url(self)
    }

    fn has_public_url(&self) -> bool {
        Handle::has_public_url(self)
    }

    fn data_dir(&self) -> &Path {
        &self.options().data_dir
    }

    fn parsers(&self) -> &ParserPool {
        &self.shared.parsers
    }

    fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    fn entropy(&self) -> u64 {
        self.shared.disk.entropy()
    }
}
