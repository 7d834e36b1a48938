//! A claim in a comparison: the entries of its snapshot, and the snapshot that a hit gives it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use tenon_blobs::{
    ChunkStore, Derivation, DerivedSnapshot, Edit, Ignore, Origin, Scan, ScanEntry, ScanLimits,
    SnapshotId, compare_paths,
};
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::claim_use::From;
use tenon_proto::agent::v1::{ClaimUse, TaskInvocation, Transfer, WorkspaceUse};

use super::decline;
use crate::pod::claims;
use crate::transfers::millis;

/// The permissions that a directory keeps in a claim. Elsewhere, a mount point also has a marker.
const PERMISSIONS: u16 = 0o777;

/// What the coordinators say about a claim.
pub struct ClaimRequest {
    pub claim_use: ClaimUse,
    /// Whether the claim needs a whole snapshot instead of a layer.
    pub is_home: bool,
    /// The empty directory on which the containers were planned.
    pub dir: PathBuf,
}

/// Returns the claims of a task. `claims_dir` takes the place of the directory for all runs.
pub fn requests(task: &TaskInvocation, claims_dir: &Path) -> io::Result<Vec<ClaimRequest>> {
    let comparison = task.inputs.as_ref().and_then(|inputs| inputs.comparison.as_ref());
    let describe = |used: &ClaimUse| {
        let dir = claims::place(claims_dir, &used.owner, &used.name).map_err(io::Error::other)?;
        let is_home = comparison.is_some_and(|comparison| comparison.homes.contains(&used.name));
        Ok(ClaimRequest { claim_use: used.clone(), is_home, dir })
    };
    task.claim_uses.iter().map(describe).collect()
}

pub struct Claim {
    pub request: ClaimRequest,
    /// `None` if the claim is empty.
    start: Option<SnapshotId>,
    pub scan: Scan,
    store: Arc<dyn ChunkStore>,
    /// The changes that the attempt makes.
    pub edits: Vec<Edit>,
}

impl Claim {
    /// Reads the manifest of a claim. Its first edits are the directories that the plan has created.
    pub fn read(request: ClaimRequest, store: Arc<dyn ChunkStore>) -> io::Result<Claim> {
        let start = match &request.claim_use.from {
            Some(From::Empty(_)) => None,
            Some(From::Snapshot(id)) => Some(id.parse().map_err(|_| decline("an invalid ID"))?),
            Some(From::OnlyHere(_)) | None => return Err(decline("a claim has no snapshot")),
        };
        let planned = scan_planned(&request.dir)?;
        let scan = match start {
            Some(id) => Scan::of_snapshot(id, &*store).map_err(io::Error::other)?,
            None => Scan::from_entries(planned.iter().take(1).cloned().collect()),
        };
        let create = |entry: ScanEntry| Edit {
            path: entry.path.clone(),
            entry: Some(entry),
            is_append: false,
        };
        let edits = find_created(&scan, planned)?.into_iter().map(create).collect();
        Ok(Claim { request, start, scan, store, edits })
    }

    /// Returns the snapshot with which the claim starts, or `None` if it starts empty.
    pub fn origin(&self) -> Option<Origin<'_>> {
        Some(Origin { id: self.start?, scan: &self.scan, store: &*self.store })
    }

    /// Returns the entries that a directory of the claim has before the first step.
    pub fn list(&self, directory: &Path) -> Scan {
        let created = self.edits.iter().filter_map(|edit| edit.entry.as_ref());
        let mut entries = list_below(self.scan.entries.iter().chain(created), directory);
        if !self.edits.is_empty() {
            entries.sort_by(|one, other| compare_paths(&one.path, &other.path));
        }
        Scan::from_entries(entries)
    }

    /// Stores the edits, if the attempt may change the claim. Their files come from `results`.
    pub fn save(
        &mut self,
        results: &[Origin<'_>],
        store: &dyn ChunkStore,
    ) -> io::Result<WorkspaceUse> {
        let (began, ClaimRequest { claim_use, is_home, .. }) = (Instant::now(), &self.request);
        let unchanged = WorkspaceUse { claim: claim_use.name.clone(), ..WorkspaceUse::default() };
        if !claim_use.save || *is_home && self.edits.is_empty() {
            return Ok(unchanged);
        }
        if self.scan.entries.is_empty() {
            return Err(decline("a claim has no directory"));
        }
        let private = Ignore::from_lines(claim_use.private_paths.iter());
        let private = private.map_err(io::Error::other)?;
        let kind = match self.start {
            _ if *is_home => Derivation::Whole,
            Some(_) => Derivation::Layer(&private),
            None => Derivation::FirstLayer(&private),
        };
        self.edits.sort_by(|one, other| compare_paths(&one.path, &other.path));
        if self.edits.windows(2).any(|pair| pair[0].path.as_os_str() == pair[1].path.as_os_str()) {
            return Err(decline("a path has several changes"));
        }
        let derived = DerivedSnapshot::new(&self.scan, &self.edits, kind);
        let derived = derived.map_err(io::Error::other)?;
        let own = self.origin().filter(|_| *is_home);
        let origins: Vec<Origin<'_>> = own.into_iter().chain(results.iter().copied()).collect();
        let new_bytes = derived.store(&origins, store).map_err(io::Error::other)?;
        let (snapshot, bytes) = (derived.id.to_string(), derived.bytes);
        let saved = Transfer { snapshot, bytes, new_bytes, duration_ms: millis(began) };
        Ok(WorkspaceUse { saved: Some(saved), ..unchanged })
    }
}

/// Returns copies of the entries in a directory, including itself, with paths that start there.
pub fn list_below<'a>(
    entries: impl Iterator<Item = &'a ScanEntry>,
    directory: &Path,
) -> Vec<ScanEntry> {
    if directory.as_os_str().is_empty() {
        return entries.cloned().collect();
    }
    let relative = |entry: &ScanEntry| {
        let path = entry.path.strip_prefix(directory).ok()?.to_owned();
        let mut moved = entry.clone();
        moved.path = path;
        Some(moved)
    };
    entries.filter_map(relative).collect()
}

/// Lists a directory on which containers were planned. It is missing if none of them mounts it.
pub fn scan_planned(dir: &Path) -> io::Result<Vec<ScanEntry>> {
    let directory = match ConfinedDir::open(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened?,
    };
    let scan = Scan::of(&directory, dir, &|_: &ScanEntry| true, (), ScanLimits::default());
    let mut entries = scan.map_err(io::Error::other)?.entries;
    entries.iter_mut().for_each(|entry| entry.meta.mode &= PERMISSIONS);
    Ok(entries)
}

/// Returns the `planned` directories that are not in `scan`. Fails if it has a file or a link in place
/// of one, because the plan would then differ.
pub fn find_created(scan: &Scan, mut planned: Vec<ScanEntry>) -> io::Result<Vec<ScanEntry>> {
    let is_directory = |entry: &ScanEntry| {
        entry.is_directory() && scan.get(&entry.path).is_none_or(ScanEntry::is_directory)
    };
    if !planned.iter().all(is_directory) {
        return Err(decline("a container mounts a file or a link"));
    }
    planned.retain(|entry| scan.get(&entry.path).is_none());
    Ok(planned)
}
