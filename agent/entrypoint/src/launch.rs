//! The description of a container that the launcher creates from namespaces, without a container
//! engine.
//!
//! The agent writes it to the launcher's standard input, after its length. The container is killed
//! when the agent closes this pipe, unless it [outlives](Launch::outlives) the agent.

use crate::image_launch::ImageLaunch;
use crate::wire::{DecodeError, Decoder, Encoder};

const MAGIC: &[u8; 8] = b"TENLNCH5";

/// The signal with which the agent tells the launcher to kill its container. The launcher exits
/// when all processes of the container have ended. It forwards other signals to the container.
pub const KILL_SIGNAL: i32 = libc::SIGUSR1;

/// The `oom_score_adj` of steps and sidecars. If the machine runs out of memory, the kernel kills
/// them before the agent and all other programs.
pub const OOM_SCORE_ADJUSTMENT: i16 = 1000;

/// A part of the launcher's error message if the path of a [`Source::Confined`] cannot be used any
/// more. A task has caused this error, not the machine. Launchers of earlier releases, which an
/// upgraded agent still uses for its running attempts, report the cause only with this text.
pub const SOURCE_CHANGED: &str = "the path was removed or leads outside of its volume";

/// A part of the error for a mount point or working directory that its volume does not permit.
pub const PATH_MISSING: &str = "does not exist and cannot be created";

/// A part of the launcher's error message if a task with [`ShiftedHost`] has chosen a mount point or
/// a working directory that it may not access.
pub const PATH_DENIED: &str = "steps have no privileges on this machine; choose another path, or \
    start the agent with --allow-privileged";

/// The description of a container that the launcher creates without a container engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Launch {
    /// Whether to create a user namespace in which the caller is root. This is necessary if the
    /// caller is not root on the host.
    pub user_namespace: bool,
    /// The path of an empty directory on which the root file system of the container is mounted.
    /// Processes outside of the container do not see this mount.
    pub root: String,
    /// The host name of the container.
    pub hostname: String,
    /// The mounts of the container. Parent directories must come before their children.
    pub mounts: Vec<Mount>,
    /// The working directory in the container. It is created if it does not exist.
    pub cwd: String,
    /// The user ID of the processes. `None` keeps the current user.
    pub uid: Option<u32>,
    /// The group ID of the processes. `None` keeps the current group.
    pub gid: Option<u32>,
    /// The supplementary groups of the processes. They are only used if `uid` or `gid` is set.
    pub groups: Vec<u32>,
    /// The capabilities that the processes can have, as a bit mask. The positions of the bits are
    /// the kernel's capability numbers.
    pub capabilities: u64,
    /// The container paths to remount read-only once all mounts are in place. Nested mounts below
    /// them stay writable.
    pub sealed: Vec<String>,
    /// Whether the processes are prevented from gaining privileges by executing programs
    /// (`no_new_privs`).
    pub no_new_privileges: bool,
    /// The path of the program that runs in the container, and its arguments.
    pub argv: Vec<String>,
    /// The complete environment of the program. No other variables are inherited.
    pub env: Vec<(String, String)>,
    /// The host path of a file that receives the container's exit code, so that a restarted agent
    /// can read it. If set, the container keeps running after the agent exits.
    pub outlives: Option<String>,
    /// The image of the container. With `None`, the container sees the files of the host.
    pub image: Option<ImageLaunch>,
    /// If set, a container without an image runs with [`SHIFTED_IDS`](crate::SHIFTED_IDS), and so has
    /// no privileges on the host. This requires root, and values for `uid` and `gid`.
    pub shifted_host: Option<ShiftedHost>,
}

/// The settings of a container that sees the files of the host as an unprivileged user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShiftedHost {
    /// The directory with the in-memory files of attempts. If it does not support ID-mapped mounts,
    /// the launcher changes the owners of the mounted files in it.
    pub private_dir: String,
}

/// A file, directory or file system that is mounted in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The absolute path of the mount in the container. It is created if it does not exist.
    pub target: String,
    /// The source of the mount: a host path or a tmpfs.
    pub source: Source,
}

/// The source of a container mount: a host path or a tmpfs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A file or directory of the host.
    Bind {
        /// The absolute path on the host. It must not contain symbolic links.
        path: String,
        /// Whether the mount and all mounts below it are read-only.
        read_only: bool,
    },
    /// A file or directory of the host that tasks can replace, such as a `subPath`. The launcher
    /// opens it without leaving `root`, and mounts the open file.
    Confined {
        /// The absolute path of a directory that tasks cannot replace, without symbolic links.
        root: String,
        /// The path relative to `root`.
        path: String,
        /// Whether the mount and all mounts below it are read-only.
        read_only: bool,
    },
    /// Mounts an empty file system that stores its files in memory (tmpfs).
    Tmpfs {
        /// The permission bits of the file system's root directory.
        mode: u32,
        /// The maximum size of the file system in bytes. 0 stands for the default of the kernel.
        size: u64,
    },
}

impl Launch {
    /// Encodes the description for the launcher's standard input, preceded by its length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::default();
        e.bytes.extend_from_slice(MAGIC);
        e.bool(self.user_namespace);
        e.str(&self.root);
        e.str(&self.hostname);
        e.list(&self.mounts, |e, mount| {
            e.str(&mount.target);
            match &mount.source {
                Source::Bind { path, read_only } => {
                    e.u8(0);
                    e.str(path);
                    e.bool(*read_only);
                }
                Source::Confined { root, path, read_only } => {
                    e.u8(2);
                    e.str(root);
                    e.str(path);
                    e.bool(*read_only);
                }
                Source::Tmpfs { mode, size } => {
                    e.u8(1);
                    e.u32(*mode);
                    e.bytes(&size.to_le_bytes());
                }
            }
        });
        e.str(&self.cwd);
        e.option(self.uid, Encoder::u32);
        e.option(self.gid, Encoder::u32);
        e.list(&self.groups, |e, group| e.u32(*group));
        e.bytes(&self.capabilities.to_le_bytes());
        e.strings(&self.sealed);
        e.bool(self.no_new_privileges);
        e.strings(&self.argv);
        e.pairs(&self.env);
        e.option(self.outlives.as_deref(), Encoder::str);
        e.option(self.image.as_ref(), |e, image| image.encode(e));
        e.option(self.shifted_host.as_ref(), |e, host| e.str(&host.private_dir));
        let mut framed = Encoder::default();
        framed.bytes(&e.bytes);
        framed.bytes
    }

    /// Decodes the description of a container. `bytes` must not contain the length that precedes
    /// the description.
    ///
    /// # Errors
    /// Fails if the bytes are incomplete, damaged, or from another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(bytes);
        if d.take(MAGIC.len())? != MAGIC {
            return Err(DecodeError("the launch request has an unsupported version"));
        }
        let launch = Self {
            user_namespace: d.bool()?,
            root: d.str()?,
            hostname: d.str()?,
            mounts: d.list(|d| {
                let target = d.str()?;
                let source = match d.u8()? {
                    0 => Source::Bind { path: d.str()?, read_only: d.bool()? },
                    1 => {
                        let mode = d.u32()?;
                        Source::Tmpfs { mode, size: d.number()? }
                    }
                    2 => Source::Confined { root: d.str()?, path: d.str()?, read_only: d.bool()? },
                    _ => return Err(DecodeError("unknown kind of mount")),
                };
                Ok(Mount { target, source })
            })?,
            cwd: d.str()?,
            uid: d.option(Decoder::u32)?,
            gid: d.option(Decoder::u32)?,
            groups: d.list(Decoder::u32)?,
            capabilities: d.number()?,
            sealed: d.strings()?,
            no_new_privileges: d.bool()?,
            argv: d.strings()?,
            env: d.pairs()?,
            outlives: d.option(Decoder::str)?,
            image: d.option(ImageLaunch::decode)?,
            shifted_host: d.option(|d| Ok(ShiftedHost { private_dir: d.str()? }))?,
        };
        d.end()?;
        Ok(launch)
    }
}

impl Decoder<'_> {
    /// Decodes a 64-bit number.
    fn number(&mut self) -> Result<u64, DecodeError> {
        let bytes = self.bytes()?.try_into().map_err(|_| DecodeError("a number"))?;
        Ok(u64::from_le_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_launch_can_be_decoded() {
        let launch = Launch {
            user_namespace: true,
            root: "/var/lib/tenon/root".into(),
            hostname: "pod".into(),
            mounts: vec![
                Mount {
                    target: "/workspace".into(),
                    source: Source::Bind { path: "/data/w".into(), read_only: true },
                },
                Mount { target: "/tmp".into(), source: Source::Tmpfs { mode: 0o1777, size: 5 } },
            ],
            cwd: "/".into(),
            uid: Some(1000),
            gid: None,
            groups: vec![1, 2],
            capabilities: 1 << 40,
            sealed: vec!["/".into()],
            no_new_privileges: true,
            argv: vec!["/tekton/bin/entrypoint".into()],
            env: vec![("PATH".into(), "/bin".into())],
            outlives: Some("/data/exit".into()),
            shifted_host: Some(ShiftedHost { private_dir: "/run/tenon".into() }),
            image: Some(ImageLaunch {
                layers: vec!["top".into(), "base".into()],
                changes: Some("/data/changes".into()),
                seccomp_filters: vec![vec![6, 0, 0, 0, 0, 0, 255, 127]],
                control_groups: vec![crate::ControlGroup::default()],
                maps_user: true,
                task_users: crate::TaskUsers::Shifted,
                shared_memory: Some("/data/shm".into()),
                ..ImageLaunch::default()
            }),
        };
        for launch in [Launch::default(), launch] {
            let bytes = launch.encode();
            assert_eq!(bytes[..4], u32::try_from(bytes.len() - 4).unwrap().to_le_bytes());
            assert_eq!(Launch::decode(&bytes[4..]), Ok(launch));
            assert!(Launch::decode(&bytes[4..bytes.len() - 1]).is_err());
        }
    }
}
