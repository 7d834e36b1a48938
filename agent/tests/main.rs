//! Integration tests of the agent with simulated coordinators. Its system tests also use real
//! backends.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::disallowed_methods, reason = "tests control their own files")]

mod coordinators;
mod guard;
#[path = "../linux/tests/system/host_support/mod.rs"]
mod host_support;
mod main_loop;
#[path = "../task/tests/support/reports.rs"]
mod reports;
mod session;
#[path = "../docker/tests/system/support/mod.rs"]
mod support;
