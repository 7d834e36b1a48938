//! The user namespace of a task, in which root has no rights on the machine.
//!
//! The sandbox creates the namespace, and keeps it alive through the task's IPC namespace, which
//! belongs to it. A launcher first creates all mounts of its container with the agent's rights, and
//! only then enters the user namespace. The kernel locks mounts that come from a more privileged
//! namespace, so the task can neither remove them nor make them writable.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _};

use tenon_entrypoint::{ImageLaunch, SHIFTED_IDS, TaskUsers};

use super::mounts::check;
use super::{fork, namespaces};

// Constants of the kernel that the crate libc does not define for all targets.
const NS_GET_USERNS: libc::Ioctl = 0xb701;
const SECBIT_NO_SETUID_FIXUP: libc::c_ulong = 0x4;

/// The user namespace of a task, and the new namespaces that belong to it.
pub struct OwnedNamespaces {
    pub user: File,
    pub ipc: File,
    pub network: Option<File>,
}

/// Creates a user namespace with an IPC namespace, and optionally with a network namespace. This
/// process stays in its current namespaces.
pub fn create(users: TaskUsers, with_network: bool) -> Result<OwnedNamespaces, String> {
    let failed = |e: io::Error| {
        let solution = namespaces::describe_solution(&e);
        format!("cannot create the user namespace of the task: {e}{solution}")
    };
    let (mut result_reader, mut result_writer) = io::pipe().map_err(failed)?;
    let (mut release_reader, release_writer) = io::pipe().map_err(failed)?;
    let Some(helper) = fork()? else {
        drop(release_writer);
        let network = if with_network { libc::CLONE_NEWNET } else { 0 };
        let created = namespaces::unshare(libc::CLONE_NEWUSER | libc::CLONE_NEWIPC | network);
        let code = created.err().and_then(|error| error.raw_os_error()).unwrap_or(0);
        // If one of these calls fails, the parent has ended.
        let _ = result_writer.write_all(&code.to_ne_bytes());
        let _ = release_reader.read(&mut [0]);
        std::process::exit(0);
    };
    drop(result_writer);
    let mut code = [0; 4];
    let opened =
        result_reader.read_exact(&mut code).and_then(|()| match i32::from_ne_bytes(code) {
            0 => map_and_open(helper, users, with_network),
            code => Err(io::Error::from_raw_os_error(code)),
        });
    drop(release_writer);
    // SAFETY: waitpid accepts a null pointer for the status.
    unsafe { libc::waitpid(helper, std::ptr::null_mut(), 0) };
    opened.map_err(failed)
}

/// Maps the IDs in the user namespace of a process, and opens the namespaces that belong to it.
fn map_and_open(pid: i32, users: TaskUsers, with_network: bool) -> io::Result<OwnedNamespaces> {
    for name in ["uid_map", "gid_map"] {
        let map = match users {
            TaskUsers::Shifted => format!("0 {} {}\n", SHIFTED_IDS.start, SHIFTED_IDS.len()),
            _ => identity_map(&fs::read_to_string(format!("/proc/self/{name}"))?),
        };
        fs::write(format!("/proc/{pid}/{name}"), map).map_err(|error| match users {
            TaskUsers::Shifted => io::Error::other(format!(
                "Tenon cannot use the IDs from {} ({error}); run it as an ordinary user, or as \
                 root outside of a user namespace",
                SHIFTED_IDS.start
            )),
            TaskUsers::OfAgent | TaskUsers::Nested => error,
        })?;
    }
    let open = |kind: &str| File::open(format!("/proc/{pid}/ns/{kind}"));
    let network = with_network.then(|| open("net")).transpose()?;
    Ok(OwnedNamespaces { user: open("user")?, ipc: open("ipc")?, network })
}

/// Returns the ID map of a child namespace that has the same IDs as the namespace with `own_map`.
fn identity_map(own_map: &str) -> String {
    let same_range = |line: &str| {
        let mut numbers = line.split_whitespace();
        let (first, count) = (numbers.next()?, numbers.nth(1)?);
        Some(format!("{first} {first} {count}\n"))
    };
    own_map.lines().filter_map(same_range).collect()
}

/// Opens the user namespace of the task, if the container runs in one. This process must have
/// joined the sandbox.
pub fn open(image: &ImageLaunch) -> Result<Option<File>, String> {
    if image.task_users == TaskUsers::OfAgent {
        return Ok(None);
    }
    let owner = File::open("/proc/self/ns/ipc").and_then(|ipc| {
        // SAFETY: this request does not access memory.
        let fd = unsafe { libc::ioctl(ipc.as_raw_fd(), NS_GET_USERNS) };
        check(fd.into())?;
        // SAFETY: the new descriptor has no other owner.
        Ok(unsafe { File::from_raw_fd(fd) })
    });
    owner.map(Some).map_err(|e| format!("cannot open the user namespace of the task: {e}"))
}

/// Makes all files that this process creates from now on belong to root of a task with
/// [`TaskUsers::Shifted`]. The process keeps its capabilities.
pub fn create_files_as_task_root() -> io::Result<()> {
    // SAFETY: these calls do not access memory. Entering the user namespace resets the secure bits.
    unsafe {
        check(libc::prctl(libc::PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP, 0, 0, 0).into())?;
        libc::setfsgid(SHIFTED_IDS.start);
        libc::setfsuid(SHIFTED_IDS.start);
    }
    Ok(())
}

/// Moves this process to the user namespace of the task, and locks all of its mounts.
pub fn enter(namespace: &File) -> Result<(), String> {
    namespaces::join_file(namespace, libc::CLONE_NEWUSER)
        .map_err(|e| format!("cannot enter the user namespace of the task: {e}"))?;
    namespaces::create(libc::CLONE_NEWNS | libc::CLONE_NEWUTS | libc::CLONE_NEWCGROUP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_namespace_gets_all_ids_of_its_parent() {
        let own = "         0       1000          1\n         1     100000      65536\n";
        assert_eq!(identity_map(own), "0 0 1\n1 1 65536\n");
    }
}
