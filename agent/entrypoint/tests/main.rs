//! Tests of the entrypoint as a process.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod launch;
mod run;
