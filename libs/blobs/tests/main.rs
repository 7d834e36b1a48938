//! Tests for saving and restoring directories.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod common;
mod derived;
mod interrupted;
mod layers;
mod roundtrip;
mod shared;
