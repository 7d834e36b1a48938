//! Stores container images on this machine, so that steps can run in them without a daemon.
//!
//! An [`ImageStore`] gets images from registries, from archives, and from a local Docker or Podman.
//! It unpacks each layer once, in the format of overlayfs. Several processes can use the same store
//! at the same time.
//!
//! ```no_run
//! # async fn example() -> tenon_images::Result<()> {
//! use tenon_images::{ImageStore, Ownership, PullPolicy, StoreOptions};
//!
//! let store = ImageStore::open("images".as_ref(), Ownership::detect(), StoreOptions::default())?;
//! let image = store.ensure("busybox:1", PullPolicy::IfNotPresent, &[], &|_| {}).await?;
//! println!("lowerdir={}", image.layers.join(":"));
//! # Ok(())
//! # }
//! ```

mod access;
mod archive;
mod blocking;
pub mod codes;
mod credential_helper;
pub mod credentials;
mod digest;
mod engine;
mod error;
mod fingerprint;
mod helper;
mod image;
mod layer;
mod manifest;
mod name;
mod options;
mod origin;
mod ownership;
mod progress;
mod refresh;
mod registry;
mod store;

pub use access::PullRecords;
pub use credential_helper::HelperError;
pub use engine::Engine;
pub use error::{Error, ErrorKind, Result};
pub use fingerprint::fingerprint;
pub use helper::{HELPER_COMMAND, run_helper};
pub use image::{Image, ImageConfig};
pub use manifest::Platform;
pub use name::short_name;
pub use options::{Limits, StoreOptions, parse_size, store_directory};
pub use origin::{Origin, UNKNOWN_ORIGIN};
pub use ownership::{IdRange, Ownership, SubordinateIds, UserNamespace};
pub use progress::{Phase, Progress};
pub use refresh::REFRESH_TIMEOUT;
pub use store::{ImageStore, ImageSummary, PruneFilter, PruneResult, PullPolicy};
pub use tenon_registry::RegistrySettings;

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;
