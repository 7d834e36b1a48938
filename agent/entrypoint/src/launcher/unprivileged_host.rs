//! A container that sees the files of the host with the rights of an unprivileged user, although
//! the agent is root.
//!
//! The container has its own user namespace with [`TaskUsers::Shifted`]. Only its volumes are
//! ID-mapped, so it owns no other file, device or socket. The launcher enters this namespace before
//! it resolves a mount point or a working directory, because the task chooses these paths.

use std::fs::File;
use std::io;

use libc::MOUNT_ATTR_NODEV;
use tenon_entrypoint::{Launch, Mount, PATH_DENIED, Source, TaskUsers};

use super::detached::DetachedMount;
use super::mounts::{self, describe_failure};
use super::{identity, shifted_files, task_users};

/// The user namespace of a container without an image.
pub struct UnprivilegedHost<'a> {
    launch: &'a Launch,
    private_dir: &'a str,
    users: File,
}

impl<'a> UnprivilegedHost<'a> {
    /// Creates the user namespace if `launch` requests one. This starts a process, so it must
    /// happen before the PID namespace is created.
    pub fn create(launch: &'a Launch) -> Result<Option<Self>, String> {
        let Some(shifted) = &launch.shifted_host else { return Ok(None) };
        let users = task_users::create(TaskUsers::Shifted, false)?.user;
        Ok(Some(Self { launch, private_dir: &shifted.private_dir, users }))
    }

    /// Creates the root file system of the container, and moves this process to the user namespace
    /// and to the working directory.
    pub fn enter(&self) -> Result<(), String> {
        let cannot_mount = |one: &Mount, e: io::Error| format!("cannot mount {}: {e}", one.target);
        mounts::make_private()?;
        let mut sources = Vec::new();
        for one in &self.launch.mounts {
            sources.push(self.open_source(one).map_err(|e| cannot_mount(one, e))?);
        }
        task_users::create_files_as_task_root().map_err(describe_failure("change the user"))?;
        mounts::change_root(&self.launch.root)?;
        mounts::remove_old_root()?;
        task_users::enter(&self.users)?;
        identity::become_root()?;
        for (index, (one, source)) in self.launch.mounts.iter().zip(sources).enumerate() {
            mounts::check_can_create(&one.target, &self.launch.mounts[..index])?;
            attach(one, source).map_err(|e| cannot_mount(one, explain_denial(e)))?;
        }
        mounts::check_can_create(&self.launch.cwd, &self.launch.mounts)?;
        mounts::enter(&self.launch.cwd).map_err(|why| format!("{why}; {PATH_DENIED}"))
    }

    fn open_source(&self, one: &Mount) -> io::Result<Option<DetachedMount>> {
        mounts::open_source(&one.source, |path, attributes| {
            let mount = DetachedMount::copy(path, attributes | MOUNT_ATTR_NODEV)?;
            shifted_files::map_owners(&mount, path, attributes, &self.users, self.private_dir)?;
            Ok(mount)
        })
    }
}

fn explain_denial(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::PermissionDenied => io::Error::other(format!("{error}; {PATH_DENIED}")),
        _ => error,
    }
}

fn attach(one: &Mount, source: Option<DetachedMount>) -> io::Result<()> {
    if let Source::Tmpfs { mode, size } = one.source {
        return mounts::mount_tmpfs(&one.target, mode, size);
    }
    let source = source.ok_or(io::ErrorKind::NotFound)?;
    if source.is_dir() {
        mounts::create_directory(&one.target)?;
    } else {
        mounts::create_file(&one.target)?;
    }
    source.attach(&std::fs::canonicalize(&one.target)?.to_string_lossy())
}
