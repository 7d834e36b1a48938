//! System tests of the Kubernetes backend, with kubectl and a simulated cluster.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::disallowed_methods, reason = "tests control their own files")]

mod cluster;
mod cluster_problems;
mod cluster_secrets;
mod cluster_verdicts;
mod cluster_waits;
mod playback;
#[path = "../../../task/tests/support/reports.rs"]
mod reports;
