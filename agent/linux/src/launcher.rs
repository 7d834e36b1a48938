//! A handle of the launcher process that creates and supervises one container. A restarted agent
//! can also get a handle of an existing launcher.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use futures_util::future::BoxFuture;
use rustix::process::Signal;
use tenon_task::owner::pid_and_start;
use tenon_task::process::Process;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{ChildStdin, Command};

use super::launcher_files::{self, KILL_SIGNAL, error_file, exit_file};

/// The maximum size of a launcher's error message. Steps can write to the same stream.
const MAX_ERROR_BYTES: u64 = 64 << 10;

/// A handle of a launcher, the process that creates one container and waits for its end.
pub struct Launcher {
    process: Process,
    /// The launcher's standard input. Closing it makes the launcher kill the container, unless the
    /// container is allowed to outlive the agent.
    _stdin: Option<ChildStdin>,
}

/// The result of a launcher, the process that creates one container and waits for its end.
#[derive(Debug, Default)]
pub struct LauncherResult {
    /// The exit code of the launcher, which is also that of the container. `None` if it is unknown
    /// because the launcher was killed.
    pub code: Option<i32>,
    /// The error message of the launcher. Empty if there is none.
    pub error: String,
}

/// The state of a launcher process found after an agent restart.
pub enum RecoveredLauncher {
    /// The launcher is still running. The future returns its result when it ends.
    Alive(Launcher, BoxFuture<'static, LauncherResult>),
    /// The launcher has already ended with this result.
    Dead(LauncherResult),
}

impl Launcher {
    /// Starts a launcher process, which creates a container. The returned future resolves when the
    /// launcher exits.
    ///
    /// `command` runs the launcher, and `order` is the encoded launch request. If `place` is set,
    /// the launcher is recorded under that attempt directory and container index, so that other
    /// agent processes can find it. If `outlives` is true, the container keeps running after the
    /// agent exits.
    pub async fn launch(
        mut command: Command,
        order: &[u8],
        place: Option<(&Path, usize)>,
        outlives: bool,
    ) -> io::Result<(Launcher, BoxFuture<'static, LauncherResult>)> {
        let file = place.filter(|_| outlives).map(|(root, index)| error_file(root, index));
        let stderr = match &file {
            Some(path) => Stdio::from(File::create(path)?),
            None => Stdio::piped(),
        };
        let mut child =
            command.stdin(Stdio::piped()).stderr(stderr).kill_on_drop(!outlives).spawn()?;
        // The command owns the writing end of the output pipe, if there is one.
        drop(command);
        let process = Process::of_child(child.id().unwrap_or_default());
        if let Some((root, index)) = place {
            launcher_files::record(root, index, &process)?;
        }
        let mut life = child.stdin.take();
        if let Some(life) = &mut life {
            // If the launcher is already dead, its exit code contains the reason.
            let _ = life.write_all(order).await;
        }
        let mut stderr = child.stderr.take();
        let ended = async move {
            let mut error = Vec::new();
            if let Some(stderr) = &mut stderr {
                let _ = (&mut *stderr).take(MAX_ERROR_BYTES).read_to_end(&mut error).await;
                let _ = tokio::io::copy(stderr, &mut tokio::io::sink()).await;
            }
            let code = child.wait().await.ok().and_then(|status| status.code());
            if let Some(file) = file {
                error = read_error(&file);
            }
            LauncherResult { code, error: to_text(&error) }
        };
        let life = life.filter(|_| !outlives);
        Ok((Launcher { process, _stdin: life }, Box::pin(ended)))
    }

    /// Finds a container's launcher process after an agent restart, or returns `None` if there is
    /// none. `root` is the attempt's directory, and `index` is the container's index.
    pub fn find(root: &Path, index: usize) -> Option<RecoveredLauncher> {
        let names = launcher_files::recorded(root);
        let (_, name) = names.into_iter().rev().find(|(place, _)| *place == index)?;
        let (exit, error) = (exit_file(root, index), error_file(root, index));
        let Some(process) = Process::find_by_id(&name) else {
            return Some(RecoveredLauncher::Dead(read_result(&exit, &error)));
        };
        let launcher = Launcher { process, _stdin: None };
        let ended = launcher.wait_for_result(exit, error);
        Some(RecoveredLauncher::Alive(launcher, ended))
    }

    fn wait_for_result(&self, exit: PathBuf, error: PathBuf) -> BoxFuture<'static, LauncherResult> {
        let over = self.process.wait_for_end();
        Box::pin(async move {
            if let Err(error) = over.await {
                tracing::error!(%error, "cannot wait for a launcher process to exit");
            }
            read_result(&exit, &error)
        })
    }

    /// Waits until the launcher has ended.
    pub fn wait_for_end(&self) -> impl Future<Output = io::Result<()>> + Send + use<> {
        self.process.wait_for_end()
    }

    /// Returns the PID of the launcher.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Returns the PID and the start time of the launcher, separated by a colon.
    pub fn id(&self) -> String {
        let start = pid_and_start(self.process.name()).map(|(_, start)| start.to_owned());
        format!("{}:{}", self.pid(), start.unwrap_or_default())
    }

    /// Sends SIGTERM to the first process of the container.
    pub fn terminate(&self) {
        self.process.signal(Signal::TERM);
    }

    /// Tells the launcher to kill its container. The launcher exits when all processes of the
    /// container have ended.
    pub fn kill(&self) {
        self.process.signal(KILL_SIGNAL);
    }
}

/// Reads the result of a launcher from the files to which it has written its exit code and its
/// error message.
fn read_result(exit: &Path, error: &Path) -> LauncherResult {
    let code = fs::read_to_string(exit).unwrap_or_default();
    LauncherResult { code: code.parse().ok(), error: to_text(&read_error(error)) }
}

/// Returns the start of the file with a launcher's error message, or nothing if it is unreadable.
fn read_error(path: &Path) -> Vec<u8> {
    let mut error = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(MAX_ERROR_BYTES).read_to_end(&mut error));
    error
}

fn to_text(error: &[u8]) -> String {
    String::from_utf8_lossy(error).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_a_huge_error_message_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(2 * MAX_ERROR_BYTES).unwrap();
        assert_eq!(read_error(file.path()).len() as u64, MAX_ERROR_BYTES);
    }
}
