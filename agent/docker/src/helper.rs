//! Short-lived containers that execute a single task of the agent, such as deleting files that
//! belong to root.

use std::collections::HashMap;
use std::path::Path;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, HealthConfig, HostConfig, Mount, MountType};
use bollard::query_parameters::{
    CreateContainerOptions, RemoveContainerOptionsBuilder, StartContainerOptions,
    WaitContainerOptions,
};
use futures_util::StreamExt as _;
use tenon_task::owner::Owner;
use tenon_task::pod::ENTRYPOINT;

use super::labels;

/// The value of the [`labels::CONTAINER`] label on helper containers, which do maintenance work for
/// the agent instead of running steps.
pub const HELPER_NAME: &str = "helper";

const CAPABILITIES: [&str; 5] = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL"];

/// A maintenance job that the agent runs in a short-lived container, such as deleting files owned
/// by root.
#[derive(Default)]
pub struct HelperTask<'a> {
    /// The image for the helper container. A helper with `mounts` must use Tenon's own image,
    /// because the links in the image of a task could redirect the entrypoint program.
    pub image: String,
    /// The arguments of the entrypoint program, which executes the task.
    pub args: &'a [&'a str],
    /// The environment variables of the entrypoint program, in the form `NAME=VALUE`.
    pub env: Vec<String>,
    /// The mounts of the helper container, in addition to the entrypoint program.
    pub mounts: Vec<Mount>,
    /// The processes that the helper can see and signal.
    pub processes: Processes<'a>,
}

/// The processes that a helper container can see and signal.
#[derive(Clone, Copy, Default)]
pub enum Processes<'a> {
    /// Only the helper's own processes.
    #[default]
    Own,
    /// The processes of the container with this ID.
    OfContainer(&'a str),
    /// All processes of the daemon's machine. Such a helper must use Tenon's own image.
    OfMachine,
}

/// Runs a task of the agent in a helper container, as root and without a network. Returns the exit
/// code.
pub async fn run(
    docker: &Docker,
    entrypoint_dir: &Path,
    owner: &Owner,
    mut helper_task: HelperTask<'_>,
) -> Result<i64, Error> {
    helper_task.mounts.insert(0, bind(entrypoint_dir, "/tekton/bin", true));
    run_program_of_image(docker, owner, helper_task).await
}

/// Like [`run`], but does not mount the entrypoint program. The task must use Tenon's own image.
pub async fn run_program_of_image(
    docker: &Docker,
    owner: &Owner,
    helper_task: HelperTask<'_>,
) -> Result<i64, Error> {
    let body = ContainerCreateBody {
        image: Some(helper_task.image),
        user: Some("0".to_owned()),
        entrypoint: Some(vec![ENTRYPOINT.to_owned()]),
        cmd: Some(helper_task.args.iter().map(|&arg| arg.to_owned()).collect()),
        env: Some(helper_task.env),
        labels: Some(HashMap::from([
            (labels::OWNER.to_owned(), owner.name()),
            (labels::CONTAINER.to_owned(), HELPER_NAME.to_owned()),
        ])),
        // The health check of an image would run with the permissions of the helper.
        healthcheck: Some(HealthConfig {
            test: Some(vec!["NONE".to_owned()]),
            ..HealthConfig::default()
        }),
        host_config: Some(host_config(helper_task.mounts, helper_task.processes)),
        ..ContainerCreateBody::default()
    };
    let created = docker.create_container(None::<CreateContainerOptions>, body).await?;
    let ended = match docker.start_container(&created.id, None::<StartContainerOptions>).await {
        Ok(_) => wait_for_exit(docker, &created.id).await,
        Err(error) => Err(error),
    };
    let options = RemoveContainerOptionsBuilder::default().force(true).build();
    // If this fails, the container is removed together with other abandoned ones.
    let _ = docker.remove_container(&created.id, Some(options)).await;
    ended
}

/// Waits until a started container has ended, and returns its exit code.
pub async fn wait_for_exit(docker: &Docker, id: &str) -> Result<i64, Error> {
    match docker.wait_container(id, None::<WaitContainerOptions>).next().await {
        Some(Ok(ended)) => Ok(ended.status_code),
        Some(Err(Error::DockerContainerWaitError { code, .. })) => Ok(code),
        Some(Err(error)) => Err(error),
        None => Err(std::io::Error::other("Docker has not reported the helper's exit code").into()),
    }
}

/// Returns the settings of a helper container.
pub fn host_config(mounts: Vec<Mount>, processes: Processes<'_>) -> HostConfig {
    let mut security_options = vec!["no-new-privileges".to_owned()];
    let pid_mode = match processes {
        Processes::Own => None,
        Processes::OfContainer(id) => Some(format!("container:{id}")),
        Processes::OfMachine => {
            // Docker's default AppArmor profile denies signals to a container that is starting.
            security_options.push("apparmor=unconfined".to_owned());
            Some("host".to_owned())
        }
    };
    HostConfig {
        // The helper only has the capabilities to manage files and processes of other users.
        security_opt: Some(security_options),
        cap_drop: Some(vec!["ALL".to_owned()]),
        cap_add: Some(CAPABILITIES.map(str::to_owned).to_vec()),
        network_mode: Some("none".to_owned()),
        // If the daemon maps user IDs, the helper must still be the root user of the machine.
        userns_mode: (!matches!(processes, Processes::OfContainer(_))).then(|| "host".to_owned()),
        pid_mode,
        mounts: Some(mounts),
        ..HostConfig::default()
    }
}

/// Creates a bind mount, which makes a directory or file of the Docker daemon's machine visible in
/// a container.
pub fn bind(source: &Path, target: &str, read_only: bool) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(source.to_string_lossy().into_owned()),
        target: Some(target.to_owned()),
        read_only: Some(read_only),
        ..Mount::default()
    }
}
