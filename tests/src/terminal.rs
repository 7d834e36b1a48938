//! Runs a program on a simulated terminal, on which a test can type and read.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::FromRawFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};

use crate::{CommandOutput, KillOnPanic, finish, wait_until};

/// A program that runs on a simulated terminal with 80 columns.
pub struct Terminal {
    child: Child,
    _guard: KillOnPanic,
    ours: File,
    seen: Arc<Mutex<String>>,
    /// The position in `seen` up to which the test has read the output.
    read: usize,
}

impl Terminal {
    /// Starts a program on a new terminal. Only this program uses the terminal, so that Ctrl-C is
    /// sent to it.
    pub fn start(mut command: Command) -> Terminal {
        let size = libc::winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        let (mut ours, mut theirs) = (0, 0);
        let none = std::ptr::null_mut();
        // SAFETY: `openpty` initialises both descriptors, and no other code owns them.
        let (ours, theirs) = unsafe {
            let size = (&raw const size).cast_mut();
            assert_eq!(libc::openpty(&raw mut ours, &raw mut theirs, none, none.cast(), size), 0);
            // If the child inherited this end, its terminal would never be closed.
            libc::fcntl(ours, libc::F_SETFD, libc::FD_CLOEXEC);
            libc::fcntl(theirs, libc::F_SETFD, libc::FD_CLOEXEC);
            (File::from_raw_fd(ours), File::from_raw_fd(theirs))
        };
        command.stdin(theirs.try_clone().unwrap()).stdout(theirs.try_clone().unwrap());
        command.stderr(theirs).env("TERM", "xterm");
        let control = || {
            // SAFETY: these calls do not access memory.
            match unsafe { libc::setsid() >= 0 && libc::ioctl(0, libc::TIOCSCTTY, 0) == 0 } {
                true => Ok(()),
                false => Err(std::io::Error::last_os_error()),
            }
        };
        // SAFETY: the child only makes two system calls.
        unsafe { command.pre_exec(control) };
        let child = command.spawn().unwrap();
        drop(command);
        let seen: Arc<Mutex<String>> = Arc::default();
        let (mut end, sees) = (ours.try_clone().unwrap(), Arc::clone(&seen));
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            // Reading fails when the other end of the terminal is closed.
            while let Ok(count @ 1..) = end.read(&mut buffer) {
                sees.lock().unwrap().push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
        });
        Terminal { _guard: KillOnPanic(child.id()), child, ours, seen, read: 0 }
    }

    /// Types a text on the terminal.
    pub fn type_in(&mut self, text: &str) {
        self.ours.write_all(text.as_bytes()).unwrap();
    }

    /// Waits until the text appears in the output after the current position. Returns the output up
    /// to and including the text.
    pub fn until(&mut self, text: &str) -> String {
        let mut found = None;
        let (seen, read) = (&self.seen, self.read);
        wait_until(&format!("{text:?} on the terminal"), || {
            found = seen.lock().unwrap()[read..].find(text);
            found.is_some()
        });
        let end = read + found.unwrap() + text.len();
        self.read = end;
        seen.lock().unwrap()[read..end].to_owned()
    }

    /// Returns the complete output so far.
    pub fn seen(&self) -> String {
        self.seen.lock().unwrap().clone()
    }

    /// Waits until the program ends, and returns its exit code and complete output.
    pub fn finish(self) -> CommandOutput {
        let said = finish(self.child);
        let stdout = self.seen.lock().unwrap().clone();
        CommandOutput { stdout, ..said }
    }
}
