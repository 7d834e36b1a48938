//! Saves and restores directories as chunks that are named by their hash.
//!
//! - [`save`] splits the files of a directory into chunks, and writes the chunks that are missing
//!   to a [`ChunkStore`]. The result is a [`SnapshotId`].
//! - A [`Scan`] lists a directory or a snapshot. With a [`SnapshotIndex`], [`hash_files`] and
//!   [`save_scan`] only read its changed files.
//! - [`restore`] makes a directory equal to a snapshot.
//! - [`save_layer`] saves only the changes of a directory, and [`merge`] combines such changes.
//! - [`SnapshotFiles`] and [`ContentReader`] read single files of a snapshot.
//! - A [`LocalStore`] stores chunks in files on a local disk. An [`ObjectStore`] stores them at an
//!   address with `s3://`, `gs://`, `az://`, `http://`, `file://` or `memory://`. Other crates can
//!   implement [`ChunkStore`] too.
//! - A [`PackWriter`] combines the chunks of a snapshot into large objects, and a [`PackedSnapshot`]
//!   reads them.
//!
//! Agents move workspaces between machines in this way. All functions of this crate block the
//! calling thread. The crate knows nothing about runs and agents.

mod chunk;
pub mod codes;
mod copy;
mod error;
mod files;
mod filter;
mod glob;
mod ignore;
mod index;
mod inventory;
mod layers;
mod links;
mod local;
mod manifest;
mod memory_budget;
mod meta_editor;
#[cfg(feature = "object-store")]
mod object;
mod options;
mod packs;
mod remove;
mod restore;
mod save;
mod scan;
mod store;
mod sys;

pub use chunk::{ChunkId, EncodedChunk, MAX_CHUNK, MAX_PACKED, SnapshotId};
pub use copy::copy_snapshot;
pub use error::Error;
pub use files::{ContentReader, SnapshotFile, SnapshotFiles};
pub use filter::{Filter, FoundEntry};
pub use glob::{Globs, MAX_SEARCH_COST, SearchCost, TooManyPatterns};
pub use ignore::Ignore;
pub use index::{AttributeChange, FileState, IndexDirectory, SnapshotIndex};
pub use inventory::{EntryKind, Fingerprint, Inventory};
pub use layers::{
    AccessGrant, Conflict, Derivation, DerivedSnapshot, Edit, MergedSnapshot, Origin,
    VERSIONS_DIRECTORY, merge, save_layer,
};
pub use links::{ConfinedLinks, link_destination};
pub use local::{DamagedArea, LocalStore, StoreSize, SweepResult};
pub use manifest::Meta;
pub use meta_editor::MetaEditor;
#[cfg(feature = "object-store")]
pub use object::{
    GRACE_PERIOD, KnownPacks, ObjectStore, PackAccess, ProbeFailure, Registration, StoreProbe,
    StoredList, SweepOutcome,
};
pub use options::{Options, Progress};
pub use packs::{
    MAX_PACK_BYTES, Pack, PackList, PackName, PackWriter, PackedSnapshot, ReadPack, WritePack,
};
pub use remove::remove;
pub use restore::{
    Entry, Listing, MARKER, RestoreResult, chunks_of, is_marked_unfinished, is_unfinished, list,
    list_first, list_other_owners, mark_unfinished, restore, restore_into, sorted_chunks_of, trees,
};
pub use save::chunking::split_file;
pub use save::{Description, SaveResult, hash_file, hash_files, save, save_scan};
pub use scan::{
    Choice, OpenDirectory, Scan, ScanEntry, ScanKind, ScanLimits, Selector, compare_paths,
};
pub use store::{ChunkStore, SharedChunk, SharedFile};

pub use sys::{hides_changes, shared_bytes};

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;
