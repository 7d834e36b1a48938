//! Runs Git in a project, with limits on its time and output.

use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tenon_process::terminal;

/// The time limit of one command. A named pipe in `.git` would block Git forever.
const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_OUTPUT_BYTES: u64 = 256 << 20;

/// Whether a command has timed out. Later ones are not started, because they would block too.
static HAS_TIMED_OUT: AtomicBool = AtomicBool::new(false);

/// Creates a Git command that runs in `dir`. Its messages are discarded.
pub fn git_command(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("git");
    // The files of a clone can form a bare repository, which Git would otherwise use.
    command.args(["-c", "safe.bareRepository=explicit", "-C"]).arg(dir);
    command.args(args).stdin(Stdio::null()).stderr(Stdio::null());
    // In a Git hook, these variables can point to a different repository than the one with the
    // files.
    for name in [
        "GIT_DIR",
        "GIT_COMMON_DIR",
        "GIT_WORK_TREE",
        "GIT_INDEX_FILE",
        "GIT_OBJECT_DIRECTORY",
        "GIT_PREFIX",
    ] {
        command.env_remove(name);
    }
    command
}

/// Like [`read_output`], for text.
pub fn read_text(command: Command) -> Option<String> {
    read_output(command).map(|output| String::from_utf8_lossy(&output).into_owned())
}

/// Returns the output of a command without its final line breaks, or `None` if the command fails.
pub fn read_output(command: Command) -> Option<Vec<u8>> {
    if HAS_TIMED_OUT.load(Ordering::Relaxed) {
        return None;
    }
    let mut output = run_with_timeout(command, TIMEOUT).unwrap_or_else(|TimedOut| {
        HAS_TIMED_OUT.store(true, Ordering::Relaxed);
        terminal::note(&format!(
            "continuing without Git, which did not respond within {} s; check .git for named pipes",
            TIMEOUT.as_secs()
        ));
        None
    })?;
    output.truncate(output.iter().rposition(|byte| *byte != b'\n').map_or(0, |last| last + 1));
    Some(output)
}

#[derive(Debug, PartialEq)]
struct TimedOut;

/// Returns the output of a command, or `None` if it fails or reaches [`MAX_OUTPUT_BYTES`].
fn run_with_timeout(mut command: Command, timeout: Duration) -> Result<Option<Vec<u8>>, TimedOut> {
    let Ok(mut child) = command.stdout(Stdio::piped()).spawn() else { return Ok(None) };
    let (stdout, (sender, receiver)) = (child.stdout.take(), mpsc::channel());
    thread::spawn(move || {
        let mut output = Vec::new();
        let size = stdout.and_then(|it| it.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).ok());
        sender.send(size.filter(|size| (*size as u64) < MAX_OUTPUT_BYTES).map(|_| output))
    });
    let output = receiver.recv_timeout(timeout);
    if !matches!(output, Ok(Some(_))) {
        _ = child.kill();
    }
    let has_succeeded = child.wait().is_ok_and(|status| status.success());
    Ok(output.map_err(|_| TimedOut)?.filter(|_| has_succeeded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_waits_for_a_named_pipe_is_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
        let command = git_command(directory.path(), &["config", "--file", "pipe", "--list"]);
        assert_eq!(run_with_timeout(command, Duration::from_millis(100)), Err(TimedOut));
    }
}
