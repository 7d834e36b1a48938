//! Supports Docker daemons that share no files with the agent, for example on another machine.
//!
//! The agent first creates the files of an attempt locally, as usual. It then copies them to a
//! volume on the daemon's machine, which the containers mount. Files that can contain Secrets go to
//! a second volume, which is kept in memory.
//!
//! An idle helper container keeps both volumes in use. The agent runs a relay program in this
//! container with `docker exec` ([`tenon_entrypoint::relay`]). The relay sends the record files
//! back, and the agent appends them to local copies. These are then read as usual, so their order,
//! positions and masking are the same. After a crash, they are transferred again from the last
//! reported position.

mod abandoned;
mod connection;
mod homes;
pub mod image;
mod mirror;
mod upload;

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, StartExecOptions, StartExecResults};
use bollard::models::{
    ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount, MountType, VolumeCreateRequest,
};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, InspectContainerOptions, RemoveContainerOptionsBuilder,
    StartContainerOptions,
};
use futures_util::stream::BoxStream;
use tenon_entrypoint::relay::{HOLDER, RelayRequest};
use tenon_task::directories::private_base;
use tenon_task::error::BackendError;
use tenon_task::owner::Owner;
use tenon_task::pod::ENTRYPOINT;
use tokio::io::AsyncWrite;

use super::{error, labels};
use crate::codes;

pub use abandoned::{abandoned_owners, reap_volumes, remove_volume, remove_volumes};
pub use connection::{RECONNECT_TIMEOUT, RelayConnection};
pub use upload::upload_orders;

/// The mount point of the on-disk volume in the helper container.
const DISK_VOLUME_PATH: &str = "/tenon/disk";
/// The mount point of the in-memory volume in the helper container. This volume holds files that
/// can contain Secrets.
const MEMORY_VOLUME_PATH: &str = "/tenon/memory";
/// The name prefix of helper containers, which give agents file access on a remote Docker host.
const HELPER_NAME_PREFIX: &str = "tenon-relay-";
/// The process ID of the helper container's main process, as seen inside of the container.
const HELPER_PID: u32 = 1;
/// The idle timeout of the helper container: it exits after this long without contact from the
/// agent. This far exceeds any outage that the agent recovers from. Even when stopped, the
/// container protects its volumes from `docker volume prune`.
const HELPER_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The copies of the agent's files on the machine of a remote Docker daemon.
pub struct RemoteFiles {
    docker: Docker,
    /// The agent's directory on this machine.
    data_dir: PathBuf,
    /// The agent's directory on this machine for files that can contain Secrets.
    private: PathBuf,
    /// The name of the helper container, which is also the prefix of the volume names.
    name: String,
    labels: HashMap<String, String>,
    keep: bool,
    helper: tokio::sync::Mutex<Option<Helper>>,
}

/// The helper container on the machine of a remote Docker daemon, and the paths of its volumes
/// there.
#[derive(Clone, Debug)]
pub struct Helper {
    container: String,
    disk: PathBuf,
    memory: PathBuf,
}

/// The standard input and output of the relay, the program that accesses files on the machine of a
/// remote Docker daemon.
pub(super) struct RelayStreams {
    output: BoxStream<'static, Result<LogOutput, Error>>,
    input: std::pin::Pin<Box<dyn AsyncWrite + Send>>,
}

impl RemoteFiles {
    /// Creates the manager of the agent's files on a remote Docker daemon. Connects to the daemon
    /// only when files are needed there.
    pub fn new(docker: Docker, data_dir: &Path, owner: &Owner, keep: bool) -> RemoteFiles {
        let name = match owner {
            Owner::Agent { incarnation, .. } => incarnation.to_lowercase(),
            Owner::Process => {
                let mut hasher = DefaultHasher::new();
                owner.name().hash(&mut hasher);
                format!("{:016x}", hasher.finish())
            }
        };
        let mut labels = HashMap::new();
        if !keep {
            labels.insert(labels::OWNER.to_owned(), owner.name());
        }
        RemoteFiles {
            docker,
            data_dir: data_dir.to_owned(),
            private: private_base(data_dir).0,
            name: format!("{HELPER_NAME_PREFIX}{name}"),
            labels,
            keep,
            helper: tokio::sync::Mutex::default(),
        }
    }

    /// Converts a path on the agent's machine to the path of the copy in the helper container.
    /// Returns `None` for files that are not copied.
    fn to_helper_path(&self, path: &Path) -> Option<String> {
        let below = |root: &Path, here: &str| {
            let rest = path.strip_prefix(root).ok()?;
            Some(format!("{here}/{}", rest.display()))
        };
        below(&self.private, MEMORY_VOLUME_PATH).or_else(|| below(&self.data_dir, DISK_VOLUME_PATH))
    }

    /// Converts a path on the agent's machine to the path of the copy in the helper container.
    /// Fails for files that are not copied.
    pub fn copied_path(&self, path: &Path) -> std::io::Result<String> {
        self.to_helper_path(path).ok_or_else(|| {
            std::io::Error::other(format!(
                "{} is not copied to the daemon's machine",
                path.display()
            ))
        })
    }

    /// Converts a path on the agent's machine to the path of the copy on the Docker daemon's
    /// machine. Returns `None` for files that are not copied.
    pub fn daemon_path(&self, helper: &Helper, path: &Path) -> Option<PathBuf> {
        let below = |root: &Path, there: &Path| Some(there.join(path.strip_prefix(root).ok()?));
        below(&self.private, &helper.memory).or_else(|| below(&self.data_dir, &helper.disk))
    }

    /// Returns the helper container, through which the agent accesses files on the Docker daemon's
    /// machine. Creates and starts the container if necessary.
    pub async fn helper(&self) -> Result<Helper, BackendError> {
        let mut known = self.helper.lock().await;
        if let Some(helper) = &*known
            && self.runs(&helper.container).await?
        {
            return Ok(helper.clone());
        }
        let helper = self.make().await?;
        *known = Some(helper.clone());
        Ok(helper)
    }

    /// Restarts the helper container if it has exited but the agent still has data on the Docker
    /// daemon. Otherwise, other agents would consider this agent dead and remove its data.
    pub async fn keep_helper_running(&self) {
        if self.is_in_use()
            && let Err(error) = self.helper().await
        {
            tracing::warn!(%error, "cannot start the helper container on the daemon's machine");
        }
    }

    /// Returns whether the agent may still have data on the Docker daemon.
    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    fn is_in_use(&self) -> bool {
        ["pods", "runs"].iter().any(|dir| {
            let entries = std::fs::read_dir(self.data_dir.join(dir));
            entries.is_ok_and(|mut entries| entries.next().is_some())
        })
    }

    async fn runs(&self, container: &str) -> Result<bool, BackendError> {
        Ok(self.state(container).await? == Some(true))
    }

    /// Returns whether a container is running, or `None` if it does not exist.
    async fn state(&self, container: &str) -> Result<Option<bool>, BackendError> {
        match self.docker.inspect_container(container, None::<InspectContainerOptions>).await {
            Ok(found) => Ok(Some(found.state.and_then(|state| state.running) == Some(true))),
            Err(error) if error::http_status(&error) == Some(404) => Ok(None),
            Err(error) => Err(failed("cannot inspect the helper container", &error)),
        }
    }

    async fn make(&self) -> Result<Helper, BackendError> {
        let disk = self.volume("disk", HashMap::new()).await?;
        let in_memory = [("type", "tmpfs"), ("device", "tmpfs"), ("o", "mode=0711")];
        let in_memory = in_memory.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let memory = self.volume("memory", HashMap::from(in_memory)).await?;
        let image = image::ensure(&self.docker).await?;
        let mount = |kind: &str, target: &str| Mount {
            typ: Some(MountType::VOLUME),
            source: Some(format!("{}-{kind}", self.name)),
            target: Some(target.to_owned()),
            ..Mount::default()
        };
        let body = ContainerCreateBody {
            image: Some(image),
            entrypoint: Some(vec![format!("/{}", ENTRYPOINT.trim_start_matches('/'))]),
            cmd: Some(vec!["pause".to_owned(), HELPER_IDLE_TIMEOUT.as_secs().to_string()]),
            user: Some("0".to_owned()),
            labels: Some(self.labels.clone()),
            host_config: Some(HostConfig {
                network_mode: Some("none".to_owned()),
                log_config: Some(HostConfigLogConfig {
                    typ: Some("none".to_owned()),
                    config: None,
                }),
                mounts: Some(vec![
                    mount("disk", DISK_VOLUME_PATH),
                    mount("memory", MEMORY_VOLUME_PATH),
                ]),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let options = CreateContainerOptionsBuilder::default().name(&self.name).build();
        match self.docker.create_container(Some(options), body).await {
            Ok(_) => {}
            // The container already exists, because an earlier process has created it.
            Err(error) if error::http_status(&error) == Some(409) => {}
            Err(error) => return Err(failed("cannot create the helper container", &error)),
        }
        let started = self.docker.start_container(&self.name, None::<StartContainerOptions>).await;
        started.map_err(|error| failed("cannot start the helper container", &error))?;
        Ok(Helper { container: self.name.clone(), disk, memory })
    }

    /// Creates a Docker volume if it does not exist. Returns its path on the Docker daemon's
    /// machine.
    async fn volume(
        &self,
        kind: &str,
        options: HashMap<String, String>,
    ) -> Result<PathBuf, BackendError> {
        let request = VolumeCreateRequest {
            name: Some(format!("{}-{kind}", self.name)),
            driver: Some("local".to_owned()),
            driver_opts: Some(options),
            labels: Some(self.labels.clone()),
            ..VolumeCreateRequest::default()
        };
        let made = self.docker.create_volume(request).await;
        let volume = made.map_err(|error| failed("cannot create a volume", &error))?;
        let path = PathBuf::from(volume.mountpoint);
        match path.is_absolute() {
            true => Ok(path),
            false => Err(BackendError {
                code: codes::DOCKER_VOLUME,
                message: format!(
                    "the daemon does not report the path of its volume {}, so its directories \
                     cannot be mounted",
                    volume.name
                ),
            }),
        }
    }

    /// Starts the relay, the program that accesses files on the Docker daemon's machine. Returns
    /// its input and output.
    async fn open(&self) -> Result<RelayStreams, BackendError> {
        let helper = self.helper().await?;
        let failed = |error: Error| failed("cannot start the relay", &error);
        let options = CreateExecOptions {
            cmd: Some(vec![ENTRYPOINT.to_owned(), "relay".to_owned()]),
            env: Some(vec![format!("{HOLDER}={HELPER_PID}")]),
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..CreateExecOptions::default()
        };
        let exec = self.docker.create_exec(&helper.container, options).await.map_err(failed)?;
        let options = StartExecOptions { output_capacity: Some(64 << 10), ..Default::default() };
        match self.docker.start_exec(&exec.id, Some(options)).await.map_err(failed)? {
            StartExecResults::Attached { output, input } => Ok(RelayStreams { output, input }),
            StartExecResults::Detached => Err(BackendError {
                code: codes::DOCKER_RELAY,
                message: "the daemon did not attach to the relay".to_owned(),
            }),
        }
    }

    /// Removes the copies of directories from the Docker daemon's machine. Does nothing if the
    /// agent has no data there.
    pub async fn remove(self: &Arc<RemoteFiles>, trees: &[&Path]) {
        let is_there = self.helper.lock().await.is_some()
            || matches!(self.state(&self.name).await, Ok(Some(_)));
        let paths = trees.iter().filter_map(|tree| self.to_helper_path(tree));
        let orders: Vec<RelayRequest> = paths.map(|path| RelayRequest::Remove { path }).collect();
        if !is_there || orders.is_empty() {
            return;
        }
        if let Err(error) = RelayConnection::open(self.clone()).order(orders).await {
            tracing::warn!(%error, "cannot remove files from the daemon's machine");
        }
    }

    /// Removes the helper container and its volumes if the agent has no more data on the Docker
    /// daemon.
    pub async fn remove_helper_if_unused(&self) {
        let mut helper = self.helper.lock().await;
        if self.is_in_use() || self.keep {
            return;
        }
        *helper = None;
        let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
        match self.docker.remove_container(&self.name, Some(options)).await {
            Ok(()) => {}
            Err(error) if matches!(error::http_status(&error), Some(404 | 409)) => {}
            Err(error) => {
                tracing::warn!(name = self.name, %error, "cannot remove the helper container");
            }
        }
        for kind in ["disk", "memory"] {
            abandoned::remove_volume(&self.docker, &format!("{}-{kind}", self.name)).await;
        }
    }
}

fn failed(what: &str, error: &Error) -> BackendError {
    BackendError {
        code: codes::DOCKER_RELAY,
        message: format!("{what} on the daemon's machine: {}", error::error_message(error)),
    }
}
