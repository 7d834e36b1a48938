//! Reads the records of a manifest from its chunks, and checks them.

use std::collections::VecDeque;

use super::codec::DecodeError;
use super::{Decoder, MAGIC, MAX_HEIGHT, MAX_LIST, Record, SnapshotBudget};
use crate::options::MAX_DEPTH;
use crate::{ChunkId, ChunkStore, Error, Result, SnapshotId};

/// Batch size for requests to the store, in chunks.
const BATCH_SIZE: usize = 16;

/// Reads the records of a snapshot's manifest in order.
pub(crate) struct ManifestReader<'a> {
    id: ChunkId,
    store: &'a dyn ChunkStore,
    /// The IDs of the unread manifest chunks, with one list per level of the chunk tree. The top
    /// level comes first. The last list points to the chunks that hold the records.
    lists: Vec<VecDeque<ChunkId>>,
    /// A buffer of encoded records. The next record starts at offset `at`.
    stream: Vec<u8>,
    at: usize,
    /// Prefetched chunks of encoded records.
    got: VecDeque<Vec<u8>>,
    order: RecordOrder,
    budget: SnapshotBudget,
    /// The IDs of the manifest chunks read so far. The caller drains this list.
    pub chunks: Vec<ChunkId>,
}

impl<'a> ManifestReader<'a> {
    pub fn new(id: SnapshotId, store: &'a dyn ChunkStore) -> Result<ManifestReader<'a>> {
        let mut reader = ManifestReader {
            id: id.0,
            store,
            lists: Vec::new(),
            stream: Vec::new(),
            at: 0,
            got: VecDeque::new(),
            order: RecordOrder::default(),
            budget: SnapshotBudget::default(),
            chunks: vec![id.0],
        };
        store.select_snapshot(id)?;
        let root = store.get(&[id.0])?.pop().ok_or(Error::Missing { id: id.0 })?;
        let mut buffer = Vec::new();
        let root = root.unpack(&mut buffer)?;
        reader.budget.charge_chunk(root.len())?;
        let body = root.strip_prefix(MAGIC.as_slice());
        let body = body.ok_or_else(|| reader.bad("it has an unknown format"))?;
        match body.split_first() {
            Some((0, stream)) => reader.stream = stream.to_vec(),
            Some((height, list)) if *height <= MAX_HEIGHT => {
                reader.lists = vec![VecDeque::new(); usize::from(*height)];
                reader.lists[0] = reader.list(list)?;
            }
            _ => return Err(reader.bad("it has too many list levels")),
        }
        Ok(reader)
    }

    /// Returns the next record, or `None` after the last one.
    pub fn next(&mut self) -> Result<Option<Record>> {
        loop {
            let mut rest = Decoder(&self.stream[self.at..]);
            if rest.0.is_empty() && !self.more()? {
                return match self.order.is_whole() {
                    true => Ok(None),
                    false => Err(self.bad("it is incomplete")),
                };
            }
            rest = Decoder(&self.stream[self.at..]);
            match rest.record() {
                Ok(record) => {
                    let size = self.stream.len() - self.at - rest.0.len();
                    self.at += size;
                    self.order.check(&record).map_err(|reason| self.bad(reason))?;
                    self.budget.charge_record(&record, size)?;
                    return Ok(Some(record));
                }
                Err(DecodeError::Incomplete) => self.extend_record()?,
                Err(DecodeError::Invalid(reason)) => return Err(self.bad(reason)),
            }
        }
    }

    /// Reads more of an incomplete record. Its buffered part at least doubles, so that a record in
    /// many small chunks is only decoded a few times.
    fn extend_record(&mut self) -> Result<()> {
        let buffered = self.stream.len() - self.at;
        SnapshotBudget::check_record_size(buffered)?;
        if !self.more()? {
            return Err(self.bad("its last record is incomplete"));
        }
        while self.stream.len() < 2 * buffered && self.more()? {}
        Ok(())
    }

    /// Reads the next chunk with encoded records. Returns `false` if there is none.
    fn more(&mut self) -> Result<bool> {
        if self.got.is_empty() {
            let Some(leaves) = self.leaves()? else { return Ok(false) };
            self.got = self.get(&leaves)?.into();
        }
        self.stream.drain(..self.at);
        self.at = 0;
        self.stream.extend(self.got.pop_front().unwrap_or_default());
        Ok(true)
    }

    /// Returns the IDs of the next chunks with encoded records, or `None` after the last one.
    fn leaves(&mut self) -> Result<Option<Vec<ChunkId>>> {
        let Some(lowest) = self.lists.len().checked_sub(1) else { return Ok(None) };
        while self.lists[lowest].is_empty() {
            let Some(level) = (0..lowest).rev().find(|level| !self.lists[*level].is_empty()) else {
                return Ok(None);
            };
            if let Some(id) = self.lists[level].pop_front() {
                let list = self.get(&[id])?.pop().unwrap_or_default();
                self.lists[level + 1] = self.list(&list)?;
            }
        }
        let batch = self.lists[lowest].len().min(BATCH_SIZE);
        Ok(Some(self.lists[lowest].drain(..batch).collect()))
    }

    fn list(&self, bytes: &[u8]) -> Result<VecDeque<ChunkId>> {
        let ids: VecDeque<ChunkId> = bytes.chunks(32).map_while(ChunkId::from_bytes).collect();
        match ids.len() * 32 == bytes.len() && (1..=MAX_LIST).contains(&ids.len()) {
            true => Ok(ids),
            false => Err(self.bad("a list of chunks is invalid")),
        }
    }

    fn get(&mut self, ids: &[ChunkId]) -> Result<Vec<Vec<u8>>> {
        self.chunks.extend_from_slice(ids);
        let mut buffer = Vec::new();
        let packed = self.store.get(ids)?;
        let mut contents = Vec::with_capacity(packed.len());
        for packed in &packed {
            let content = packed.unpack_member(&mut buffer)?.to_vec();
            self.budget.charge_chunk(content.len())?;
            contents.push(content);
        }
        Ok(contents)
    }

    pub fn bad(&self, reason: impl Into<String>) -> Error {
        Error::Manifest { snapshot: self.id, reason: reason.into() }
    }
}

/// Checks that the records of a manifest have a valid order.
#[derive(Default)]
struct RecordOrder {
    begun: bool,
    /// The name of the most recently read entry in each directory of the current path.
    open: Vec<Vec<u8>>,
    /// The number of bytes of the current file that are still expected in segment records.
    owed: u64,
    linked: u64,
}

impl RecordOrder {
    fn is_whole(&self) -> bool {
        self.begun && self.open.is_empty() && self.owed == 0
    }

    fn check(&mut self, record: &Record) -> std::result::Result<(), &'static str> {
        if let Record::Segment(segment) = record {
            let rest = self.owed.checked_sub(segment.length());
            self.owed = rest.ok_or("the segments of a file are longer than the file")?;
            return Ok(());
        }
        if self.owed > 0 {
            return Err("the segments of a file are shorter than the file");
        }
        let name = match record {
            Record::Directory { name, .. } if !self.begun => {
                if !name.is_empty() {
                    return Err("its first record is not the saved directory");
                }
                self.begun = true;
                self.open.push(Vec::new());
                return Ok(());
            }
            Record::End => {
                return self.open.pop().map(|_| ()).ok_or("it has records after its end");
            }
            Record::Segment(_) => return Ok(()),
            Record::Directory { name, .. }
            | Record::File { name, .. }
            | Record::Symlink { name, .. }
            | Record::Link { name, .. }
            | Record::Fifo { name, .. }
            | Record::Device { name, .. } => name,
        };
        let at_top = self.open.len() == 1;
        let before = self.open.last_mut().ok_or("it has records after its end")?;
        if *name <= *before {
            return Err("its names are not sorted");
        }
        if at_top && name == crate::restore::MARKER.as_bytes() {
            return Err("it contains a reserved name");
        }
        before.clone_from(name);
        match record {
            Record::Directory { .. } if self.open.len() >= MAX_DEPTH => {
                return Err("its directory tree is too deep");
            }
            Record::Directory { .. } => self.open.push(Vec::new()),
            Record::File { size, linked, .. } => {
                self.owed = *size;
                self.linked += u64::from(*linked);
            }
            Record::Link { to, .. } if *to >= self.linked => {
                return Err("a hard link refers to an unknown file");
            }
            _ => {}
        }
        Ok(())
    }
}
