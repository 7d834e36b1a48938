//! The format of the file that `GET /v1/cluster/backup` returns, and a reader that checks it.
//!
//! The file contains the same data as a Raft snapshot: a line of JSON with the
//! [`SnapshotDescriptor`], the dump of the state, and the records of the event log, each with its
//! length before it. It ends with the SHA-256 hash of all earlier bytes, which the first releases
//! neither write nor read. Secrets in it are encrypted, as in the cluster.

use std::io::{self, BufRead, BufReader, Read};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tenon_journal::MAX_RECORD;
use tenon_replica::event_log::Record;
use tenon_replica::replica::snapshot::SnapshotDescriptor;

use super::error::{BackupError, Result};

const FORMAT: &str = "tenon-backup-1";
/// The maximum length of the first line, in bytes.
pub(super) const MAX_HEADER_BYTES: u64 = 1 << 20;

/// The first line of a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct BackupHeader {
    /// The format of the file, which distinguishes backups from other files.
    format: String,
    pub descriptor: SnapshotDescriptor,
    /// The fingerprint of the secrets key that encrypts the Secrets in the backup.
    #[serde(default)]
    pub key_fingerprint: String,
    /// Whether the file ends with a checksum.
    #[serde(default)]
    pub has_checksum: bool,
}

impl BackupHeader {
    pub fn new(descriptor: SnapshotDescriptor, key_fingerprint: String) -> BackupHeader {
        BackupHeader { format: FORMAT.to_owned(), descriptor, key_fingerprint, has_checksum: true }
    }

    pub fn to_line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("a header has string keys only");
        line.push(b'\n');
        line
    }
}

/// Reads the parts of a state file in their order. It only allocates memory for bytes that the file
/// contains, whatever its length fields say.
pub(super) struct StateFileReader<R> {
    pub header: BackupHeader,
    input: BufReader<R>,
    hash: Sha256,
    next_record: u64,
}

impl<R: Read> StateFileReader<R> {
    /// Reads the first line.
    pub fn open(input: R) -> Result<StateFileReader<R>> {
        let mut input = BufReader::with_capacity(1 << 20, input);
        let mut line = Vec::new();
        let read = input.by_ref().take(MAX_HEADER_BYTES).read_until(b'\n', &mut line);
        read.map_err(|error| unreadable(&error))?;
        let header = serde_json::from_slice::<BackupHeader>(&line).ok();
        let header = header.filter(|header| header.format == FORMAT).ok_or_else(|| {
            BackupError::damaged("this is not a backup of Tenon, or the file is incomplete")
        })?;
        let next_record = header.descriptor.first_record;
        Ok(StateFileReader { header, input, hash: Sha256::new_with_prefix(&line), next_record })
    }

    /// Reads the dump of the state, and checks its hash.
    pub fn read_state(&mut self) -> Result<Vec<u8>> {
        let dump = self.read(self.header.descriptor.bytes, "the state")?;
        if hex::encode(Sha256::digest(&dump)) != self.header.descriptor.sha256 {
            return Err(BackupError::damaged("the state in the backup has a wrong checksum"));
        }
        Ok(dump)
    }

    /// Reads the next record of the event log with its index. After the last record, checks the
    /// checksum of the file and returns `None`.
    pub fn read_record(&mut self) -> Result<Option<(u64, Vec<u8>)>> {
        let index = self.next_record;
        if index >= self.header.descriptor.next_record {
            return self.check_end().map(|()| None);
        }
        let damaged = |why: &str| {
            BackupError::damaged(format!("record {index} of the events is damaged: {why}"))
        };
        let field = self.read(4, "the events")?;
        let length =
            field.iter().rev().fold(0_u64, |length, byte| (length << 8) | u64::from(*byte));
        if length > MAX_RECORD as u64 {
            return Err(damaged("its length exceeds the limit for records"));
        }
        let record = self.read(length, "the events")?;
        if !self.header.has_checksum {
            Record::parse(&record).map_err(|why| damaged(&why))?;
        }
        self.next_record += 1;
        Ok(Some((index, record)))
    }

    fn check_end(&mut self) -> Result<()> {
        let expected = self.hash.finalize_reset().to_vec();
        if self.header.has_checksum && self.read(32, "the checksum")? != expected {
            let message = "the events or the first line of the backup have a wrong checksum";
            return Err(BackupError::damaged(message));
        }
        Ok(())
    }

    fn read(&mut self, length: u64, part: &str) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let read = self.input.by_ref().take(length).read_to_end(&mut bytes);
        if (read.map_err(|error| unreadable(&error))? as u64) < length {
            return Err(BackupError::damaged(format!("the file is incomplete: it ends in {part}")));
        }
        self.hash.update(&bytes);
        Ok(bytes)
    }
}

fn unreadable(error: &io::Error) -> BackupError {
    BackupError::io("read", "the state and the events of the backup", error)
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn headers_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("backup-header", rewrite::<BackupHeader>)]);
    }
}
