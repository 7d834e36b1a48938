//! Tests of the checks and statuses against a model of a forge that merges as soon as it sees green.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod forge;
mod histories;
mod invariants;
mod leader;
mod overview;
mod stories;
