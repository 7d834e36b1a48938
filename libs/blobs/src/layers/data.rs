//! Compares the bytes of files whose segments differ, for example because only one of them has holes.

use std::io::Read as _;
use std::ops::Range;
use std::path::Path;

use crate::manifest::Segment;
use crate::{ChunkId, ChunkStore, ContentReader, Error, Result, SnapshotId};

/// The segments of a file with their positions.
pub(super) struct Layout<'a>(Vec<(Range<u64>, &'a Segment)>);

impl<'a> Layout<'a> {
    pub fn new(segments: &'a [Segment]) -> Layout<'a> {
        let mut end = 0_u64;
        let locate = |segment: &'a Segment| {
            let start = end;
            end = start.saturating_add(segment.length());
            (start..end, segment)
        };
        Layout(segments.iter().map(locate).collect())
    }

    pub fn size(&self) -> u64 {
        self.0.last().map_or(0, |(range, _)| range.end)
    }

    pub fn has_holes(&self) -> bool {
        self.0.iter().any(|(_, segment)| segment.hash().is_none())
    }

    /// Returns the segments that have bytes in a range and are no holes, each with these bytes.
    fn data_in(&self, wanted: &Range<u64>) -> impl Iterator<Item = DataPiece<'a>> {
        let (start, end) = (wanted.start, wanted.end);
        let first = self.0.partition_point(|(range, _)| range.end <= start);
        let overlapping = self.0[first..].iter().take_while(move |(range, _)| range.start < end);
        overlapping.filter(|(_, segment)| segment.hash().is_some()).map(move |(range, segment)| {
            let overlap = range.start.max(start)..range.end.min(end);
            DataPiece { segment, range: range.clone(), overlap }
        })
    }

    /// Returns whether this file begins with the bytes of `prefix`. `read` returns a range of this
    /// file, or `None` if it cannot. The holes that both files have are not read.
    pub fn starts_with(
        &self,
        prefix: &Layout<'_>,
        mut read: impl FnMut(Range<u64>) -> Result<Option<Vec<u8>>>,
    ) -> Result<bool> {
        if self.size() < prefix.size() {
            return Ok(false);
        }
        for (range, segment) in &prefix.0 {
            let Some(hash) = segment.hash() else {
                for piece in self.data_in(range) {
                    if read(piece.overlap)?.is_none_or(|bytes| bytes.iter().any(|byte| *byte != 0))
                    {
                        return Ok(false);
                    }
                }
                continue;
            };
            let is_known = self
                .data_in(range)
                .any(|piece| piece.range == *range && piece.segment.hash() == Some(hash));
            if !is_known && read(range.clone())?.is_none_or(|bytes| ChunkId::of(&bytes) != hash) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads a range of the file from a store.
    pub fn read(&self, range: &Range<u64>, file: &mut StoredFile<'_>) -> Result<Vec<u8>> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        for DataPiece { segment, range: whole, overlap } in self.data_in(range) {
            let after =
                |start: u64| (overlap.start - start) as usize..(overlap.end - start) as usize;
            // The reader has checked the length of the segment.
            let content = file.read(std::slice::from_ref(segment))?;
            bytes[after(range.start)].copy_from_slice(&content[after(whole.start)]);
        }
        Ok(bytes)
    }
}

struct DataPiece<'a> {
    segment: &'a Segment,
    range: Range<u64>,
    overlap: Range<u64>,
}

/// Reads the segments of one file of a snapshot.
pub(super) struct StoredFile<'a> {
    reader: ContentReader<'a>,
    snapshot: SnapshotId,
    path: &'a Path,
}

impl<'a> StoredFile<'a> {
    pub fn new(store: &'a dyn ChunkStore, snapshot: SnapshotId, path: &'a Path) -> StoredFile<'a> {
        StoredFile { reader: ContentReader::new(store), snapshot, path }
    }

    /// Returns the bytes of these segments. The caller must limit their size.
    pub fn read(&mut self, segments: &[Segment]) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let read = self.reader.read_segments(self.snapshot, segments).read_to_end(&mut bytes);
        match read.map_err(std::io::Error::downcast::<Error>) {
            Ok(_) => Ok(bytes),
            Err(Ok(of_store)) => Err(of_store),
            Err(Err(error)) => Err(Error::io("read", self.path)(error)),
        }
    }
}
