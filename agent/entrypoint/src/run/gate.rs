//! Waits until a step can start. The previous step creates its post file when it ends. If it
//! creates a file with the suffix `.err` instead, this step is skipped.
//!
//! The directory is watched before its content is checked, so that no file is missed.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenon_entrypoint::WaitFile;

use crate::sys::{self, DirectoryWatch, PollEntry, Signals};

/// The polling interval for checking whether a step can start. Used when the directory cannot be
/// watched for new files, such as when it does not exist yet.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The signals that ask a container to end.
pub const STOP_SIGNALS: [i32; 4] = [libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGQUIT];

#[derive(Debug, PartialEq, Eq)]
pub enum Gate {
    Open,
    /// A previous step has failed, so this step must not run.
    Failed,
    /// The step received a signal to stop before it could start.
    Stopped,
}

/// Waits until all files that signal the step to start exist. Returns early if the step must not
/// run.
pub fn wait_for_all(files: &[WaitFile], signals: &Signals) -> Result<Gate, String> {
    for file in files {
        let gate = wait_for(file, signals)?;
        if gate != Gate::Open {
            return Ok(gate);
        }
    }
    Ok(Gate::Open)
}

fn wait_for(file: &WaitFile, signals: &Signals) -> Result<Gate, String> {
    let path = Path::new(&file.path);
    let mut watch = None;
    loop {
        if watch.is_none() {
            watch = DirectoryWatch::new(directory_of(path)).ok();
        }
        if let Some(gate) = check_file(file)? {
            return Ok(gate);
        }
        let timeout = watch.is_none().then_some(POLL_INTERVAL);
        sys::wait(&mut [PollEntry::new(signals.fd())], timeout);
        while let Some(signal) = signals.next() {
            match signal {
                _ if STOP_SIGNALS.contains(&signal) => return Ok(Gate::Stopped),
                libc::SIGCHLD => while sys::reap().is_some() {},
                _ => {}
            }
        }
    }
}

/// Returns the directory that contains the file `path`.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn check_file(file: &WaitFile) -> Result<Option<Gate>, String> {
    match std::fs::metadata(&file.path) {
        Ok(found) if !file.with_content || found.len() > 0 => return Ok(Some(Gate::Open)),
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            return Err(format!("waiting for {:?}: {}", file.path, sys::describe_error(&error)));
        }
    }
    let failed = PathBuf::from(format!("{}.err", file.path));
    // A link also counts. Its target may only have existed in the container that created it.
    Ok(failed.symlink_metadata().is_ok().then_some(Gate::Failed))
}
