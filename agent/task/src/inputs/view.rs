//! The view of a workspace: a private directory with copies of the inputs and earlier outputs, in
//! which the steps work.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, mkdirat};
use tenon_blobs::ChunkId;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::lent::LentDirectory;
use tokio_util::sync::CancellationToken;

use super::listing::{Change, Entry, Kind, compare};
use super::node::{Node, Sharing, Tree, at};
use super::scan::{Scan, check_cancelled, hash_files};
use super::workspace::{Workspace, as_path};
use crate::directories::{make_dir, user};

/// The name of the directory that containers mount.
const FILES_DIR: &str = "files";
/// The name of the file that describes the view for the helper commands `lend` and `take-back`.
const NOTE_FILE: &str = "note";
/// The name of the file that exists if steps of all users must be able to write to the view.
const LENT_FILE: &str = "lent";
/// The name of the file that exists once these steps have got their permissions.
const OPEN_FILE: &str = "open";

/// The location of a view in the directory of an attempt.
#[derive(Clone)]
pub struct View(PathBuf);

impl View {
    /// Returns the view of the workspace with this index. `dir` is the directory for the inputs of
    /// the attempt.
    pub fn new(dir: &Path, index: usize) -> View {
        View(dir.join(format!("view-{index}")))
    }

    /// Returns the view that contains a path, if it stands for a directory that is lent to the steps.
    /// `data_dir` is the directory of the agent.
    pub fn find_lent(data_dir: &Path, path: &Path) -> Option<View> {
        let names: Vec<_> = path.strip_prefix(data_dir).ok()?.iter().take(5).collect();
        let [attempts, _, inputs, _, files] = names[..] else { return None };
        if attempts != "pods" || inputs != super::INPUTS_DIR || files != FILES_DIR {
            return None;
        }
        let view = View(data_dir.iter().chain(names[..4].iter().copied()).collect());
        ConfinedDir::open(&view.0).ok()?.metadata(LENT_FILE).is_ok().then_some(view)
    }

    /// Returns true for the first call on this view, after which the caller must lend it.
    pub fn begin_lending(&self) -> bool {
        ConfinedDir::open(&self.0).and_then(|dir| dir.create_new(OPEN_FILE, 0o600)).is_ok()
    }

    pub fn files(&self) -> PathBuf {
        self.0.join(FILES_DIR)
    }

    pub fn note(&self) -> PathBuf {
        self.0.join(NOTE_FILE)
    }

    /// Copies the visible entries of a workspace, and returns the state of the copies. It differs from
    /// the listed one if somebody has changed the workspace in the meantime.
    pub fn create(
        &self,
        workspace: &Workspace,
        cancel: &CancellationToken,
    ) -> io::Result<Vec<Entry>> {
        make_dir(&self.files(), 0o700)?;
        let home = ConfinedDir::open(&self.0)?;
        let note = LentDirectory { path: self.files(), open: true, ..LentDirectory::default() };
        home.write(NOTE_FILE, &note.encode(), 0o644)?;
        if workspace.is_lent {
            home.write(LENT_FILE, &[], 0o600)?;
        }
        let (mut real, mut view) = (workspace.open()?, Tree::open(&self.files())?);
        for entry in workspace.visible() {
            check_cancelled(cancel)?;
            copy_entry(entry, &mut real, &mut view).map_err(at(entry.path()))?;
        }
        // Directories can be read-only, and their times change while they are filled.
        for entry in workspace.visible().rev().filter(|entry| entry.is_directory()) {
            let (parent, name) = view.parent_of(entry.path())?.ok_or(ErrorKind::NotFound)?;
            let directory = parent.child(name)?.ok_or(ErrorKind::NotFound)?;
            directory.set_access(entry, Sharing::IntendedOwner)?;
            parent.set_time_of(name, entry.modified_ns)?;
        }
        view.root.set_access(&real.root.describe(Path::new(""))?, Sharing::IntendedOwner)?;
        self.list(cancel)
    }

    fn list(&self, cancel: &CancellationToken) -> io::Result<Vec<Entry>> {
        let mut view = Tree::open(&self.files())?;
        let entries = Scan::view(cancel).run(&view.root)?;
        hash_files(&mut view, entries, cancel)
    }

    /// Returns the entries whose metadata the agent can read.
    pub fn list_accessible(&self, cancel: &CancellationToken) -> io::Result<Vec<Entry>> {
        Scan::view(cancel).skip_closed_directories().run(&Tree::open(&self.files())?.root)
    }

    /// Returns the changes that the steps have made. Fails with [`ErrorKind::PermissionDenied`] if
    /// they have left files that the agent cannot read.
    pub fn changes(
        &self,
        workspace: &Workspace,
        cancel: &CancellationToken,
    ) -> io::Result<Vec<Change>> {
        self.mark_appends(find_changes(workspace, &self.list(cancel)?))
    }

    /// Like [`View::changes`], for a view whose files were given to the agent's user. `earlier` is
    /// the result of [`View::list_accessible`] with the original owners.
    pub fn changes_of_taken_files(
        &self,
        workspace: &Workspace,
        earlier: &[Entry],
        cancel: &CancellationToken,
    ) -> io::Result<Vec<Change>> {
        let owners: HashMap<&Path, _> = earlier.iter().map(|it| (it.path(), it.owner())).collect();
        let mut modes = HashMap::new();
        let mut entries = loop {
            let known = modes.len();
            let mut view = Tree::open(&self.files())?;
            for entry in self.list_accessible(cancel)? {
                let needed = if entry.is_directory() { 0o500 } else { 0o400 };
                if entry.kind() != Kind::Link && entry.mode & needed != needed {
                    let node = view.find(entry.path())?.ok_or(ErrorKind::NotFound)?;
                    node.set_mode(node.metadata.mode() | needed).map_err(at(entry.path()))?;
                    modes.insert(entry.raw_path, entry.mode);
                }
            }
            if modes.len() == known {
                break self.list(cancel)?;
            }
        };
        for entry in &mut entries {
            let owner = entry.path().ancestors().find_map(|path| owners.get(path)).copied();
            (entry.uid, entry.gid) = owner.unwrap_or((user(), entry.gid));
            entry.mode = modes.get(&entry.raw_path).copied().unwrap_or(entry.mode);
        }
        self.mark_appends(find_changes(workspace, &entries))
    }

    fn mark_appends(&self, mut changes: Vec<Change>) -> io::Result<Vec<Change>> {
        let mut view = Tree::open(&self.files())?;
        for change in &mut changes {
            if let (Some(before), Some(after)) = (&change.before, change.file())
                && before.is_file()
                && before.size < after.size
            {
                let start = ChunkId::of_stream(view.read(after.path())?.take(before.size))?;
                change.is_append = before.content == start.0;
            }
        }
        Ok(changes)
    }
}

fn find_changes(workspace: &Workspace, entries: &[Entry]) -> Vec<Change> {
    let mut changes = compare(workspace.visible(), entries, |path| workspace.is_output(path));
    // The container engine creates an empty file or directory for each missing mount point.
    changes.retain(|change| {
        let is_empty = |entry: &Entry| match entry.kind() {
            Kind::Directory => !entries.iter().any(|it| it.path().parent() == Some(entry.path())),
            kind => kind == Kind::File && entry.size == 0,
        };
        let is_mount_point = workspace.mount_points.iter().any(|it| as_path(it) == change.path());
        match (&change.before, &change.after) {
            (None, Some(after)) => !(is_mount_point && is_empty(after)),
            // Removing the real mount point would detach the mounts of other tasks.
            (Some(before), None) => !(is_mount_point && before.is_directory()),
            _ => true,
        }
    });
    changes
}

/// Copies one input to the view, unless it no longer exists.
fn copy_entry(entry: &Entry, real: &mut Tree, view: &mut Tree) -> io::Result<()> {
    let (parent, name) = view.parent_of(entry.path())?.ok_or(ErrorKind::NotFound)?;
    if entry.is_directory() {
        return Ok(mkdirat(parent, name, Mode::RWXU)?);
    }
    let found = real.find(entry.path())?;
    let is_copyable = |node: &Node| node.metadata.is_file() || node.metadata.is_symlink();
    let Some(node) = found.filter(is_copyable) else { return Ok(()) };
    parent.create(name, &node.describe(entry.path())?, Sharing::IntendedOwner, || node.read())
}
