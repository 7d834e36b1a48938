//! Converts the events of runs to output for people and programs: terminal output, JSON lines, logs
//! and OpenTelemetry data.
//!
//! The events of a run are stored in its journal ([`tenon_history`]). Live output and the replay of
//! an old run read the same journal with the same code, and are therefore always equal. This crate
//! does not start runs or change them.

#![forbid(unsafe_code)]

#[cfg(feature = "spans")]
pub mod critical_path;
pub mod filter;
#[cfg(test)]
mod fixture;
pub mod follow;
pub mod json;
pub mod line;
pub mod logs;
#[cfg(feature = "spans")]
pub mod otlp;
pub mod pretty;
#[cfg(feature = "spans")]
pub mod spans;
pub mod tail;
mod time_formatter;

pub use tenon_history as history;
pub use tenon_history::{Error, Result, error};
