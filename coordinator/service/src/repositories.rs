//! The interface through which a coordinator applies the rules of repositories to runs.

use std::sync::Arc;

use async_trait::async_trait;
use tenon_engine::{RunId, VerifiedOrigin};
use tenon_fault::Result;
use tenon_intake::{PreparedRun, SecretAccess};
use tenon_proto::agent::v1::TaskInvocation;
use tenon_resolve::Reference;

use crate::parser::JobKind;
use crate::references::SharedAccess;
use crate::{Cluster, StepError};

/// The repositories, schedules and listeners of a coordinator, as the rest of it sees them.
///
/// Most methods guard credentials, so none has a default. The cluster is an argument, because it owns
/// this value.
#[async_trait]
pub trait Repositories: Send + Sync {
    /// Returns the kinds of their stored objects that must be encrypted.
    fn encrypted_kinds(&self) -> &'static [&'static str];

    /// Returns the jobs that parsers do for them.
    fn parser_jobs(&self) -> &'static [JobKind];

    /// Fails if the name of a new run's repository now belongs to a repository with another URL.
    async fn check_name_is_not_reused(
        &self,
        cluster: Arc<dyn Cluster>,
        origin: &VerifiedOrigin,
    ) -> Result<()>;

    /// Applies the current limits of a repository's Secrets, and the rules for forks, to a new run.
    async fn apply_secret_limits(
        &self,
        cluster: Arc<dyn Cluster>,
        prepared: &mut PreparedRun,
        origin: &VerifiedOrigin,
    ) -> Result<()>;

    /// Removes the repository's token from a rerun that replaces `workspaces`. Fails if a task needs
    /// the credentials of the repository.
    fn prepare_rebinding(
        &self,
        cluster: Arc<dyn Cluster>,
        run: RunId,
        prepared: &mut PreparedRun,
        workspaces: &[(String, String)],
    ) -> Result<()>;

    /// Gives a rerun the current stored Secrets, their limits and the current token of the forge.
    async fn renew_credentials(
        &self,
        cluster: Arc<dyn Cluster>,
        prepared: &mut PreparedRun,
        origin: &VerifiedOrigin,
    ) -> Result<()>;

    /// Replaces the token of the forge in a task that is about to start.
    async fn renew_task_token(
        &self,
        cluster: Arc<dyn Cluster>,
        run: RunId,
        task: &mut TaskInvocation,
    ) -> Result<()>;

    /// Returns the tokens that earlier tasks of a run have received, and that later ones must mask.
    fn tokens_used_by(&self, run: RunId) -> Vec<String>;

    /// Returns the Secrets of the namespace that an accepted run may still read for its remote Tasks.
    async fn current_secret_access(
        &self,
        cluster: Arc<dyn Cluster>,
        origin: &VerifiedOrigin,
    ) -> Result<SecretAccess>;

    /// Returns a run's access to shared repositories, or `None` if it may use it for no reference.
    async fn find_shared_access(
        &self,
        cluster: Arc<dyn Cluster>,
        run: RunId,
        references: &[&Reference],
    ) -> Result<Option<SharedAccess>, StepError>;

    /// Asks the forge for the ID of a run's repository. It is empty if the repository is gone.
    async fn fetch_repository_id(
        &self,
        cluster: Arc<dyn Cluster>,
        origin: &VerifiedOrigin,
    ) -> Result<String>;

    /// Returns the number of connections to organisations that need an operator's attention.
    async fn count_connections_with_warnings(&self, cluster: Arc<dyn Cluster>) -> Result<u64>;
}
