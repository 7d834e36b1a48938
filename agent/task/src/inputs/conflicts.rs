//! Checks whether the changes of a task can be applied to a workspace without losing anything.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use rustix::fs::OFlags;
use tenon_blobs::ChunkId;
use tokio_util::sync::CancellationToken;

use super::apply::read_state;
use super::listing::{Change, Entry, Kind, has_same_content};
use super::node::Node;
use super::outputs::open_locked;
use super::patterns::Selection;
use super::scan::{Scan, may_be_mount_point};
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
    selection: &Selection<'_>,
    changes: &[Change],
    is_resumed: bool,
    cancel: &CancellationToken,
) -> io::Result<Obstacles> {
    let seen = workspace.visible().map(Entry::path).chain(changes.iter().map(Change::path));
    let seen: HashSet<&Path> = seen.collect();
    let (mut tree, mut obstacles) = (workspace.open()?, Obstacles::default());
    let (mut created, mut searched) = (HashSet::new(), None);
    // A change of attributes can also be applied to other content.
    for change in changes.iter().filter(|change| !change.keeps_content() || change.is_recreated) {
        let (path, before, after) = (change.path(), change.before.as_ref(), change.after.as_ref());
        let leaves_directory = after.is_some_and(Entry::is_directory);
        if leaves_directory {
            created.insert(path);
        }
        // An inaccessible path is reported when the changes are applied.
        let Ok(node) = tree.find(path) else { continue };
        let current = node.as_ref().map(|node| read_state(node, path, &[before, after]));
        let current = current.transpose()?.filter(|current| current.kind() != Kind::Special);
        // If two tasks append the same text, the file must get it twice.
        let is_done =
            has_same_content(current.as_ref(), after) && (is_resumed || !change.is_append);
        if !is_done && !has_same_content(current.as_ref(), before) {
            let is_unseen = before.is_none() && !selection.includes_file(path)?;
            let paths = if is_unseen { &mut obstacles.unseen } else { &mut obstacles.changed };
            paths.push(path.to_owned());
        } else if let Some(directory) = node.filter(|node| node.metadata.is_dir()) {
            let is_searched = searched.is_some_and(|parent: &Path| path.starts_with(parent));
            if (!leaves_directory || change.is_recreated) && !is_searched {
                obstacles.unseen.extend(find_unseen(&directory, path, &seen, cancel)?);
                searched = Some(path);
            }
        } else if after.is_some()
            && !path.parent().is_some_and(|parent| created.contains(parent))
            && tree.parent_of(path)?.is_none()
        {
            obstacles.changed.push(path.to_owned());
        }
    }
    Ok(obstacles)
}

/// Returns the paths below a directory of the workspace that are not in `seen`.
fn find_unseen(
    directory: &Node,
    path: &Path,
    seen: &HashSet<&Path>,
    cancel: &CancellationToken,
) -> io::Result<Vec<PathBuf>> {
    let entries = Scan::view(cancel).skip_closed_directories().run(directory)?;
    let entries = entries.iter().filter(|entry| !may_be_mount_point(entry));
    let paths = entries.map(|entry| path.join(entry.path()));
    Ok(paths.filter(|path| !seen.contains(path.as_path())).collect())
}
