//! Integration tests of the agent with real Docker daemons and processes, and with simulated
//! coordinators.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::disallowed_methods, reason = "tests control their own files")]

mod cluster;
mod cluster_problems;
mod cluster_secrets;
mod cluster_verdicts;
mod coordinators;
mod docker_housekeeping;
mod docker_rights;
mod docker_sidecars;
mod docker_steps;
mod docker_unavailable;
mod docker_without_pause;
mod host;
mod host_restarts;
mod host_support;
mod playback;
mod session;
mod support;
