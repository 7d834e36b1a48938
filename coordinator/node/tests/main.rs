//! Tests of coordinators with real connections, and of the coordinator inside `tenon run`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod addresses;
mod api;
mod archive;
mod blobs;
mod cluster;
mod declared_schedules;
mod executors;
mod formats;
mod guards;
mod listeners;
mod local;
mod namespace_defaults;
mod repositories;
mod results;
mod retention;
mod schedules;
mod server;
mod shapes;
mod sinks;
mod stored;
mod strangers;
mod support;
mod takeover;
mod trust;
mod upgrade;
