//! Code that the coordinator inside `tenon run` shares with the coordinators of a cluster:
//! executors in the same process, runs that are started by tasks, merges of workspaces, and the data
//! of finished runs.

#![forbid(unsafe_code)]

pub mod children;
pub mod ended_run;
pub mod executor_link;
pub mod merges;
pub mod references;
pub mod rerun;
pub mod shown;
