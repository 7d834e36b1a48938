//! Determines how the Docker daemon can access the agent's files, which the steps need.
//!
//! The agent tests this by asking the daemon to mount a new file. If the daemon cannot find the
//! file, the agent may run in a container itself. It then looks for its own container on the
//! daemon, whose mounts show the paths on the machine. If the daemon still cannot find the file,
//! all files must be copied ([`super::remote`]).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, HostConfig, Mount, MountPoint, MountType,
};
use bollard::query_parameters::{
    CreateContainerOptions, InspectContainerOptions, RemoveContainerOptionsBuilder,
};
use futures_util::future::BoxFuture;
use tenon_confined::ConfinedDir;
use tenon_task::directories::{private_base, remove_tree};
use tenon_task::error::BackendError;
use tenon_task::views::FileCheck;

use super::error;
use super::remote::image;
use crate::codes;

/// The way in which the Docker daemon can access the agent's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileAccess {
    /// The Docker daemon finds the files under the same paths as the agent.
    Same,
    /// The agent runs in a container, so the Docker daemon sees its files under different paths.
    /// Holds pairs of container path and host path, longest first.
    Mapped(Vec<(PathBuf, PathBuf)>),
    /// The Docker daemon cannot access the agent's files, so they must be copied.
    Apart,
}

impl FileAccess {
    /// Returns a text for the user that says how the Docker daemon accesses the agent's directory.
    pub fn describe(&self, data_dir: &Path) -> String {
        match self {
            FileAccess::Same => "the daemon can access the agent's files".to_owned(),
            FileAccess::Mapped(_) => format!(
                "the agent runs in a container of this daemon, and the path of {} on the machine \
                 is {}",
                data_dir.display(),
                self.map(data_dir).display()
            ),
            FileAccess::Apart => {
                "the daemon cannot access the agent's files: they are copied to a volume, and \
                 output is transferred through the Docker API"
                    .to_owned()
            }
        }
    }

    /// Translates a path as seen by the agent to the path seen by the Docker daemon. The two differ
    /// if the agent runs in a container.
    pub fn map(&self, path: &Path) -> PathBuf {
        match self {
            FileAccess::Mapped(pairs) => map_path(pairs, path).unwrap_or_else(|| path.to_owned()),
            FileAccess::Same | FileAccess::Apart => path.to_owned(),
        }
    }
}

fn map_path(pairs: &[(PathBuf, PathBuf)], path: &Path) -> Option<PathBuf> {
    pairs.iter().find_map(|(own, host)| Some(host.join(path.strip_prefix(own).ok()?)))
}

/// Determines how the Docker daemon can access the agent's files. `data_dir` must exist and be a
/// canonical path.
pub async fn detect(docker: &Docker, data_dir: &Path) -> Result<FileAccess, BackendError> {
    let private = private_base(data_dir).0;
    let probes = [ProbeFile::new(data_dir)?, ProbeFile::new(&private)?];
    let same = |path: &Path| path.to_owned();
    if can_mount_all(docker, &probes, &same).await? {
        return Ok(FileAccess::Same);
    }
    for id in own_container_ids() {
        let Some(found) = inspect(docker, &id).await else { continue };
        let mut pairs: Vec<(PathBuf, PathBuf)> = found
            .mounts
            .into_iter()
            .flatten()
            .filter_map(|mount| Some((mount.destination?.into(), mount.source?.into())))
            .filter(|(_, source): &(PathBuf, PathBuf)| source.is_absolute())
            .collect();
        pairs.sort_by_key(|(own, _)| std::cmp::Reverse(own.components().count()));
        let all_mapped = probes.iter().all(|probe| map_path(&pairs, &probe.0).is_some());
        let file_access = FileAccess::Mapped(pairs);
        if all_mapped && can_mount_all(docker, &probes, &|path| file_access.map(path)).await? {
            return Ok(file_access);
        }
    }
    Ok(FileAccess::Apart)
}

/// Asks the Docker daemon whether it finds a file.
#[derive(Debug)]
pub(crate) struct DaemonFiles(pub Docker);

impl FileCheck for DaemonFiles {
    fn is_visible<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, bool> {
        Box::pin(async move { can_mount(&self.0, path).await.unwrap_or(false) })
    }
}

async fn inspect(docker: &Docker, id: &str) -> Option<ContainerInspectResponse> {
    docker.inspect_container(id, None::<InspectContainerOptions>).await.ok()
}

/// The user directories that the Docker daemon can access even though it cannot access the agent's
/// own files. For example, a containerized CI job keeps its project in a volume, while the agent's
/// files exist only inside the container.
#[derive(Default)]
pub struct UserDirectories {
    /// The path under which the Docker daemon finds each directory, or `None` if it cannot access
    /// the directory.
    known: Mutex<BTreeMap<PathBuf, Option<PathBuf>>>,
}

impl UserDirectories {
    fn known(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Option<PathBuf>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Filters `wanted` down to the directories that the Docker daemon can access.
    pub async fn find(&self, docker: &Docker, wanted: Vec<PathBuf>) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for directory in wanted {
            let known = self.known().get(&directory).cloned();
            let path = match known {
                Some(path) => path,
                None => {
                    let path = find_on_daemon(docker, &directory).await;
                    self.known().insert(directory.clone(), path.clone());
                    path
                }
            };
            found.extend(path.map(|_| directory));
        }
        found
    }

    /// Converts a path of the agent to the path of the same file for the Docker daemon. Paths
    /// outside of the known directories are returned unchanged.
    pub fn map(&self, path: &Path) -> PathBuf {
        let known = self.known();
        let pairs = known
            .iter()
            .filter_map(|(own, host)| Some((host.as_ref()?, path.strip_prefix(own).ok()?)));
        let innermost = pairs.min_by_key(|(_, rest)| rest.components().count());
        let mapped = innermost.map(|(host, rest)| host.join(rest));
        // Joining an empty path would add a slash.
        mapped.map_or_else(|| path.to_owned(), |path| path.components().collect())
    }
}

/// Returns the path under which the Docker daemon finds a directory of the agent. Returns `None` if
/// the daemon cannot access the directory.
async fn find_on_daemon(docker: &Docker, directory: &Path) -> Option<PathBuf> {
    for id in own_container_ids() {
        // Another container of the daemon could have a name that is equal to the own host name.
        let found = inspect(docker, &id).await.filter(|found| {
            found.id.as_ref().is_some_and(|known| id.len() >= 12 && known.starts_with(&id))
        });
        if let Some(found) = found {
            return find_mount(found.mounts.unwrap_or_default(), directory);
        }
    }
    // The daemon may run in another container that has the same directories.
    let probe = ProbeFile::new(directory).ok()?;
    can_mount(docker, &probe.0).await.ok()?.then(|| directory.to_owned())
}

/// Converts the path of a directory in a container to its path on the machine. Returns `None` if
/// the directory is not mounted from the machine.
fn find_mount(mounts: Vec<MountPoint>, directory: &Path) -> Option<PathBuf> {
    let rest = |mount: &MountPoint| {
        let rest = directory.strip_prefix(mount.destination.as_ref()?).ok()?;
        Some(rest.to_owned())
    };
    let containing = mounts.into_iter().filter_map(|mount| Some((rest(&mount)?, mount)));
    let (rest, mount) = containing.min_by_key(|(rest, _)| rest.components().count())?;
    let source = PathBuf::from(mount.source?);
    // A file system in memory has no path on the machine.
    source.is_absolute().then(|| source.join(rest).components().collect())
}

/// A temporary file, which shows whether the Docker daemon can access a directory. It is deleted
/// when the value is dropped.
struct ProbeFile(PathBuf);

impl ProbeFile {
    fn new(dir: &Path) -> Result<ProbeFile, BackendError> {
        let name =
            format!(".probe-{}-{}", std::process::id(), tenon_task::clock::since_boot().as_nanos());
        let path = dir.join(&name);
        #[expect(clippy::disallowed_methods, reason = "a directory of the agent or its user")]
        let made = fs::create_dir_all(dir).and_then(|()| ConfinedDir::open(dir));
        let made = made.and_then(|dir| dir.write(&name, b"", 0o644));
        made.map_err(|error| BackendError {
            code: codes::AGENT_DATA_DIR,
            message: format!("cannot write to the agent's directory {}: {error}", dir.display()),
        })?;
        Ok(ProbeFile(path))
    }
}

impl Drop for ProbeFile {
    fn drop(&mut self) {
        let _ = remove_tree(&self.0);
    }
}

async fn can_mount_all(
    docker: &Docker,
    probes: &[ProbeFile],
    map: &(dyn Fn(&Path) -> PathBuf + Sync),
) -> Result<bool, BackendError> {
    for probe in probes {
        if !can_mount(docker, &map(&probe.0)).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether the Docker daemon can mount one of the agent's files.
///
/// The check asks for a container with a nonexistent image, so nothing is created. Docker validates
/// mounts first, so its error shows whether the file or only the image is missing.
async fn can_mount(docker: &Docker, path: &Path) -> Result<bool, BackendError> {
    let absent = path.with_extension("absent");
    let (there, not_there) = tokio::join!(
        try_mount(docker, path, MISSING_IMAGE),
        try_mount(docker, &absent, MISSING_IMAGE)
    );
    match (is_missing_mount(&there?), is_missing_mount(&not_there?)) {
        (there, true) => Ok(!there),
        // The daemon checks the image first, as Podman does. Therefore the test needs an existing
        // image.
        (_, false) => {
            let image = image::ensure(docker).await?;
            Ok(!is_missing_mount(&try_mount(docker, path, &image).await?))
        }
    }
}

/// The name of an image that does not exist. The Docker daemon checks a request with this image,
/// but creates no container.
const MISSING_IMAGE: &str = "tenon.invalid/absent:absent";

/// Asks the Docker daemon to create a container that mounts the given path. Returns the daemon's
/// error message, or an empty string if the container was created.
async fn try_mount(docker: &Docker, path: &Path, image: &str) -> Result<String, BackendError> {
    let mount = Mount {
        typ: Some(MountType::BIND),
        source: Some(path.to_string_lossy().into_owned()),
        target: Some("/probe".to_owned()),
        read_only: Some(true),
        ..Mount::default()
    };
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        entrypoint: Some(vec!["/probe".to_owned()]),
        host_config: Some(HostConfig { mounts: Some(vec![mount]), ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    match docker.create_container(None::<CreateContainerOptions>, body).await {
        Ok(created) => {
            let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
            // The container was never started, so it is harmless if it cannot be removed.
            let _ = docker.remove_container(&created.id, Some(options)).await;
            Ok(String::new())
        }
        Err(error @ Error::DockerResponseServerError { .. }) => Ok(error::error_message(&error)),
        Err(error) => Err(BackendError {
            code: codes::DOCKER_PROBE,
            message: format!("cannot check which files the daemon can access: {error}"),
        }),
    }
}

fn is_missing_mount(refusal: &str) -> bool {
    let text = refusal.to_lowercase();
    ["source path does not exist", "no such file or directory"]
        .iter()
        .any(|part| text.contains(part))
}

/// Returns the possible IDs of the container in which the agent runs. They are used to find this
/// container on the Docker daemon.
#[expect(clippy::disallowed_methods, reason = "files of the kernel")]
fn own_container_ids() -> Vec<String> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let mut ids = parse_container_ids(&read("/proc/self/mountinfo"));
    ids.extend(parse_container_ids(&read("/proc/self/cgroup")));
    // By default, Docker uses the container ID as host name.
    ids.push(read("/proc/sys/kernel/hostname").trim().to_owned());
    let mut seen = std::collections::HashSet::new();
    ids.retain(|id| !id.is_empty() && seen.insert(id.clone()));
    ids
}

/// Extracts container IDs from kernel output such as the mount table. The ID appears in the paths
/// of the hosts file, the hostname file and the cgroup.
fn parse_container_ids(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| {
        ["/containers/", "-containers/", "docker", "libpod"].iter().any(|word| line.contains(word))
    });
    let words = lines.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric()));
    let is_id = |word: &&str| word.len() == 64 && word.chars().all(|c| c.is_ascii_hexdigit());
    words.filter(is_id).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_mount_determines_the_daemon_path() {
        let file_access = FileAccess::Mapped(vec![
            ("/data/deep".into(), "/srv/deep".into()),
            ("/data".into(), "/var/lib/docker/volumes/x/_data".into()),
        ]);
        for (own, host) in [
            ("/data/pods/a", "/var/lib/docker/volumes/x/_data/pods/a"),
            ("/data/deep/b", "/srv/deep/b"),
            ("/database", "/database"),
        ] {
            assert_eq!(file_access.map(Path::new(own)), Path::new(host));
        }
    }

    #[test]
    fn directories_of_a_container_are_found_on_the_machine() {
        let mount = |destination: &str, source: &str| MountPoint {
            destination: Some(destination.to_owned()),
            source: Some(source.to_owned()),
            ..MountPoint::default()
        };
        let mounts = vec![
            mount("/builds", "/var/lib/docker/volumes/x/_data"),
            mount("/builds/cache", ""),
            mount("/etc/ssl", "/etc/ssl"),
        ];
        for (own, host) in [
            ("/builds", Some("/var/lib/docker/volumes/x/_data")),
            ("/builds/team/app", Some("/var/lib/docker/volumes/x/_data/team/app")),
            ("/builds/cache/a", None),
            ("/root", None),
        ] {
            let found = find_mount(mounts.clone(), Path::new(own));
            assert_eq!(found.as_deref(), host.map(Path::new), "{own}");
        }
        let directories = UserDirectories::default();
        directories.known().insert("/builds".into(), Some("/data/x".into()));
        directories.known().insert("/root".into(), None);
        for (own, host) in
            [("/builds", "/data/x"), ("/builds/a/b", "/data/x/a/b"), ("/root/a", "/root/a")]
        {
            assert_eq!(directories.map(Path::new(own)), Path::new(host));
        }
    }

    #[test]
    fn container_id_is_found_in_kernel_files() {
        let id = "0123456789abcdef".repeat(4);
        for text in [
            format!(
                "1 2 8:1 /var/lib/docker/containers/{id}/hostname /etc/hostname rw - ext4 x rw"
            ),
            format!("1 2 0:9 /containers/overlay-containers/{id}/userdata/hosts /etc/hosts rw - x"),
            format!("0::/system.slice/docker-{id}.scope"),
            format!("12:pids:/docker/{id}"),
        ] {
            assert_eq!(parse_container_ids(&text), std::slice::from_ref(&id), "{text}");
        }
        // The names of image layers have the same length as container IDs.
        assert!(
            parse_container_ids(&format!("1 2 0:9 / / rw - overlay overlay rw,lowerdir={id}"))
                .is_empty()
        );
    }

    #[test]
    fn missing_mounts_are_detected_in_error_messages() {
        for text in [
            "invalid mount config for type \"bind\": bind source path does not exist: /a/.probe",
            "statfs /a/.probe: no such file or directory",
        ] {
            assert!(is_missing_mount(text));
        }
        for text in ["", "No such image: tenon.invalid/absent:absent"] {
            assert!(!is_missing_mount(text), "{text}");
        }
    }
}
