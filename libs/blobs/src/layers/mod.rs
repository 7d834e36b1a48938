//! Layers, which let several copies of a directory be changed independently and merged afterwards.
//!
//! A *layer* is a snapshot that contains only the changes of one copy ([`save_layer`]). The content,
//! the mode, the owner, the time and the hard links of an entry change separately, and its [`marks`]
//! say which of them a layer has changed. A layer for a directory that started empty has no marks,
//! and is therefore an ordinary snapshot too.
//!
//! [`merge`] applies layers to a snapshot. [`DerivedSnapshot`] creates a layer without a directory.

mod caches;
mod changes;
mod conflicts;
mod data;
mod derive;
mod equivalence;
mod git;
mod grants;
mod links;
mod marks;
mod merge;
mod register;
mod save;
mod times;
mod tree;
mod versions;

pub use conflicts::Conflict;
pub use derive::{Derivation, DerivedSnapshot, Edit, Origin};
pub use grants::AccessGrant;
pub use merge::{MergedSnapshot, merge};
pub use save::save_layer;
pub use versions::VERSIONS_DIRECTORY;
