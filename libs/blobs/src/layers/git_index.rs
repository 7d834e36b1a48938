//! Recognizes an index of Git that was only refreshed.
//!
//! The index contains the inode numbers and times of the files, so commands such as `git status`
//! rewrite it in every new copy. Such a change is left out of a layer.

use std::io::Read as _;

use tenon_confined::ConfinedDir;

use super::tree::{Content, Entry};
use crate::{ChunkStore, ContentReader, Error, Result, SnapshotId};

/// The size in bytes above which an index is not compared.
const MAX_INDEX_BYTES: u64 = 128 << 20;
/// The lengths in bytes of object IDs with SHA-1 and SHA-256.
const ID_LENGTHS: [usize; 2] = [20, 32];
/// The flag of an entry that has two more bytes of flags, in the first byte of its flags.
const EXTENDED_FLAG: u8 = 0x40;

/// Compares the indexes in a directory with those in the snapshot from which it was restored.
pub(super) struct IndexComparison<'a> {
    pub directory: &'a ConfinedDir,
    pub start: SnapshotId,
    pub store: &'a dyn ChunkStore,
}

impl IndexComparison<'_> {
    /// Returns whether `was` is an index whose present version stages the same files.
    pub fn is_only_refreshed(&self, was: &Entry) -> Result<bool> {
        let is_index = was.path.name() == b"index" && was.path.names().any(|name| name == b".git");
        let (Content::File { segments, .. }, true) = (&was.content, is_index) else {
            return Ok(false);
        };
        let path = was.path.to_path();
        let Ok(new) = self.directory.read(&path, MAX_INDEX_BYTES) else { return Ok(false) };
        let (mut reader, mut old) = (ContentReader::new(self.store), Vec::new());
        let mut content = reader.read_segments(self.start, segments).take(MAX_INDEX_BYTES);
        content.read_to_end(&mut old).map_err(|error| match error.downcast::<Error>() {
            Ok(of_store) => of_store,
            Err(error) => Error::io("read", &path)(error),
        })?;
        let is_equal =
            |length| staged(&old, length).is_some_and(|old| Some(old) == staged(&new, length));
        Ok(ID_LENGTHS.into_iter().any(is_equal))
    }
}

/// Returns the modes, object IDs, flags and paths in an index. `None` if it has another format.
fn staged(index: &[u8], id_length: usize) -> Option<Vec<u8>> {
    let mut rest = index.strip_prefix(b"DIRC")?;
    let mut read_number = || Some(u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?));
    let (version, count) = (read_number()?, read_number()?);
    let mut staged = Vec::new();
    for _ in 0..count {
        let before = rest.len();
        // The mode is between the times and the inode number, and the owner and the size.
        staged.extend(&rest.split_off(..40)?[24..28]);
        let id_and_flags = rest.split_off(..id_length + 2)?;
        staged.extend(id_and_flags);
        if id_and_flags[id_length] & EXTENDED_FLAG != 0 {
            staged.extend(rest.split_off(..2)?);
        }
        if version >= 4 {
            // The path begins with a number of variable length, which can contain a zero.
            staged.extend(rest.split_off(..=rest.iter().position(|byte| *byte < 0x80)?)?);
        }
        staged.extend(rest.split_off(..=rest.iter().position(|byte| *byte == 0)?)?);
        if version < 4 {
            let length = before - rest.len();
            let padding = rest.split_off(..length.next_multiple_of(8) - length)?;
            padding.iter().all(|byte| *byte == 0).then_some(())?;
        }
    }
    // The extensions must end at the checksum, or else the length of the IDs was wrong.
    while rest.len() > id_length {
        let header = rest.split_off(..8)?;
        let length = u32::from_be_bytes(header[4..].try_into().ok()?);
        let content = rest.split_off(..usize::try_from(length).ok()?)?;
        // Optional extensions, such as caches, begin with a capital letter.
        if !header[0].is_ascii_uppercase() {
            staged.extend(content);
        }
    }
    (rest.len() == id_length).then_some(staged)
}
