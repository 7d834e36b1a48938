//! The checks that each commit needs, and the commit statuses that follow from them.
//!
//! 1. Webhooks, polls, comments and reruns only change the stored state: a [`Head`] for each branch
//!    and pull request, and the [`CommitChecks`] of each commit. See [`Selection`].
//! 2. [`CommitChecks::derive_statuses`] computes the statuses that a commit should have.
//! 3. [`synchronize`] sends the differences to the forge.
//!
//! This crate reaches the cluster and the forge only through [`Store`], [`PullRequests`] and
//! [`StatusHost`]. Each function can be interrupted at any point, and then be repeated.

#![forbid(unsafe_code)]

mod deliveries;
mod missed_events;
mod selection;
mod state;
mod statuses;
mod store;
mod synchronize;

pub use deliveries::{DeliveryProgress, import_reports};
pub use missed_events::{PollScope, find_missed_pushes, find_missed_requests};
pub use selection::{
    CommitAge, PullRequests, Selection, await_new_targets, close, correct_event, find_requests_to,
};
pub use state::{
    Check, CommitChecks, Coverage, EventFields, FILES_PIPELINE, Head, Place, ShownStatus, Suite,
    Verdict,
};
pub use statuses::{SUMMARY, Status};
pub use store::{Record, Store, prune};
pub use synchronize::{Inbox, Progress, Rerun, SendOutcome, StatusHost, SyncReport, synchronize};
