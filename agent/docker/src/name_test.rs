//! Tests for `tenon doctor` whether a container in Docker's default network can resolve a host
//! name.

use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{
    CreateContainerOptions, RemoveContainerOptionsBuilder, StartContainerOptions,
    WaitContainerOptions,
};
use futures_util::StreamExt as _;
use tenon_task::doctor::{Check, RESOLVER_OPTIONS, name_resolution, resolve_arguments};
use tenon_task::pod::ENTRYPOINT;

use super::error::error_message;
use super::remote::image;

/// The name of the check in the output of `tenon doctor`.
const CHECK_NAME: &str = "docker DNS";
/// The maximum time for the test container to start and end.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Resolves `host` in a container that contains only the entrypoint program.
pub async fn check(docker: &Docker, host: &str) -> Check {
    let image = match image::ensure(docker).await {
        Ok(image) => image,
        Err(error) => return name_resolution(CHECK_NAME, host, Err(error.message)),
    };
    let result = run_container(docker, image, host).await.map_err(|error| match error {
        Error::DockerContainerWaitError { .. } => "the lookup failed".to_owned(),
        error => error_message(&error),
    });
    name_resolution(CHECK_NAME, host, result)
}

async fn run_container(docker: &Docker, image: String, host: &str) -> Result<(), Error> {
    let cap_drop = Some(vec!["ALL".to_owned()]);
    let body = ContainerCreateBody {
        image: Some(image),
        entrypoint: Some(vec![ENTRYPOINT.to_owned()]),
        cmd: Some(resolve_arguments(host).into()),
        env: Some(vec![format!("RES_OPTIONS={RESOLVER_OPTIONS}")]),
        host_config: Some(HostConfig { cap_drop, ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    let id = docker.create_container(None::<CreateContainerOptions>, body).await?.id;
    let run = async {
        docker.start_container(&id, None::<StartContainerOptions>).await?;
        // An exit code other than 0 is returned as an error.
        let ended = docker.wait_container(&id, None::<WaitContainerOptions>).next().await;
        ended.unwrap_or(Err(Error::RequestTimeoutError)).map(drop)
    };
    let result = tokio::time::timeout(TIMEOUT, run).await;
    let options = RemoveContainerOptionsBuilder::default().force(true).build();
    // A failed removal is ignored, because the container has no mounts and exits by itself.
    let _ = docker.remove_container(&id, Some(options)).await;
    result.unwrap_or(Err(Error::RequestTimeoutError))
}
