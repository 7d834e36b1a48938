//! Tests of the image store. They require root, because they set owners and mount layers.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]

mod archives;
mod bad_layers;
mod eviction;
mod layers;
mod pulling;
mod server;
mod support;
