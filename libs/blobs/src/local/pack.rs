//! The format of a pack file: a magic number, records, and finally a trailer that lists all
//! records.
//!
//! - Magic number: 8 bytes. The last one is the version of the format.
//! - Record: a header of 48 bytes, followed by the encoded chunk. The header contains a marker, the
//!   ID of the chunk, the length and the CRC-32C of the encoded chunk, and the CRC-32C of the
//!   header.
//! - Trailer: an entry for each chunk (ID, offset and length), followed by a footer of 24 bytes.
//!   The footer contains a marker, the offset of the first entry, the number of entries, and the
//!   CRC-32C of the trailer.
//!
//! All numbers are little endian. A pack with a trailer is never changed.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use super::lock;
use crate::{ChunkId, EncodedChunk, Error, Result, sys};

/// The magic bytes at the start of a pack file. The last byte is the format version.
pub const MAGIC: [u8; 8] = *b"TNNPACK\x01";
/// The first bytes of each record in a pack file. A record contains a chunk.
pub const RECORD_MARKER: [u8; 4] = *b"chnk";
/// The first bytes of the footer of a pack file.
pub const FOOTER_MARKER: [u8; 4] = *b"foot";
/// Size of the header before each chunk in a pack file, in bytes.
pub const RECORD_HEADER_SIZE: usize = 48;
/// Size of the footer of a pack file, in bytes.
pub const FOOTER_SIZE: usize = 24;
/// Size of the entry for a chunk in the trailer of a pack file, in bytes.
pub const TRAILER_ENTRY_SIZE: usize = 40;

/// An open pack file.
pub struct Pack {
    pub number: u32,
    pub path: PathBuf,
    file: File,
    /// The length of the written data in bytes.
    length: AtomicU64,
    /// The number of bytes already synced to disk. The lock is held during a sync, so that waiting
    /// threads can rely on that sync instead of starting their own.
    synced: Mutex<u64>,
    /// The encoded list of the pack's chunks. It is written as the trailer when the pack file is
    /// complete.
    listed: Mutex<Vec<u8>>,
}

/// Encodes chunks in the format of a pack file.
pub fn records(chunks: &[&EncodedChunk]) -> Vec<u8> {
    let length = chunks.iter().map(|chunk| RECORD_HEADER_SIZE + chunk.bytes.len()).sum();
    let mut records = Vec::with_capacity(length);
    for chunk in chunks {
        records.extend_from_slice(&head(chunk.id, &chunk.bytes));
        records.extend_from_slice(&chunk.bytes);
    }
    records
}

fn head(id: ChunkId, bytes: &[u8]) -> [u8; RECORD_HEADER_SIZE] {
    let mut head = [0; RECORD_HEADER_SIZE];
    head[..4].copy_from_slice(&RECORD_MARKER);
    head[4..36].copy_from_slice(&id.0);
    head[36..40].copy_from_slice(&(bytes.len() as u32).to_le_bytes());
    head[40..44].copy_from_slice(&crc32c::crc32c(bytes).to_le_bytes());
    let sum = crc32c::crc32c(&head[..44]);
    head[44..].copy_from_slice(&sum.to_le_bytes());
    head
}

/// Decodes a record header. Returns the ID, the length and the checksum of the encoded chunk, or
/// `None` if the header is invalid.
pub fn parse_head(head: &[u8]) -> Option<(ChunkId, u32, u32)> {
    let head: &[u8; RECORD_HEADER_SIZE] = head.first_chunk()?;
    let number =
        |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
    let whole = head[..4] == RECORD_MARKER && number(44) == crc32c::crc32c(&head[..44]);
    let id = ChunkId::from_bytes(&head[4..36])?;
    whole.then(|| (id, number(36), number(40)))
}

impl Pack {
    /// Creates an empty pack.
    pub fn create(dir: &Path, number: u32) -> Result<Pack> {
        let path = dir.join(format!("pack-{number:08}"));
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(Error::io("create", &path))?;
        let begun = file.write_all_at(&MAGIC, 0).map_err(Error::io("write", &path));
        let durable = begun
            .and_then(|()| file.sync_all().map_err(Error::io("sync", &path)))
            .and_then(|()| sync_dir(dir));
        if let Err(error) = durable {
            // The pack is still empty, so its number can be used again.
            let _ = std::fs::remove_file(&path);
            return Err(error);
        }
        Ok(Pack::of(number, path, file, MAGIC.len() as u64, Vec::new()))
    }

    /// Creates a pack from an open file. `length` is the length of its valid data, and `listed`
    /// contains the encoded list of its chunks.
    pub fn of(number: u32, path: PathBuf, file: File, length: u64, listed: Vec<u8>) -> Pack {
        Pack {
            number,
            path,
            file,
            length: AtomicU64::new(length),
            synced: Mutex::new(length),
            listed: Mutex::new(listed),
        }
    }

    /// Returns the length of the written data in bytes.
    pub fn length(&self) -> u64 {
        self.length.load(Ordering::Acquire)
    }

    /// Appends records and returns their offset. Only one thread may call this function at a time.
    /// If an error occurs, the pack does not change.
    pub fn append(&self, records: &[u8]) -> Result<u32> {
        let start = self.length();
        if let Err(error) = self.file.write_all_at(records, start) {
            // If this fails too, the next write overwrites the incomplete records. If there is
            // none, they are ignored when the pack is opened.
            let _ = self.file.set_len(start);
            return Err(Error::io("write", &self.path)(error));
        }
        let mut listed = lock(&self.listed);
        let mut at = 0;
        while let Some((id, length, _)) = records.get(at..).and_then(parse_head) {
            list(&mut listed, id, start as u32 + at as u32, length);
            at += RECORD_HEADER_SIZE + length as usize;
        }
        self.length.store(start + records.len() as u64, Ordering::Release);
        Ok(start as u32)
    }

    /// Ensures that the first `end` bytes of the pack file are synced to disk. Waits for any sync
    /// in progress, and syncs again only if that sync did not reach `end`.
    pub fn sync_to(&self, end: u64) -> Result<()> {
        let mut synced = lock(&self.synced);
        if *synced >= end {
            return Ok(());
        }
        let written = self.length();
        self.file.sync_data().map_err(Error::io("sync", &self.path))?;
        *synced = written;
        Ok(())
    }

    /// Writes the trailer and syncs the pack. Only the thread that appends records may call this
    /// function.
    pub fn seal(&self) -> Result<()> {
        let start = self.length();
        let mut trailer = std::mem::take(&mut *lock(&self.listed));
        let listed_bytes = trailer.len();
        trailer.extend_from_slice(&FOOTER_MARKER);
        trailer.extend_from_slice(&start.to_le_bytes());
        trailer.extend_from_slice(&((listed_bytes / TRAILER_ENTRY_SIZE) as u32).to_le_bytes());
        trailer.extend_from_slice(&[0; 4]);
        let sum = crc32c::crc32c(&trailer);
        trailer.extend_from_slice(&sum.to_le_bytes());
        if let Err(error) = self.file.write_all_at(&trailer, start) {
            let _ = self.file.set_len(start);
            trailer.truncate(listed_bytes);
            *lock(&self.listed) = trailer;
            return Err(Error::io("write", &self.path)(error));
        }
        let end = start + trailer.len() as u64;
        self.length.store(end, Ordering::Release);
        self.sync_to(end)
    }

    /// Returns the content of a chunk without a record header, or `None` if the file is too short.
    pub fn read_plain(&self, offset: u32, length: u32) -> Result<Option<Vec<u8>>> {
        let mut content = vec![0; length as usize];
        match self.file.read_exact_at(&mut content, u64::from(offset)) {
            Ok(()) => Ok(Some(content)),
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(Error::io("read", &self.path)(error)),
        }
    }

    /// Returns the disk space that this pack file uses exclusively, in bytes. Blocks shared with
    /// other files are not counted.
    pub fn own_bytes(&self) -> u64 {
        self.length().saturating_sub(sys::shared_bytes(&self.file))
    }

    /// Returns an encoded chunk, or `None` if its record is damaged.
    pub fn read(&self, id: ChunkId, offset: u32, length: u32) -> Result<Option<Vec<u8>>> {
        let mut record = vec![0; RECORD_HEADER_SIZE + length as usize];
        match self.file.read_exact_at(&mut record, u64::from(offset)) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(error) => return Err(Error::io("read", &self.path)(error)),
        }
        let Some((found, found_length, sum)) = parse_head(&record) else { return Ok(None) };
        let bytes = record.split_off(RECORD_HEADER_SIZE);
        let good = found == id && found_length == length && sum == crc32c::crc32c(&bytes);
        Ok(good.then_some(bytes))
    }
}

/// Appends the entry for a chunk to the trailer of a pack.
pub fn list(listed: &mut Vec<u8>, id: ChunkId, offset: u32, length: u32) {
    listed.extend_from_slice(&id.0);
    listed.extend_from_slice(&offset.to_le_bytes());
    listed.extend_from_slice(&length.to_le_bytes());
}

/// Syncs a directory, so that new and renamed files survive a power failure.
pub fn sync_dir(dir: &Path) -> Result<()> {
    let opened = File::open(dir).map_err(Error::io("open", dir))?;
    opened.sync_all().map_err(Error::io("sync", dir))
}
