//! Checks whether the changes of a task can be applied to a workspace without losing anything.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use rustix::fs::OFlags;
use tenon_blobs::{ChunkId, compare_paths};
use tokio_util::sync::CancellationToken;

use super::listing::{Change, Entry, Kind, has_same_content};
use super::outputs::open_locked;
use super::patterns::Selection;
use super::source::Source;
use super::workspace::Workspace;
use crate::directories::make_dir;

/// The name of the directory of the agent with the files for [`lock_workspaces`].
const LOCKS_DIR: &str = "workspace-locks";

/// The paths that prevent the changes of a task from being applied.
#[derive(Debug, Default)]
pub struct Obstacles {
    /// The paths that somebody else has changed too since the task started.
    pub changed: Vec<PathBuf>,
    /// The paths that the task could not see, and that its changes would replace or remove.
    pub unseen: Vec<PathBuf>,
}

/// The error for [`Obstacles::changed`], with its message.
#[derive(Debug)]
pub struct Conflict(pub String);

impl fmt::Display for Conflict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Conflict {}

/// Keeps other attempts from applying changes to these workspaces until the result is dropped.
/// All workspaces share 256 lock files, which are locked in ascending order to prevent deadlocks.
pub fn lock_workspaces<'a>(
    data_dir: &Path,
    workspaces: impl Iterator<Item = &'a Workspace>,
) -> io::Result<Vec<File>> {
    let numbers: BTreeSet<u8> = workspaces.map(|each| ChunkId::of(&each.base).0[0]).collect();
    let dir = data_dir.join(LOCKS_DIR);
    let lock = |number: u8| {
        make_dir(&dir, 0o700)?;
        open_locked(&dir.join(number.to_string()), OFlags::RDWR | OFlags::CREATE)
    };
    numbers.into_iter().map(lock).collect()
}

/// Compares the changes with the real workspace. `is_resumed` says whether some of them may have
/// been applied before a restart of the agent.
pub fn find_obstacles(
    workspace: &Workspace,
    source: &Source,
    selection: &Selection<'_>,
    changes: &[Change],
    is_resumed: bool,
    cancel: &CancellationToken,
) -> io::Result<Obstacles> {
    let is_seen = |path: &Path| {
        let position = changes.binary_search_by(|change| compare_paths(change.path(), path));
        position.is_ok() || workspace.find(path).is_some()
    };
    let (mut finder, mut obstacles) = (source.open(workspace)?, Obstacles::default());
    let (mut created, mut searched) = (HashSet::new(), None);
    // A change of attributes can also be applied to other content.
    for change in changes.iter().filter(|change| !change.keeps_content() || change.is_recreated) {
        let (path, before, after) = (change.path(), change.before.as_ref(), change.after.as_ref());
        let leaves_directory = after.is_some_and(Entry::is_directory);
        if leaves_directory {
            created.insert(path);
        }
        let current = match finder.find(path, &[before, after]) {
            // An inaccessible path is reported when the changes are applied.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
            found => found?.filter(|current| current.kind() != Kind::Special),
        };
        // If two tasks append the same text, the file must get it twice.
        let is_done =
            has_same_content(current.as_ref(), after) && (is_resumed || !change.is_append);
        if !is_done && !has_same_content(current.as_ref(), before) {
            let is_unseen = before.is_none() && !selection.includes_file(path)?;
            let paths = if is_unseen { &mut obstacles.unseen } else { &mut obstacles.changed };
            paths.push(path.to_owned());
        } else if current.as_ref().is_some_and(Entry::is_directory) {
            let is_searched = searched.is_some_and(|parent: &Path| path.starts_with(parent));
            if (!leaves_directory || change.is_recreated) && !is_searched {
                let below = finder.list_below(path, cancel)?.into_iter();
                obstacles.unseen.extend(below.filter(|path| !is_seen(path)));
                searched = Some(path);
            }
        } else if after.is_some()
            && !path.parent().is_some_and(|parent| created.contains(parent))
            && !finder.has_parent_of(path)?
        {
            obstacles.changed.push(path.to_owned());
        }
    }
    Ok(obstacles)
}
