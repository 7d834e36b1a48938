//! The wire formats of the Kubernetes API, to the extent that Tekton's clients use them: served
//! kinds, request paths and options, tables, watch events, errors, and the checks of written
//! objects.
//!
//! All objects are JSON values with `apiVersion` and `kind`. Objects of Tekton's kinds are stored
//! in the version that [`kinds::ResourceKind::stored_version`] returns.
//!
//! This crate is pure: it has no I/O, clock, random numbers or async code. Callers pass times and
//! random bytes as arguments.

#![forbid(unsafe_code)]

pub mod accept;
mod advice;
pub mod apply;
pub mod body;
pub mod convert;
mod derived;
pub mod discovery;
pub mod events;
pub mod kinds;
pub mod openapi;
pub mod options;
pub mod patch;
pub mod path;
pub mod pods;
pub mod protobuf;
pub mod secrets;
pub mod selector;
pub mod status;
pub mod table;
pub mod version;
pub mod watch;
pub mod write;

pub use kinds::ResourceKind;
pub use status::Status;
pub use version::ResourceVersion;
