//! Restores the log from the records of a journal, starting with the oldest one.

use std::collections::VecDeque;
use std::path::Path;

use raft::eraftpb::{Entry, HardState};
use tenon_journal::Journal;

use super::record::{self, Record};
use super::view::EntryLocation;
use crate::{Error, Position};

/// The state of an existing Raft log after it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredLog {
    /// The latest Raft term that this node knew.
    pub term: u64,
    /// The node for which this node voted in the latest term, or `None` if it did not vote.
    pub vote: Option<crate::NodeId>,
    /// The index of the last entry that this node knew to be committed. Later entries may be
    /// committed too.
    pub commit: u64,
    /// The index of the first entry in the log.
    pub first: u64,
    /// The index of the last entry in the log, or `first - 1` if the log is empty.
    pub last: u64,
    /// The torn write that was removed from the end of the journal, if any. This node never
    /// acknowledged that data to other nodes.
    pub cut: Option<tenon_journal::TornWrite>,
}

/// The state of the Raft log while it is being rebuilt from journal records.
#[derive(Default)]
pub(super) struct LogReplay {
    /// The position of the entry just before the first entry in the log. `None` while it is unknown
    /// because the oldest journal records were deleted.
    base: Option<Position>,
    first: u64,
    slots: VecDeque<EntryLocation>,
    pub hard_state: HardState,
}

impl LogReplay {
    /// Restores the log from all records of the journal.
    pub fn of(dir: &Path, journal: &Journal) -> Result<LogReplay, Error> {
        let mut replay = LogReplay::default();
        for item in journal.iter(journal.first_index()) {
            let (at, payload) = item?;
            let damaged = |problem| Error::Damaged { dir: dir.to_owned(), position: at, problem };
            match record::decode(&payload).map_err(damaged)? {
                Record::Entry(entry) => replay.entry(&entry, at).map_err(damaged)?,
                Record::HardState(state) => replay.hard_state = state,
                Record::Reset(after) => {
                    replay.slots.clear();
                    replay.begin_after(after);
                }
                Record::Compacted(up_to) => replay.compacted(up_to),
            }
        }
        replay.finish().map_err(|problem| Error::Damaged {
            dir: dir.to_owned(),
            position: journal.first_index(),
            problem,
        })
    }

    pub fn base(&self) -> Position {
        self.base.unwrap_or_default()
    }

    pub fn into_slots(self) -> VecDeque<EntryLocation> {
        self.slots
    }

    fn begin_after(&mut self, base: Position) {
        self.base = Some(base);
        self.first = base.index + 1;
    }

    fn entry(&mut self, entry: &Entry, record: u64) -> Result<(), String> {
        let index = entry.index;
        if let Some(base) = self.base.filter(|base| index <= base.index) {
            return Err(format!(
                "contains entry {index}, but the log begins after entry {}",
                base.index
            ));
        }
        let next = self.first + self.slots.len() as u64;
        if self.slots.is_empty() || index < self.first {
            // Records of earlier entries may have been deleted. `finish` checks whether they are
            // needed.
            self.slots.clear();
            self.first = index;
        } else if index > next {
            return Err(format!("contains entry {index}, but entry {next} was expected"));
        }
        self.slots.truncate((index - self.first) as usize);
        self.slots.push_back(EntryLocation { term: entry.term, record });
        Ok(())
    }

    fn compacted(&mut self, up_to: Position) {
        let next = self.first + self.slots.len() as u64;
        if next <= up_to.index + 1 {
            self.slots.clear();
            self.begin_after(up_to);
            return;
        }
        if self.first <= up_to.index {
            self.slots.drain(..(up_to.index + 1 - self.first) as usize);
            self.first = up_to.index + 1;
        }
        self.base = Some(up_to);
    }

    /// Checks that the replayed log has no missing entries, and repairs the term and commit index.
    /// Both are written after the entries, so a torn write can leave them out of date.
    fn finish(mut self) -> Result<LogReplay, String> {
        if self.base.is_none() && self.slots.is_empty() {
            self.first = 1;
        }
        let base = self.base();
        if self.first != base.index + 1 {
            return Err(format!(
                "is the oldest one; the log begins with entry {} instead of entry {}",
                self.first,
                base.index + 1
            ));
        }
        let last = base.index + self.slots.len() as u64;
        let last_term = self.slots.back().map_or(base.term, |slot| slot.term);
        if self.hard_state.term < last_term {
            self.hard_state.term = last_term;
            self.hard_state.vote = 0;
        }
        self.hard_state.commit = self.hard_state.commit.clamp(base.index, last);
        Ok(self)
    }
}
