//! The state machine that decides how runs proceed. It receives commands and returns events.
//!
//! The engine is a pure, deterministic function: each command contains the time and all random
//! values that it needs. Coordinators that apply the same commands in the same order therefore have
//! the same state and the same events (invariant 2).

#![forbid(unsafe_code)]

mod admission;
pub mod artifacts;
mod build_key;
pub mod cancellation;
pub mod claims;
pub mod cluster_run;
pub mod codes;
pub mod command;
pub mod custom;
mod deadline_queue;
pub mod declared_paths;
pub mod directory_cache;
pub mod engine;
pub mod event;
mod event_buffer;
mod event_context;
pub mod event_schema;
pub mod eviction;
pub mod explain;
pub mod failed_start;
mod groups;
mod growth;
pub mod host_use;
pub mod ids;
pub mod origin;
pub mod outcome;
mod pipeline;
pub mod pipeline_key;
pub mod plan;
mod policy;
pub mod preparation;
pub mod report;
pub mod rerun;
pub mod resolved;
mod rules;
mod run;
pub mod run_context;
pub mod run_warnings;
mod runs;
pub mod shared;
mod state;
pub mod task_cache;
mod taskrun;
pub mod test_summary;
pub mod time;
pub mod trace;
pub mod trace_state;
pub mod usage;
pub mod wording;
pub mod work;

pub use claims::Claim;
pub use command::{Command, RunObject, Submission};
pub use engine::Engine;
pub use event::{Event, Kind};
pub use explain::Explanation;
pub use growth::CommandWork;
pub use ids::{AttemptId, RunId};
pub use origin::VerifiedOrigin;
pub use outcome::RunOutcome;
pub use pipeline::preview;
pub use pipeline_key::PipelineKey;
pub use policy::{CLAIM_SCOPE, SEPARATE_WORKSPACES};
pub use report::Report;
pub use rerun::Rerun;
pub use rules::{GENERATION, PREVIOUS_GENERATION, Rules};
pub use run::is_default_account;
pub use runs::RunCopy;
pub use shared::SharedClaim;
pub use state::StateError;
pub use time::Time;
pub use trace::TraceContext;
pub use work::{Requirements, StopReason, Usage, Work};
