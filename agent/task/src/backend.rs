//! The interface between the agent and the systems that run containers.
//!
//! Each call of [`Backend::run_task`] executes one placement of one attempt. The backend reports
//! all events in order through the [`Sink`]. The call returns when nothing of the attempt runs any
//! more.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use tenon_proto::agent::v1::{AttemptId, ClaimUse, Infra, RunSpec, TaskInvocation, ended};

pub use crate::backend_options::BackendOptions;
use crate::cache_support::CacheSupport;
use crate::cancel::Cancel;
use crate::codes;
use crate::error::BackendError;
use crate::health::Health;
use crate::housekeeping::DataInUse;
use crate::image_check::ImageUnavailable;
use crate::pod::RecoveredWork;
use crate::record::Mark;
pub use crate::running_attempt::Sink;
use crate::shell::{ShellRequest, Streams};
use crate::views::Views;

/// A system that can execute attempts: Docker, Tenon's own container runtime, the host itself, or a
/// Kubernetes cluster.
pub trait Backend: Send + Sync {
    /// Returns the name of the backend: `docker`, `containers`, `host` or `cluster`.
    fn name(&self) -> &'static str;

    /// Returns the directory with the files of attempts and claims, or `None` if the backend does
    /// not store them on this machine.
    fn data_dir(&self) -> Option<&std::path::Path> {
        None
    }

    /// Returns the views that attempts get as workspaces, or `None` if the backend creates no files on
    /// this machine.
    fn views(&self) -> Option<&Views> {
        None
    }

    /// Returns the operations for cached directories, or `None` if steps cannot mount them.
    fn cache_support(&self) -> Option<&dyn CacheSupport> {
        None
    }

    /// Returns whether the backend can enforce a list of hosts.
    fn can_limit_hosts(&self) -> bool {
        false
    }

    /// Returns the number of tasks that the backend can keep apart if they run at the same time.
    fn max_tasks(&self) -> usize {
        usize::MAX
    }

    /// Creates the resources shared by all attempts of a run, such as the run's directory. The
    /// agent calls this before each attempt, so it is idempotent.
    fn prepare<'a>(&'a self, run: &'a RunSpec) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Empties the home of a claim on another machine if it has another version than the attempt
    /// expects. Only needed without [`Backend::data_dir`].
    fn reset_remote_home<'a>(
        &'a self,
        _claim: &'a ClaimUse,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async { Ok(()) })
    }

    /// Runs one attempt of a task to completion. Returns once none of its processes can run any
    /// more.
    ///
    /// The agent reports `Started` before this call and `Ended` after it. The backend reports all
    /// events in between, and can bring `Ended` forward with [`Sink::end_early`]. `cancel` requests
    /// SIGTERM, then SIGKILL after the grace period.
    ///
    /// The attempt's directory is kept until [`Backend::forget`], as evidence that the attempt was
    /// started here.
    fn run_task<'a>(
        &'a self,
        task: &'a TaskInvocation,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> BoxFuture<'a, ended::Outcome>;

    /// Runs a task of the [self-check](crate::self_check) with the code of [`Backend::run_task`], and
    /// removes all its files. Returns `None` if the backend runs no steps on this machine.
    fn run_test_task<'a>(
        &'a self,
        _task: &'a TaskInvocation,
        _sink: &'a dyn Sink,
        _cancel: &'a Cancel,
    ) -> Option<BoxFuture<'a, ended::Outcome>> {
        None
    }

    /// Returns the attempts and runs that an earlier process of this agent has left behind, so that
    /// the agent can continue them or clean up.
    fn recovered_work(&self) -> BoxFuture<'_, Result<RecoveredWork, BackendError>> {
        Box::pin(async { Ok(RecoveredWork::default()) })
    }

    /// Resumes an attempt after an agent restart, and returns its outcome like
    /// [`Backend::run_task`].
    ///
    /// `marks` records how much of each container's output was already reported. If the attempt
    /// cannot be resumed, its processes are stopped before this function returns.
    fn adopt<'a>(
        &'a self,
        attempt: &'a AttemptId,
        _marks: &'a BTreeMap<u32, Mark>,
        _sink: &'a dyn Sink,
        _cancel: &'a Cancel,
    ) -> BoxFuture<'a, ended::Outcome> {
        let message = format!("the agent was restarted and cannot continue {}", attempt.task_run);
        let reason = codes::INFRA_AGENT_RESTARTED.to_owned();
        Box::pin(async { ended::Outcome::Infra(Infra { reason, message }) })
    }

    /// Resumes the steps of an attempt that the agent's guard froze when the lease expired.
    /// Has no effect if they are not frozen.
    fn thaw<'a>(&'a self, _attempt: &'a AttemptId) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns whether the agent's guard can freeze the running steps when the lease expires.
    /// If not, it kills them.
    fn can_freeze(&self) -> bool {
        true
    }

    /// Returns the number of attempts so far that may have changed a workspace, if it is known.
    fn count_writing_attempts(&self) -> Option<u64> {
        None
    }

    /// Gives steps access to directories of the current user, even if the steps run as other users.
    /// [`Backend::take_back`] ends the access.
    fn lend(&self, _directories: Vec<PathBuf>) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async { Ok(()) })
    }

    /// Reverses [`Backend::lend`]: transfers the files that steps created in the shared directories
    /// to the current user. Idempotent.
    fn take_back(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async { Ok(()) })
    }

    /// Like [`Backend::take_back`], but only for one directory.
    fn take_back_directory<'a>(
        &'a self,
        _directory: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the names of images that are already on this machine. The coordinators prefer this
    /// agent for attempts that need them. The list can be incomplete.
    fn images(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Pulls an image unless this machine has it, and sends the progress to `sink`. Does nothing if
    /// the backend runs no images on this machine.
    fn fetch_image<'a>(
        &'a self,
        _image: &'a str,
        _pull_configs: &'a [Vec<u8>],
        _sink: &'a dyn Sink,
    ) -> BoxFuture<'a, Result<(), ImageUnavailable>> {
        Box::pin(async { Ok(()) })
    }

    /// Runs a user's command in the environment of a step from a finished attempt, and returns the
    /// exit code. The environment is recreated as closely as possible, and removed afterwards.
    fn shell<'a>(
        &'a self,
        _task: &'a TaskInvocation,
        _order: &'a ShellRequest,
        _streams: Streams,
        _sink: &'a dyn Sink,
    ) -> BoxFuture<'a, Result<i32, BackendError>> {
        let message = format!("the backend {} does not support shells", self.name());
        Box::pin(async { Err(BackendError { code: codes::SHELL_UNSUPPORTED, message }) })
    }

    /// Removes the remaining files of an attempt. The agent calls this when the coordinators have
    /// received the end of the attempt.
    fn forget<'a>(&'a self, _attempt: &'a AttemptId) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Removes a finished run's remaining resources, such as workspace volumes (claims) and
    /// networks. If `keep_claims` is true, the claims are kept for a later run that resumes this
    /// one. Idempotent.
    fn cleanup<'a>(
        &'a self,
        run_id: &'a str,
        keep_claims: bool,
    ) -> BoxFuture<'a, Result<(), BackendError>>;

    /// Removes all containers and files that crashed processes and earlier incarnations of this
    /// agent have left behind. Returns the number of removed items.
    fn reap(&self) -> BoxFuture<'_, Result<usize, BackendError>>;

    /// Deletes unused data: attempts that are not in `needed`, expired claims, and images if the
    /// disk is nearly full. The agent calls this periodically. Returns one log message for each
    /// action.
    fn run_housekeeping<'a>(&'a self, _needed: &'a DataInUse) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Returns one path on each disk that attempts write to, so that the agent can check the free
    /// space.
    fn disk_paths(&self) -> BoxFuture<'_, Vec<PathBuf>> {
        Box::pin(async { Vec::new() })
    }

    /// Returns the backend's health: whether it can run new attempts, and if not, why.
    fn health(&self) -> Health {
        Health::default()
    }

    /// Asks the Kubernetes cluster to stop a run early, by setting the run's `spec.status`. Returns
    /// immediately and retries in the background. Idempotent.
    fn set_run_status(&self, _run_id: &str, _status: &str) {}
}
