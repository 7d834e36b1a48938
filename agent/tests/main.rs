//! Integration tests of the agent with simulated coordinators.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::disallowed_methods, reason = "tests control their own files")]

mod coordinators;
mod session;
