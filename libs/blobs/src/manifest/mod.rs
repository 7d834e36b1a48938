//! A manifest describes a saved directory. It is a stream of records, stored as a tree of chunks.
//!
//! The records are in depth-first order, and names are sorted by their bytes. Each entry has a
//! record. The content of a directory ends with [`Record::End`], and a file is followed by its
//! segments.
//!
//! The stream is split into chunks at positions that depend on its content. Unchanged parts of a
//! directory therefore have the same chunks in each snapshot. Lists of chunk IDs refer to these
//! chunks. The first list is in the root chunk, whose ID is the ID of the snapshot.
//!
//! Manifests from other machines are not trusted: the module [`read`] checks all data, and
//! [`budget`] limits its size.

mod budget;
mod codec;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use budget::SnapshotBudget;
pub(crate) use codec::{Decoder, Encode};
pub(crate) use read::ManifestReader;
pub(crate) use write::ManifestWriter;

use crate::ChunkId;

/// The magic bytes at the start of a manifest. The last byte is the format version.
pub(crate) const MAGIC: [u8; 8] = *b"TNNSNAP\x01";
/// Maximum depth of the nested lists of chunk IDs in a manifest. Four levels are sufficient for
/// more chunks than any disk can store.
const MAX_HEIGHT: u8 = 4;
/// Maximum number of chunk IDs in a list of a manifest.
const MAX_LIST: usize = 8192;
/// Linux's length limits, in bytes, for a file name, a link target and an extended attribute.
const MAX_NAME: usize = 255;
const MAX_TARGET: usize = 4095;
const MAX_XATTR: usize = 65536;
/// Maximum number of extended attributes of a file.
const MAX_XATTRS: usize = 1024;

/// A record of a manifest, which describes an entry of the saved directory or a part of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// A directory. All records until the matching `End` belong to it. The first record is the
    /// saved directory itself, and has an empty name.
    Directory { name: Vec<u8>, meta: Meta },
    /// The end of a directory.
    End,
    /// A regular file. The `Segment` records that follow hold its `size` bytes of content. If
    /// `linked` is true, the file has other hard links, which appear later as `Link` records.
    File { name: Vec<u8>, meta: Meta, size: u64, linked: bool },
    /// A part of the preceding file.
    Segment(Segment),
    /// A symbolic link.
    Symlink { name: Vec<u8>, meta: Meta, target: Vec<u8> },
    /// An additional hard link to an earlier file. `to` is that file's zero-based index among the
    /// files marked `linked`.
    Link { name: Vec<u8>, to: u64 },
    /// A FIFO.
    Fifo { name: Vec<u8>, meta: Meta },
    /// A device node.
    Device { name: Vec<u8>, meta: Meta, block: bool, device: u64 },
}

/// The metadata of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// The permission bits, including the set-ID bits and the sticky bit.
    pub mode: u16,
    /// The ID of the user who owns the entry.
    pub uid: u32,
    /// The ID of the group that owns the entry.
    pub gid: u32,
    /// The modification time, as seconds and nanoseconds.
    pub mtime: (i64, u32),
    /// The extended attributes.
    pub xattrs: Xattrs,
}

/// Extended attributes: pairs of name and value, sorted by name.
pub(crate) type Xattrs = Vec<(Vec<u8>, Vec<u8>)>;

/// A part of a file's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Segment {
    /// A range of zeros (a hole in a sparse file), for which nothing is stored.
    Hole { length: u64 },
    /// A range whose content is a complete chunk.
    Chunk { id: ChunkId, length: u32 },
    /// A range that is stored in part of a chunk, because several small files share the chunk.
    Part(Box<Part>),
}

/// The location of a small file's content in a shared chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub id: ChunkId,
    /// The length of the complete chunk.
    pub of: u32,
    pub offset: u32,
    pub length: u32,
    /// The hash of this part.
    pub hash: ChunkId,
}

impl Record {
    /// Returns the name of the entry, or `None` if the record describes no entry.
    pub fn name(&self) -> Option<&[u8]> {
        match self {
            Record::End | Record::Segment(_) => None,
            Record::Directory { name, .. }
            | Record::File { name, .. }
            | Record::Symlink { name, .. }
            | Record::Link { name, .. }
            | Record::Fifo { name, .. }
            | Record::Device { name, .. } => Some(name),
        }
    }
}

impl Segment {
    /// Returns the length of the segment in bytes.
    pub fn length(&self) -> u64 {
        match self {
            Segment::Hole { length } => *length,
            Segment::Chunk { length, .. } => u64::from(*length),
            Segment::Part(part) => u64::from(part.length),
        }
    }

    /// Returns the hash of the segment's bytes, or `None` for a hole.
    pub fn hash(&self) -> Option<ChunkId> {
        match self {
            Segment::Part(part) => Some(part.hash),
            other => other.chunk(),
        }
    }

    /// Returns the chunk that contains the segment, or `None` for a hole.
    pub fn chunk(&self) -> Option<ChunkId> {
        match self {
            Segment::Hole { .. } => None,
            Segment::Chunk { id, .. } => Some(*id),
            Segment::Part(part) => Some(part.id),
        }
    }
}
