//! A replicated log of opaque entries, based on raft-rs.
//!
//! - [`Core`] runs the Raft algorithm. A single thread owns it, passes messages, ticks and
//!   proposals to it, and gets its results from [`Core::ready`].
//! - [`LogWriter`] writes the log to a journal and syncs it. It belongs to another thread, so that
//!   the core does not wait for the disk.
//! - [`LogView`] is shared by both. It contains the log in memory, including entries that were not
//!   written yet.
//!
//! This crate has no clock, no threads and no network of its own, and knows nothing about runs.
//!
//! ```text
//!   messages, ticks, proposals ─▶ Core ──Write──▶ LogWriter (write, sync) ──persisted(n)──▶ Core
//!                                  │ └──messages──▶ network
//!                                  └──committed──▶ state machine ──applied(i)──▶ Core
//! ```
//!
//! Rules for the owner:
//! 1. Pass each `Write` to the `LogWriter` in order. Call `persisted(number)` only after `sync` has
//!    returned for this write.
//! 2. Apply committed entries to the state machine in order. The state machine may lag behind. When
//!    it stores its state, it must also store the [`Position`] of the last applied entry, and the
//!    last [`ConfState`].
//! 3. Compact the log (`Core::compact`, then `LogWriter::compact`) only up to the entries whose
//!    effects the state machine has stored.
//! 4. Store a received snapshot in the state machine *before* the log is reset. After a crash in
//!    between, the log is older than the state. [`LogWriter::repair`] corrects this at the next
//!    start.
//! 5. After any [`Error`], stop the node.

#![forbid(unsafe_code)]

pub mod codes;
mod core;
mod error;
mod log;
mod membership;
mod options;
mod ready;
mod wire;

pub use crate::core::{Core, MAX_INDEX};
pub use error::{Error, MessageError, ProposalError};
pub use log::{Compaction, LogOptions, LogView, LogWriter, RecoveredLog, RepairResult};
pub use membership::{ChangeKind, ConfState, MembershipChange};
pub use options::Options;
pub use ready::{
    Committed, Leadership, Outgoing, PeerState, PeerStatus, Position, Ready, Role, SnapshotMeta,
    SnapshotStep, Status, Write,
};

/// The ID of a node in a Raft group. It is never 0, and is never used again for another node.
pub type NodeId = u64;
