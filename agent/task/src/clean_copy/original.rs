//! Selects the clean files of a workspace, and asks the pool for a view of them.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_blobs::{Error, FileState, Options, SnapshotIndex};
use tenon_confined::{ConfinedDir, SelectedContent, SelectedFile, Selection};
use tenon_views::{Access, Pool, Request, Source};
use tenon_worktree::{CleanFiles, CopyLimits, Scope};

use crate::directories::make_dir;
use crate::views::load_index_of_claim;

/// The number of snapshots whose warnings are kept.
const MAX_KNOWN_VERSIONS: usize = 256;
const SECOND_NS: i64 = 1_000_000_000;

type Warnings = BTreeSet<&'static str>;

/// The warnings about recent snapshots by their versions, for the attempts that find a finished tree.
static KNOWN_WARNINGS: Mutex<VecDeque<(String, Warnings)>> = Mutex::new(VecDeque::new());

/// The directory from which a clean copy is made.
pub struct Original {
    /// The real path of the volume.
    pub root: PathBuf,
    pub sub_path: PathBuf,
    /// Whether the user of a local run has bound the volume. Its repository may then be outside.
    pub is_user_directory: bool,
    /// The snapshot that the volume contains, if no task can change it.
    pub snapshot: Option<String>,
    pub data_dir: PathBuf,
    pub limits: CopyLimits,
}

/// The view that an attempt wants.
pub struct CopyRequest {
    pub pool: Pool,
    pub family: String,
    pub access: Access,
    pub allows_overlay: bool,
    pub options: Options,
    pub target: PathBuf,
}

impl Original {
    /// Creates the view, and returns its known differences from a fresh clone.
    pub fn provide(&self, copy: &CopyRequest) -> io::Result<Warnings> {
        make_dir(copy.target.parent().unwrap_or(&copy.target), 0o755)?;
        let Some(snapshot) = &self.snapshot else {
            let CleanFiles { selection, warnings } = self.select(&copy.options)?;
            return copy.provide(Source::Selection(&selection)).map(|()| warnings);
        };
        // Another release can select other files.
        let version =
            format!("{} {snapshot} {}", env!("CARGO_PKG_VERSION"), self.sub_path.display());
        let select_and_record = || -> io::Result<CleanFiles> {
            let files = self.select(&copy.options)?;
            let mut known = known_warnings();
            known.push_front((version.clone(), files.warnings.clone()));
            known.truncate(MAX_KNOWN_VERSIONS);
            Ok(files)
        };
        let select = &|| select_and_record().map(|files| files.selection);
        copy.provide(Source::Named { version: &version, select })?;
        let known = known_warnings().iter().find(|(known, _)| *known == version).cloned();
        known.map_or_else(|| Ok(select_and_record()?.warnings), |(_, warnings)| Ok(warnings))
    }

    fn select(&self, options: &Options) -> io::Result<CleanFiles> {
        let Original { root, data_dir, .. } = self;
        let found = ConfinedDir::open_without_links(root).and_then(|top| top.find(&self.sub_path));
        let source: &PathBuf = &match found {
            // No task has written to this claim or subdirectory yet.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let selection = Selection { root: data_dir.clone(), entries: Vec::new() };
                return Ok(CleanFiles { selection, ..CleanFiles::default() });
            }
            found => root.iter().chain(&found?.path).collect(),
        };
        let scope =
            if self.is_user_directory { Scope::Machine } else { Scope::Directory(root.clone()) };
        // Tenon's state directory, which contains the agent's, can be inside the project.
        let own = data_dir.ancestors().take(2).filter_map(|path| path.strip_prefix(source).ok());
        let own: Vec<&Path> = own.collect();
        let is_cancelled = &|| options.cancel.load(Ordering::Relaxed);
        let mut files = CleanFiles::select(source, &scope, self.limits, &own, is_cancelled)?;
        if let Some(index) = load_index_of_claim(data_dir, root) {
            add_hashes(&mut files.selection, root, &index);
        }
        Ok(files)
    }
}

impl CopyRequest {
    fn provide(&self, source: Source<'_>) -> io::Result<()> {
        let CopyRequest { family, options, .. } = self;
        let request = Request {
            family,
            source,
            access: self.access,
            allows_overlay: self.allows_overlay,
            options,
        };
        self.pool.provide(&request, &self.target).map(drop).map_err(|error| match error {
            Error::NoSpace { .. } => ErrorKind::StorageFull.into(),
            // The path of the view would not help the user.
            Error::Io { path, source, .. } if path == self.target => source,
            error => io::Error::other(error),
        })
    }
}

/// Enters the hashes that the index of the claim in `volume` has. The files that an earlier checkout had
/// too are then neither read nor written.
fn add_hashes(selection: &mut Selection, volume: &Path, index: &SnapshotIndex) {
    let Ok(prefix) = selection.root.strip_prefix(volume) else { return };
    let split = |time: i64| (time.div_euclid(SECOND_NS), time.rem_euclid(SECOND_NS) as u32);
    for entry in &mut selection.entries {
        if let SelectedContent::File(file @ SelectedFile { origin: None, hash: None, .. }) =
            &mut entry.content
        {
            let (mtime, ctime) = (split(entry.modified_ns), split(file.changed_ns));
            let state = FileState { size: file.bytes, inode: file.inode, mtime, ctime };
            file.hash = index.hash(&prefix.join(&entry.path), &state).map(|hash| hash.0);
        }
    }
}

fn known_warnings() -> MutexGuard<'static, VecDeque<(String, Warnings)>> {
    KNOWN_WARNINGS.lock().unwrap_or_else(PoisonError::into_inner)
}
