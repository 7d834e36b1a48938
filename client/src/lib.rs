//! The client library for Tenon clusters. It finds a coordinator that responds, and the leader if
//! necessary.
//!
//! [`Client`] is for users and programs. It repeats each request until a coordinator responds or
//! the timeout expires. A repeated request has the same effect as a single one.
//!
//! Agents use the modules [`route`] and [`connect`] to find a coordinator for their session.
//!
//! [`Access`] contains the credentials. With credentials, all connections use TLS, and the client
//! verifies that the server belongs to the right cluster before it sends a secret.

#![forbid(unsafe_code)]

mod access;
mod calls;
mod client;
mod codes;
pub mod connect;
mod connector;
pub mod endorsement;
mod error;
mod events;
mod last_node_file;
mod logs;
mod notice;
pub mod proxy;
mod ready;
pub mod route;
mod shell;

pub use access::{Access, Authority};
pub use calls::BackupError;
pub use client::{Client, Options};
pub use error::{Error, Result};
pub use events::{Events, parse_seq};
pub use notice::Notice;
pub use ready::ready;
pub use shell::Shell;
