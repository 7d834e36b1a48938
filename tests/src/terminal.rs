//! Runs a program on a simulated terminal, on which a test can type and read.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use rustix::process::{ioctl_tiocsctty, setsid};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::{CommandOutput, KillOnPanic, finish, wait_until};

/// Creates a terminal with 80 columns. Returns the end for the test, and the end for the program.
fn open() -> (File, File) {
    // If a child inherited the end of the test, its terminal would never be closed.
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let ours = openpt(flags).unwrap();
    unlockpt(&ours).unwrap();
    let theirs = ioctl_tiocgptpeer(&ours, flags).unwrap();
    tcsetwinsize(&theirs, Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    (ours.into(), theirs.into())
}

/// A program that runs on a simulated terminal with 80 columns.
pub struct Terminal {
    child: Child,
    _guard: KillOnPanic,
    ours: File,
    /// The bytes that the program has printed. The last UTF-8 character can be incomplete.
    output: Arc<Mutex<Vec<u8>>>,
    /// The thread that appends to `output` until the terminal is closed.
    reader: JoinHandle<()>,
    /// The offset in the decoded output at which [`Terminal::until`] starts its next search.
    search_start: usize,
}

impl Terminal {
    /// Starts a program on a new terminal. Only this program uses the terminal, so that Ctrl-C is
    /// sent to it.
    #[expect(unsafe_code, reason = "`pre_exec` has no safe equivalent")]
    pub fn start(mut command: Command) -> Terminal {
        let (ours, theirs) = open();
        command.stdin(theirs.try_clone().unwrap()).stdout(theirs.try_clone().unwrap());
        command.stderr(theirs).env("TERM", "xterm");
        let control = || {
            setsid()?;
            Ok(ioctl_tiocsctty(rustix::stdio::stdin())?)
        };
        // SAFETY: the child only makes two system calls.
        unsafe { command.pre_exec(control) };
        Terminal::spawn(command, ours)
    }

    /// Starts a program that uses a new terminal only as its standard output.
    pub(crate) fn start_for_stdout(mut command: Command) -> Terminal {
        let (ours, theirs) = open();
        command.stdout(theirs);
        Terminal::spawn(command, ours)
    }

    /// Starts the program, and a thread that reads its output. Without this thread, the program
    /// would block as soon as the terminal's buffer is full.
    fn spawn(mut command: Command, ours: File) -> Terminal {
        let child = command.spawn().unwrap();
        drop(command);
        let output: Arc<Mutex<Vec<u8>>> = Arc::default();
        let (mut end, shared_output) = (ours.try_clone().unwrap(), Arc::clone(&output));
        let reader = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            // Reading fails when the other end of the terminal is closed.
            while let Ok(count @ 1..) = end.read(&mut buffer) {
                shared_output.lock().unwrap().extend_from_slice(&buffer[..count]);
            }
        });
        Terminal { _guard: KillOnPanic(child.id()), child, ours, output, reader, search_start: 0 }
    }

    /// Types a text on the terminal.
    pub fn type_in(&mut self, text: &str) {
        self.ours.write_all(text.as_bytes()).unwrap();
    }

    /// Waits until the text appears in the output after the current position. Returns the output up
    /// to and including the text.
    pub fn until(&mut self, text: &str) -> String {
        let mut found = None;
        let start = self.search_start;
        wait_until(&format!("{text:?} on the terminal"), || {
            found = self.seen()[start..].find(text);
            found.is_some()
        });
        let end = start + found.unwrap() + text.len();
        self.search_start = end;
        self.seen()[start..end].to_owned()
    }

    /// Returns the complete output so far.
    pub fn seen(&self) -> String {
        String::from_utf8_lossy(&self.output.lock().unwrap()).into_owned()
    }

    /// Waits until the program ends, and returns its exit code and complete output.
    pub fn finish(self) -> CommandOutput {
        let said = finish(self.child);
        wait_until("the end of the output on the terminal", || self.reader.is_finished());
        let stdout = String::from_utf8_lossy(&self.output.lock().unwrap()).into_owned();
        CommandOutput { stdout, ..said }
    }
}
