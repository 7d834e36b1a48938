//! Files in an attempt's directory that record its launchers. The guard process and a restarted
//! agent use them to find the running containers.
//!
//! A launcher is recorded before it receives its request. Therefore every running container has a
//! recorded launcher. A launcher that never receives a request exits by itself.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use tenon_task::directories::make_dir;
use tenon_task::process::Process;

/// The signal that tells a launcher to kill its container.
pub const KILL_SIGNAL: Signal =
    Signal::from_named_raw(tenon_entrypoint::KILL_SIGNAL).expect("it is a standard signal");

/// The name of the file that lists the launchers of an attempt, the processes that create its
/// containers. Each line contains the index of the container and the unique process ID of its
/// launcher.
const LAUNCHERS_FILE: &str = "launchers";
/// The name of the directory in which the launchers of an attempt write their exit codes and error
/// messages.
const RESULTS_DIR: &str = "launched";
/// The reserved index under which an attempt's sandbox is recorded. It never collides with a
/// container index.
pub const SANDBOX_INDEX: usize = 1_000_000;

/// Returns the path of the file to which the launcher of a container writes its exit code. `root`
/// is the directory of the attempt.
pub fn exit_file(root: &Path, index: usize) -> PathBuf {
    root.join(RESULTS_DIR).join(format!("{index}.exit"))
}

/// Returns the path of the file to which the launcher of a container writes its error message.
/// `root` is the directory of the attempt.
pub fn error_file(root: &Path, index: usize) -> PathBuf {
    root.join(RESULTS_DIR).join(format!("{index}.said"))
}

/// Creates the directory in which the launchers of an attempt write their results. `root` is the
/// directory of the attempt.
pub fn prepare(root: &Path) -> io::Result<()> {
    make_dir(&root.join(RESULTS_DIR), 0o700)
}

/// Records the launcher of a container, so that other processes of the agent can find it. `root` is
/// the directory of the attempt.
pub fn record(root: &Path, index: usize, launcher: &Process) -> io::Result<()> {
    // Remove the exit code of an earlier launcher.
    match fs::remove_file(exit_file(root, index)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = File::options().create(true).append(true).open(root.join(LAUNCHERS_FILE))?;
    // The line is written with a single call, so that readers never see a part of it.
    file.write_all(format!("{index} {}\n", launcher.name()).as_bytes())
}

/// Returns an attempt's recorded launchers, as pairs of container index and unique process ID. If
/// an index appears more than once, the last entry wins.
pub fn recorded(root: &Path) -> Vec<(usize, String)> {
    let text = fs::read_to_string(root.join(LAUNCHERS_FILE)).unwrap_or_default();
    let each = text.lines().filter_map(|line| line.split_once(' '));
    each.filter_map(|(index, name)| Some((index.parse().ok()?, name.to_owned()))).collect()
}

/// Returns handles of the launchers of an attempt that are still running. `root` is the directory
/// of the attempt.
pub fn running(root: &Path) -> Vec<Process> {
    recorded(root).iter().filter_map(|(_, name)| Process::find_by_id(name)).collect()
}

/// Returns handles of the running launchers of an attempt's containers, without the sandbox.
pub fn running_containers(root: &Path) -> Vec<Process> {
    let containers = recorded(root).into_iter().filter(|(index, _)| *index != SANDBOX_INDEX);
    containers.filter_map(|(_, name)| Process::find_by_id(&name)).collect()
}

/// Tells all running launchers of an attempt to kill their containers. Returns true if no launcher
/// was running.
pub fn kill(root: &Path) -> bool {
    let left = running(root);
    left.iter().for_each(|launcher| launcher.signal(KILL_SIGNAL));
    left.is_empty()
}

/// Kills all containers of the attempt, and waits until their launchers have ended.
pub async fn kill_all(root: &Path) {
    for launcher in running(root) {
        launcher.signal(KILL_SIGNAL);
        if let Err(error) = launcher.wait_for_end().await {
            tracing::warn!(root = %root.display(), %error, "cannot wait for a launcher process to exit");
        }
    }
}
