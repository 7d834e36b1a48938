//! The archive format of the event log. Archived parts are kept in an object store, so that
//! coordinators can delete them from their own disks.
//!
//! The event log is identical on all coordinators. Each part has [`RECORDS`] records, and its first
//! index is a multiple of this number. If two coordinators archive the same part, they therefore
//! write the same bytes to the same name.
//!
//! To limit memory use, a part larger than [`SEGMENT_BYTES`] is split into several objects, called
//! *segments*. They have the same format as parts. Another object lists the range of each segment.
//!
//! A *shelf* is a folder of the archive. A cluster that was restored from a backup writes to a new
//! shelf, and also reads the shelves of the original cluster.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The folder of the object store that contains all shelves.
pub const FOLDER: &str = "events";
/// Number of event log records in each archived part.
pub const RECORDS: u64 = 1024;
/// The size in bytes after which the records of a part continue in another segment.
pub const SEGMENT_BYTES: usize = 16 << 20;
/// The first bytes of each archived part, which identify the file format.
const MAGIC: &[u8; 8] = b"TNNPART1";
/// Maximum size in bytes of an archived part after it was decompressed. Valid parts are always
/// smaller.
const MAX_PART_BYTES: usize = 4 << 30;
const COMPRESSION_LEVEL: i32 = 3;

/// A folder of the archive that contains parts of the event log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveFolder {
    /// The folder name, used in the keys of its objects in the object store.
    pub name: String,
    /// The exclusive end index of the event log records in this folder. If folders overlap, records
    /// are read from the earlier folder.
    pub until: u64,
}

/// Blocking read access to the archived parts of the event log.
pub trait Archive: Send + Sync {
    /// Returns the part or segment that holds the record `index` in a folder of the archive.
    fn part_containing(
        &self,
        shelf: &ArchiveFolder,
        index: u64,
    ) -> Result<Arc<ArchivePart>, ArchiveError>;
}

/// The reason why a record cannot be read from the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveError {
    /// The object store has failed. The record may still exist.
    Unavailable(String),
    /// The object store works, but the object with the record is missing or damaged.
    Lost {
        /// The index of the next record that may exist.
        until: u64,
        /// A description that names the object.
        reason: String,
    },
}

/// A part of the event log in the archive, or a segment of it, which consists of consecutive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivePart {
    /// The index of the part's first record in the event log.
    pub first: u64,
    /// The records of this part in the order of their indexes.
    pub records: Vec<Arc<[u8]>>,
}

/// Returns the name of the object in which an archived part is stored.
pub fn name(shelf: &str, number: u64) -> String {
    format!("{FOLDER}/{shelf}/{number:016}")
}

/// Returns the name of the object that lists the segments of the part named `part`. It contains a JSON
/// array with the first index of each segment, followed by the end of the last one.
pub fn boundaries_name(part: &str) -> String {
    format!("{part}.segments")
}

/// Returns the name of the segment with the records `first..end` of the part named `part`.
pub fn segment_name(part: &str, first: u64, end: u64) -> String {
    format!("{part}.{first}-{end}")
}

impl ArchivePart {
    /// Returns the index after the last record.
    pub fn end(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    /// Encodes the part for storage in the archive: a header, followed by the compressed records.
    pub fn encode(&self) -> std::io::Result<Vec<u8>> {
        // The first index is part of the compressed data, because only this data has a checksum.
        let mut raw = self.first.to_le_bytes().to_vec();
        for record in &self.records {
            let length = u32::try_from(record.len()).unwrap_or(u32::MAX);
            raw.extend_from_slice(&length.to_le_bytes());
            raw.extend_from_slice(record);
        }
        let mut stored = MAGIC.to_vec();
        stored.extend_from_slice(&(raw.len() as u64).to_le_bytes());
        let mut encoder = zstd::stream::Encoder::new(&mut stored, COMPRESSION_LEVEL)?;
        encoder.include_checksum(true)?;
        std::io::Write::write_all(&mut encoder, &raw)?;
        encoder.finish()?;
        Ok(stored)
    }

    /// Decodes an archived part that [`ArchivePart::encode`] has encoded. If it is damaged, returns
    /// a description of the problem.
    pub fn decode(stored: &[u8]) -> Result<ArchivePart, String> {
        let rest = stored.strip_prefix(MAGIC).ok_or("the file is not a part of an event log")?;
        let (length, rest) = rest.split_first_chunk::<8>().ok_or("the file is incomplete")?;
        let length = usize::try_from(u64::from_le_bytes(*length)).unwrap_or(usize::MAX);
        if length > MAX_PART_BYTES {
            return Err("the file exceeds the maximum size".to_owned());
        }
        let mut raw = Vec::new();
        let decoder = zstd::stream::Decoder::new(rest).map_err(|error| error.to_string())?;
        let mut decoder = std::io::Read::take(decoder, length as u64 + 1);
        std::io::Read::read_to_end(&mut decoder, &mut raw).map_err(|error| error.to_string())?;
        if raw.len() != length {
            return Err("the size of the content is wrong".to_owned());
        }
        let mut records = Vec::new();
        let (first, mut rest) = raw.split_first_chunk::<8>().ok_or("the file is incomplete")?;
        while !rest.is_empty() {
            let (length, tail) = rest.split_first_chunk::<4>().ok_or("a record is incomplete")?;
            let length = u32::from_le_bytes(*length) as usize;
            let (record, tail) = tail.split_at_checked(length).ok_or("a record is incomplete")?;
            records.push(record.into());
            rest = tail;
        }
        Ok(ArchivePart { first: u64::from_le_bytes(*first), records })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_can_be_decoded_and_damage_is_detected() {
        let records = (0..50u8).map(|at| vec![at; usize::from(at) * 7].into()).collect();
        let part = ArchivePart { first: 2048, records };
        let stored = part.encode().unwrap();
        assert_eq!(ArchivePart::decode(&stored).unwrap(), part);
        for at in 0..stored.len() {
            let mut bad = stored.clone();
            bad[at] ^= 4;
            // Some bits in the header of a Zstandard frame have no meaning.
            assert!(ArchivePart::decode(&bad).map_or(true, |it| it == part), "byte {at}");
            assert!(ArchivePart::decode(&stored[..at]).is_err());
        }
    }
}
