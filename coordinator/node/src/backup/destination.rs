//! A directory or an object store with several backups that share their chunks.
//!
//! Everything is in the folder `tenon-backups`, so that the place can also hold other data:
//!
//! - `chunks/`: the content of all backups.
//! - `backups/NAME`: the [`Manifest`] of a backup, and a second line with its checksum. It is
//!   written last and never changed, so that a backup is either complete or does not exist.
//! - `locks/`: see [`super::lock`].

use std::fs::{DirBuilder, File};
use std::io::Read;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_blobs::{ChunkId, EncodedChunk, ObjectStore};
use tenon_engine::Time;
use tenon_fault::{Fault, codes};

use super::copy::{ChunkSource, read_intact};
use super::error::{BackupError, Result};
use super::state_file::{MAX_HEADER_BYTES, StateFileReader};
use super::stream::{StoredId, StoredStream, StreamReader};

const FOLDER: &str = "tenon-backups";
pub(super) const MANIFEST_FORMAT: &str = "tenon-backup-manifest-1";

/// The description of one backup in a destination.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub format: String,
    /// The ID of the cluster.
    pub cluster: String,
    /// The time at which the state was requested.
    pub time: Time,
    /// The state file.
    pub state: StoredStream,
    /// The IDs of the chunks of all files, with 32 bytes each.
    pub file_chunks: StoredStream,
    /// The snapshots that were incomplete in the cluster.
    pub lost_snapshots: Vec<StoredId>,
    pub audit_logs: Vec<AuditLog>,
    /// The names of the coordinators that did not return their whole audit log.
    pub missing_audit_logs: Vec<String>,
}

/// The audit log of one coordinator.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AuditLog {
    pub node: String,
    pub lines: StoredStream,
}

impl Manifest {
    /// Returns the chunks of the state file, the audit logs and the list of the other chunks.
    pub fn stream_chunks(&self) -> impl Iterator<Item = ChunkId> + '_ {
        let audit = self.audit_logs.iter().flat_map(|log| &log.lines);
        self.state.iter().chain(&self.file_chunks).chain(audit).map(|id| id.0)
    }

    /// Reads the IDs of the chunks of all files.
    pub fn read_file_chunks(&self, source: ChunkSource<'_>) -> Result<Vec<ChunkId>> {
        let mut bytes = Vec::new();
        let read = StreamReader::new(&self.file_chunks, source).read_to_end(&mut bytes);
        read.map_err(|error| BackupError::io("read", "the list of the backup's chunks", &error))?;
        Ok(bytes.chunks(32).filter_map(ChunkId::from_bytes).collect())
    }
}

/// An entry in the list of the backups of a destination.
#[derive(Debug, Serialize)]
pub struct BackupSummary {
    /// The name of the backup, which begins with its time.
    pub name: String,
    /// The ID of the cluster, or `None` if the manifest cannot be read.
    pub cluster: Option<String>,
    /// The time of the backup, or `None` if the manifest cannot be read.
    pub time: Option<Time>,
}

/// A directory or an object store with backups.
pub struct Destination {
    pub(super) store: Arc<ObjectStore>,
}

impl Destination {
    /// Opens the backups in an existing directory, or at the URL of an object store.
    pub fn open(location: &Path) -> Result<Destination> {
        let store = match as_url(location) {
            Some(url) => ObjectStore::new(url, ObjectStore::options_of_environment())?,
            None if location.is_dir() => ObjectStore::in_directory(location)?,
            None => return Err(not_found(format!("{} is not a directory", location.display()))),
        };
        Ok(Destination { store: Arc::new(store.into_folder(FOLDER)) })
    }

    /// Like [`Destination::open`], but creates missing directories, which only this user can read.
    pub(super) fn create(location: &Path) -> Result<Destination> {
        let create = |dir: &Path| {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            let synced = created.and_then(|()| File::open(dir.join(".."))?.sync_all());
            synced.map_err(|error| BackupError::io("create", dir.display(), &error))
        };
        if as_url(location).is_none() && !location.is_dir() {
            create(location)?;
        }
        let destination = Destination::open(location)?;
        if let Some(dir) = destination.store.directory() {
            create(&dir)?;
        }
        Ok(destination)
    }

    /// Returns all backups, the oldest one first.
    pub fn list(&self) -> Result<Vec<BackupSummary>> {
        let mut summaries = Vec::new();
        for name in self.names()? {
            let Some(file) = self.store.get_file(&manifest_file(&name))? else { continue };
            let manifest = decode(&file);
            let time = manifest.as_ref().map(|manifest| manifest.time);
            let cluster = manifest.map(|manifest| manifest.cluster);
            summaries.push(BackupSummary { name, cluster, time });
        }
        Ok(summaries)
    }

    /// Returns the names of all backups, the oldest one first.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        let files = self.store.list_files("backups")?;
        let mut names: Vec<String> = files.into_iter().map(|(name, _)| name).collect();
        names.retain(|name| name.starts_with(|first: char| first.is_ascii_digit()));
        names.sort();
        Ok(names)
    }

    /// Returns the manifest of a backup, or `None` if it does not exist.
    pub(super) fn read_manifest(&self, name: &str) -> Result<Option<Manifest>> {
        let path = manifest_file(name);
        let Some(file) = self.store.get_file(&path)? else { return Ok(None) };
        let manifest = decode(&file).ok_or_else(|| {
            BackupError::damaged(format!("{FOLDER}/{path} is damaged, or from a newer release"))
        });
        manifest.map(Some)
    }

    /// Completes a backup, and returns its name.
    pub(super) fn write_manifest(&self, manifest: &Manifest) -> Result<String> {
        let time = manifest.time.to_string().replace(':', "-");
        let name = format!("{time}-{:08x}", tenon_journal::disk::real().entropy() >> 32);
        let json = serde_json::to_string(manifest).expect("a manifest has string keys only");
        let file = format!("{json}\n{}\n", ChunkId::of(json.as_bytes()));
        self.store.put_file(&manifest_file(&name), file.into())?;
        Ok(name)
    }

    /// Returns those of the chunks that exist and are intact.
    pub(super) fn read_chunks(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        read_intact(&*self.store, ids, &|_, _| {})
    }
}

pub(super) fn manifest_file(name: &str) -> String {
    format!("backups/{name}")
}

/// Returns the path of a chunk, relative to the location that the user has specified.
pub(super) fn chunk_path(id: &ChunkId) -> String {
    format!("{FOLDER}/{}", ObjectStore::chunk_file(id))
}

fn decode(file: &[u8]) -> Option<Manifest> {
    let (json, checksum) = std::str::from_utf8(file).ok()?.split_once('\n')?;
    let is_intact = checksum.trim_end() == ChunkId::of(json.as_bytes()).to_string();
    let manifest: Manifest = serde_json::from_str(json).ok()?;
    (is_intact && manifest.format == MANIFEST_FORMAT).then_some(manifest)
}

fn as_url(location: &Path) -> Option<&str> {
    location.to_str().filter(|text| text.contains("://"))
}

fn not_found(message: String) -> BackupError {
    BackupError::NotFound(Fault::new(codes::NOT_FOUND_BACKUP, message))
}

/// An existing backup: a single state file, or one of the backups in a destination.
pub struct Backup(pub(super) BackupContent);

pub(super) enum BackupContent {
    /// The path, the beginning of the file, and the rest.
    File(PathBuf, Vec<u8>, File),
    Stored {
        destination: Destination,
        name: String,
        manifest: Box<Manifest>,
    },
}

impl Backup {
    /// Opens a backup file, or the backup `name` in a destination. The default is the newest one.
    pub fn open(location: &Path, name: Option<&str>) -> Result<Backup> {
        if as_url(location).is_none() && !location.is_dir() && name.is_none() {
            let unreadable = |error: std::io::Error| {
                not_found(format!("cannot read {}: {error}", location.display()))
            };
            let file = File::open(location).map_err(unreadable)?;
            let mut head = Vec::new();
            (&file).take(MAX_HEADER_BYTES).read_to_end(&mut head).map_err(unreadable)?;
            return Ok(Backup(BackupContent::File(location.to_owned(), head, file)));
        }
        let destination = Destination::open(location)?;
        let absent = || {
            let wanted = name.map_or("backups".to_owned(), |name| format!("backup {name}"));
            let message = format!("{} has no {wanted}", destination.store.address());
            BackupError::NotFound(Fault::new(codes::NOT_FOUND_BACKUP, message).hint(
                "specify the same location as for `tenon cluster backup --to`; `tenon cluster \
                 list-backups` shows its backups",
            ))
        };
        let mut names = destination.names()?.into_iter();
        let found = names.rfind(|other| name.is_none_or(|name| name == other));
        let name = found.ok_or_else(absent)?;
        let manifest = Box::new(destination.read_manifest(&name)?.ok_or_else(absent)?);
        Ok(Backup(BackupContent::Stored { destination, name, manifest }))
    }

    /// Returns the name of the backup in its destination, or the path of its file.
    pub fn name(&self) -> String {
        match &self.0 {
            BackupContent::File(path, ..) => path.display().to_string(),
            BackupContent::Stored { name, .. } => name.clone(),
        }
    }

    /// Returns the fingerprint of the secrets key that the backup needs, if it needs one.
    pub fn key_fingerprint(&self) -> Result<Option<String>> {
        let source = |ids: &[ChunkId]| read_intact(self.store(), ids, &|_, _| {});
        let header = match &self.0 {
            BackupContent::File(_, head, _) => StateFileReader::open(head.as_slice())?.header,
            BackupContent::Stored { .. } => self.open_state(&source)?.header,
        };
        Ok(Some(header.key_fingerprint).filter(|key| !key.is_empty()))
    }

    pub(super) fn manifest(&self) -> Option<&Manifest> {
        match &self.0 {
            BackupContent::File(..) => None,
            BackupContent::Stored { manifest, .. } => Some(&**manifest),
        }
    }

    /// Returns the store with the chunks of the backup. A single file has none.
    pub(super) fn store(&self) -> &dyn tenon_blobs::ChunkStore {
        match &self.0 {
            BackupContent::File(..) => &super::copy::NoStore,
            BackupContent::Stored { destination, .. } => &*destination.store,
        }
    }

    /// Starts reading the state file. It can be read only once, because it may be a pipe.
    pub(super) fn open_state<'a>(
        &'a self,
        source: ChunkSource<'a>,
    ) -> Result<StateFileReader<Box<dyn Read + 'a>>> {
        let input: Box<dyn Read + 'a> = match &self.0 {
            BackupContent::File(_, head, rest) => Box::new(head.as_slice().chain(rest)),
            BackupContent::Stored { manifest, .. } => {
                Box::new(StreamReader::new(&manifest.state, source))
            }
        };
        StateFileReader::open(input)
    }
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn manifests_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("backup-manifest", rewrite::<Manifest>)]);
    }
}
