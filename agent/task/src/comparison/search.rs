//! The work of a comparison on manifests. All functions block, and none needs containers.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tenon_blobs::{ChunkStore, Origin, Scan, ScanEntry, SnapshotId};
use tenon_proto::agent::v1::{CachedInputs, WorkspaceUse};

use super::claim::{Claim, ClaimRequest};
use super::clean_copy::Original;
use super::decline;
use super::edits::to_edits;
use crate::inputs::listing::Change;
use crate::inputs::lookup::{Fit, Lookup};
use crate::inputs::result::{CachedResult, Effects, changes_name};
use crate::inputs::source::Source;
use crate::inputs::workspace::{Workspace, as_path};

/// How long the agent trusts that the files of a result are intact after it has read them.
const VERIFICATION_INTERVAL: Duration = Duration::from_hours(1);
/// The maximum number of snapshots whose verification the agent remembers.
const MAX_VERIFIED: usize = 1024;

/// The snapshots that the agent has read completely, starting with the latest one.
static VERIFIED: Mutex<VecDeque<(SnapshotId, Instant)>> = Mutex::new(VecDeque::new());

/// The search of one comparison for a cached result.
pub struct Search {
    lookup: Lookup,
    claims: Vec<Claim>,
    /// For each workspace, the index of its claim, and its directory in this claim.
    places: Vec<(usize, PathBuf)>,
    open_store: Box<dyn Fn() -> Arc<dyn ChunkStore> + Send>,
}

/// A cached result whose changes are stored.
pub struct Hit {
    pub candidate: CachedInputs,
    pub effects: Box<Effects>,
    pub uses: Vec<WorkspaceUse>,
}

impl Search {
    /// Reads the manifests of the claims, and selects the inputs.
    pub fn begin(
        mut lookup: Lookup,
        requests: Vec<ClaimRequest>,
        originals: &[Original],
        open_store: Box<dyn Fn() -> Arc<dyn ChunkStore> + Send>,
    ) -> io::Result<Search> {
        let claims = requests.into_iter().map(|request| Claim::read(request, open_store()));
        let claims: Vec<Claim> = claims.collect::<io::Result<_>>()?;
        let (mut places, mut copies) = (Vec::new(), Vec::new());
        for workspace in &lookup.state.workspaces {
            let directory = workspace.directory();
            let original = originals.iter().find(|original| original.files == directory);
            let locate = |(index, claim): (usize, &Claim)| match original {
                Some(original) if original.claim == claim.request.claim_use.name => {
                    Some((index, original.directory.clone()))
                }
                Some(_) => None,
                None => Some((index, directory.strip_prefix(&claim.request.dir).ok()?.to_owned())),
            };
            let place = claims.iter().enumerate().find_map(locate);
            let (index, path) = place.ok_or_else(|| decline("a workspace has no snapshot"))?;
            let scan = match original {
                Some(original) => original.list(&claims[index])?,
                None => claims[index].list(&path),
            };
            check_mounts(workspace, &scan)?;
            lookup.sources.push(Source::Snapshot(scan));
            places.push((index, path));
            copies.push(original);
        }
        lookup.select()?;
        let search = Search { lookup, claims, places, open_store };
        if !search.candidates().is_empty() {
            let workspaces = search.lookup.state.workspaces.iter().zip(&search.places);
            for ((workspace, (index, _)), original) in workspaces.zip(copies) {
                let claim = &search.claims[*index];
                original.map_or(Ok(()), |original| original.check(workspace, claim))?;
            }
        }
        Ok(search)
    }

    /// Returns the results that were produced from the same inputs.
    pub fn candidates(&self) -> Vec<CachedInputs> {
        let (all, digest) = (&self.lookup.state.candidates, self.lookup.state.inputs_digest());
        all.iter().filter(|candidate| candidate.digest.starts_with(&digest)).cloned().collect()
    }

    /// Stores the changes of the first candidate that fits the earlier outputs.
    pub fn finish(mut self, candidates: Vec<CachedInputs>) -> io::Result<Hit> {
        for candidate in candidates {
            if let Fit::Usable(effects) = self.lookup.fit(&candidate)? {
                let uses = self.save(&candidate, &effects)?;
                return Ok(Hit { candidate, effects, uses });
            }
        }
        Err(decline("no result fits"))
    }

    fn save(&mut self, candidate: &CachedInputs, all: &Effects) -> io::Result<Vec<WorkspaceUse>> {
        let result = CachedResult::new(self.lookup.open_store()?, candidate);
        // The snapshots with the files of the result, each with the index of its claim.
        let mut files: Vec<(usize, SnapshotId, Scan)> = Vec::new();
        let workspaces = all.workspaces.iter().zip(&self.places).zip(&self.lookup.sources);
        for (number, ((effects, (index, directory)), source)) in workspaces.enumerate() {
            let (changes, claim) = (&effects.changes, &mut self.claims[*index]);
            let (Source::Snapshot(current), false) = (source, changes.is_empty()) else { continue };
            if !claim.request.claim_use.save {
                return Err(decline("a result changes a claim that is read-only"));
            }
            let mut stored = Scan::from_entries(Vec::new());
            let id = changes.iter().find_map(Change::file).map(|_| changes_name(number));
            let id = id.map(|name| result.snapshot(&name)).transpose()?;
            if let Some(id) = id {
                stored = Scan::of_snapshot(id, &*result.store).map_err(io::Error::other)?;
            }
            let first_link = claim.edits.len() as u64 + 1;
            let edits = to_edits(changes, current, &stored, first_link)?.into_iter();
            claim.edits.extend(edits.map(|mut edit| {
                edit.path = below(directory, edit.path);
                edit
            }));
            files.extend(id.map(|id| (*index, id, stored)));
        }
        let mut uses = Vec::new();
        for (index, claim) in self.claims.iter_mut().enumerate() {
            let own = files.iter().filter(|(claim, ..)| *claim == index);
            let origins = own.map(|(_, id, scan)| Origin { id: *id, scan, store: &*result.store });
            let origins: Vec<Origin<'_>> = origins.collect();
            // A local run copies the chunks to a store of its own, which verifies them.
            if self.lookup.cluster_store.is_some() {
                origins.iter().try_for_each(verify)?;
            }
            uses.push(claim.save(&origins, &*(self.open_store)())?);
        }
        Ok(uses)
    }
}

fn below(directory: &Path, path: PathBuf) -> PathBuf {
    if directory.as_os_str().is_empty() { path } else { directory.join(path) }
}

/// Fails if the files of a workspace would change the mounts, or prevent the start of the containers.
fn check_mounts(workspace: &Workspace, scan: &Scan) -> io::Result<()> {
    let mut required = workspace.required.iter().flat_map(|path| as_path(path).ancestors());
    let has_content = |path: &Path| {
        let position = scan.entries.partition_point(|entry| entry.path.as_path() <= path);
        scan.entries.get(position).is_some_and(|next| next.path.starts_with(path))
    };
    if scan.get(Path::new("")).is_none()
        || !required.all(|path| scan.get(path).is_none_or(ScanEntry::is_directory))
        || workspace.mount_points.iter().any(|path| has_content(as_path(path)))
    {
        return Err(decline("a mount meets the files of a workspace"));
    }
    Ok(())
}

/// Reads the files of a result, so that a damaged one makes the task run instead of a later task fail.
fn verify(origin: &Origin<'_>) -> io::Result<()> {
    let verified = || VERIFIED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_recent = |time: &Instant| time.elapsed() < VERIFICATION_INTERVAL;
    if verified().iter().any(|(id, time)| *id == origin.id && is_recent(time)) {
        return Ok(());
    }
    origin.verify().map_err(io::Error::other)?;
    let mut verified = verified();
    verified.push_front((origin.id, Instant::now()));
    verified.truncate(MAX_VERIFIED);
    Ok(())
}
