//! Lets the rest of the coordinator apply the rules of repositories to its runs.

use std::sync::Arc;

use async_trait::async_trait;
use tenon_checks::{CommitChecks, Head, Record as _};
use tenon_engine::{RunId, VerifiedOrigin};
use tenon_fault::Result;
use tenon_intake::{PreparedRun, SecretAccess};
use tenon_proto::agent::v1::TaskInvocation;
use tenon_resolve::Reference;
use tenon_service::object_keys::{DELIVERY, REPOSITORY, SCHEDULE};
use tenon_service::parser::JobKind;
use tenon_service::references::SharedAccess;
use tenon_service::{Cluster, Repositories, StepError};

use crate::GitState;
use crate::listeners::{EvaluateTriggers, LISTENER_DELIVERY, ResolveListener};
use crate::repositories::StatusRejection;
use crate::repositories::jobs::{
    CanSelectToken, CheckPatterns, ExpandRun, FindMissingSecrets, IsOwner, ListPipelines,
    MatchRuns, ParseWebhook, SelectRuns, SuggestPipeline,
};
use crate::repositories::keys::REPOSITORY_SECRET;
use crate::repositories::organisations::{APP_WEBHOOK, CONNECTION, CONNECTION_STATE};
use crate::schedules::declarations::ReadDeclarations;

const ENCRYPTED_KINDS: &[&str] = &[
    REPOSITORY_SECRET,
    REPOSITORY,
    CONNECTION,
    CONNECTION_STATE,
    APP_WEBHOOK,
    DELIVERY,
    LISTENER_DELIVERY,
    SCHEDULE,
    CommitChecks::KIND,
    Head::KIND,
    StatusRejection::KIND,
];

const PARSER_JOBS: &[JobKind] = &[
    JobKind::of::<CanSelectToken>(),
    JobKind::of::<CheckPatterns>(),
    JobKind::of::<EvaluateTriggers>(),
    JobKind::of::<ExpandRun>(),
    JobKind::of::<FindMissingSecrets>(),
    JobKind::of::<IsOwner>(),
    JobKind::of::<ListPipelines>(),
    JobKind::of::<MatchRuns>(),
    JobKind::of::<ParseWebhook>(),
    JobKind::of::<ReadDeclarations>(),
    JobKind::of::<ResolveListener>(),
    JobKind::of::<SelectRuns>(),
    JobKind::of::<SuggestPipeline>(),
];

#[async_trait]
impl Repositories for GitState {
    fn encrypted_kinds(&self) -> &'static [&'static str] {
        ENCRYPTED_KINDS
    }

    fn parser_jobs(&self) -> &'static [JobKind] {
        PARSER_JOBS
    }

    async fn check_name_is_not_reused(
        &self,
        cluster: Arc<dyn Cluster>,
        origin: &VerifiedOrigin,
    ) -> Result<()> {
        self.connect(cluster).check_name_is_not_reused(origin).await
    }

    async fn apply_secret_limits(
        &self,
        cluster: Arc<dyn Cluster>,
        prepared: &mut PreparedRun,
        origin: &VerifiedOrigin,
    ) -> Result<()> {
        self.connect(cluster).apply_secret_limits(prepared, origin).await
    }

    fn prepare_rebinding(
        &self,
        cluster: Arc<dyn Cluster>,
        run: RunId,
        prepared: &mut PreparedRun,
        workspaces: &[(String, String)],
    ) -> Result<()> {
        self.connect(cluster).prepare_rebinding(run, prepared, workspaces)
    }

    async fn renew_credentials(
        &self,
        cluster: Arc<dyn Cluster>,
        prepared: &mut PreparedRun,
        origin: &VerifiedOrigin,
    ) -> Result<()> {
        self.connect(cluster).renew_credentials(prepared, origin).await
    }

    async fn renew_task_token(
        &self,
        cluster: Arc<dyn Cluster>,
        run: RunId,
        task: &mut TaskInvocation,
    ) -> Result<()> {
        self.connect(cluster).renew_task_token(run, task).await
    }

    fn tokens_used_by(&self, run: RunId) -> Vec<String> {
        self.0.forge_tokens.used_by(run)
    }

    async fn current_secret_access(
        &self,
        cluster: Arc<dyn Cluster>,
        origin: &VerifiedOrigin,
    ) -> Result<SecretAccess> {
        self.connect(cluster).current_secret_access(origin).await
    }

    async fn find_shared_access(
        &self,
        cluster: Arc<dyn Cluster>,
        run: RunId,
        references: &[&Reference],
    ) -> Result<Option<SharedAccess>, StepError> {
        self.connect(cluster).find_shared_access(run, references).await
    }

    async fn fetch_repository_id(
        &self,
        cluster: Arc<dyn Cluster>,
        origin: &VerifiedOrigin,
    ) -> Result<String> {
        self.connect(cluster).fetch_repository_id(origin).await
    }

    async fn count_connections_with_warnings(&self, cluster: Arc<dyn Cluster>) -> Result<u64> {
        self.connect(cluster).count_connections_with_warnings().await
    }
}
