//! Starts and stops the processes of a development cluster. Each process executes this program, and
//! also ends if `tenon dev up` is killed.

use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Signal, set_parent_process_death_signal};
use tenon_process::exit::{Exit, Failure};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

/// The time that a process has to end after SIGTERM, before it is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout for a new coordinator to accept connections.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// A running coordinator or agent of a development cluster.
pub struct Process {
    /// The name of the coordinator or agent.
    pub name: String,
    arguments: Vec<String>,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts another `tenon` process with these arguments. Appends its stderr output to the file
    /// `log`.
    #[expect(unsafe_code, reason = "`pre_exec` has no safe equivalent")]
    pub fn start(name: &str, arguments: &[String], log: &Path) -> Result<Process, Failure> {
        let cannot = |error: std::io::Error| {
            Failure::new(Exit::Environment, format!("cannot start {name}: {error}"))
        };
        let file = File::options().create(true).append(true).open(log).map_err(cannot)?;
        // This path works even if the program file was replaced after the start.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("tenon")
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(file)
            // In its own process group, the process does not receive Ctrl-C. `tenon dev up` then
            // stops all processes in the right order.
            .process_group(0);
        // These variables are meant for `tenon dev up`, not for the cluster that it starts.
        for variable in ["TENON_SERVER", "TENON_TOKEN", "TENON_CA"] {
            command.env_remove(variable);
        }
        // SAFETY: the closure only makes a system call, which is allowed between fork and exec.
        unsafe {
            command.pre_exec(|| {
                let _ = set_parent_process_death_signal(Some(Signal::TERM));
                Ok(())
            });
        }
        let child = command.spawn().map_err(cannot)?;
        Ok(Process {
            name: name.to_owned(),
            arguments: arguments.to_vec(),
            child,
            log: log.to_owned(),
        })
    }

    /// Starts the coordinator or agent again, with the same arguments and the same data directory.
    pub fn restart(&self) -> Result<Process, Failure> {
        Process::start(&self.name, &self.arguments, &self.log)
    }

    /// Waits until the coordinator accepts connections, and returns its URL.
    pub async fn wait_until_listening(&mut self) -> Result<String, Failure> {
        let mut said = String::new();
        if let Some(stdout) = self.child.stdout.take() {
            let mut reader = BufReader::new(stdout);
            // After the timeout, `said` is empty.
            let _ = tokio::time::timeout(STARTUP_TIMEOUT, reader.read_line(&mut said)).await;
        }
        match said.trim().strip_prefix("listening on ") {
            Some(url) => Ok(url.to_owned()),
            None => Err(self.failure("did not start")),
        }
    }

    /// Waits for the process to exit, and returns a user-facing description of how it exited.
    pub async fn wait_for_end(&mut self) -> String {
        match self.child.wait().await {
            Ok(status) => format!("{} has ended ({status}); see {}", self.name, self.log.display()),
            Err(error) => format!("cannot wait for {}: {error}", self.name),
        }
    }

    /// Creates an error for the user that includes the last lines of the process's log.
    pub fn failure(&self, what: &str) -> Failure {
        let said = std::fs::read_to_string(&self.log).unwrap_or_default();
        let last = said.lines().rev().take(3).collect::<Vec<_>>();
        let last = last.into_iter().rev().collect::<Vec<_>>().join("\n  ");
        Failure::new(Exit::Environment, format!("{} {what}:\n  {last}", self.name))
            .hint(format!("the complete log is in {}", self.log.display()))
    }

    /// Asks the process to end, and kills it if this takes too long. Returns whether the process
    /// was killed, by this function or by someone else.
    pub async fn stop(&mut self) -> bool {
        if let Some(pid) = self.child.id() {
            terminate(pid);
        }
        match tokio::time::timeout(SHUTDOWN_TIMEOUT, self.child.wait()).await {
            Ok(status) => status.is_ok_and(|status| status.signal() == Some(Signal::KILL.as_raw())),
            Err(_) => {
                // An error means that the process has just ended.
                let _ = self.child.kill().await;
                true
            }
        }
    }
}

/// Sends SIGTERM to a process. Does nothing if the process no longer exists.
pub fn terminate(pid: u32) {
    if pid > 1 {
        let _ = tenon_process::machine::send_signal(pid, Signal::TERM);
    }
}
