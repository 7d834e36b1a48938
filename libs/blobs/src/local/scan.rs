//! Opens a pack and finds its chunks, with the trailer or by reading all records.
//!
//! If a pack has no trailer, it was still being written when the process ended. In this case, all
//! valid records are used, and everything after the last one is removed. If a record between others
//! is damaged, its header contains the position of the next one. If the header is damaged too, the
//! next valid header is searched.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::pack::{
    FOOTER_MARKER, FOOTER_SIZE, MAGIC, Pack, RECORD_HEADER_SIZE, RECORD_MARKER, TRAILER_ENTRY_SIZE,
    list, parse_head,
};
use super::shared::PLAIN;
use super::{DamagedArea, MAX_PACK_SIZE};
use crate::{ChunkId, Error, MAX_PACKED, Result};

/// Opens a pack file and calls `found` with the ID, offset and length of each chunk. Returns the
/// pack and whether it has a trailer (a list of its chunks).
///
/// The [`PLAIN`] bit is set in the length of chunks that have no record header.
pub fn open(
    dir: &Path,
    number: u32,
    damage: &mut Vec<DamagedArea>,
    mut found: impl FnMut(ChunkId, u32, u32),
) -> Result<(Pack, bool)> {
    let path = dir.join(format!("pack-{number:08}"));
    let file = OpenOptions::new().read(true).write(true).open(&path);
    let file = file.map_err(Error::io("open", &path))?;
    let read = Error::io("read", &path);
    let length = match file.metadata() {
        Ok(meta) => meta.len(),
        Err(error) => return Err(read(error)),
    };
    if let Some(trailer) = trailer(&file, length).map_err(read)? {
        for entry in trailer.as_chunks::<TRAILER_ENTRY_SIZE>().0 {
            let number =
                |at| u32::from_le_bytes([entry[at], entry[at + 1], entry[at + 2], entry[at + 3]]);
            let id = ChunkId::from_bytes(&entry[..32]);
            if let Some(id) = id.filter(|_| (number(36) & !PLAIN) as usize <= MAX_PACKED) {
                found(id, number(32), number(36));
            }
        }
        return Ok((Pack::of(number, path, file, length, Vec::new()), true));
    }
    let mut bytes = Vec::new();
    let most = MAX_PACK_SIZE * 4;
    let mut reader = std::io::Read::take(&file, most);
    std::io::Read::read_to_end(&mut reader, &mut bytes).map_err(Error::io("read", &path))?;
    let mut listed = Vec::new();
    let mut end = MAGIC.len().min(bytes.len());
    let mut at = end;
    while let Some(start) = next_head(&bytes, at) {
        if start > at {
            damage.push(DamagedArea {
                file: path.clone(),
                offset: at as u64,
                bytes: (start - at) as u64,
            });
        }
        at = start;
        let Some((id, length, sum)) = parse_head(&bytes[at..]) else { break };
        let record = RECORD_HEADER_SIZE + length as usize;
        match bytes.get(at + RECORD_HEADER_SIZE..at + record) {
            Some(content) if crc32c::crc32c(content) == sum => {
                found(id, at as u32, length);
                list(&mut listed, id, at as u32, length);
            }
            // The last record was not completely written.
            None => break,
            Some(_) => {
                damage.push(DamagedArea {
                    file: path.clone(),
                    offset: at as u64,
                    bytes: record as u64,
                });
            }
        }
        at += record;
        end = at;
    }
    // If the crash happened directly after the pack was created, even the magic number may be
    // missing.
    if end <= MAGIC.len() {
        file.write_all_at(&MAGIC, 0).map_err(Error::io("write", &path))?;
        end = MAGIC.len();
    }
    file.set_len(end as u64).map_err(Error::io("truncate", &path))?;
    // The records may only be in the page cache. They count as synced from now on.
    file.sync_all().map_err(Error::io("sync", &path))?;
    Ok((Pack::of(number, path, file, end as u64, listed), false))
}

/// Returns the entries of a trailer, or `None` if the pack has no valid trailer.
fn trailer(file: &std::fs::File, length: u64) -> std::io::Result<Option<Vec<u8>>> {
    let Some(foot_at) = length.checked_sub(FOOTER_SIZE as u64) else { return Ok(None) };
    let mut foot = [0; FOOTER_SIZE];
    file.read_exact_at(&mut foot, foot_at)?;
    let number =
        |at: usize| u32::from_le_bytes([foot[at], foot[at + 1], foot[at + 2], foot[at + 3]]);
    let start = u64::from(number(4)) | u64::from(number(8)) << 32;
    let count = u64::from(number(12));
    if foot[..4] != FOOTER_MARKER
        || start.checked_add(count * TRAILER_ENTRY_SIZE as u64) != Some(foot_at)
    {
        return Ok(None);
    }
    let mut list = vec![0; (foot_at - start) as usize];
    file.read_exact_at(&mut list, start)?;
    let sum = crc32c::crc32c_append(crc32c::crc32c(&list), &foot[..20]);
    Ok((sum == number(20)).then_some(list))
}

/// Returns the position of the next valid record header in `bytes`. The search starts at `at`.
fn next_head(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        let head = bytes.get(at..at + RECORD_HEADER_SIZE)?;
        if parse_head(head).is_some_and(|(_, length, _)| length as usize <= MAX_PACKED) {
            return Some(at);
        }
        let rest = &bytes[at + 1..];
        at += 1 + rest.windows(RECORD_MARKER.len()).position(|window| window == RECORD_MARKER)?;
    }
}
