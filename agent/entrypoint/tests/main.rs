//! Tests of the entrypoint as a process.

#![allow(unsafe_code, reason = "the entrypoint forks, handles signals and creates namespaces")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod run;
