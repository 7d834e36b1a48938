//! Tests with a simulated group of nodes, whose network loses, delays and duplicates messages.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod bugs;
mod cluster;
mod hostile;
mod log;
mod membership;
mod snapshots;
mod support;
