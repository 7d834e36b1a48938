//! The owners of containers and directories. The owner is recorded on each of them, so that a new
//! process removes those of dead processes, but not those that are still in use.
//!
//! `tenon run` owns its containers and directories as a process: they can be removed as soon as the
//! process is dead. An agent of a cluster owns them as an incarnation of the agent, which a new
//! process can continue.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::codes;
use crate::directories::{OWNER_FILE, entries, make_dir};
use crate::error::BackendError;

/// The prefix of owner names that refer to an agent of a cluster, not to a process.
const AGENT_PREFIX: &str = "agent:";

/// The name of the file that records which process has created a directory outside of its agent's
/// data directory.
pub(crate) const CREATOR_FILE: &str = "creator";

/// The owner of the containers and directories that a backend creates. They can be removed when
/// their owner is dead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Owner {
    /// The containers and directories belong to the current process, and can be removed when it has
    /// ended.
    #[default]
    Process,
    /// The containers and directories belong to a cluster agent, and survive its restarts. They can
    /// be removed once the agent's spool (its on-disk report queue) has been deleted.
    Agent {
        /// The ULID of the agent's current instance (its incarnation). Each incarnation counts as a
        /// separate owner.
        incarnation: String,
        /// The directory of the agent.
        data_dir: String,
    },
}

impl Owner {
    /// Returns the name that identifies the owner in labels of containers and in files.
    pub fn name(&self) -> String {
        match self {
            Owner::Process => owner(),
            Owner::Agent { incarnation, data_dir } => {
                format!("{AGENT_PREFIX}{incarnation}:{data_dir}")
            }
        }
    }

    /// Returns whether the owner is an agent of a cluster, whose containers and directories remain
    /// when the process ends.
    pub fn is_agent(&self) -> bool {
        matches!(self, Owner::Agent { .. })
    }

    /// Returns whether `other` is a dead process or an earlier incarnation of the same agent, so
    /// that its containers and directories can be removed.
    pub fn outlives(&self, other: &str) -> bool {
        let Some(agent) = other.strip_prefix(AGENT_PREFIX) else {
            return is_dead(other);
        };
        match (self, agent.split_once(':')) {
            (Owner::Agent { incarnation, data_dir }, Some((life, dir))) => {
                dir == data_dir && life != incarnation
            }
            _ => false,
        }
    }

    /// Returns whether `other` is an agent whose data directory had the same path, but another ID. It
    /// was deleted, unless that agent runs in another container.
    fn has_path_of(&self, other: &str) -> bool {
        let path = |dir: &str| dir.rsplit_once('#').map(|(path, _)| path.to_owned());
        let other = other.strip_prefix(AGENT_PREFIX).and_then(|agent| agent.split_once(':'));
        matches!((self, other), (Owner::Agent { data_dir, .. }, Some((_, dir)))
            if dir != data_dir && path(dir).is_some_and(|other| Some(other) == path(data_dir)))
    }
}

/// Returns a globally unique ID of the current process. It consists of the boot ID, the PID
/// namespace, the PID and the start time.
pub fn owner() -> String {
    unique_process_id(std::process::id())
}

/// Returns the unique ID of the process with this PID, in the format of [`owner`].
pub fn unique_process_id(pid: u32) -> String {
    format!("{}/{}/{pid}/{}", boot_id(), pid_namespace(), start_time(pid).unwrap_or_default())
}

/// Returns the PID and the start time that a unique process ID contains. Returns `None` if the
/// format is invalid.
pub fn pid_and_start(name: &str) -> Option<(u32, &str)> {
    let mut parts = name.split('/').skip(2);
    Some((parts.next()?.parse().ok()?, parts.next()?))
}

/// Returns whether the process with this unique ID is running in the current PID namespace.
pub(crate) fn is_running(name: &str) -> bool {
    pid_and_start(name)
        .is_some_and(|(pid, started)| !started.is_empty() && unique_process_id(pid) == name)
}

/// Returns whether the process with the unique ID `owner` is known to be dead. Returns false for
/// processes in other PID namespaces, which are not visible.
pub fn is_dead(owner: &str) -> bool {
    if owner.starts_with(AGENT_PREFIX) {
        return false;
    }
    let mut parts = owner.split('/');
    let (Some(boot), Some(namespace), Some(pid), Some(start)) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return false;
    };
    if boot != boot_id() {
        return true;
    }
    if namespace != pid_namespace() {
        return false;
    }
    let started = pid.parse().ok().and_then(start_time);
    started.is_none_or(|started| started != start)
}

/// Returns whether the owner is an agent, or a process started on this machine since the last boot.
/// The check is needed because a remote Docker daemon can also hold containers of other machines.
pub fn is_of_this_machine(owner: &str) -> bool {
    owner.starts_with(AGENT_PREFIX) || owner.split('/').next() == Some(&boot_id())
}

/// Creates a directory, and records the owner in it. If the directory already exists, its owner is
/// replaced.
pub fn own_directory(dir: &Path, owner: &Owner) -> Result<(), BackendError> {
    let made = make_dir(dir, 0o700).and_then(|()| fs::write(dir.join(OWNER_FILE), owner.name()));
    made.map_err(|error| BackendError {
        code: codes::INFRA_AGENT_FILES,
        message: format!("cannot create {}: {error}", dir.display()),
    })
}

/// Removes the record of a directory's owner, so that the directory is never deleted automatically.
pub fn disown_directory(dir: &Path) {
    // If the file does not exist, the directory already has no owner.
    let _ = fs::remove_file(dir.join(OWNER_FILE));
}

/// Returns the subdirectories of `parent` whose owner's name satisfies the condition. Returns an
/// empty list if `parent` does not exist.
pub fn directories_of(parent: &Path, such: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for directory in entries(parent)? {
        let path = directory.path();
        let owner = fs::read_to_string(path.join(OWNER_FILE)).unwrap_or_default();
        if such(&owner) {
            found.push(path);
        }
    }
    Ok(found)
}

/// Removes all subdirectories of `parent` whose owner is dead ([`Owner::outlives`]). Returns the
/// number of removed directories.
pub(crate) fn reap_directories(
    parent: &Path,
    me: &Owner,
    remove: &dyn Fn(&Path) -> io::Result<()>,
) -> usize {
    let mut outlived = directories_of(parent, |owner| me.outlives(owner)).unwrap_or_default();
    let replaced = directories_of(parent, |owner| me.has_path_of(owner)).unwrap_or_default();
    outlived.extend(replaced.into_iter().filter(|dir| {
        fs::read_to_string(dir.join(CREATOR_FILE)).is_ok_and(|process| is_dead(&process))
    }));
    let mut reaped = 0;
    for path in outlived {
        match remove(&path) {
            Ok(()) => reaped += 1,
            Err(error) => {
                tracing::warn!(
                    path = %path.display(), %error,
                    "cannot remove an abandoned directory"
                );
            }
        }
    }
    reaped
}

/// Returns an ID that the kernel generates at each boot of the machine.
pub fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim().to_owned()
}

fn pid_namespace() -> String {
    let link = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    link.to_string_lossy().replace(|c: char| !c.is_ascii_digit(), "")
}

/// Returns the start time of a process, in clock ticks since the boot. Returns `None` if the
/// process does not exist or is a zombie.
///
/// The start time is field 22 of `/proc/<pid>/stat`. Field 2, the process name, can contain spaces
/// and parentheses.
pub fn start_time(pid: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let after_name = &stat[stat.rfind(')')? + 1..];
    let mut fields = after_name.split_whitespace();
    let state = fields.next()?;
    // A dead process that its parent has not waited for yet.
    if state == "Z" || state == "X" {
        return None;
    }
    fields.nth(18).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_processes_are_detected() {
        let me = owner();
        assert!(!is_dead(&me), "{me}");
        let parts: Vec<&str> = me.split('/').collect();
        let (boot, namespace, pid, start) = (parts[0], parts[1], parts[2], parts[3]);
        for (owner, dead) in [
            (format!("other-boot/{namespace}/{pid}/{start}"), true),
            (format!("{boot}/1/{pid}/1"), false),
            (format!("{boot}/{namespace}/{pid}/1"), true),
            (format!("{boot}/{namespace}/4294967295/{start}"), true),
            (String::new(), false),
            ("nonsense".to_owned(), false),
            ("agent:life:/a/b/c/d".to_owned(), false),
        ] {
            assert_eq!(is_dead(&owner), dead, "{owner}");
            assert!(!is_running(&owner), "{owner}");
        }
        assert!(is_running(&me));
    }

    #[test]
    fn an_agent_removes_what_a_dead_one_with_the_same_path_has_left() {
        let agent = |data_dir: &str| Owner::Agent {
            incarnation: "life".to_owned(),
            data_dir: data_dir.to_owned(),
        };
        let (base, dead) = (tempfile::tempdir().unwrap(), "other-boot/1/1/1".to_owned());
        for (name, data_dir, creator) in [
            ("own", "/data#new", &dead),
            ("emptied", "/data#old", &dead),
            ("running", "/data#old", &owner()),
            ("elsewhere", "/other#old", &dead),
        ] {
            own_directory(&base.path().join(name), &agent(data_dir)).unwrap();
            fs::write(base.path().join(name).join(CREATOR_FILE), creator).unwrap();
        }
        let remove = |dir: &Path| fs::remove_dir_all(dir);
        assert_eq!(reap_directories(base.path(), &agent("/data#new"), &remove), 1);
        assert!(!base.path().join("emptied").exists());
    }

    #[test]
    fn agent_replaces_only_its_own_earlier_incarnations() {
        let agent = |incarnation: &str, data_dir: &str| Owner::Agent {
            incarnation: incarnation.to_owned(),
            data_dir: data_dir.to_owned(),
        };
        let me = agent("life", "/data");
        assert!(!me.outlives(&me.name()));
        assert!(me.outlives(&agent("earlier", "/data").name()));
        assert!(!me.outlives(&agent("earlier", "/elsewhere").name()));
        assert!(is_of_this_machine(&owner()) && !is_of_this_machine("other-boot/1/1/1"));
        assert!(!Owner::Process.outlives(&me.name()));
        assert!(!me.outlives(&Owner::Process.name()));
    }
}
