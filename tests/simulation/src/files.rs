//! The files of simulated claims, their snapshots, and the ways in which tasks use them.
//!
//! Each attempt that writes creates a file of its own, which shows where its changes have arrived.
//! Some tasks also change a file that other tasks change too.

use std::collections::BTreeMap;
use std::fmt;

use tenon_engine::AttemptId;

use crate::trace::hash_of;

/// The annotation that tells agents and the oracle how a task uses its claims, as in `w=read v=write`.
pub const ACCESSES: &str = "simulation/accesses";
/// The ID of the snapshot with which some claims of runs are created.
pub const UPLOAD: &str = "upload";

const SOURCE: FilePath = FilePath::Common("source");

/// The path of a file in a claim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FilePath {
    /// A file that several tasks can change.
    Common(&'static str),
    /// The file that only this attempt writes.
    Own(AttemptId),
}

impl fmt::Display for FilePath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FilePath::Common(name) => formatter.write_str(name),
            FilePath::Own(attempt) => write!(formatter, "{attempt}"),
        }
    }
}

/// The content of each file in a directory.
pub type Files = BTreeMap<FilePath, u64>;
/// The new content of each changed file, or `None` if the file was removed.
pub type Changes = BTreeMap<FilePath, Option<u64>>;

/// Returns the files of the snapshot [`UPLOAD`].
pub fn uploaded_files() -> Files {
    Files::from([(SOURCE, 1), (FilePath::Common("readme"), 1)])
}

/// Returns the changes that turn `before` into `after`.
pub fn find_changes(before: &Files, after: &Files) -> Changes {
    let paths = before.keys().chain(after.keys());
    let changed = paths.filter(|path| before.get(path) != after.get(path));
    changed.map(|path| (path.clone(), after.get(path).copied())).collect()
}

/// Writes and removes files.
pub fn apply_changes(files: &mut Files, changes: Changes) {
    for (path, content) in changes {
        match content {
            Some(content) => files.insert(path, content),
            None => files.remove(&path),
        };
    }
}

/// The snapshot store. A whole snapshot consists of the changes to an empty directory.
pub struct SnapshotStore(BTreeMap<String, Changes>);

impl SnapshotStore {
    /// Creates a store that contains [`UPLOAD`].
    pub fn new() -> SnapshotStore {
        let upload = find_changes(&Files::new(), &uploaded_files());
        SnapshotStore([(UPLOAD.to_owned(), upload)].into())
    }

    /// Stores the changes from `before` to `after`, and returns their ID.
    pub fn save(&mut self, before: &Files, after: &Files) -> String {
        let changes = find_changes(before, after);
        let id = format!("{:016x}", hash_of(&changes));
        self.0.insert(id.clone(), changes);
        id
    }

    /// Returns the changes in a layer, or `None` if the ID is unknown.
    pub fn layer(&self, id: &str) -> Option<&Changes> {
        self.0.get(id)
    }

    /// Returns the files of a snapshot, or `None` if the ID is unknown.
    pub fn restore(&self, id: &str) -> Option<Files> {
        let mut files = Files::new();
        apply_changes(&mut files, self.0.get(id)?.clone());
        Some(files)
    }
}

/// The way in which a task uses a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Declares the workspace as read-only.
    Read,
    /// Asks for a clean copy, and therefore never changes the claim.
    CleanCopy,
    /// Only writes the attempt's own file. All following variants write this file too.
    Write,
    /// Writes a file that has the same content in all tasks.
    WriteLock,
    /// Writes a file that has a different content in each attempt.
    WriteReport,
    /// Gives the uploaded source file a new content, which is the same in all tasks.
    FormatSource,
    /// Gives the source file its uploaded content.
    ResetSource,
    /// Removes the source file.
    RemoveSource,
}

impl Access {
    /// All variants, each with its name in [`ACCESSES`] and its relative frequency.
    pub const ALL: [(Access, &'static str, usize); 8] = [
        (Access::Read, "read", 5),
        (Access::CleanCopy, "clean-copy", 1),
        (Access::Write, "write", 1),
        (Access::WriteLock, "write-lock", 3),
        (Access::WriteReport, "write-report", 6),
        (Access::FormatSource, "format-source", 1),
        (Access::ResetSource, "reset-source", 1),
        (Access::RemoveSource, "remove-source", 1),
    ];

    /// Returns whether the task can change the claim.
    pub fn writes(self) -> bool {
        !matches!(self, Access::Read | Access::CleanCopy)
    }

    /// Changes the files in the way that a step of this attempt does.
    pub fn apply(self, attempt: &AttemptId, files: &mut Files) {
        match self {
            Access::Read | Access::CleanCopy => return,
            Access::Write => None,
            Access::WriteLock => files.insert(FilePath::Common("lock"), 1),
            Access::WriteReport => files.insert(FilePath::Common("report"), hash_of(attempt)),
            Access::FormatSource => files.insert(SOURCE, 2),
            Access::ResetSource => files.insert(SOURCE, 1),
            Access::RemoveSource => files.remove(&SOURCE),
        };
        files.insert(FilePath::Own(attempt.clone()), 1);
    }
}

/// Parses the annotation [`ACCESSES`]. The keys are the results of [`short_name`].
pub fn parse_accesses(annotation: &str) -> BTreeMap<String, Access> {
    let parse = |entry: &str| {
        let (claim, wanted) = entry.split_once('=')?;
        let (access, ..) = Access::ALL.iter().find(|(_, name, _)| *name == wanted)?;
        Some((claim.to_owned(), *access))
    };
    annotation.split(' ').filter_map(parse).collect()
}

/// Returns the name of a claim without the digest that the claim of a template ends with.
pub fn short_name(claim: &str) -> &str {
    match claim.rsplit_once('-') {
        Some((template, digest)) if digest.len() == 10 => template,
        _ => claim,
    }
}
