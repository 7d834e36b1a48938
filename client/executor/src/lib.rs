//! A library for programs that run custom tasks. These are tasks whose `taskRef` or `taskSpec`
//! contains an `apiVersion` and `kind` that you define.
//!
//! Implement [`Executor`] for each kind. Add the implementations to [`Executors`], and call
//! [`Executors::serve`] to connect to a cluster. The leader of the cluster then calls your
//! executor. [`Executors::converse`] is the alternative for a coordinator in the same process, and
//! uses channels.
//!
//! An executor does not need to store anything between calls, because each call contains all data
//! about the attempt.

#![forbid(unsafe_code)]

mod answer;
mod cluster;
mod executor;
mod executors;
mod serve;
mod task;

pub use answer::{Answer, Ended, Outcome, Trouble};
pub use cluster::Cluster;
pub use executor::Executor;
pub use executors::Executors;
pub use serve::{Change, told_to_end};
pub use task::{Decision, News, Task};
pub use tenon_client::{Access, Error};
pub use tenon_proto::executor::v1;
