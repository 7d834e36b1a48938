//! Finds the paths of cached directories in the steps, and creates their mount points.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Gid, Mode, Uid, chownat, fchmod, unlinkat};
use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};
use tenon_task::cache_mounts::{caches_dir, is_cache};
use tenon_task::cache_support::{StepUser, resolve};
use tenon_task::directories::{make_dir, unique_number, user};
use tenon_task::pod::paths::{clean, is_below};
use tenon_task::pod::{Bind, ContainerPlan, PodDir, PodPlan, runs_dir};
use tenon_task::running_attempt::Attempt;
use tenon_tekton::pod::Pod;
use tenon_tekton::v1::Step;

use super::entry::CacheDir;

/// Directories that can neither be cached nor contain a cached directory.
const RESERVED_TREES: [&str; 4] = ["/tekton", "/proc", "/sys", "/dev"];
/// Directories without which a container does not work.
const SYSTEM_DIRECTORIES: [&str; 12] = [
    "/", "/bin", "/etc", "/lib", "/lib64", "/run", "/sbin", "/usr", "/usr/bin", "/usr/lib", "/var",
    "/var/run",
];
/// The paths below the home directory to which the entrypoint copies credentials.
const CREDENTIAL_PATHS: [&str; 2] = [".ssh", ".docker"];
/// The start of the names of the volumes that Tekton creates for workspaces.
const WORKSPACE_VOLUME_PREFIX: &str = "ws-";
/// The mode that marks a temporary mount point. The last attempt that uses such a directory removes
/// it.
const TEMPORARY_MODE: u32 = 0o1777;
const MAX_EMPTY_LEVELS: usize = 8;
/// Maximum number of mount points that an attempt creates. A directory with more subdirectories does
/// not count as empty.
const MAX_MOUNT_POINTS: usize = 128;

/// Mounts empty directories where the images lack a parent of a cached directory. The backend would
/// create them for root, but tools also write next to their caches.
pub fn add_missing_parents(dir: &PodDir, plan: &mut PodPlan, users: &[StepUser]) -> io::Result<()> {
    for (step, user) in plan.steps.iter_mut().zip(users) {
        for target in &user.missing {
            if step.binds.iter().all(|bind| !is_below(target, &bind.target)) {
                let source = dir.root().join(format!("parent-{}", unique_number()));
                make_dir(&source, 0o777)?;
                step.binds.push(Bind::new(source, target, false));
            }
        }
        step.binds.sort_by(|a, b| a.target.cmp(&b.target));
    }
    Ok(())
}

/// Creates an empty cached directory, and mounts it in all steps. Changes no step if this is
/// impossible in one of them. Returns the distinct directories to which `path` resolves, each of
/// which gets its own part of the cache.
pub fn add(
    attempt: &Attempt<'_>,
    (pod, plan): (&Pod, &mut PodPlan),
    users: &[StepUser],
    path: &str,
    dir: &CacheDir,
    mount_points: &mut MountPoints,
) -> Result<Vec<String>, String> {
    let own_targets = resolve_in_steps(pod, plan, users, path)?;
    let targets = Vec::from_iter(BTreeSet::from_iter(own_targets.values().cloned()));
    if targets.len() > MAX_MOUNT_POINTS {
        return Err(format!("the task has more than {MAX_MOUNT_POINTS} mount points for caches"));
    }
    dir.create_empty(&targets, plan.fs_group.is_some())
        .map_err(|error| format!("cannot create its directory: {error}"))?;
    let mut mounts = Vec::new();
    for (&step, own_target) in &own_targets {
        let planned = &plan.steps[step];
        if users[step].hidden.contains(own_target) {
            return Err(format!(
                "the cache would hide the files that the image {} has there; cache a directory that \
                 is empty in the image",
                planned.image
            ));
        }
        for (index, target) in targets.iter().enumerate() {
            let containing = planned.binds.iter().filter(|bind| is_below(target, &bind.target));
            // In a shared volume, a step also sees the directories of other steps.
            if let Some(bind) = containing.max_by_key(|bind| bind.target.len()) {
                create_mount_point(attempt, bind, target, mount_points)?;
            } else if target != own_target {
                continue;
            }
            mounts.push((step, dir.bind(&targets, index)));
        }
    }
    for (step, bind) in mounts {
        plan.steps[step].binds.push(bind);
    }
    for step in &mut plan.steps {
        step.binds.sort_by(|a, b| a.target.cmp(&b.target));
    }
    Ok(targets)
}

/// Returns the directory to which a cache's path resolves, by the index of the step.
fn resolve_in_steps(
    pod: &Pod,
    plan: &PodPlan,
    users: &[StepUser],
    path: &str,
) -> Result<BTreeMap<usize, String>, String> {
    let mut targets = BTreeMap::new();
    for (index, ((planned, step), user)) in plan.steps.iter().zip(&pod.steps).zip(users).enumerate()
    {
        // A native step only fetches files, and may empty its workspace first.
        if !planned.is_native() {
            let home = clean(planned.env.get("HOME").unwrap_or(&user.home));
            let target = resolve(path, &home, &base_directory(planned, step));
            check_target(&target, &home)?;
            targets.insert(index, target);
        }
    }
    Ok(targets)
}

/// Returns the directory at which relative paths start in a step.
fn base_directory(planned: &ContainerPlan, step: &Step) -> String {
    let workspace = || {
        let mut writable = step.volume_mounts.iter().filter(|mount| !mount.read_only);
        let first = writable.find(|mount| mount.name.starts_with(WORKSPACE_VOLUME_PREFIX));
        first.map(|mount| clean(&mount.mount_path))
    };
    planned.working_dir.clone().or_else(workspace).unwrap_or_else(|| "/workspace".to_owned())
}

fn check_target(target: &str, home: &str) -> Result<(), String> {
    let is_reserved = RESERVED_TREES.iter().any(|tree| is_below(target, tree))
        && !target.starts_with("/tekton/home/");
    if is_reserved || SYSTEM_DIRECTORIES.contains(&target) || target.contains('\0') {
        return Err(format!("the container itself needs {target}; list the directory of a tool"));
    }
    let mut credentials = CREDENTIAL_PATHS.iter().map(|name| clean(&format!("{home}/{name}")));
    if credentials.any(|path| is_below(&path, target)) {
        return Err(format!("{target} can contain credentials; list a directory such as ~/.npm"));
    }
    Ok(())
}

/// Fails if the cache would hide files.
fn create_mount_point(
    attempt: &Attempt<'_>,
    bind: &Bind,
    target: &str,
    mount_points: &mut MountPoints,
) -> Result<(), String> {
    let path = Path::new(target[bind.target.len()..].trim_start_matches('/'));
    if path.as_os_str().is_empty() {
        return Err(format!("{target} is already a workspace, a volume or another cache"));
    }
    if bind.on_host {
        return Err(format!("{target} is in a hostPath volume"));
    }
    // The backend creates the mount point, because these directories do not have their files yet.
    if bind.size_limit.is_some() || is_cache(bind, &caches_dir(&attempt.dir)) {
        return Ok(());
    }
    let is_claim = bind.source.starts_with(runs_dir(&attempt.options.data_dir));
    let existing = bind.open_directory().and_then(|root| root.subdirectory(path));
    if existing.is_ok_and(|directory| has_files(&directory)) {
        return Err(if is_claim || bind.source.starts_with(attempt.dir.root()) {
            format!(
                "the cache would hide the files that the checkout or an earlier task has put in \
                 {target}"
            )
        } else {
            format!(
                "the cache would hide your files in {}; delete them, cache another directory, or use \
                 the annotation tenon.dev/clean-copy",
                path.display()
            )
        });
    }
    // In a claim, a mount point stays, because a restarted agent would not know who is using it.
    let created = mount_points.create(bind, path, !is_claim);
    created.map_err(|error| format!("cannot create {target}: {error}"))
}

/// Returns whether a directory contains any file, or too many directories. Empty subdirectories do
/// not count, because they can be the mount points of other caches.
fn has_files(directory: &ConfinedDir) -> bool {
    let limits = WalkLimits { depth: MAX_EMPTY_LEVELS, entries: MAX_MOUNT_POINTS };
    let mut require_directory = |entry: &WalkEntry<'_>| -> io::Result<Visit> {
        if entry.metadata.is_dir() {
            Ok(Visit::Enter)
        } else {
            Err(io::ErrorKind::NotADirectory.into())
        }
    };
    directory.walk(limits, &mut require_directory).is_err()
}

/// The mount points of an attempt's caches in its workspaces and volumes.
#[derive(Default)]
pub struct MountPoints(BTreeMap<PathBuf, MountPoint>);

struct MountPoint {
    root: ConfinedDir,
    path: PathBuf,
    /// The open directory with a shared lock. Removing a mount point would detach the mounts of
    /// other attempts.
    lock: File,
    /// The number of parent directories that this attempt has created.
    created_parents: usize,
}

impl MountPoints {
    fn create(&mut self, bind: &Bind, path: &Path, is_temporary: bool) -> io::Result<()> {
        let source = bind.source.join(path);
        while !self.0.contains_key(&source) {
            if self.0.len() >= MAX_MOUNT_POINTS {
                let limit =
                    format!("the task has more than {MAX_MOUNT_POINTS} mount points for caches");
                return Err(io::Error::other(limit));
            }
            let root = bind.open_directory()?;
            // New parent directories could remain in the workspace after the run.
            let parent = Path::new(".").join(path.parent().unwrap_or(path));
            if bind.is_immutable && root.find(parent).is_err() {
                return Err(io::Error::other("its parent is missing in a read-only workspace"));
            }
            let (directory, created) = create_directories(&root, path)?;
            #[expect(clippy::disallowed_methods, reason = "the path of an open descriptor")]
            let lock = File::open(descriptor_path(&directory))?;
            if created > 0 && is_temporary {
                fchmod(&lock, Mode::from_raw_mode(TEMPORARY_MODE))?;
            }
            // The holder of an exclusive lock is a step, or an attempt that removes the directory.
            let _ = lock.try_lock_shared();
            if lock.metadata()?.nlink() > 0 {
                let (path, created_parents) = (path.to_owned(), created.saturating_sub(1));
                self.0.insert(source.clone(), MountPoint { root, path, lock, created_parents });
            }
        }
        Ok(())
    }

    /// Returns a mount point that has received files, which the cache has hidden from the steps. A
    /// directory that replaces a mount point hides nothing, because the removal detaches the mounts.
    pub fn find_filled(&self) -> Option<&Path> {
        let is_filled = |point: &&MountPoint| {
            point.lock.metadata().is_ok_and(|metadata| metadata.nlink() > 0)
                && ConfinedDir::from_handle(&point.lock).is_ok_and(|found| has_files(&found))
        };
        self.0.values().find(is_filled).map(|point| point.path.as_path())
    }

    /// Removes the temporary mount points that are empty, and that no other attempt uses.
    pub fn remove(&mut self) {
        for point in std::mem::take(&mut self.0).into_values().rev() {
            let mode = point.lock.metadata().map_or(0, |found| found.mode() & 0o7777);
            if mode != TEMPORARY_MODE || point.lock.try_lock().is_err() {
                continue;
            }
            for path in point.path.ancestors().take(1 + point.created_parents) {
                let Some((parent, name)) = path.parent().zip(path.file_name()) else { break };
                if let Ok(parent) = point.root.subdirectory(parent) {
                    // A directory in which a step has created files stays.
                    let _ = unlinkat(&parent, name, AtFlags::REMOVEDIR);
                }
            }
        }
    }
}

/// Opens a directory without following links. Creates the missing parts of its path for all users,
/// and also returns their number.
fn create_directories(root: &ConfinedDir, path: &Path) -> io::Result<(ConfinedDir, usize)> {
    let (mut current, mut created) = (root.find(".")?, 0);
    for name in path {
        let (uid, gid) = (current.metadata.uid(), current.metadata.gid());
        let parent = current.into_directory()?;
        let is_missing = parent.metadata(name).is_err();
        if parent.metadata(name).is_ok_and(|found| !found.is_dir()) {
            return Err(io::Error::other(format!("{} is a link or a file", name.display())));
        }
        current = parent.find_or_create_shared(name)?;
        created += usize::from(is_missing);
        if is_missing && user() == 0 {
            let (uid, gid) = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
            chownat(&parent, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
        }
    }
    Ok((current.into_directory()?, created))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_paths_of_the_system_and_of_credentials_are_refused() {
        let target = |path| {
            let target = resolve(path, "/home/me", "/workspace/source");
            check_target(&target, "/home/me").ok().map(|()| target)
        };
        for (path, expected) in [
            ("target/", "/workspace/source/target"),
            ("~/.npm", "/home/me/.npm"),
            ("~x", "/workspace/source/~x"),
            ("/var/lib/containers", "/var/lib/containers"),
            ("/tekton/home/.m2", "/tekton/home/.m2"),
        ] {
            assert_eq!(target(path).as_deref(), Some(expected));
        }
        for path in ["/", "../..", "/tekton/bin", "/proc/1", "/dev/shm", "~", "/home", "~/.ssh"] {
            assert_eq!(target(path), None, "{path}");
        }
    }

    #[test]
    fn the_last_attempt_removes_the_mount_point_of_a_cache() {
        let project = tempfile::tempdir().unwrap();
        let bind = Bind::new(project.path().to_owned(), "/workspace/source", false);
        let (mut first, mut second) = (MountPoints::default(), MountPoints::default());
        first.create(&bind, Path::new("target"), true).unwrap();
        second.create(&bind, Path::new("target"), true).unwrap();
        second.create(&bind, Path::new("modules/cache"), true).unwrap();
        first.remove();
        assert_eq!(second.find_filled(), None);
        std::fs::write(project.path().join("target/cloned"), "").unwrap();
        assert_eq!(second.find_filled(), Some(Path::new("target")));
        std::fs::remove_file(project.path().join("target/cloned")).unwrap();
        let replaced = project.path().join("modules/cache");
        std::fs::remove_dir(&replaced).unwrap();
        std::fs::create_dir(&replaced).unwrap();
        std::fs::write(replaced.join("cloned"), "").unwrap();
        assert_eq!(second.find_filled(), None);
        std::fs::remove_file(replaced.join("cloned")).unwrap();
        second.remove();
        assert_eq!(std::fs::read_dir(project.path()).unwrap().count(), 0);

        std::os::unix::fs::symlink(".", project.path().join("link")).unwrap();
        assert!(first.create(&bind, Path::new("link/target"), true).is_err());
    }
}
