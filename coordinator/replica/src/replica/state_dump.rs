//! The state dump of a Raft snapshot: a file with all keys and values of the store, each after its
//! length as a little-endian `u32`.
//!
//! A coordinator's stored state may not fit in memory, so this module writes and reads the file in
//! blocks.

use std::io::{self, BufRead as _, BufReader, Read};
use std::ops::{Bound, ControlFlow};
use std::path::Path;

use sha2::{Digest, Sha256};
use tenon_journal::disk::{Disk, DiskFile};
use tenon_store::{Batch, Store};

use crate::error::{Error, Result};

/// The approximate number of bytes that are written or read at once.
const BLOCK_BYTES: usize = 1 << 20;
/// The maximum number of keys that [`DumpReader::next_batch`] returns at once.
const KEYS_PER_BATCH: usize = 1000;

/// Writes the dump of a store atomically, and syncs it. Returns its size and its SHA-256 hash.
pub fn write(store: &dyn Store, disk: &dyn Disk, path: &Path) -> Result<(u64, String)> {
    let mut summary = Default::default();
    let written = disk.fill_atomically(path, &mut |file| {
        summary = write_content(store, file)?;
        Ok(())
    });
    written.map_err(|error| match error.downcast::<tenon_store::Error>() {
        Ok(error) => error.into(),
        Err(error) => Error::io("write", path)(error),
    })?;
    Ok(summary)
}

/// Returns the size and the hash of the content. An error of the store is wrapped in the I/O error.
fn write_content(store: &dyn Store, file: &dyn DiskFile) -> io::Result<(u64, String)> {
    let (mut hash, mut length) = (Sha256::new(), 0);
    let mut append = |block: Vec<u8>| {
        hash.update(&block);
        let offset = length;
        length += block.len() as u64;
        file.write_all_at(&block, offset)
    };
    let (mut block, mut written) = (Vec::new(), Ok(()));
    store
        .scan((Bound::Unbounded, Bound::Unbounded), false, &mut |key, value| {
            for field in [key, value] {
                block.extend_from_slice(
                    &u32::try_from(field.len()).unwrap_or(u32::MAX).to_le_bytes(),
                );
                block.extend_from_slice(field);
            }
            if block.len() >= BLOCK_BYTES {
                written = append(std::mem::take(&mut block));
            }
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .map_err(io::Error::other)?;
    written.and_then(|()| append(block))?;
    Ok((length, hex::encode(hash.finalize())))
}

/// Reads a state dump from its beginning.
pub struct DumpReader<'a>(BufReader<Box<dyn Read + 'a>>);

impl<'a> DumpReader<'a> {
    /// Creates a reader for a state dump that is not a file on disk, such as one in a backup.
    pub fn new(input: impl Read + 'a) -> DumpReader<'a> {
        DumpReader(BufReader::with_capacity(BLOCK_BYTES, Box::new(input)))
    }

    pub(super) fn open(disk: &dyn Disk, path: &Path) -> io::Result<DumpReader<'a>> {
        Ok(DumpReader::new(SequentialFile { file: disk.open_read(path)?, offset: 0 }))
    }

    /// Returns the SHA-256 hash of the file.
    pub(super) fn hash(mut self) -> io::Result<String> {
        let mut hash = Sha256::new();
        let mut block = vec![0; BLOCK_BYTES];
        loop {
            match self.0.read(&mut block) {
                Ok(0) => break,
                Ok(length) => hash.update(&block[..length]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(hex::encode(hash.finalize()))
    }

    /// Returns the next keys and values, or `None` at the end of the file.
    pub fn next_batch(&mut self) -> io::Result<Option<Batch>> {
        let (mut batch, mut bytes) = (Batch::default(), 0);
        while batch.len() < KEYS_PER_BATCH && bytes < BLOCK_BYTES && !self.0.fill_buf()?.is_empty()
        {
            let (key, value) = (self.read_field()?, self.read_field()?);
            bytes += key.len() + value.len();
            batch.put(key, value);
        }
        Ok((!batch.is_empty()).then_some(batch))
    }

    fn read_field(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let length = u64::from(u32::from_le_bytes(length));
        let mut field = Vec::new();
        if (self.0.by_ref().take(length).read_to_end(&mut field)? as u64) < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(field)
    }
}

/// Implements [`Read`] for a [`DiskFile`], which can only read at explicit offsets.
struct SequentialFile {
    file: Box<dyn DiskFile>,
    offset: u64,
}

impl Read for SequentialFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_full_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use tenon_store::MemoryStore;

    use super::*;

    #[test]
    fn a_large_state_is_read_back_in_several_batches() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), tenon_journal::disk::real());
        let (original, copy) = (MemoryStore::default(), MemoryStore::default());
        let mut batch = Batch::default();
        (0..5_u8).for_each(|key| batch.put(vec![key], vec![key; BLOCK_BYTES / 2]));
        original.write(batch).unwrap();
        let written = write(&original, &*disk, &dir.path().join("first")).unwrap();

        let open = || DumpReader::open(&*disk, &dir.path().join("first")).unwrap();
        assert_eq!(open().hash().unwrap(), written.1);
        let (mut reader, mut sizes) = (open(), Vec::new());
        while let Some(batch) = reader.next_batch().unwrap() {
            sizes.push(batch.len());
            copy.write(batch).unwrap();
        }
        assert_eq!(sizes, [2, 2, 1]);
        assert_eq!(write(&copy, &*disk, &dir.path().join("second")).unwrap(), written);
    }
}
