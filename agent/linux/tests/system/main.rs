//! System tests of the host backend, with real namespaces.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::disallowed_methods, reason = "tests control their own files")]

mod host;
mod host_restarts;
mod host_support;
#[path = "../../../task/tests/support/reports.rs"]
mod reports;
