//! Tests for certificates, tokens and roles.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod handshakes;
mod people;
mod record;
mod reset;
