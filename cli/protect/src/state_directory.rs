//! Refuses a state directory whose content comes from a Git repository.
//!
//! Tenon trusts this directory: it follows its links, and runs the programs in it.

use std::path::Path;

use tenon_input::{ResolvedPath, find_root};
use tenon_process::exit::{Exit, Failure};
use tenon_reporter::pretty::escape_controls;
use tenon_worktree::IgnoreRules;

use crate::codes;

/// The files with which users keep an empty directory in a repository.
const PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];

/// Fails if the state directory is in a project, and Git tracks one of its entries.
pub fn reject_committed_state(state_dir: &Path) -> Result<(), Failure> {
    let state_dir = ResolvedPath::pinned(state_dir).real;
    if find_root(&state_dir).is_none() {
        return Ok(());
    }
    let mut rules = IgnoreRules::default();
    let entries = state_dir.read_dir().into_iter().flatten().flatten();
    let tracked = entries
        .filter(|entry| !PLACEHOLDERS.iter().any(|name| entry.file_name() == *name))
        .find(|entry| rules.is_tracked(&entry.path()));
    let Some(entry) = tracked else { return Ok(()) };
    let message = format!(
        "{} is in the state directory, but Git tracks it or its index cannot be read, so a commit \
         could control this machine",
        escape_controls(&entry.path().to_string_lossy())
    );
    Err(Failure::new(Exit::Usage, message).code(codes::PROJECT_STATE).hint(
        "select a directory outside the project with --state-dir; if you added these files yourself, \
         remove them from Git with `git rm -r --cached`",
    ))
}
