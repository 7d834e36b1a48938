//! Tests of the journal: crashes, failing disks, damaged files and concurrent use.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod concurrent;
mod crash;
mod damage;
mod disk;
mod model;
mod read_costs;
mod simulated;
mod support;
