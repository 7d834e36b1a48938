//! The checks that each commit needs, and the commit statuses that follow from them.
//!
//! 1. [`compare`] creates the events that no webhook has reported.
//! 2. Events and reruns only change the stored state: a [`Head`] for each branch, tag and pull
//!    request, and the [`CommitChecks`] of each commit. See [`Selection`].
//! 3. [`CommitChecks::derive_statuses`] computes the statuses that a commit should have.
//! 4. [`synchronize`] sends the differences to the forge.
//!
//! This crate reaches the cluster and the forge only through [`Store`], [`ComparisonHost`],
//! [`PullRequests`] and [`StatusHost`]. Each function can be interrupted at any point, and then be
//! repeated.

#![forbid(unsafe_code)]

mod carried_checks;
mod comparison;
mod deliveries;
mod overview;
mod processed_commits;
mod selection;
mod state;
mod statuses;
mod store;
mod summaries;
mod synchronize;

pub use comparison::{Comparison, ComparisonHost, MAX_CHANGED_REFS, compare};
pub use deliveries::{DeliveryProgress, import_reports};
pub use overview::{CheckOverview, CheckState, Overview};
pub use selection::{
    CommitAge, PullRequests, Selection, await_new_selection, await_new_targets, close,
    correct_event, find_filtered_requests_to, find_requests_to,
};
pub use state::{
    Check, CommitChecks, Coverage, EventFields, FILES_PIPELINE, Head, Place, ShownStatus, Suite,
    Verdict,
};
pub use statuses::Status;
pub use store::{Record, Store, prune};
pub use summaries::{SUMMARY, find_branch_of_summary, find_other_summaries, name_summary_of};
pub use synchronize::{Inbox, Progress, Rerun, SendOutcome, StatusHost, SyncReport, synchronize};
