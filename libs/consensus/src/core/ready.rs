//! Converts the results of raft-rs to work for the owner of the core.

use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};
use raft::{INVALID_ID, StateRole};
use tenon_journal::bugs::{self, Bug};

use super::snapshots::SnapshotInstallation;
use super::{Core, PendingWrite, is_membership_change};
use crate::wire::{self, ProtoType};
use crate::{
    Committed, ConfState, Error, MembershipChange, Outgoing, Position, Ready, SnapshotMeta,
    SnapshotStep, Write,
};

/// Maximum number of bytes of committed entries that are read from the log at once.
const MAX_READ_SIZE: u64 = 1 << 20;

impl Core {
    /// Returns the next work for the owner of the core, or `None` if there is none. Call this
    /// function after every other call, until it returns `None`. Only the messages in the result
    /// may be discarded.
    ///
    /// # Errors
    /// Returns [`Error::Unreadable`] if old entries of the log cannot be read. The node must be
    /// stopped.
    pub fn ready(&mut self) -> Result<Option<Ready>, Error> {
        let mut out = Ready::default();
        self.advance_snapshot(&mut out);
        loop {
            // raft-rs reads committed entries, even if they cannot be returned yet. In this case,
            // the limit keeps the unnecessary reads small.
            let most = if self.can_return_entries() {
                4 * self.options.max_message_bytes as u64
            } else {
                0
            };
            self.raw.raft.set_max_committed_size_per_ready(most);
            if self.raw.has_ready() {
                self.process_raft_ready(&mut out);
            }
            self.return_committed(&mut out);
            if !self.raw.has_ready() || !out.is_empty() || !self.can_return_entries() {
                break;
            }
        }
        self.return_installation_write(&mut out);
        self.request_snapshot(&mut out);
        out.messages.append(&mut self.outbox);
        let leadership = self.leadership();
        if leadership != self.reported_leadership {
            self.reported_leadership = leadership;
            out.leadership = Some(leadership);
        }
        if let Some(problem) = &self.view.lock().failure {
            return Err(Error::Unreadable(problem.clone()));
        }
        Ok(Some(out).filter(|out| !out.is_empty()))
    }

    /// Translates one `Ready` value from raft-rs into work for the application, and adds it to
    /// `out`.
    fn process_raft_ready(&mut self, out: &mut Ready) {
        let mut ready = self.raw.ready();
        let number = ready.number();
        self.number = number;
        let entries = ready.take_entries();
        let at_once = ready.take_messages();
        let when_durable = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        for read in ready.take_read_states() {
            if let Some((id, request)) = read.request_ctx.split_first_chunk()
                && u64::from_le_bytes(*id) == self.options.id
            {
                out.reads.push((request.to_vec(), read.index));
            }
        }
        let snapshot = Some(ready.snapshot())
            .filter(|snapshot| !snapshot.is_empty())
            .map(SnapshotMeta::from_raft);
        let must_sync = ready.must_sync();
        {
            let mut inner = self.view.lock();
            if let Some(meta) = &snapshot {
                inner.reset(meta.position);
                inner.reset_pending = true;
            }
            inner.append(&entries);
        }
        self.raw.advance_append_async(ready);
        if must_sync {
            self.make_write(out, number, snapshot, entries);
        }
        if self.writes.is_empty() {
            self.raw.on_persist_ready(number);
        }
        self.send_or_hold(at_once, false);
        self.send_or_hold(when_durable, true);
        if let Some(last) = committed.last() {
            self.stored_commit_index = last.index;
        }
        if bugs::is_on(Bug::ShowBeforeCommit) && self.raw.raft.state == StateRole::Leader {
            self.stored_commit_index =
                self.stored_commit_index.max(self.raw.raft.raft_log.persisted);
        }
        if committed.first().is_some_and(|entry| entry.index == self.returned_index + 1) {
            self.return_entries(committed, out);
        }
    }

    fn make_write(
        &mut self,
        out: &mut Ready,
        number: u64,
        snapshot: Option<SnapshotMeta>,
        entries: Vec<Entry>,
    ) {
        let now = self.raw.raft.hard_state();
        let before = std::mem::replace(&mut self.hard_state, now.clone());
        let term = (now.term, now.vote) != (before.term, before.vote);
        self.writes.push_back(PendingWrite { number, term });
        let hard_state = Some(now).filter(|now| *now != before);
        let reset = snapshot.as_ref().map(|meta| meta.position);
        let write = Write { number, hard_state, reset, entries };
        if let Some(meta) = snapshot {
            self.conf_state = meta.conf_state.clone();
            self.returned_index = meta.position.index;
            self.stored_commit_index = meta.position.index;
            self.unapplied.clear();
            self.unapplied_bytes = 0;
            out.snapshot = Some(SnapshotStep::Install(meta.clone()));
            let installation =
                SnapshotInstallation { meta, write: Some(write), number, installed: false };
            self.installing = Some(installation);
        } else if let Some(first) = self.installing.as_mut().and_then(|now| now.write.as_mut()) {
            // The log must not be reset before the state is installed, and later writes must come
            // after the reset.
            first.append(write);
        } else if let Some(first) = &mut out.write {
            first.append(write);
        } else {
            out.write = Some(write);
        }
    }

    /// Adds the pending log reset to `out`, once the application has installed a snapshot.
    fn return_installation_write(&mut self, out: &mut Ready) {
        let Some(installing) = self.installing.as_mut().filter(|now| now.installed) else { return };
        if let Some(mut write) = installing.write.take() {
            installing.number = write.number;
            if let Some(later) = out.write.take() {
                write.append(later);
            }
            out.write = Some(write);
        }
    }

    /// Sends Raft messages, or holds them until all pending log writes are durable.
    ///
    /// raft-rs lets a leader send messages before its own write completes, because followers may be
    /// faster. That is only safe once the term is durable, which raft-rs does not ensure in a group
    /// with one voter and learners.
    ///
    /// Some messages need not wait for every write. A heartbeat response needs only a durable term,
    /// and a forwarded request needs no stored data.
    fn send_or_hold(&mut self, messages: Vec<Message>, when_durable: bool) {
        let term_is_durable = self.writes.iter().all(|write| !write.term);
        for mut message in messages {
            let id = self.options.id;
            if message.from != id {
                // The message was forwarded for another node. The response to a forwarded read
                // would get lost, so the other node must request the read again.
                if message.msg_type != MessageType::MsgPropose {
                    continue;
                }
                message.from = id;
            }
            let at_once = match message.msg_type {
                MessageType::MsgPropose | MessageType::MsgReadIndex => true,
                MessageType::MsgHeartbeatResponse => term_is_durable,
                _ if when_durable => false,
                _ => term_is_durable,
            };
            // Serialising cannot fail, because the message has no required fields.
            let bytes = message.write_to_bytes().unwrap_or_default();
            let is_snapshot = message.msg_type == MessageType::MsgSnapshot;
            let outgoing = Outgoing { to: message.to, bytes, is_snapshot };
            match self.writes.back() {
                Some(write) if !at_once => self.held_messages.push_back((write.number, outgoing)),
                _ => self.outbox.push(outgoing),
            }
        }
    }

    /// Adds newly committed entries to `out` for the application to apply. Stops early if the
    /// backlog of unapplied entries is too large.
    fn return_committed(&mut self, out: &mut Ready) {
        while self.returned_index < self.stored_commit_index && self.can_return_entries() {
            let read = self.view.range(
                self.returned_index + 1,
                self.stored_commit_index + 1,
                MAX_READ_SIZE,
            );
            match read {
                Ok(entries) if !entries.is_empty() => self.return_entries(entries, out),
                // The error is stored in the view, and `ready` returns it.
                _ => return,
            }
        }
    }

    fn can_return_entries(&self) -> bool {
        self.unapplied_bytes < self.options.max_unapplied_bytes
    }

    fn return_entries(&mut self, entries: Vec<Entry>, out: &mut Ready) {
        for entry in entries {
            if !self.can_return_entries() {
                return;
            }
            let bytes = entry.data.len() + entry.context.len() + 64;
            self.unapplied.push_back((entry.index, bytes));
            self.unapplied_bytes += bytes;
            self.returned_index = entry.index;
            let committed = self.convert_entry(entry);
            out.committed.push(committed);
        }
    }

    fn convert_entry(&mut self, entry: Entry) -> Committed {
        let Position { index, term } = Position { index: entry.index, term: entry.term };
        if is_membership_change(&entry) {
            let (change, taken) = self.apply_membership_change(&entry);
            let conf_state = self.conf_state.clone();
            Committed::Membership { index, term, change, conf_state, taken }
        } else if entry.data.is_empty() {
            Committed::Empty { index, term }
        } else {
            Committed::Entry { index, term, data: entry.data }
        }
    }

    /// Applies a committed membership change. The returned `bool` is `false` if the change was
    /// impossible. The outcome depends only on the log, so it is the same on all nodes.
    fn apply_membership_change(&mut self, entry: &Entry) -> (MembershipChange, bool) {
        let Some(change) = decode_change(entry) else {
            return (MembershipChange { id: entry.context.to_vec(), ..Default::default() }, false);
        };
        let named = MembershipChange::from_raft(&entry.context, &change);
        let possible = change.changes.iter().all(|single| single.node_id != INVALID_ID);
        let changed = possible.then(|| self.raw.apply_conf_change(&change));
        let Some(Ok(after)) = changed else {
            return (named, false);
        };
        self.conf_state = ConfState::from_raft(&after);
        let raft = &mut self.raw.raft;
        if !self.conf_state.voters.contains(&raft.id) && raft.state != StateRole::Follower {
            // raft-rs would continue as the leader, and panic when the next entry is committed.
            let term = raft.term;
            raft.become_follower(term, INVALID_ID);
        }
        self.set_election_timeout();
        (named, true)
    }
}

impl Write {
    /// Merges the subsequent write `later` into this write.
    fn append(&mut self, later: Write) {
        debug_assert!(later.reset.is_none() && later.number > self.number);
        self.number = later.number;
        self.hard_state = later.hard_state.or(self.hard_state.take());
        self.entries.extend(later.entries);
    }
}

fn decode_change(entry: &Entry) -> Option<ConfChangeV2> {
    // Nodes never propose the old format of such changes.
    if entry.entry_type != EntryType::EntryConfChangeV2 {
        return None;
    }
    wire::check(&entry.data, ProtoType::ConfChange).ok()?;
    let mut change = ConfChangeV2::default();
    change.merge_from_bytes(&entry.data).ok()?;
    Some(change)
}
