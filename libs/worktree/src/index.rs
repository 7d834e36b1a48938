//! Reads the index of a Git repository (`.git/index`), which lists the tracked files.
//!
//! The format is described in `gitformat-index` of the Git documentation.

use super::budget::Budget;

/// The number of bytes before the object ID in each entry of the index. They contain the times,
/// device, inode, mode, owner and size of a file.
pub const METADATA_BYTES: usize = 40;

/// The flag bit of a Git index entry that indicates two additional bytes of flags.
const EXTENDED_FLAG: u16 = 0x4000;

/// The content of an index file.
pub struct Index {
    /// The paths of the tracked files, sorted by bytes.
    pub paths: Vec<Vec<u8>>,
    /// The position of each path's entry in the file.
    pub starts: Vec<usize>,
    /// For a split index, the name of the file with the other paths.
    pub shared_file: Option<String>,
}

/// Parses an index whose object IDs have `id_bytes`. Returns `None` if it is invalid or exceeds the
/// budget.
pub fn parse_index(index: &[u8], id_bytes: usize, budget: &mut Budget) -> Option<Index> {
    let (start, mut rest) = index.split_at_checked(12)?;
    let (version, count) = (number(&start[4..8])?, number(&start[8..])?);
    if &start[..4] != b"DIRC" || !(2..=4).contains(&version) {
        return None;
    }
    let mut paths: Vec<Vec<u8>> = Vec::new();
    let mut starts = Vec::new();
    for _ in 0..count {
        let entry = rest;
        let flags_at = METADATA_BYTES + id_bytes;
        let flags = u16::from_be_bytes(entry.get(flags_at..flags_at + 2)?.try_into().ok()?);
        let mut at = flags_at + if flags & EXTENDED_FLAG == 0 { 2 } else { 4 };
        let mut path = Vec::new();
        if version == 4 {
            // In version 4, an entry removes some bytes from the end of the previous path, and
            // appends new ones.
            let before = paths.last().map_or(&[][..], |path| &path[..]);
            let (cut, length) = read_varint(entry.get(at..)?)?;
            at += length;
            path.extend_from_slice(&before[..before.len().checked_sub(cut)?]);
        }
        let length = entry.get(at..)?.iter().position(|byte| *byte == 0)?;
        path.extend_from_slice(&entry[at..at + length]);
        // A short entry can repeat a long path.
        budget.charge(path.len())?;
        path.shrink_to_fit();
        at += length + 1;
        if version < 4 {
            // Entries are padded to a multiple of eight bytes.
            at = at.next_multiple_of(8);
        }
        rest = entry.get(at..)?;
        // A file with merge conflicts has several entries.
        match paths.last() {
            Some(last) if *last == path => continue,
            Some(last) if *last > path => return None,
            // In a split index, this replaces an entry of the shared file.
            _ if path.is_empty() => {}
            _ => {
                paths.push(path);
                starts.push(index.len() - entry.len());
            }
        }
    }
    let mut shared_file = None;
    // The extensions follow, and then a checksum.
    while rest.len() != id_bytes {
        let (header, after) = rest.split_at_checked(8)?;
        let (content, after) = after.split_at_checked(number(&header[4..])? as usize)?;
        if header.starts_with(b"link") {
            let id = content.get(..id_bytes)?;
            let digits = hex::encode(id);
            shared_file = id.iter().any(|byte| *byte != 0).then(|| format!("sharedindex.{digits}"));
        }
        rest = after;
    }
    Some(Index { paths, starts, shared_file })
}

fn number(bytes: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

/// Reads a number of variable length, as Git encodes it in its pack files. Returns the number, and
/// how many bytes it takes.
fn read_varint(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut value = 0_usize;
    for (at, byte) in bytes.iter().enumerate().take(8) {
        value = value << 7 | usize::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            return Some((value, at + 1));
        }
        value += 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates an index of version 4, in which each path extends a first one of 1 MiB.
    fn index_with_long_paths(count: u32) -> Vec<u8> {
        let mut index = [*b"DIRC", 4_u32.to_be_bytes(), count.to_be_bytes()].concat();
        for number in 0..count {
            // The metadata, the object ID, the flags, and the number of bytes to remove.
            index.extend([0; METADATA_BYTES + 20 + 2 + 1]);
            index.extend(b"a".repeat(if number == 0 { 1 << 20 } else { 1 }));
            index.push(0);
        }
        index.extend([0; 20]);
        index
    }

    #[test]
    fn small_indexes_cannot_expand_to_any_size() {
        let (index, mut budget) = (index_with_long_paths(100), Budget::default());
        let counts = [(); 3].map(|()| Some(parse_index(&index, 20, &mut budget)?.paths.len()));
        assert_eq!(counts, [Some(100), Some(100), None]);
        assert!(budget.is_exceeded());
    }
}
