//! The view of a workspace: a private directory with the inputs and earlier outputs, in which the steps
//! work. Its files come from the agent's pool, which only copies those that differ from an earlier view.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fmt;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{AtFlags, StatxFlags, readlink, statx};
use tenon_blobs::{
    Choice, ChunkId, OpenDirectory, Scan, ScanEntry, Selector, SnapshotIndex, compare_paths,
    hash_file, hides_changes,
};
use tenon_confined::{
    ConfinedDir, SelectedContent, SelectedEntry, SelectedFile, Selection, descriptor_path,
};
use tenon_entrypoint::lent::LentDirectory;
use tenon_views::{Access, Pool, Request, Source};
use tokio_util::sync::CancellationToken;

use super::contents::Contents;
use super::listing::{Change, Entry, Kind, compare, to_nanoseconds};
use super::node::{Sharing, Tree, at};
use super::scan::{
    VIEW_LIMITS, describe, file_clock, hash_scan, refuse_unreadable, scan_directory, with_options,
};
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

/// The reason why the pool has no view, for example because an earlier release has created it.
#[derive(Debug)]
pub struct LostView(String);

impl fmt::Display for LostView {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "its view of the inputs is lost: {}", self.0)
    }
}

impl std::error::Error for LostView {}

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

    /// Provides the visible entries of a workspace, and returns the state of the copies. It differs from
    /// the listed one if somebody has changed the workspace in the meantime.
    pub fn create(
        &self,
        pool: &Pool,
        workspace: &Workspace,
        family: &str,
        allows_overlay: bool,
        cancel: &CancellationToken,
    ) -> io::Result<Vec<Entry>> {
        make_dir(&self.0, 0o700)?;
        let home = ConfinedDir::open(&self.0)?;
        let note = LentDirectory { path: self.files(), open: true, ..LentDirectory::default() };
        home.write(NOTE_FILE, &note.encode(), 0o644)?;
        if workspace.is_lent {
            home.write(LENT_FILE, &[], 0o600)?;
        }
        let real = workspace.open()?.root;
        let top = real.describe(Path::new(""))?;
        let mut entries: Vec<&Entry> = workspace.visible().chain([&top]).collect();
        entries.sort_by(|one, other| compare_paths(one.path(), other.path()));
        let root = readlink(descriptor_path(&real), Vec::new())?.into_bytes();
        let selection = to_selection(OsString::from_vec(root).into(), &entries);
        if entries.iter().any(|entry| entry.is_file() && !entry.is_settled) {
            selection.wait_for_later_time();
        }
        let provided = with_options(cancel, |options| {
            let (source, access) = (Source::Selection(&selection), Access::default());
            let request = Request { family, source, access, allows_overlay, options };
            pool.provide(&request, &self.files())
        })?;
        if user() != 0 {
            self.share_with_owners(&entries)?;
        }
        let changed: HashSet<&PathBuf> = provided.changed_originals().iter().collect();
        let is_copy = |original: &Entry, copy: &Entry| {
            let state = |it: &Entry| (it.kind, it.mode, it.owner(), it.size, it.modified_ns);
            original.is_settled
                && state(original) == state(copy)
                && (changed.is_empty()
                    || original.link_group == 0 && !changed.contains(&copy.path().to_owned()))
        };
        Ok(self.list(pool, workspace, is_copy, cancel)?.0)
    }

    /// Lets the owners of the originals use the copies, which an agent without root cannot give away.
    fn share_with_owners(&self, entries: &[&Entry]) -> io::Result<()> {
        let own = (user(), rustix::process::getegid().as_raw());
        let mut view = Tree::open(&self.files())?;
        for entry in entries.iter().rev().filter(|entry| entry.owner() != own) {
            let path = entry.path();
            let copy =
                if entry.raw_path.is_empty() { view.root.find(path)? } else { view.find(path)? };
            let shared = copy.map(|copy| copy.set_access(entry, Sharing::IntendedOwner));
            shared.transpose().map_err(at(path))?;
        }
        Ok(())
    }

    /// Lists the view, and reads those files for which `is_same` does not confirm the entry that the
    /// workspace has listed. Also returns the files that it has read.
    fn list(
        &self,
        pool: &Pool,
        workspace: &Workspace,
        is_same: impl Fn(&Entry, &Entry) -> bool,
        cancel: &CancellationToken,
    ) -> io::Result<(Vec<Entry>, Scan)> {
        // A view that the pool has lost looks as if the steps had removed everything.
        let lost = |why: String| io::Error::other(LostView(why));
        let provided = pool.open(&self.files()).map_err(|error| lost(error.to_string()))?;
        let provided = provided.ok_or_else(|| lost("the agent no longer knows it".to_owned()))?;
        let identities = Identities { is_overlay: provided.is_overlay(), found: Mutex::default() };
        let begun = file_clock();
        let root = Tree::open(&self.files())?.root;
        let scan = scan_directory(&root, &identities, cancel)?;
        let trusts_times = !hides_changes(&root);
        refuse_unreadable(&scan)?;
        VIEW_LIMITS.check_scan(&scan)?;
        let identities = identities.found.into_inner().unwrap_or_else(PoisonError::into_inner);
        let (mut entries, mut unknown) = (Vec::new(), Vec::new());
        for found in scan.entries.iter().skip(1) {
            let Some(mut entry) = describe(found) else { continue };
            if entry.is_directory() {
                entry.identity = identities.get(&found.path).copied().unwrap_or(0);
            } else if entry.is_file() {
                let known = workspace.find(&found.path).filter(|_| trusts_times);
                let Some(known) = known.filter(|known| is_same(known, &entry)) else {
                    unknown.push(found.clone());
                    continue;
                };
                // Without reading the ACL, the mode and owner can be those for a delegate.
                (entry.mode, entry.uid) = (known.mode, known.uid);
                entry.content.clone_from(&known.content);
                entry.is_settled = found.state.is_settled(begun);
            }
            entries.push(entry);
        }
        let mut read = Scan::from_entries(unknown);
        entries.extend(hash_scan(&mut read, &mut SnapshotIndex::default(), cancel)?);
        entries.sort_by(|one, other| compare_paths(one.path(), other.path()));
        VIEW_LIMITS.check(entries.iter().map(|entry| entry.size))?;
        Ok((entries, read))
    }

    /// Returns the entries whose metadata the agent can read.
    pub fn list_accessible(&self, cancel: &CancellationToken) -> io::Result<Vec<Entry>> {
        let mut view = Tree::open(&self.files())?;
        let scan = scan_directory(&view.root, &|_: &ScanEntry| true, cancel)?;
        VIEW_LIMITS.check_scan(&scan)?;
        let paths = scan.entries.iter().skip(1).map(|found| &found.path).chain(&scan.unreadable);
        let entries = paths.filter_map(|path| view.find(path).ok()??.describe(path).ok());
        Ok(entries.filter(|entry| entry.kind() != Kind::Special).collect())
    }

    /// Returns the changes that the steps have made, and their content. Only reads the files that they
    /// have touched. Fails with [`ErrorKind::PermissionDenied`] if the agent cannot read these.
    pub fn changes(
        &self,
        pool: &Pool,
        workspace: &Workspace,
        cancel: &CancellationToken,
    ) -> io::Result<(Vec<Change>, Contents)> {
        let (entries, read) = self.list(pool, workspace, Entry::is_untouched, cancel)?;
        Ok((self.mark_appends(find_changes(workspace, &entries))?, Contents::of_view(read)))
    }

    /// Like [`View::changes`], for a view whose files were given to the agent's user. `earlier` is
    /// the result of [`View::list_accessible`] with the original owners.
    pub fn changes_of_taken_files(
        &self,
        pool: &Pool,
        workspace: &Workspace,
        earlier: &[Entry],
        cancel: &CancellationToken,
    ) -> io::Result<(Vec<Change>, Contents)> {
        let owners: HashMap<&Path, _> = earlier.iter().map(|it| (it.path(), it.owner())).collect();
        let mut modes = HashMap::new();
        let (mut entries, read) = loop {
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
                break self.list(pool, workspace, Entry::is_untouched, cancel)?;
            }
        };
        for entry in &mut entries {
            let owner = entry.path().ancestors().find_map(|path| owners.get(path)).copied();
            (entry.uid, entry.gid) = owner.unwrap_or((user(), entry.gid));
            entry.mode = modes.get(&entry.raw_path).copied().unwrap_or(entry.mode);
        }
        Ok((self.mark_appends(find_changes(workspace, &entries))?, Contents::of_view(read)))
    }

    fn mark_appends(&self, mut changes: Vec<Change>) -> io::Result<Vec<Change>> {
        let mut view = Tree::open(&self.files())?;
        for change in &mut changes {
            if let (Some(before), Some(after)) = (&change.before, change.file())
                && before.is_file()
                && before.size < after.size
            {
                let name = after.path().file_name().unwrap_or_default();
                let start = hash_file(name, &view.read(after.path())?, before.size)?;
                change.is_append = before.content == start.0;
            }
        }
        Ok(changes)
    }
}

/// Chooses all entries, and notes a number for each directory that tells it from a new one.
struct Identities {
    is_overlay: bool,
    found: Mutex<HashMap<PathBuf, u64>>,
}

impl Selector for Identities {
    type State = ();

    fn enter(&self, directory: &OpenDirectory<'_>, (): &mut ()) -> io::Result<()> {
        let wanted = StatxFlags::BTIME | StatxFlags::INO;
        let Ok(found) = statx(directory.handle, "", AtFlags::EMPTY_PATH, wanted) else {
            return Ok(());
        };
        // The first change in a directory of an overlay gives it a new creation time. Elsewhere, a new
        // directory often gets the inode of a removed one.
        let identity = if self.is_overlay {
            found.stx_ino
        } else if found.stx_mask & StatxFlags::BTIME.bits() != 0 {
            to_nanoseconds((found.stx_btime.tv_sec, found.stx_btime.tv_nsec)) as u64
        } else {
            0
        };
        let mut all = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(directory.path.to_owned(), identity);
        Ok(())
    }

    fn select(&self, _: &ScanEntry, _: &OpenDirectory<'_>, (): &mut ()) -> io::Result<Choice> {
        Ok(Choice::Enter(()))
    }
}

/// Describes sorted entries of the directory `root` for the pool.
fn to_selection(root: PathBuf, entries: &[&Entry]) -> Selection {
    let mut first_names = HashMap::new();
    let mut select = |entry: &Entry| {
        let path = entry.path().to_owned();
        let first_name = (entry.link_group != 0)
            .then(|| first_names.entry(entry.link_group).or_insert_with(|| path.clone()).clone());
        let content = match (entry.kind(), first_name) {
            (Kind::File, Some(first)) if first != path => SelectedContent::HardLink(first),
            (Kind::File, _) => SelectedContent::File(SelectedFile {
                origin: None,
                bytes: entry.size,
                inode: entry.inode,
                changed_ns: entry.changed_ns,
                hash: ChunkId::from_bytes(&entry.content)
                    .filter(|_| entry.is_settled)
                    .map(|it| it.0),
            }),
            (Kind::Link, _) => SelectedContent::Link(as_path(&entry.content).to_owned()),
            (Kind::Directory | Kind::Special, _) => SelectedContent::Directory,
        };
        let mode = if entry.kind() == Kind::Link { 0o777 } else { entry.mode };
        // The time of the root changes with every file beside the inputs.
        let modified_ns = if entry.raw_path.is_empty() { 0 } else { entry.modified_ns };
        SelectedEntry { path, mode, modified_ns, owner: Some(entry.owner()), content }
    };
    Selection { root, entries: entries.iter().map(|entry| select(entry)).collect() }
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
