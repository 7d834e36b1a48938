//! Safe wrappers for system calls that concern terminals.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use tenon_entrypoint::TerminalSize;

fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Takes ownership of a file descriptor that the parent process has opened for this program. Child
/// processes do not inherit it.
pub fn take_descriptor(descriptor: RawFd) -> io::Result<File> {
    // SAFETY: fcntl does not access memory here. It fails if the descriptor is not open, and no
    // other code uses the descriptor.
    unsafe {
        check(libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC))?;
        Ok(File::from_raw_fd(descriptor))
    }
}

/// Makes all later reads and writes of a file return immediately instead of waiting.
pub fn set_nonblocking(end: &OwnedFd) -> io::Result<()> {
    // SAFETY: fcntl does not access memory here.
    check(unsafe { libc::fcntl(end.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) })
}

/// Opens a pseudoterminal of the given size. Returns the master end and the slave end, in that
/// order.
pub fn open_terminal(size: TerminalSize) -> io::Result<(OwnedFd, OwnedFd)> {
    let (mut ours, mut theirs) = (0, 0);
    let size = winsize(size);
    // SAFETY: openpty writes both descriptors before they are used, and they have no other owner.
    // The null pointers stand for no name and default settings.
    unsafe {
        let (name, settings) = (std::ptr::null_mut(), std::ptr::null_mut());
        let size = (&raw const size).cast_mut();
        check(libc::openpty(&raw mut ours, &raw mut theirs, name, settings, size))?;
        let ends = (OwnedFd::from_raw_fd(ours), OwnedFd::from_raw_fd(theirs));
        for end in [&ends.0, &ends.1] {
            check(libc::fcntl(end.as_raw_fd(), libc::F_SETFD, libc::FD_CLOEXEC))?;
        }
        Ok(ends)
    }
}

/// Changes the size of a terminal. The programs that run in it are notified.
pub fn resize(end: &File, size: TerminalSize) {
    let size = winsize(size);
    // SAFETY: the call only reads the struct. If it fails, the size does not change.
    unsafe { libc::ioctl(end.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
}

fn winsize(size: TerminalSize) -> libc::winsize {
    libc::winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 }
}

/// Makes the standard input of a command its controlling terminal, which is necessary for Ctrl-C
/// and job control.
pub fn set_controlling_terminal(command: &mut Command) {
    let take = || {
        // SAFETY: both calls do not access memory.
        unsafe {
            check(libc::setsid())?;
            check(libc::ioctl(0, libc::TIOCSCTTY, 0))
        }
    };
    // SAFETY: the closure only makes two system calls.
    unsafe { command.pre_exec(take) };
}
