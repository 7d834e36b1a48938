//! Mounts paths that tasks can replace with links, such as a `subPath`, without a race.
//!
//! Docker only mounts paths, and looks them up again whenever it starts a container. However, it
//! mounts a volume only once while any container uses it. Each such directory therefore becomes a
//! volume. A helper container with Tenon's own image mounts these volumes first, checks that they
//! are the intended directories, and keeps running. This needs no rights on the daemon's machine.
//!
//! A volume cannot be a single file. A file instead gets a hard link in the attempt's directory.

use std::collections::HashMap;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bollard::Docker;
use bollard::models::{ContainerCreateBody, VolumeCreateRequest};
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, CreateContainerOptionsBuilder, InspectContainerOptions,
    StartContainerOptions,
};
use futures_util::StreamExt as _;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::{SOURCE_CHANGED, pinned};
use tenon_task::failure::Failure;
use tenon_task::pod::{Bind, ENTRYPOINT, PodPlan, PodRefusal};
use tenon_task::runner::unexpected_exit;

use super::remote::{image, remove_volume};
use super::{create, error, error_output, helper};
use crate::codes;
use crate::error::DockerFailure as _;

/// Maximum total size in bytes of the read-only files that are copied because they cannot get a hard
/// link.
const MAX_COPIED_BYTES: u64 = 256 << 20;

/// The errors for a mount whose source a task has removed or replaced.
const CHANGED_PATH_ERRORS: [&str; 3] =
    ["no such file or directory", "not a directory", "too many levels of symbolic links"];

/// The mounts of an attempt whose sources tasks can replace.
#[derive(Debug, Default)]
pub struct PinnedMounts {
    /// The name of the helper container. The names of the volumes and files start with it.
    name: String,
    /// The directory of the attempt.
    root: PathBuf,
    /// One mount for each distinct directory.
    directories: Vec<Bind>,
    /// One mount for each distinct file. It is read-only if all mounts of the file are.
    files: Vec<Bind>,
    is_podman: bool,
}

impl PinnedMounts {
    /// Finds the mounts of a plan that must be pinned. `name` must be unique on the daemon, and
    /// `root` is the directory of the attempt.
    pub fn find(plan: &PodPlan, name: String, root: &Path, is_podman: bool) -> PinnedMounts {
        let mut pinned =
            PinnedMounts { name, root: root.to_owned(), is_podman, ..PinnedMounts::default() };
        let binds = plan.containers().flat_map(|container| &container.binds);
        for bind in binds.filter(|bind| is_replaceable(bind)) {
            let is_directory = bind.confinement.as_ref().is_none_or(|it| it.is_directory);
            let known = if is_directory { &mut pinned.directories } else { &mut pinned.files };
            match known.iter_mut().find(|other| other.source == bind.source) {
                Some(same) => same.read_only &= bind.read_only,
                None => known.push(bind.clone()),
            }
        }
        pinned
    }

    /// Returns the name of the helper container, or `None` if the attempt needs none.
    pub fn helper_name(&self) -> Option<&str> {
        (!self.directories.is_empty()).then_some(&self.name)
    }

    /// Returns the name of the volume that must be mounted instead of a directory.
    pub fn volume_for(&self, bind: &Bind) -> Option<String> {
        Some(self.volume_name(position(&self.directories, bind)?))
    }

    /// Returns the path that must be mounted instead of a file.
    pub fn file_for(&self, bind: &Bind) -> Option<PathBuf> {
        Some(self.root.join(file_name(position(&self.files, bind)?)))
    }

    fn volume_name(&self, number: usize) -> String {
        format!("{}-{number}", self.name)
    }

    /// Gives each file a name in the attempt's directory, where no task can replace it.
    /// `is_copied` says that the daemon only gets a copy of this directory.
    pub fn pin_files(&self, is_copied: bool) -> Result<(), Failure> {
        let mut room = MAX_COPIED_BYTES;
        for (number, bind) in self.files.iter().enumerate() {
            let pinned = if is_copied && !bind.read_only {
                Err(io::Error::other("the Docker daemon is on another machine"))
            } else {
                pin_file(bind, &ConfinedDir::open(&self.root)?, &file_name(number), &mut room)
            };
            pinned.map_err(|error| {
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
                {
                    return Failure::Files(error);
                }
                refusal(&format!(
                    "cannot mount the single file {} safely: {error}; mount its directory, or set \
                     readOnly: true for files of at most {} MiB in total",
                    bind.target,
                    MAX_COPIED_BYTES >> 20
                ))
            })?;
        }
        Ok(())
    }

    /// Creates a volume for each directory, and starts the helper container. `daemon_path` converts
    /// the source of a mount, or one of its parents, to a path for the daemon.
    pub async fn pin_directories(
        &self,
        docker: &Docker,
        labels: HashMap<String, String>,
        daemon_path: impl Fn(&Bind, &Path) -> PathBuf,
    ) -> Result<(), Failure> {
        if self.directories.is_empty() {
            return Ok(());
        }
        let failed = |error| Failure::from_docker(&format!("cannot start {}", self.name), &error);
        let (mut mounts, mut arguments) = (Vec::new(), vec!["pin".to_owned()]);
        for (number, bind) in self.directories.iter().enumerate() {
            let source = daemon_path(bind, &bind.source);
            // If the agent runs in a container, the source can be in another mount than its parents.
            let parents = bind.source.ancestors();
            let parents =
                parents.take_while(|parent| parent.starts_with(bind.split_at_project().0));
            let parents = parents.map(|parent| daemon_path(bind, parent));
            let (root, rest) = parents
                .filter_map(|parent| Some((source.strip_prefix(&parent).ok()?, parent)))
                .max_by_key(|(rest, _)| rest.components().count())
                .map_or_else(|| (source.clone(), Path::new("")), |(rest, parent)| (parent, rest));
            let volume = self.volume_name(number);
            let request = volume_request(&volume, &source, &labels, self.is_podman);
            docker.create_volume(request).await.map_err(failed)?;
            mounts.push(create::volume_mount(&volume, &pinned::pinned_path(number), true));
            mounts.push(helper::bind(&root, &pinned::root_path(number), true));
            arguments.push(rest.to_string_lossy().into_owned());
        }
        let image = image::ensure(docker).await;
        let image =
            image.map_err(|error| Failure::Infra { reason: error.code, message: error.message })?;
        let mut host_config = helper::host_config(mounts, helper::Processes::Own);
        host_config.log_config = Some(error_output::log_config());
        let body = ContainerCreateBody {
            image: Some(image),
            user: Some("0".to_owned()),
            entrypoint: Some(vec![ENTRYPOINT.to_owned()]),
            cmd: Some(arguments),
            labels: Some(labels),
            host_config: Some(host_config),
            ..ContainerCreateBody::default()
        };
        let options = CreateContainerOptionsBuilder::default().name(&self.name).build();
        docker.create_container(Some(options), body).await.map_err(failed)?;
        let options = AttachContainerOptionsBuilder::default().stdout(true).stream(true).build();
        let attached = docker.attach_container(&self.name, Some(options)).await;
        let mut output = attached.map_err(failed)?.output;
        if let Err(error) = docker.start_container(&self.name, None::<StartContainerOptions>).await
        {
            let message = error::error_message(&error);
            let is_changed = message.contains("failed to mount local volume")
                && CHANGED_PATH_ERRORS.iter().any(|text| message.contains(text));
            return Err(if is_changed { self.changed(&message) } else { failed(error) });
        }
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            let Some(part) = output.next().await else {
                return Err(self.explain_failed_start(docker).await);
            };
            line.extend_from_slice(&part.map_err(failed)?.into_bytes());
        }
        match String::from_utf8_lossy(&line).trim_end() {
            pinned::CONFIRMED => Ok(()),
            problem => Err(self.changed(problem)),
        }
    }

    /// Fails if the helper container has ended. The daemon would then look up the paths again.
    pub async fn check(&self, docker: &Docker) -> Result<(), Failure> {
        let Some(name) = self.helper_name() else { return Ok(()) };
        let found = docker.inspect_container(name, None::<InspectContainerOptions>).await;
        let found = found
            .map_err(|error| Failure::from_docker(&format!("cannot inspect {name}"), &error))?;
        let is_running = found.state.and_then(|state| state.running) == Some(true);
        if is_running { Ok(()) } else { Err(self.helper_failure()) }
    }

    /// Removes the volumes. All containers must have been removed before.
    pub async fn remove_volumes(&self, docker: &Docker) {
        for number in 0..self.directories.len() {
            remove_volume(docker, &self.volume_name(number)).await;
        }
    }

    fn changed(&self, problem: &str) -> Failure {
        let targets: Vec<&str> = self.directories.iter().map(|bind| &*bind.target).collect();
        refusal(&format!("cannot mount {}: {SOURCE_CHANGED}: {problem}", targets.join(" or ")))
    }

    /// Returns the failure of a helper container that has ended without printing its result.
    async fn explain_failed_start(&self, docker: &Docker) -> Failure {
        let code = helper::wait_for_exit(docker, &self.name).await;
        let code = code.ok().and_then(|code| code.try_into().ok());
        unexpected_exit(&self.name, code, Some(&error_output::read(docker, &self.name).await))
    }

    fn helper_failure(&self) -> Failure {
        let message = format!("the container {} has ended unexpectedly", self.name);
        Failure::Infra { reason: codes::INFRA_DOCKER_ERROR, message }
    }
}

fn file_name(number: usize) -> String {
    format!("pinned-file-{number}")
}

fn is_replaceable(bind: &Bind) -> bool {
    bind.split_at_project().0 != bind.source
}

fn position(known: &[Bind], bind: &Bind) -> Option<usize> {
    known.iter().position(|other| is_replaceable(bind) && other.source == bind.source)
}

fn refusal(message: &str) -> Failure {
    PodRefusal { reason: "CreateContainerConfigError", message: message.to_owned() }.into()
}

/// Links or copies a file. `room` is the number of bytes that may still be copied.
fn pin_file(bind: &Bind, directory: &ConfinedDir, name: &str, room: &mut u64) -> io::Result<()> {
    let entry = bind.open_source()?;
    // An earlier shell may have used the name.
    directory.remove_tree(name)?;
    match directory.hard_link(&entry, name) {
        Err(_) if bind.read_only && entry.metadata.len() <= *room => {
            let mut copy = directory.create_new(name, entry.metadata.mode() & 0o777)?;
            *room -= io::copy(&mut entry.open_file()?.take(*room), &mut copy)?;
            // Only root can keep the owner. Otherwise, the copy belongs to the agent's user.
            let (user, group) = (entry.metadata.uid(), entry.metadata.gid());
            let _ = std::os::unix::fs::fchown(&copy, Some(user), Some(group));
            Ok(())
        }
        linked => linked,
    }
}

fn volume_request(
    name: &str,
    path: &Path,
    labels: &HashMap<String, String>,
    is_podman: bool,
) -> VolumeCreateRequest {
    // With `rbind`, removing a volume that a link has redirected could unmount parts of the machine.
    let options = [("type", "none"), ("o", "bind"), ("device", &*path.to_string_lossy())]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let mut options = HashMap::from(options);
    if is_podman {
        options.insert(create::PODMAN_NO_COPY.to_owned(), String::new());
        // Podman changes the owner and the mode of an empty volume, unless it has the option `uid`.
        // The kernel ignores this option for a bind mount.
        options.insert("o".to_owned(), "bind,uid=0".to_owned());
    }
    VolumeCreateRequest {
        name: Some(name.to_owned()),
        driver: Some("local".to_owned()),
        driver_opts: Some(options),
        labels: Some(labels.clone()),
        ..VolumeCreateRequest::default()
    }
}
