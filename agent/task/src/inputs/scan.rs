//! Lists the inputs in a workspace, or all entries of a view.

use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use tenon_confined::{Visit, Visitor, WalkEntry, WalkLimits};
use tenon_journal::output::format_size;
use tokio_util::sync::CancellationToken;

use super::apply::TEMPORARY_PREFIX;
use super::listing::{Entry, Kind};
use super::node::{Node, Tree, at};
use super::patterns::{Decision, Selection};

/// The entries include those that are not inputs, because a search must list them.
pub const WALK_LIMITS: WalkLimits = WalkLimits { depth: 128, entries: 5_000_000 };
/// The maximum total length of the paths and link targets in one scan, in bytes.
const MAX_PATH_BYTES: usize = 64 << 20;
/// The permissions of the directories that the agent creates to mount cached directories. Whether
/// they exist depends on other tasks, so empty directories with these permissions are not inputs.
const MOUNT_POINT_MODE: u32 = 0o777;

/// The number and the total size of the entries that a scan accepts.
#[derive(Clone, Copy)]
pub struct Limits {
    pub entries: usize,
    pub bytes: u64,
}

impl Limits {
    pub fn check(self, entries: usize, bytes: u64) -> io::Result<()> {
        if entries <= self.entries && bytes <= self.bytes {
            return Ok(());
        }
        let (entries, size) = (self.entries, format_size(self.bytes));
        Err(io::Error::other(format!("the limit of {entries} files and {size} is exceeded")))
    }
}

/// The limits for the inputs and earlier outputs in one workspace.
pub const INPUT_LIMITS: Limits = Limits { entries: 200_000, bytes: 10_000_000_000 };
/// The limits for the view of one workspace after the steps.
pub const VIEW_LIMITS: Limits = Limits { entries: 1_000_000, bytes: 100_000_000_000 };

/// One pass over a directory tree. It does not read the content of files.
pub struct Scan<'a> {
    selection: Option<&'a Selection<'a>>,
    /// Whether each pattern of the task has matched a path.
    matched: &'a mut [bool],
    limits: Limits,
    cancel: &'a CancellationToken,
    /// Whether directories that the agent cannot read count as empty.
    skips_closed: bool,
    entries: Vec<Entry>,
    bytes: u64,
    path_bytes: usize,
    /// The directories that contain the current entry, starting with the outermost one.
    parents: Vec<Parent>,
}

struct Parent {
    decision: Decision,
    /// The position in [`Scan::entries`].
    index: usize,
    is_kept_if_empty: bool,
}

impl<'a> Scan<'a> {
    /// Creates a scan of the inputs in a workspace.
    pub fn inputs(
        selection: &'a Selection<'a>,
        matched: &'a mut [bool],
        cancel: &'a CancellationToken,
    ) -> Scan<'a> {
        Scan { selection: Some(selection), matched, limits: INPUT_LIMITS, ..Scan::view(cancel) }
    }

    /// Creates a scan of all entries of a view.
    pub fn view(cancel: &'a CancellationToken) -> Scan<'a> {
        Scan {
            selection: None,
            matched: &mut [],
            limits: VIEW_LIMITS,
            cancel,
            skips_closed: false,
            entries: Vec::new(),
            bytes: 0,
            path_bytes: 0,
            parents: Vec::new(),
        }
    }

    pub fn skip_closed_directories(self) -> Scan<'a> {
        Scan { skips_closed: true, ..self }
    }

    /// Returns the entries, sorted by their paths. A directory comes before its content.
    pub fn run(mut self, root: &Node) -> io::Result<Vec<Entry>> {
        root.directory()?.walk(WALK_LIMITS, &mut self)?;
        Ok(self.entries)
    }

    fn add(&mut self, entry: Entry) -> io::Result<()> {
        self.bytes = self.bytes.saturating_add(entry.size);
        self.limits.check(self.entries.len() + 1, self.bytes)?;
        self.path_bytes += entry.raw_path.len() + entry.content.len();
        if self.path_bytes > MAX_PATH_BYTES {
            let message = format!("the limit of {} MiB of paths is exceeded", MAX_PATH_BYTES >> 20);
            return Err(io::Error::other(message));
        }
        if entry.kind() != Kind::Special {
            self.entries.push(entry);
        }
        Ok(())
    }
}

impl Visitor for Scan<'_> {
    fn enter(&mut self, found: &WalkEntry<'_>) -> io::Result<Visit> {
        check_cancelled(self.cancel)?;
        let path = found.path;
        let mut decision =
            self.parents.last().map_or(Decision::default(), |parent| parent.decision);
        let mut is_included = true;
        if let Some(selection) = self.selection {
            selection.check_cost()?;
            decision = selection.decide(path, decision, self.matched);
            is_included = selection.includes(path, decision);
            let is_needed = is_included
                || found.metadata.is_dir() && selection.may_include_below(path, decision);
            if !is_needed || found.name.as_bytes().starts_with(TEMPORARY_PREFIX.as_bytes()) {
                return Ok(Visit::Skip);
            }
        }
        // Another task can have removed or replaced the entry.
        let node = Node::if_found(found.open()).map_err(at(path))?;
        let Some(node) = node.filter(|node| node.metadata.is_dir() == found.metadata.is_dir())
        else {
            return Ok(Visit::Skip);
        };
        let mut entry = node.describe(path).map_err(at(path))?;
        if !entry.is_directory() {
            return self.add(entry).map(|()| Visit::Skip);
        }
        if self.selection.is_some_and(|selection| selection.is_covered(path)) {
            // The steps see the permissions of the other volume instead.
            entry.mode = MOUNT_POINT_MODE;
            return self.add(entry).map(|()| Visit::Skip);
        }
        let is_incidental = may_be_mount_point(&entry)
            && self.selection.is_some_and(|selection| !selection.is_required(path));
        let is_kept_if_empty = is_included && !is_incidental;
        self.parents.push(Parent { decision, index: self.entries.len(), is_kept_if_empty });
        self.add(entry).map(|()| Visit::Enter)
    }

    fn leave(&mut self, _directory: &WalkEntry<'_>) -> io::Result<()> {
        if let Some(Parent { index, is_kept_if_empty: false, .. }) = self.parents.pop()
            && self.entries.len() == index + 1
        {
            self.entries.pop();
        }
        Ok(())
    }

    fn unreadable(&mut self, path: &Path, error: io::Error) -> io::Result<()> {
        let is_skipped = self.skips_closed && error.kind() == ErrorKind::PermissionDenied;
        if is_skipped { Ok(()) } else { Err(at(path)(error)) }
    }
}

/// Returns whether an entry can be a directory that the agent has created to mount a cache.
pub fn may_be_mount_point(entry: &Entry) -> bool {
    entry.is_directory() && entry.mode & MOUNT_POINT_MODE == MOUNT_POINT_MODE
}

/// Adds the missing hashes of files to the result of a scan. Leaves out files that no longer exist.
pub fn hash_files(
    tree: &mut Tree,
    entries: Vec<Entry>,
    cancel: &CancellationToken,
) -> io::Result<Vec<Entry>> {
    let mut hashed = Vec::with_capacity(entries.len());
    for mut entry in entries {
        if entry.is_file() && entry.content.is_empty() {
            check_cancelled(cancel)?;
            let Some(node) = tree.find(entry.path()).map_err(at(entry.path()))? else { continue };
            entry.content = node.hash().map_err(at(entry.path()))?;
        }
        hashed.push(entry);
    }
    Ok(hashed)
}

pub fn check_cancelled(cancel: &CancellationToken) -> io::Result<()> {
    if cancel.is_cancelled() { Err(io::Error::other("the task was stopped")) } else { Ok(()) }
}
