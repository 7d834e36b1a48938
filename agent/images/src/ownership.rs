//! Determines who owns the unpacked files, and creates user namespaces with subordinate IDs.

use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use rustix::process::{self, Pid, Signal, WaitOptions, getegid, geteuid};
use rustix::thread::{self, LinkNameSpaceType, Timespec, UnshareFlags};
use serde::{Deserialize, Serialize};

use crate::{Error, ErrorKind, Result};

/// Determines who owns the unpacked files on the disk. Each mode has its own subdirectory in the
/// store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// Files have the owners that the image specifies. This mode requires root.
    Root,
    /// All files belong to the current user.
    SingleId,
    /// Files owned by root in the image belong to the current user. All other files belong to the
    /// user's subordinate IDs.
    Subordinate(SubordinateIds),
}

impl Ownership {
    /// Returns the best mode that the current user can use on this machine.
    pub fn detect() -> Ownership {
        if geteuid().is_root() {
            // Root in a user namespace with a single ID cannot give files to other users.
            let map = std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
            return match map.split_whitespace().collect::<Vec<_>>()[..] {
                [_, _, "1"] => Ownership::SingleId,
                _ => Ownership::Root,
            };
        }
        match SubordinateIds::detect() {
            Ok(ids) if ids.create_namespace().is_ok() => Ownership::Subordinate(ids),
            _ => Ownership::SingleId,
        }
    }

    /// Returns the name of the store's subdirectory for this mode.
    pub(crate) fn directory_name(&self) -> String {
        match self {
            Ownership::Root => "root".to_owned(),
            Ownership::SingleId => format!("user-{}", geteuid().as_raw()),
            Ownership::Subordinate(ids) => {
                format!("user-{}-{}-{}", ids.uid, ids.uids.start, ids.gids.start)
            }
        }
    }
}

/// A range of user IDs or group IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    /// The first ID of the range.
    pub start: u32,
    /// The number of IDs in the range.
    pub count: u32,
}

/// The additional IDs that the current user may use in user namespaces. In such a namespace, ID 0
/// is the current user, and the IDs from 1 upwards are the subordinate IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubordinateIds {
    /// The ID of the current user.
    pub uid: u32,
    /// The ID of the current user's primary group.
    pub gid: u32,
    /// The user's range in `/etc/subuid`.
    pub uids: IdRange,
    /// The user's range in `/etc/subgid`.
    pub gids: IdRange,
    /// The path of the program that maps user IDs.
    pub newuidmap: PathBuf,
    /// The path of the program that maps group IDs.
    pub newgidmap: PathBuf,
}

impl SubordinateIds {
    /// Finds the subordinate IDs of the current user, and the programs that map them. The error
    /// explains what is missing.
    pub fn detect() -> Result<SubordinateIds> {
        let uid = geteuid().as_raw();
        let user = find_user_name(uid).unwrap_or_else(|| uid.to_string());
        let read_range = |path: &str| {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            find_range(&text, &user, uid).ok_or_else(|| {
                namespace_error(format!("{path} has no range of IDs for the user {user}")).with_help(
                    format!("as root, add a line such as `{user}:100000:65536` with an unused range to /etc/subuid and /etc/subgid"),
                )
            })
        };
        let (uids, gids) = (read_range("/etc/subuid")?, read_range("/etc/subgid")?);
        let (newuidmap, newgidmap) = (find_program("newuidmap")?, find_program("newgidmap")?);
        if thread::no_new_privs() == Ok(true) {
            return Err(namespace_error("newuidmap cannot run, because this process may not gain privileges")
                .with_help("remove NoNewPrivileges from the systemd unit, or allow privilege escalation for the container"));
        }
        Ok(SubordinateIds { uid, gid: getegid().as_raw(), uids, gids, newuidmap, newgidmap })
    }

    /// Maps the IDs in the user namespace that the process `pid` has just created.
    pub fn map_process(&self, pid: u32) -> Result<()> {
        for (program, own, range) in
            [(&self.newuidmap, self.uid, self.uids), (&self.newgidmap, self.gid, self.gids)]
        {
            let arguments = [pid, 0, own, 1, 1, range.start, range.count].map(|n| n.to_string());
            let problem = match Command::new(program).args(arguments).output() {
                Ok(output) if output.status.success() => continue,
                Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
                Err(error) => error.to_string(),
            };
            return Err(namespace_error(format!("{} failed: {problem}", program.display())));
        }
        Ok(())
    }

    /// Creates a user namespace in which these IDs are mapped.
    pub fn create_namespace(&self) -> Result<UserNamespace> {
        let failed = |error| namespace_error(format!("cannot create a user namespace: {error}"));
        let owner = NamespaceOwner::start().map_err(failed)?;
        self.map_process(owner.0.as_raw_pid().cast_unsigned())?;
        let file = File::open(format!("/proc/{}/ns/user", owner.0)).map_err(failed)?;
        Ok(UserNamespace(Arc::new(file)))
    }
}

/// A user namespace with subordinate IDs mapped. It lives until this value is dropped and all
/// processes in it have exited.
#[derive(Clone, Debug)]
pub struct UserNamespace(Arc<File>);

impl UserNamespace {
    /// Makes a command start as root in this namespace.
    #[expect(unsafe_code, reason = "`pre_exec` has no safe equivalent")]
    pub fn enter_on_spawn(&self, command: &mut Command) {
        let file = self.0.clone();
        let kind = Some(LinkNameSpaceType::User);
        let enter = move || Ok(thread::move_into_link_name_space(file.as_fd(), kind)?);
        // SAFETY: the closure makes one system call and does not allocate memory.
        unsafe { command.pre_exec(enter) };
    }
}

impl AsFd for UserNamespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// A child process that creates a user namespace and keeps it alive until this value is dropped.
/// The child is needed because a multithreaded process cannot create a user namespace.
struct NamespaceOwner(Pid);

impl NamespaceOwner {
    #[expect(unsafe_code, reason = "rustix has no `fork`")]
    fn start() -> io::Result<NamespaceOwner> {
        let (mut reader, writer) = io::pipe()?;
        let parent = process::getpid();
        // SAFETY: the child only makes async-signal-safe system calls, and never returns.
        let pid = unsafe {
            let pid = libc::fork();
            if pid == 0 {
                let _ = process::set_parent_process_death_signal(Some(Signal::KILL));
                let error = thread::unshare_unsafe(UnshareFlags::NEWUSER).err();
                let errno = error.map_or(0, |error| error.raw_os_error());
                let _ = rustix::io::write(&writer, &errno.to_ne_bytes());
                while process::getppid() == Some(parent) {
                    let _ = thread::nanosleep(&Timespec { tv_sec: 1, tv_nsec: 0 });
                }
                libc::_exit(0);
            }
            pid
        };
        let owner = NamespaceOwner(Pid::from_raw(pid.max(0)).ok_or_else(io::Error::last_os_error)?);
        drop(writer);
        let mut errno = [0; size_of::<i32>()];
        reader.read_exact(&mut errno)?;
        match i32::from_ne_bytes(errno) {
            0 => Ok(owner),
            errno => Err(io::Error::from_raw_os_error(errno)),
        }
    }
}

impl Drop for NamespaceOwner {
    fn drop(&mut self) {
        // The ID belongs to a child of this process that nobody else waits for.
        let _ = process::kill_process(self.0, Signal::KILL);
        let _ = process::waitpid(Some(self.0), WaitOptions::empty());
    }
}

fn namespace_error(message: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::UserNamespace, message)
}

/// Returns the first range of a user in the content of `/etc/subuid` or `/etc/subgid`.
fn find_range(text: &str, user: &str, uid: u32) -> Option<IdRange> {
    text.lines().find_map(|line| match line.trim().split(':').collect::<Vec<_>>()[..] {
        [owner, start, count] if owner == user || owner.parse() == Ok(uid) => {
            let range = IdRange { start: start.parse().ok()?, count: count.parse().ok()? };
            (range.count > 0).then_some(range)
        }
        _ => None,
    })
}

fn find_program(name: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain([PathBuf::from("/usr/bin")]);
    let mut candidates = directories.map(|directory| directory.join(name));
    candidates.find(|file| file.is_absolute() && file.is_file()).ok_or_else(|| {
        namespace_error(format!("the program {name} is not installed"))
            .with_help("install the package uidmap (Debian, Ubuntu) or shadow-utils (Fedora)")
    })
}

#[expect(unsafe_code, reason = "rustix cannot look up users")]
fn find_user_name(uid: u32) -> Option<String> {
    let mut buffer = vec![0; 16 << 10];
    let mut found = std::ptr::null_mut();
    // SAFETY: all zeroes are a valid `passwd`. If the call finds the user, the name points to a
    // terminated string in `buffer`.
    unsafe {
        let mut entry: libc::passwd = std::mem::zeroed();
        libc::getpwuid_r(uid, &raw mut entry, buffer.as_mut_ptr(), buffer.len(), &raw mut found);
        (!found.is_null()).then(|| CStr::from_ptr(entry.pw_name).to_string_lossy().into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_found_by_user_name_or_user_id() {
        let text = "# comment\nann:1:0\nann:x:5\nann:100000:65536\n1001:165536:1000\n";
        assert_eq!(find_range(text, "ann", 1000), Some(IdRange { start: 100_000, count: 65536 }));
        assert_eq!(find_range(text, "bob", 1001), Some(IdRange { start: 165_536, count: 1000 }));
        assert_eq!(find_range(text, "an", 1002), None);
    }
}
