//! Records the outputs of a task that runs with all files, so that its next view contains them.
//!
//! Without a view, only their times tell the outputs from other files. Files that somebody else
//! writes in the meantime are therefore recorded too, which can only cause cache misses.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use prost::Message as _;
use tenon_confined::{ConfinedDir, Visit, Visitor, WalkEntry};
use tokio_util::sync::CancellationToken;

use super::outputs::{MAX_LIST_BYTES, OutputList};
use super::scan::{INPUT_LIMITS, WALK_LIMITS, check_cancelled};
use super::state::State;
use super::workspace::Workspace;
use crate::directories::make_dir;

/// The name of the file with the [`State`] of such an attempt. Its time is the start of the steps.
const STATE_FILE: &str = "full-run";

/// Notes that the steps are about to start. `dir` is the directory for the inputs of the attempt.
pub fn begin(dir: &Path, task: &str, workspaces: &[Workspace]) -> io::Result<()> {
    let lasting = workspaces.iter().filter(|workspace| workspace.outlives_runs);
    let workspaces: Vec<Workspace> = lasting.cloned().collect();
    if workspaces.is_empty() {
        return Ok(());
    }
    let state = State { workspaces, task: task.to_owned(), ..State::default() };
    make_dir(dir, 0o700)?;
    ConfinedDir::open(dir)?.write(STATE_FILE, &state.encode_to_vec(), 0o600)
}

/// Records the files that were written since [`begin`]. Does nothing for other attempts.
pub fn record_outputs(dir: &Path, data_dir: &Path, cancel: &CancellationToken) -> io::Result<()> {
    let read = |dir: ConfinedDir| -> io::Result<_> {
        Ok((dir.metadata(STATE_FILE)?.modified()?, dir.read(STATE_FILE, u64::MAX)?))
    };
    let (start, bytes) = match ConfinedDir::open(dir).and_then(read) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    let state = State::decode(&bytes[..]).map_err(io::Error::other)?;
    for workspace in &state.workspaces {
        let mut search = Search { start, cancel, found: Vec::new(), path_bytes: 0 };
        workspace.open()?.root.directory()?.walk(WALK_LIMITS, &mut search)?;
        let paths: Vec<&Path> = search.found.iter().map(PathBuf::as_path).collect();
        OutputList::new(data_dir, &state.task, workspace).add(&paths)?;
    }
    Ok(())
}

/// Finds the files and links that were created or modified since a time.
struct Search<'a> {
    start: SystemTime,
    cancel: &'a CancellationToken,
    found: Vec<PathBuf>,
    path_bytes: usize,
}

impl Visitor for Search<'_> {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        check_cancelled(self.cancel)?;
        // A part of a repository would confuse Git in the view.
        if entry.name == ".git" {
            return Ok(Visit::Skip);
        }
        // The time of the last status change is useless, because lending a directory changes it.
        let times = [entry.metadata.modified(), entry.metadata.created()];
        if !entry.metadata.is_dir() && times.iter().flatten().any(|time| *time >= self.start) {
            self.path_bytes += entry.path.as_os_str().len();
            if self.found.len() >= INPUT_LIMITS.entries || self.path_bytes > MAX_LIST_BYTES {
                return Err(io::Error::other("the task has written too many files"));
            }
            self.found.push(entry.path.to_owned());
        }
        Ok(Visit::Enter)
    }

    fn unreadable(&mut self, _path: &Path, _error: io::Error) -> io::Result<()> {
        Ok(())
    }
}
