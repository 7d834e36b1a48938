//! Writes the records of a manifest to chunks.

use bytes::Bytes;

use super::{Encode, MAGIC, MAX_LIST, Record, SnapshotBudget};
use crate::save::chunking;
use crate::{ChunkId, EncodedChunk, Result};

/// Number of bytes of encoded records to buffer before splitting them into chunks.
const SPLIT_THRESHOLD: usize = 8 << 20;
/// Maximum size in bytes of the encoded records that are stored inline in the manifest's root
/// chunk.
const MAX_STREAM_IN_ROOT: usize = 64 << 10;
/// Maximum number of chunk IDs in the root chunk of a manifest.
const MAX_IDS_IN_ROOT: usize = 4096;

/// Encodes the records of a manifest and splits them into chunks.
pub(crate) struct ManifestWriter<'a> {
    /// A callback that stores a chunk and returns its ID.
    keep: &'a mut dyn FnMut(Bytes) -> Result<ChunkId>,
    stream: Vec<u8>,
    ids: Vec<ChunkId>,
    budget: SnapshotBudget,
}

impl<'a> ManifestWriter<'a> {
    pub fn new(keep: &'a mut dyn FnMut(Bytes) -> Result<ChunkId>) -> ManifestWriter<'a> {
        ManifestWriter {
            keep,
            stream: Vec::new(),
            ids: Vec::new(),
            budget: SnapshotBudget::default(),
        }
    }

    pub fn push(&mut self, record: &Record) -> Result<()> {
        let start = self.stream.len();
        self.stream.record(record);
        self.budget.charge_record(record, self.stream.len() - start)?;
        if self.stream.len() >= SPLIT_THRESHOLD { self.cut(false) } else { Ok(()) }
    }

    /// Splits the buffered records into chunks. Unless `last` is true, the final chunk stays
    /// buffered, because its boundary depends on records still to come.
    fn cut(&mut self, last: bool) -> Result<()> {
        let stream = Bytes::from(std::mem::take(&mut self.stream));
        let mut chunks = chunking::split_manifest(&stream);
        if !last && let Some(open) = chunks.pop() {
            self.stream.extend_from_slice(&stream[open]);
        }
        for chunk in chunks {
            self.add_chunk(stream.slice(chunk))?;
        }
        Ok(())
    }

    fn add_chunk(&mut self, content: Bytes) -> Result<()> {
        self.budget.charge_chunk(content.len())?;
        self.ids.push((self.keep)(content)?);
        Ok(())
    }

    /// Returns the root chunk without storing it. The caller must store it after all other chunks.
    pub fn finish(mut self) -> Result<EncodedChunk> {
        let mut root = MAGIC.to_vec();
        if self.ids.is_empty() && self.stream.len() <= MAX_STREAM_IN_ROOT {
            root.push(0);
            root.extend_from_slice(&self.stream);
            return EncodedChunk::new(&root);
        }
        self.cut(true)?;
        let mut height = 1;
        while self.ids.len() > MAX_IDS_IN_ROOT {
            let ids = std::mem::take(&mut self.ids);
            let mut list = Vec::new();
            for (at, id) in ids.iter().enumerate() {
                list.extend_from_slice(&id.0);
                // The end of a list depends on the IDs. If an ID is inserted, only one list
                // changes.
                let ends = id.0[31] == 0 && id.0[30] < 64 && list.len() >= 64 * 32;
                if ends || list.len() == MAX_LIST * 32 || at + 1 == ids.len() {
                    self.add_chunk(std::mem::take(&mut list).into())?;
                }
            }
            height += 1;
        }
        root.push(height);
        self.ids.iter().for_each(|id| root.extend_from_slice(&id.0));
        self.budget.charge_chunk(root.len())?;
        EncodedChunk::new(&root)
    }
}
