//! Snapshots that this node offers to its peers, or receives from the leader.
//!
//! Receiving: this module holds back the leader's offer until the coordinator has fetched the data
//! of the snapshot. Then raft-rs processes the offer, the coordinator installs the data, and the
//! Raft log is reset. Until the data is available, the node continues normally.
//!
//! Sending: after raft-rs has offered a snapshot to a peer, it sends no more entries until it
//! learns the result. If there is no progress for `Options::snapshot_retry_ticks`, the snapshot is
//! offered again.

use raft::eraftpb::Message;
use raft::{INVALID_ID, ProgressState, SnapshotStatus, StateRole};

use super::Core;
use crate::{NodeId, Ready, SnapshotMeta, SnapshotStep, Write};

/// A snapshot that the leader has offered to this node.
pub(super) struct ReceivedOffer {
    message: Message,
    meta: SnapshotMeta,
    is_reported: bool,
    fetched: bool,
}

/// A fetched snapshot that is replacing the state and the log of this node.
pub(super) struct SnapshotInstallation {
    pub meta: SnapshotMeta,
    /// The write that resets the log. It is handed to the application once the snapshot's state is
    /// installed, and is `None` from then on.
    pub write: Option<Write>,
    /// The sequence number of the write that resets the log after the snapshot is installed.
    pub number: u64,
    /// Whether the application has replaced its state with the snapshot.
    pub installed: bool,
}

impl Core {
    /// Sets the snapshot to offer to lagging nodes. The snapshot must be stored on this node and
    /// cover all entries up to its position. Returns `false` if it is unusable, for example because
    /// there is a gap between it and the start of the log.
    pub fn offer_snapshot(&mut self, meta: SnapshotMeta) -> bool {
        let applied = self.raw.raft.raft_log.applied;
        let mut inner = self.view.lock();
        let position = meta.position;
        let fits = position.index <= applied
            && inner.term(position.index) == Some(position.term)
            && meta.data.len() <= self.options.max_entry_bytes
            && meta.conf_state.find_problem().is_none();
        if fits {
            inner.offered = Some(meta);
            inner.snapshot_wanted = false;
            self.ticks_since_request = None;
        }
        fits
    }

    /// Returns the snapshot currently offered to other nodes, if any. The caller must not delete
    /// that snapshot's data.
    pub fn offered_snapshot(&self) -> Option<SnapshotMeta> {
        self.view.lock().offered.clone()
    }

    /// Reports that node `to` is still downloading a snapshot. This postpones offering it a new
    /// snapshot.
    pub fn snapshot_progress(&mut self, to: NodeId) {
        if let Some(idle) = self.snapshot_idle.get_mut(&to) {
            *idle = 0;
        }
    }

    /// Reports whether another node has received its snapshot. If not, the node gets a new offer.
    pub fn report_snapshot(&mut self, to: NodeId, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(to, status);
        self.snapshot_idle.remove(&to);
    }

    pub(super) fn tick_snapshots(&mut self) {
        let retry = self.options.snapshot_retry_ticks.max(1);
        if let Some(ticks) = &mut self.ticks_since_request {
            *ticks += 1;
            if *ticks >= retry {
                self.ticks_since_request = None;
            }
        }
        let raft = &self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        let mut receiving: Vec<NodeId> = raft
            .prs()
            .iter()
            .filter(|(_, progress)| leads && progress.state == ProgressState::Snapshot)
            .map(|(id, _)| *id)
            .collect();
        receiving.sort_unstable();
        self.snapshot_idle.retain(|id, _| receiving.contains(id));
        for id in receiving {
            let idle = self.snapshot_idle.entry(id).or_insert(0);
            *idle += 1;
            if *idle >= retry {
                self.report_snapshot(id, false);
            }
        }
    }

    /// Holds the leader's snapshot offer until the application has fetched the snapshot data.
    /// `message` must already be validated.
    pub(super) fn hold_snapshot(&mut self, message: Message) {
        let meta = SnapshotMeta::from_raft(message.get_snapshot());
        let log = &self.raw.raft.raft_log;
        let position = meta.position;
        if position.index <= log.committed || log.match_term(position.index, position.term) {
            // This node already has the entries. raft-rs only reports its progress to the leader.
            let _ = self.raw.step(message);
            self.set_election_timeout();
            return;
        }
        match &mut self.incoming {
            // Keep a snapshot whose data was already fetched, even if the new one is more recent.
            Some(incoming) if incoming.fetched => {}
            Some(incoming) if incoming.meta == meta => incoming.message = message,
            Some(incoming)
                if incoming.meta.position.index > position.index
                    && incoming.message.term >= message.term => {}
            _ => {
                self.incoming =
                    Some(ReceivedOffer { message, meta, is_reported: false, fetched: false });
            }
        }
    }

    /// Reports that the owner has fetched the data of the offered snapshot. The data does not need
    /// to be synced to the disk.
    pub fn snapshot_fetched(&mut self, meta: &SnapshotMeta) {
        if let Some(incoming) = self.incoming.as_mut().filter(|incoming| incoming.meta == *meta) {
            incoming.fetched = true;
        }
    }

    /// Reports that the owner could not fetch the data of the offered snapshot. The leader will
    /// offer a snapshot again.
    pub fn snapshot_failed(&mut self, meta: &SnapshotMeta) {
        self.incoming.take_if(|incoming| incoming.meta == *meta);
    }

    /// Advances the handling of a received snapshot by one step. Adds any resulting work for the
    /// application to `out`.
    pub(super) fn advance_snapshot(&mut self, out: &mut Ready) {
        let raft = &self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        let (leader, term, committed) = (raft.leader_id, raft.term, raft.raft_log.committed);
        let follows = raft.state == StateRole::Follower && leader != INVALID_ID;
        let Some(incoming) = &mut self.incoming else { return };
        let overtaken = leads || incoming.meta.position.index <= committed;
        if (overtaken || incoming.fetched) && follows {
            let Some(mut incoming) = self.incoming.take() else { return };
            // The snapshot only contains committed entries. It is therefore also valid under a new
            // leader, who gets the response.
            incoming.message.term = term;
            incoming.message.from = leader;
            let _ = self.raw.step(incoming.message);
            self.set_election_timeout();
            if self.raw.snap().is_none() {
                out.snapshot = Some(SnapshotStep::Cancel);
            }
        } else if overtaken {
            self.incoming = None;
            out.snapshot = Some(SnapshotStep::Cancel);
        } else if !incoming.is_reported {
            incoming.is_reported = true;
            let meta = incoming.meta.clone();
            out.snapshot = Some(SnapshotStep::Fetch { from: incoming.message.from, meta });
        }
    }

    /// Reports that the owner has replaced its state with the snapshot and stored the new state.
    pub fn installed(&mut self, meta: &SnapshotMeta) {
        if let Some(installing) = self.installing.as_mut().filter(|now| now.meta == *meta) {
            installing.installed = true;
        }
    }

    /// Completes a snapshot installation once the log reset is durable. `persisted` is the sequence
    /// number of the last durable write.
    pub(super) fn finish_installation(&mut self, persisted: u64) {
        let over = self.installing.take_if(|now| now.write.is_none() && now.number <= persisted);
        if let Some(installed) = over {
            self.raw.advance_apply_to(installed.meta.position.index);
        }
    }

    pub(super) fn request_snapshot(&mut self, out: &mut Ready) {
        let wanted = std::mem::take(&mut self.view.lock().snapshot_wanted);
        if wanted && self.ticks_since_request.is_none() {
            self.ticks_since_request = Some(0);
            out.wants_snapshot = true;
        }
    }
}
