//! Starts programs and writes their output to log files. Used by the black-box tests, the chaos
//! tests and the benchmarks.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::Signal;

/// A program that is killed when this value is dropped.
pub struct Process {
    /// The child process.
    pub child: Child,
    /// The URL at which the program listens, or an empty text if it has not reported one.
    pub url: String,
    /// The name of the program in the test.
    pub name: String,
    is_stopped: bool,
}

/// Adds the arguments for starting a coordinator to a `tenon` command.
pub fn coordinator(command: &mut Command, name: &str, listen: &str, data_dir: &Path) {
    command.args(["coordinator", "--name", name, "--listen", listen, "--data-dir"]).arg(data_dir);
}

/// Adds the arguments for starting an agent to a `tenon` command.
pub fn agent(command: &mut Command, name: &str, backend: &str, servers: &str) {
    command.args(["agent", "--name", name, "--backend", backend, "--server", servers]);
}

impl Process {
    /// Starts a program, and appends its output and error output to the file `log`.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written, or if the program cannot be started.
    pub fn start(command: Command, name: &str, log: &Path) -> Result<Process, String> {
        Process::printing(command, name, log, log)
    }

    /// Starts a program, and appends its output to the file `out`, and its error output to the file
    /// `log`.
    ///
    /// # Errors
    /// Returns an error if a file cannot be written, or if the program cannot be started.
    pub fn printing(
        mut command: Command,
        name: &str,
        log: &Path,
        out: &Path,
    ) -> Result<Process, String> {
        command.stdout(open(out)?);
        Process::spawn(command, name, log)
    }

    /// Starts a coordinator, and waits until it reports the URL at which it listens.
    ///
    /// # Errors
    /// Returns an error if the first line of its output contains no URL.
    pub fn listening(mut command: Command, name: &str, log: &Path) -> Result<Process, String> {
        command.stdout(Stdio::piped());
        let mut process = Process::spawn(command, name, log)?;
        let mut line = String::new();
        let said = process.child.stdout.take().map(|out| BufReader::new(out).read_line(&mut line));
        match line.trim().strip_prefix("listening on ") {
            Some(url) => process.url = url.to_owned(),
            None => {
                let log = std::fs::read_to_string(log).unwrap_or_default();
                return Err(format!("{name} says {line:?} ({said:?}): {}", log.trim()));
            }
        }
        Ok(process)
    }

    fn spawn(mut command: Command, name: &str, log: &Path) -> Result<Process, String> {
        let child = command.stdin(Stdio::null()).stderr(open(log)?).spawn();
        let child = child.map_err(|error| format!("cannot start {name}: {error}"))?;
        Ok(Process { child, url: String::new(), name: name.to_owned(), is_stopped: false })
    }

    /// Sends a signal to the program, which must not have been waited for.
    pub fn signal(&self, signal: Signal) {
        crate::signal(self.child.id(), signal);
    }

    /// Suspends the program, in order to simulate that it hangs.
    pub fn stop(&mut self) {
        self.signal(Signal::STOP);
        self.is_stopped = true;
    }

    /// Resumes the program if it is suspended.
    pub fn go_on(&mut self) {
        if std::mem::take(&mut self.is_stopped) {
            self.signal(Signal::CONT);
        }
    }

    /// Returns the exit status of the program, or `None` if it is still running.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Sends a signal that ends the program, and waits until it has ended. Returns whether the
    /// program was running.
    pub fn end(&mut self, signal: Signal) -> bool {
        if self.ended().is_some() {
            return false;
        }
        self.go_on();
        self.signal(signal);
        let _ = self.child.wait();
        true
    }

    /// Kills the program if it is still running.
    pub fn kill(&mut self) {
        self.end(Signal::KILL);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn open(log: &Path) -> Result<File, String> {
    let opened = File::options().create(true).append(true).open(log);
    opened.map_err(|error| format!("cannot write {}: {error}", log.display()))
}
