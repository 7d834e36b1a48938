//! Waits until no process of an attempt can run any more. The agent must know this before it
//! reports the end of the attempt, because another agent may start the attempt again after the
//! report.
//!
//! Usually, the daemon has already removed the containers. If the daemon does not respond, the
//! agent kills the processes itself if it can see them. Otherwise it waits until the daemon
//! responds again.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bollard::query_parameters::InspectContainerOptions;
use futures_util::future::join_all;
use tenon_task::failure::Failure;
use tenon_task::pod::PodPlan;

use super::DockerContainers;
use crate::error::DockerFailure as _;
use crate::file_access::FileAccess;
use crate::{DockerBackend, error, processes};

/// The interval at which the agent checks whether the containers of an attempt have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the local Docker daemon becomes unavailable, and returns the resulting failure.
/// Never returns for a remote daemon, whose failures are detected by
/// [`RelayConnection`](crate::remote::RelayConnection).
pub(super) async fn wait_until_unavailable(backend: &DockerBackend) -> Failure {
    match backend.remote_files {
        Some(_) => std::future::pending().await,
        None => Failure::docker_unavailable(&backend.monitor.health.until_trouble().await),
    }
}

impl DockerContainers<'_> {
    /// Waits until no process of the attempt can run any more. Only then can the attempt be started
    /// on another agent.
    pub(super) async fn wait_until_dead(&self, plan: &PodPlan) {
        if self.backend.remote_files.is_some() {
            return;
        }
        // Without the spec files, a container does nothing if the daemon starts it later.
        for one in plan.containers() {
            let _ = one.remove_spec();
        }
        let mut told = false;
        while !self.kill_processes() && !self.are_dead().await {
            if !std::mem::replace(&mut told, true) {
                tracing::warn!(
                    task_run = %self.attempt.id.task_run,
                    "cannot check whether the containers have ended: the task ends when Docker \
                     responds again"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills all visible processes of the attempt directly, bypassing the Docker daemon. Returns
    /// true only if it is certain that none remain.
    pub(super) fn kill_processes(&self) -> bool {
        let ids: Vec<&str> = self.may_live().collect();
        let sees_processes =
            self.backend.file_access == FileAccess::Same && processes::can_see_all_processes();
        ids.is_empty() || sees_processes && processes::kill_in_containers(&ids) == 0
    }

    pub(super) fn may_live(&self) -> impl Iterator<Item = &str> {
        let live = self.containers.iter().filter(|it| it.may_be_running.load(Ordering::Relaxed));
        live.map(|container| container.id.as_str())
    }

    /// Returns whether the Docker daemon confirms that all containers of the attempt have ended.
    async fn are_dead(&self) -> bool {
        let asked = join_all(self.may_live().map(|id| async move {
            let none = None::<InspectContainerOptions>;
            match self.backend.docker.inspect_container(id, none).await {
                Ok(found) => found.state.and_then(|state| state.running) == Some(false),
                Err(error) => error::http_status(&error) == Some(404),
            }
        }));
        tokio::select! {
            dead = asked => dead.into_iter().all(|dead| dead),
            _ = wait_until_unavailable(self.backend) => false,
        }
    }
}
