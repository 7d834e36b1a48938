//! Tests of the communication between executors and coordinators. All files belong to one program,
//! which saves time for linking.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod calls;
mod sessions;
mod support;
