//! Tests of the image store. They require root, because they set owners and mount layers.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod archives;
mod bad_layers;
mod eviction;
mod layers;
mod pulling;
mod registries;
mod server;
mod support;
mod tar_formats;
