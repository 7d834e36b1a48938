//! Stores the chunks of a snapshot in packs of several MiB, so that an object store gets few requests.
//!
//! - A *pack* is a sequence of encoded chunks. It has a random name, and never changes. A new pack
//!   contains only chunks of one snapshot.
//! - A snapshot's *table* says where each of its chunks is. It is stored in the packs too.
//! - A snapshot's [`PackList`] contains its root, the names of its packs, and the place of its
//!   table. A pack is needed as long as the list of a needed snapshot names it.
//!
//! A snapshot can use the packs of the previous snapshot of its directory. There is no index of all
//! chunks, so equal files in unrelated directories are stored twice.
//!
//! This module does no I/O. The caller supplies the functions that transfer packs.

#[cfg(feature = "object-store")]
mod content;
mod list;
mod read;
#[cfg(test)]
#[cfg(feature = "object-store")]
mod tests;
mod write;

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

pub use list::PackList;
pub use read::PackedSnapshot;
pub use write::PackWriter;

use crate::{ChunkId, MAX_PACKED, Result};

/// The size in bytes at which a pack is complete.
const PACK_BYTES: usize = 8 << 20;
/// The maximum size of a pack in bytes.
pub const MAX_PACK_BYTES: usize = PACK_BYTES + MAX_PACKED;

/// Returns a range of a pack, or `None` if the pack does not exist.
pub type ReadPack<'a> = &'a dyn Fn(PackName, Range<u32>) -> Result<Option<Bytes>>;
/// Stores a new pack durably, and returns its name.
pub type WritePack<'a> = &'a dyn Fn(Bytes) -> Result<PackName>;

/// The name of a pack. Its text form consists of 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PackName(pub [u8; 16]);

impl PackName {
    /// Creates a name from its bytes. Returns `None` if there are not exactly 16 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<PackName> {
        bytes.try_into().ok().map(PackName)
    }

    /// Parses the text form of a name.
    pub fn parse(text: &str) -> Option<PackName> {
        let name = PackName(hex::FromHex::from_hex(text).ok()?);
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for PackName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A stored pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pack {
    /// The name of the pack.
    pub name: PackName,
    /// The size of the pack in bytes.
    pub size: u32,
}

/// The position of an encoded chunk in a snapshot's packs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The index of the pack in the snapshot's list.
    pack: u32,
    offset: u32,
    length: u32,
}

/// Chunks with their positions.
type Places = Vec<(ChunkId, Place)>;
