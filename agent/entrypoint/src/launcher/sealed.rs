//! Keeps containers from changing the file of this program.
//!
//! A process that enters a container still refers to its program through `/proc/self/exe`, on the
//! writable mount of the host. A command or script of the task can execute this path, and other
//! processes of the task can then change the file. The process therefore restarts from a sealed
//! copy of the program in memory.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use tenon_confined::descriptor_path;

use super::mounts::check;

const SEALS: libc::c_int =
    libc::F_SEAL_SEAL | libc::F_SEAL_SHRINK | libc::F_SEAL_GROW | libc::F_SEAL_WRITE;

/// Restarts this process from a sealed copy of its program, with the same arguments. Returns only
/// if the process already runs from such a copy, or if it has failed.
pub fn restart_from_copy() -> io::Result<()> {
    let mut program = File::open("/proc/self/exe")?;
    // SAFETY: fcntl does not access memory with this command.
    let seals = unsafe { libc::fcntl(program.as_raw_fd(), libc::F_GET_SEALS) };
    if seals >= 0 && seals & SEALS == SEALS {
        return Ok(());
    }
    let mut copy = create_memory_file()?;
    io::copy(&mut program, &mut copy)?;
    // SAFETY: fcntl does not access memory with this command.
    check(unsafe { libc::fcntl(copy.as_raw_fd(), libc::F_ADD_SEALS, SEALS) }.into())?;
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    Err(Command::new(descriptor_path(&copy)).arg0(name).args(arguments).exec())
}

fn create_memory_file() -> io::Result<File> {
    let flags = libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING;
    // SAFETY: the name ends with a null byte.
    let create = |flags| unsafe { libc::memfd_create(c"tenon-entrypoint".as_ptr(), flags) };
    // Linux has `MFD_EXEC` since 6.3. Before that, all such files are executable.
    let descriptor = match create(flags | libc::MFD_EXEC) {
        -1 => create(flags),
        created => created,
    };
    check(descriptor.into())?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { File::from_raw_fd(descriptor) })
}
