//! Kills containers, including frozen ones and those for which Docker does not respond.

use std::pin::pin;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::{
    InspectContainerOptions, KillContainerOptionsBuilder, RemoveContainerOptionsBuilder,
};
use tenon_task::owner::Owner;

use super::helper::{self, HelperTask, Processes};
use super::{DockerBackend, error, remote};

/// How long the agent waits for Docker before it kills the processes of a container with a helper.
const BLOCKED_AFTER: Duration = Duration::from_secs(20);

impl DockerBackend {
    /// Kills a container. Does nothing if the container has already ended.
    pub(super) async fn kill(&self, id: &str) {
        self.kill_frozen_processes(id).await;
        let options = KillContainerOptionsBuilder::default().signal("SIGKILL").build();
        let _ = self.docker.kill_container(id, Some(options)).await;
    }

    /// Kills and removes a container with its anonymous volumes.
    pub(super) async fn remove_container(&self, id: &str) -> Result<(), Error> {
        let remove = async {
            self.kill_frozen_processes(id).await;
            let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
            self.docker.remove_container(id, Some(options)).await
        };
        kill_if_blocked(&self.docker, &[id], remove).await
    }

    /// Kills all processes in a frozen container, for example after the agent's lease has expired.
    ///
    /// Docker unfreezes a container before it kills the init process, so the other processes would
    /// run briefly. By then, another agent may have taken over the attempt. A helper container
    /// therefore sends SIGKILL to every process first. The processes die as soon as they resume.
    async fn kill_frozen_processes(&self, id: &str) {
        let none = None::<InspectContainerOptions>;
        // A container that does not exist is not frozen.
        let Ok(found) = self.docker.inspect_container(id, none).await else { return };
        let is_frozen = found.state.and_then(|state| state.paused) == Some(true);
        let Some(image) = found.image.filter(|_| is_frozen) else { return };
        // The image of the task is the last resort, for example on a full disk.
        let image = remote::image::ensure(&self.docker).await.unwrap_or(image);
        let processes = Processes::OfContainer(id);
        let task = HelperTask { image, args: &["kill-all"], processes, ..HelperTask::default() };
        if let Err(error) = self.run_kill_helper(task).await {
            tracing::warn!(
                container = id, %error,
                "cannot kill the processes of a frozen container before it resumes"
            );
        }
    }

    async fn run_kill_helper(&self, task: HelperTask<'_>) -> Result<(), String> {
        let entrypoint_dir = match &self.remote_files {
            None => self.file_access.map(&self.entrypoint_dir),
            Some(remote_files) => {
                let helper = remote_files.helper().await.map_err(|error| error.to_string())?;
                let copy = remote_files.daemon_path(&helper, &self.entrypoint_dir);
                copy.unwrap_or_else(|| self.entrypoint_dir.clone())
            }
        };
        let ran = helper::run(&self.docker, &entrypoint_dir, &self.options.owner, task).await;
        ran.map(drop).map_err(|error| error::error_message(&error))
    }
}

/// Returns Docker's response to `request`. Whenever [`BLOCKED_AFTER`] passes without a response,
/// kills all processes of the containers in `ids`. Use it only for containers that must stop, or
/// if the agent cannot continue without the response.
///
/// Docker locks a container while it starts a process there, such as a probe. A task can make
/// that start hang, for example with a named pipe as `/etc/group`. `docker kill` then hangs too.
pub(super) async fn kill_if_blocked<T>(
    docker: &Docker,
    ids: &[&str],
    request: impl Future<Output = T>,
) -> T {
    let mut request = pin!(request);
    loop {
        if let Ok(response) = tokio::time::timeout(BLOCKED_AFTER, &mut request).await {
            return response;
        }
        let mut killing = pin!(async {
            for id in ids {
                tracing::warn!(container = id, "Docker does not respond: killing the container");
                if let Err(error) = kill_from_outside(docker, id).await {
                    tracing::warn!(container = id, %error, "cannot kill a blocked container");
                }
            }
        });
        // Keep polling the request, because it may hold a lock that the helper needs.
        tokio::select! {
            () = &mut killing => {}
            response = &mut request => {
                // Cancelling `killing` would leave the helper container behind.
                killing.await;
                return response;
            }
        }
    }
}

/// Kills the processes of a container without sending Docker any request about that container.
async fn kill_from_outside(docker: &Docker, id: &str) -> Result<(), String> {
    let image = remote::image::ensure(docker).await.map_err(|error| error.message)?;
    let (args, processes) = (&["kill-container", id], Processes::OfMachine);
    let task = HelperTask { image, args, processes, ..HelperTask::default() };
    match helper::run_program_of_image(docker, &Owner::Process, task).await {
        Ok(0) => Ok(()),
        Ok(code) => Err(format!("the helper container exited with code {code}")),
        Err(error) => Err(error::error_message(&error)),
    }
}
