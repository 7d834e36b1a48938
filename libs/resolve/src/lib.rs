//! Fetches remote references for the resolvers `git`, `hub`, `http`, `bundles` and `cluster` in the
//! same way as Tekton. Users can add resolvers that run a command.
//!
//! [`plan`] is a pure function that validates the params and determines what to fetch. [`Resolver`]
//! fetches several references at the same time, with limits for their size and duration, and stores
//! them in a [`ReferenceCache`]. This crate returns texts and does not parse Tekton objects.

mod cache;
pub mod codes;
mod cpu_time;
mod error;
mod fetch;
pub mod git;
mod git_isolation;
mod git_network;
mod git_redirects;
mod plan;
mod process;
mod reference;
mod resolver;
mod secrets;
mod settings;

pub use cache::{CacheEntry, ReferenceCache};
pub use error::{Error, ErrorKind, Result};
pub use fetch::registry::FindCredentials;
pub use plan::{FetchPlan, plan};
pub use process::{ProgramOutput, run as run_program};
pub use reference::{RefSource, Reference, ResolvedObject, redact};
pub use resolver::{Options, Resolver};
pub use secrets::Secrets;
pub use settings::{ResolverSettings, SETTINGS};
