//! Integration tests of the engine. A simulated agent ([`sim`]) does the pending work and sends
//! reports.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![expect(clippy::needless_pass_by_value, reason = "tests pass json! values directly")]

mod budgets;
mod cancel;
mod charges;
mod child_pipelines;
mod claim_copies;
mod claims;
mod cluster_runs;
mod comparisons;
mod context;
mod custom;
mod delegation;
mod documents;
#[path = "../../tests/src/event_schema.rs"]
mod event_schema;
mod events;
mod fail_fast;
mod fatal_errors;
mod groups;
mod memory;
mod origins;
mod path_lists;
mod published_schema;
mod random;
mod required_objects;
mod rerun;
mod rerun_identity;
mod rerun_rows;
mod resolved;
mod scheduling;
mod shared;
mod sim;
mod status;
mod submit;
mod task_cache;
mod test_reports;
mod timeouts;
mod waiting_runs;
mod warm_caches;
