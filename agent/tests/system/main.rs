//! System tests of the agent's backends, with real Docker daemons, namespaces and kubectl.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::disallowed_methods, reason = "tests control their own files")]

mod cluster;
mod cluster_problems;
mod cluster_secrets;
mod cluster_verdicts;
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
mod support;
