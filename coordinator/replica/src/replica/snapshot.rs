//! Raft snapshots, which transfer the complete state to a coordinator that is too far behind.
//!
//! A snapshot consists of a dump of the store at one log index, and the event log up to this point.
//! The event log is identical on all coordinators, so the receiver only requests the records that
//! it does not have. Both parts are transferred in chunks by position. An interrupted transfer
//! therefore continues where it stopped, even after a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_journal::Journal;
use tenon_journal::disk::Disk;
use tenon_proto::raft::v1::{Chunk, FetchRequest, History, StateDump, fetch_request::What};

use super::state_dump;
pub use super::state_dump::DumpReader;
use super::{Configuration, Replica, keys};
use crate::error::{Error, Result};

/// Approximate size in bytes of the chunks in which a snapshot is transferred. Chunks are small, so
/// that they do not delay heartbeats.
const CHUNK_BYTES: usize = 256 << 10;

/// The metadata of a Raft snapshot. It is sent to other coordinators inside a Raft message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotDescriptor {
    /// The ID with which other coordinators request this snapshot.
    pub id: String,
    /// The index of the last log entry whose effects the snapshot contains.
    pub index: u64,
    /// The Raft term of the last log entry in the snapshot.
    pub term: u64,
    /// The members of the Raft group as of the last log entry in the snapshot.
    pub configuration: Configuration,
    /// The size of the snapshot's state dump file in bytes.
    pub bytes: u64,
    /// The hex-encoded SHA-256 hash of the state dump. The receiver uses it to verify the file.
    pub sha256: String,
    /// The index of the oldest event log record available from the coordinator that offers this
    /// snapshot.
    pub first_record: u64,
    /// The index after the last event log record that belongs to this snapshot.
    pub next_record: u64,
}

impl SnapshotDescriptor {
    /// Encodes the description of the snapshot as JSON.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a descriptor has string keys only")
    }

    /// Decodes a description that [`SnapshotDescriptor::to_bytes`] has encoded.
    pub fn from_bytes(bytes: &[u8]) -> Result<SnapshotDescriptor> {
        serde_json::from_slice(bytes).map_err(|error| Error::Record(error.to_string()))
    }
}

/// Serves snapshot chunks to other coordinators. Thread-safe and cheap to clone.
#[derive(Clone)]
pub struct SnapshotSource {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    events: Journal,
    chunk: usize,
}

impl SnapshotSource {
    /// Creates a source for the state dumps in the directory `dir` and the event log records in
    /// `events`.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, events: Journal) -> SnapshotSource {
        SnapshotSource { disk, dir, events, chunk: CHUNK_BYTES }
    }

    /// Sets the approximate size in bytes of the chunks in which a snapshot is transferred.
    pub fn with_chunks_of(self, bytes: usize) -> SnapshotSource {
        SnapshotSource { chunk: bytes, ..self }
    }

    /// Returns the requested chunk of a snapshot: a part of the state dump, or records of the event
    /// log.
    pub fn read(&self, request: &FetchRequest) -> Result<Chunk> {
        match &request.what {
            Some(What::State(StateDump { snapshot, offset })) => {
                let path = self.dir.join(file_name(snapshot)?);
                let file = self.disk.open_read(&path).map_err(Error::io("open", &path))?;
                let length = file.len().map_err(Error::io("stat", &path))?;
                let size = usize::try_from(length.saturating_sub(*offset)).unwrap_or(self.chunk);
                let mut data = vec![0; size.min(self.chunk)];
                let read =
                    file.read_full_at(&mut data, *offset).map_err(Error::io("read", &path))?;
                data.truncate(read);
                let last = offset + data.len() as u64 >= length;
                Ok(Chunk { position: *offset, data: data.into(), last, ..Chunk::default() })
            }
            Some(What::History(History { from, to, .. })) => {
                let from = (*from).max(self.events.first_index());
                let records = self.events.read_range(from, self.chunk)?;
                let records: Vec<bytes::Bytes> = records
                    .into_iter()
                    .take_while(|(index, _)| index <= to)
                    .map(|(_, record)| record.into())
                    .collect();
                let last = from + records.len() as u64 > *to || records.is_empty();
                Ok(Chunk { position: from, records, last, ..Chunk::default() })
            }
            None => Err(Error::Record(
                "the snapshot request does not specify which part to send".to_owned(),
            )),
        }
    }
}

/// Returns the file name of the state dump with this ID. The ID comes from another machine, so it
/// must be validated before it becomes part of a path.
fn file_name(id: &str) -> Result<String> {
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-') {
        return Err(Error::Record(format!("invalid snapshot ID {id:?}")));
    }
    Ok(format!("{id}.dump"))
}

impl Replica {
    /// Creates a snapshot of the applied state in the directory `dir`, and deletes older snapshots.
    pub fn make_snapshot(&mut self, disk: &dyn Disk, dir: &Path) -> Result<SnapshotDescriptor> {
        self.persist()?;
        disk.create_dir_all(dir).map_err(Error::io("create", dir))?;
        let id = format!("{:x}-{:x}", self.meta.term, self.meta.applied);
        let path = dir.join(file_name(&id)?);
        let (bytes, sha256) = state_dump::write(&*self.store, disk, &path)?;
        for other in disk.read_dir(dir).map_err(Error::io("read", dir))? {
            if other != path {
                disk.remove_file(&other).map_err(Error::io("remove", &other))?;
            }
        }
        // Earlier records may still exist, but are no longer needed.
        let first_record = self.recorder.log().map_or(1, |log| log.first_index());
        Ok(SnapshotDescriptor {
            id,
            index: self.meta.applied,
            term: self.meta.term,
            configuration: self.meta.configuration.clone(),
            bytes,
            sha256,
            first_record,
            next_record: self.meta.next_record,
        })
    }

    /// Replaces this coordinator's state with a fully downloaded snapshot.
    pub fn install(&mut self, fetched: &SnapshotFetch) -> Result<()> {
        // Finish this write first. Otherwise, it could overwrite parts of the new state.
        self.finish_persist()?;
        let mut dump = fetched.open_dump()?;
        let mut replacement = self.store.begin_replacement()?;
        while let Some(batch) = dump.next_batch().map_err(Error::io("read", &fetched.path))? {
            replacement.write(batch)?;
        }
        if let Some(log) = self.recorder.log() {
            log.reach(fetched.descriptor.next_record)?;
            log.sync()?;
        }
        replacement.commit()?;
        self.load_state()?;
        fetched.remove()
    }

    /// Loads the state from the store again, after a snapshot has replaced the content of the
    /// store.
    fn load_state(&mut self) -> Result<()> {
        let bytes = self.store.get(keys::META)?;
        let bytes =
            bytes.ok_or_else(|| Error::Record("the snapshot contains no state".to_owned()))?;
        self.meta =
            serde_json::from_slice(&bytes).map_err(|error| Error::Record(error.to_string()))?;
        self.values.clear();
        self.dirty.clear();
        self.unpersisted = 0;
        self.persisted = self.meta.applied;
        self.needed_from = self.meta.first_record;
        self.shelved_to = self.meta.retention.shelved_to();
        self.update_visible_events();
        self.load_trust()?;
        self.load_runs()?;
        self.load_names()?;
        self.load_artifacts()?;
        self.load_directory_caches()?;
        self.reset_changes();
        let next = self.meta.next_record;
        if let Some(log) = self.recorder.log() {
            log.installed(next);
        }
        Ok(())
    }
}

/// A snapshot that is being fetched from another coordinator.
pub struct SnapshotFetch {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    descriptor: SnapshotDescriptor,
    received: u64,
    next_record: u64,
}

impl SnapshotFetch {
    /// Starts downloading a snapshot. Resumes an interrupted download if `dir` contains one.
    pub fn begin(
        disk: Arc<dyn Disk>,
        dir: &Path,
        descriptor: SnapshotDescriptor,
        replica: &mut Replica,
    ) -> Result<SnapshotFetch> {
        disk.create_dir_all(dir).map_err(Error::io("create", dir))?;
        // The file name contains the hash, so that a partial file of a different snapshot is not
        // continued.
        let name = format!("{}-{}.part", file_name(&descriptor.id)?, descriptor.sha256);
        let path = dir.join(&name);
        for other in disk.read_dir(dir).map_err(Error::io("read", dir))? {
            if other != path {
                disk.remove_file(&other).map_err(Error::io("remove", &other))?;
            }
        }
        let received = if disk.exists(&path) {
            let file = disk.open_read(&path).map_err(Error::io("open", &path))?;
            file.len().map_err(Error::io("stat", &path))?
        } else {
            disk.create_new(&path).map_err(Error::io("create", &path))?;
            0
        };
        let here = replica.recorder.log().map_or(0, |log| log.last_index());
        let next_record = (here + 1).max(descriptor.first_record);
        Ok(SnapshotFetch { disk, path, received, descriptor, next_record })
    }

    /// Returns the description of the snapshot that is being fetched.
    pub fn descriptor(&self) -> &SnapshotDescriptor {
        &self.descriptor
    }

    /// Returns the request for the next chunk, or `None` if the snapshot is complete.
    pub fn next(&self) -> Option<FetchRequest> {
        let snapshot = self.descriptor.id.clone();
        let what = if self.received < self.descriptor.bytes {
            What::State(StateDump { snapshot, offset: self.received })
        } else if self.next_record < self.descriptor.next_record {
            let to = self.descriptor.next_record - 1;
            What::History(History { snapshot, from: self.next_record, to })
        } else {
            return None;
        };
        Some(FetchRequest { header: None, what: Some(what) })
    }

    /// Stores a received chunk of the snapshot. A chunk at an unexpected position is ignored, and
    /// its data is requested again.
    pub fn take(&mut self, replica: &mut Replica, chunk: &Chunk) -> Result<()> {
        if !chunk.data.is_empty() && chunk.position == self.received {
            let path = &self.path;
            let file = self.disk.open_write(path).map_err(Error::io("open", path))?;
            file.write_all_at(&chunk.data, self.received).map_err(Error::io("write", path))?;
            self.received += chunk.data.len() as u64;
        }
        let count = chunk.records.len() as u64;
        let fits = chunk.position >= self.next_record
            && chunk.position + count <= self.descriptor.next_record;
        if count > 0 && fits {
            if let Some(log) = replica.recorder.log() {
                log.receive(chunk.position, &chunk.records)?;
            }
            self.next_record = chunk.position + count;
        } else if count == 0 && chunk.data.is_empty() && self.received >= self.descriptor.bytes {
            // The other coordinator has deleted the next records, because they are no longer
            // needed.
            let next = chunk.position.min(self.descriptor.next_record);
            self.next_record = self.next_record.max(next);
        }
        Ok(())
    }

    /// Returns true if the downloaded state dump has the expected hash. A corrupt dump is deleted,
    /// so the next download starts from scratch.
    pub fn is_sound(&self) -> Result<bool> {
        let hash = self.open_dump()?.hash().map_err(Error::io("read", &self.path))?;
        let sound = hash == self.descriptor.sha256;
        if !sound {
            self.remove()?;
        }
        Ok(sound)
    }

    fn open_dump(&self) -> Result<DumpReader<'static>> {
        DumpReader::open(&*self.disk, &self.path).map_err(Error::io("read", &self.path))
    }

    fn remove(&self) -> Result<()> {
        self.disk.remove_file(&self.path).map_err(Error::io("remove", &self.path))
    }
}
