//! The coordinator process: a member of a cluster with its connections to the other coordinators.
//!
//! The crate `tenon-member` contains the member without the network. [`node`] runs the member and
//! connects it to the other coordinators. The crate `tenon-server` serves the API, and executes the
//! requests with the methods of [`Handle`].

mod api_types;
pub mod audit;
mod blocking;
pub mod chunks;
pub mod node;
pub mod object_keys;
pub mod policies;
pub mod run_records;
pub mod settings;
pub mod stored;
mod stored_object_reader;

pub use blocking::blocking;
pub use node::{Handle, Node, NodeOptions};
pub use stored_object_reader::StoredObjectReader;
