//! Finds out why a container of an attempt could not be created or started.

use bollard::errors::Error;
use bollard::models::ContainerStateStatusEnum;
use bollard::query_parameters::InspectContainerOptions;
use tenon_task::failure::Failure;
use tenon_task::runner::unexpected_exit;

use super::DockerContainers;
use crate::error::{DockerFailure as _, error_message};
use crate::{codes, confinement, error_output};

impl DockerContainers<'_> {
    /// Like [`Failure::from_docker`], but recognises that a file of the agent itself is missing.
    pub(super) fn container_failure(&self, what: &str, error: &Error) -> Failure {
        let text = error_message(error);
        let program_dir = self.backend.file_access.map(&self.backend.entrypoint_dir);
        let missing = text.split_once("source path does not exist: ").map(|(_, path)| path);
        let is_own = |path: &str| {
            path.contains(&self.attempt.key) || path.starts_with(&*program_dir.to_string_lossy())
        };
        if missing.is_some_and(is_own) {
            let message = format!("{what}: {text}; check whether a program deletes Tenon's files");
            return Failure::Infra { reason: codes::INFRA_AGENT_FILES, message };
        }
        Failure::from_docker(what, error)
    }

    /// Returns the failure of the container that owns the shared namespaces, if it has already
    /// ended. Other containers then cannot start, but their errors do not show the cause.
    pub(super) async fn find_failed_owner(&self) -> Option<Failure> {
        let holder = self.holder.and_then(|index| self.containers.get(index));
        let (id, name) = match (&self.pause, holder) {
            (Some(pause), _) => (pause, pause),
            (None, holder) => holder.map(|holder| (&holder.id, &holder.name))?,
        };
        let docker = &self.backend.docker;
        let found = docker.inspect_container(id, None::<InspectContainerOptions>).await;
        let state = found.ok()?.state?;
        if state.running == Some(true) || state.status == Some(ContainerStateStatusEnum::CREATED) {
            return None;
        }
        if state.oom_killed == Some(true) && holder.is_some_and(|holder| holder.has_memory_limit) {
            let message = format!("{name} ran out of memory before it started; raise its limit");
            return Some(Failure::Refused { reason: "CreateContainerError".to_owned(), message });
        }
        let code = state.exit_code.and_then(|code| code.try_into().ok());
        let output = error_output::read(docker, id).await;
        Some(unexpected_exit(name, code, Some(&output)))
    }

    /// Adds an outage of the daemon or the machine's security system to the failure of a container
    /// that could not start.
    pub(super) fn add_machine_state(&self, failure: Failure) -> Failure {
        let Failure::Infra { reason: codes::INFRA_CONTAINER_START, message } = &failure else {
            return failure;
        };
        if !self.backend.monitor.health.trouble().is_empty() {
            return Failure::docker_unavailable(message);
        }
        let Some(confinement) = confinement::describe(&self.backend.machine) else {
            return failure;
        };
        let message = format!("{message}; {confinement}");
        Failure::Infra { reason: codes::INFRA_CONTAINER_START, message }
    }
}
