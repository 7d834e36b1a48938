//! Lists the files of an artifact, and writes them as an archive.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use flate2::Compression;
use flate2::write::GzEncoder;
use tenon_blobs::{
    ChunkStore, ContentReader, MAX_SEARCH_COST, SearchCost, SnapshotFile, SnapshotFiles, SnapshotId,
};
use tenon_fault::{Fault, Result, codes};
use tenon_node::chunks;
use tenon_replica::artifacts::ArtifactRecord;

use crate::api::Api;

/// The number of artifacts whose lists of files are cached.
const CACHE_CAPACITY: usize = 8;
/// The maximum memory for all cached lists of files, in bytes. The newest list is always kept.
const MAX_CACHE_BYTES: usize = 128 << 20;
/// The [`SearchCost`] after which a list of files omits the remaining links.
const MAX_LISTING_COST: u64 = 20_000_000;

/// A cache of the lists of files in recently opened artifacts. It saves reading the manifest again
/// for each image of a report and for each chunk of a download.
#[derive(Default)]
pub struct ManifestCache(Mutex<VecDeque<(SnapshotId, Arc<SnapshotFiles>)>>);

impl ManifestCache {
    fn get(&self, id: SnapshotId) -> Option<Arc<SnapshotFiles>> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.iter().find(|(cached, _)| *cached == id).map(|(_, files)| files.clone())
    }

    fn insert(&self, id: SnapshotId, files: Arc<SnapshotFiles>) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.push_front((id, files));
        let mut bytes = 0;
        let fitting = entries.iter().take_while(|(_, files)| {
            bytes += files.memory_bytes();
            bytes <= MAX_CACHE_BYTES
        });
        let count = fitting.count().clamp(1, CACHE_CAPACITY);
        entries.truncate(count);
    }
}

impl Api {
    /// Returns the list of files of an artifact. Fails if its files were never saved, or are lost.
    pub(crate) async fn open_artifact(
        &self,
        record: &ArtifactRecord,
    ) -> Result<Arc<SnapshotFiles>> {
        let Some(snapshot) =
            record.saved.snapshot.as_ref().and_then(|id| id.parse::<SnapshotId>().ok())
        else {
            let problem = record.saved.problem.as_deref().unwrap_or("its snapshot is invalid");
            let message = format!("artifact {} was not saved: {problem}", record.saved.name);
            return Err(Fault::new(codes::NOT_FOUND_FILE, message));
        };
        if record.lost {
            // The files may have returned since the last check.
            self.node.recheck_lost_snapshot(snapshot.to_string()).await;
            return Err(lost_error(record));
        }
        let files = match self.artifact_manifests.get(snapshot) {
            Some(files) => Ok(files),
            None => self.load_artifact_files(snapshot).await,
        };
        self.explain_missing_chunk(record, files).await
    }

    /// If `result` says that a chunk of an artifact is missing, requests a check of the artifact and
    /// replaces the error with one for users.
    pub(super) async fn explain_missing_chunk<T>(
        &self,
        record: &ArtifactRecord,
        result: Result<T>,
    ) -> Result<T> {
        match (result, &record.saved.snapshot) {
            (Err(fault), Some(snapshot)) if fault.code() == codes::NOT_FOUND_CHUNK => {
                self.node.suspect_snapshot(snapshot.clone()).await;
                Err(lost_error(record))
            }
            (result, _) => result,
        }
    }

    /// Reads the list of files in a snapshot, and adds it to the cache.
    async fn load_artifact_files(&self, id: SnapshotId) -> Result<Arc<SnapshotFiles>> {
        let cache = self.artifact_manifests.clone();
        let load = move |store: &dyn ChunkStore| {
            // Another request may have read the list while this one has waited.
            if let Some(files) = cache.get(id) {
                return Ok(files);
            }
            let files = SnapshotFiles::open(id, store).map_err(|error| chunks::to_fault(&error))?;
            let files = Arc::new(files);
            cache.insert(id, files.clone());
            Ok(files)
        };
        self.node.read_manifest(load).await
    }
}

fn lost_error(record: &ArtifactRecord) -> Fault {
    let message = format!("the cluster has lost the files of artifact {}", record.saved.name);
    Fault::new(codes::NOT_FOUND_CHUNK, message).hint(format!(
        "create them again with `tenon runs rerun {}`, or restore a backup that contains them",
        record.run
    ))
}

/// Returns the file to which a path leads, also through symbolic links.
fn follow_links<'a>(
    files: &'a SnapshotFiles,
    path: &Path,
    cost: &mut SearchCost,
) -> Option<&'a SnapshotFile> {
    files.find(&files.links().resolve(path, cost)?)
}

/// Returns the paths and sizes of the files of an artifact, followed by its symbolic links. A link
/// has the size of its file, or 0 if it leads to a directory.
pub(super) fn list_files(files: &SnapshotFiles) -> impl Iterator<Item = (&Path, u64)> {
    let mut cost = SearchCost::default();
    cost.add(MAX_SEARCH_COST.value.saturating_sub(MAX_LISTING_COST));
    let links = files.links().iter().map_while(move |(link, _)| {
        cost.check().ok()?;
        Some((link, follow_links(files, link, &mut cost).map_or(0, |file| file.size)))
    });
    files.all().iter().map(|file| (file.path.as_path(), file.size)).chain(links)
}

/// Returns the file of an artifact with this path. Fails if there is no such file.
pub fn find_file(files: &SnapshotFiles, path: &str) -> Result<SnapshotFile> {
    let found = follow_links(files, Path::new(path), &mut SearchCost::default());
    let mut file = found.cloned().ok_or_else(|| {
        Fault::new(codes::NOT_FOUND_FILE, format!("the artifact has no file {path:?}"))
            .field("path")
    })?;
    file.path = path.into();
    Ok(file)
}

/// Writes all files and links as a tar archive that is compressed with gzip.
pub fn write_archive(
    files: &SnapshotFiles,
    reader: &mut ContentReader<'_>,
    output: &mut dyn Write,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(output, Compression::fast()));
    for file in files.all() {
        let mut header = new_header(if file.is_executable { 0o755 } else { 0o644 }, file.modified);
        header.set_size(file.size);
        archive.append_data(&mut header, &file.path, reader.read(file))?;
    }
    let newest = files.all().iter().map(|file| file.modified).max().unwrap_or(0);
    for (link, target) in files.links().iter() {
        let mut header = new_header(0o777, newest);
        header.set_entry_type(tar::EntryType::Symlink);
        archive.append_link(&mut header, link, target)?;
    }
    archive.into_inner()?.finish().map(drop)
}

fn new_header(mode: u32, modified: i64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(0);
    header.set_mode(mode);
    header.set_mtime(u64::try_from(modified).unwrap_or(0));
    header.set_uid(0);
    header.set_gid(0);
    header
}
