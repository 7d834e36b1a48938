//! System tests of the Docker backend, with real Docker daemons.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::disallowed_methods, reason = "tests control their own files")]

mod docker_housekeeping;
mod docker_rights;
mod docker_sidecars;
mod docker_steps;
mod docker_unavailable;
mod docker_without_pause;
mod support;
