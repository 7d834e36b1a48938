//! Read access to the event log of a coordinator.

use std::sync::Arc;

use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_replica::Error;
use tenon_replica::event_log::{EventLogReader, Gap, hide_removed_output};
use tenon_replica::replica::RunIndex;
use tokio::sync::watch;

use crate::ClusterState;

/// Read access to the event log. Its records have consecutive indexes and the format of
/// [`tenon_history::encode`]. Readers must skip records that are not events.
///
/// The step output of removed runs is never returned. Everything that passes events to clients or
/// to other systems must therefore read them through this type.
#[derive(Clone)]
pub struct EventSource(Log);

#[derive(Clone)]
enum Log {
    Stored {
        reader: EventLogReader,
        index: RunIndex,
    },
    /// The node belongs to no cluster, and therefore has no events. The sender keeps the channel
    /// of [`EventSource::visible`] open.
    Empty(watch::Sender<u64>),
}

impl ClusterState {
    /// Returns read access to the event log of this coordinator.
    pub fn events(&self) -> EventSource {
        EventSource(Log::Stored { reader: self.events.clone(), index: self.index.clone() })
    }
}

impl EventSource {
    /// Returns the events of a node that belongs to no cluster.
    pub fn empty() -> EventSource {
        EventSource(Log::Empty(watch::Sender::default()))
    }

    /// Returns a channel with the index of the newest record that clients may read. The channel is
    /// closed when the coordinator stops.
    pub fn visible(&self) -> watch::Receiver<u64> {
        match &self.0 {
            Log::Stored { reader, .. } => reader.watch(),
            Log::Empty(visible) => visible.subscribe(),
        }
    }

    /// Returns the index of the oldest record that was not deleted.
    pub fn first_index(&self) -> u64 {
        let Log::Stored { reader, .. } = &self.0 else { return 1 };
        reader.first_index()
    }

    /// Reads records, beginning with the index `from`. Returns about `max_bytes`, but at least one
    /// record if there is one. Blocks the thread while it reads files.
    pub fn read(&self, from: u64, max_bytes: usize) -> Result<Vec<(u64, Arc<[u8]>)>> {
        let Log::Stored { reader, index } = &self.0 else { return Ok(Vec::new()) };
        let mut records = reader.read(from, max_bytes)?;
        hide_removed_output(&mut records, index)?;
        Ok(records)
    }

    /// Returns the gap that contains the record `index`, if the archive has lost this record. Blocks
    /// the thread.
    pub fn find_gap(&self, index: u64) -> Result<Option<Gap>> {
        let Log::Stored { reader, .. } = &self.0 else { return Ok(None) };
        match reader.read(index, 1) {
            Ok(_) => Ok(None),
            Err(Error::Gap(gap)) => Ok(Some(gap)),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the sequence number before that of the oldest existing event, or `None` if there are
    /// no events. Blocks the thread.
    pub fn seq_before_oldest(&self) -> Result<Option<u64>> {
        let Log::Stored { reader, .. } = &self.0 else { return Ok(None) };
        Ok(reader.seq_before(reader.first_index())?)
    }

    /// Returns the record index from which to read all events after the sequence number `seq`.
    /// Reading from there may also yield a few earlier events. Blocks the thread.
    pub fn after(&self, seq: u64) -> Result<u64> {
        let Log::Stored { reader, .. } = &self.0 else { return Ok(1) };
        Ok(reader.after(seq)?)
    }

    /// Returns the ranges of records that contain a run's events, starting at the index `from`. The
    /// ranges are inclusive and sorted, and may also contain records of other runs. Blocks the
    /// thread.
    pub fn ranges_of(&self, run: RunId, from: u64) -> Result<Vec<(u64, u64)>> {
        let Log::Stored { index, .. } = &self.0 else { return Ok(Vec::new()) };
        Ok(inclusive(index.events(run, from)?))
    }

    /// Like [`EventSource::ranges_of`], but leaves out step output. Blocks the thread.
    pub fn milestones_of(&self, run: RunId, from: u64) -> Result<Vec<(u64, u64)>> {
        let Log::Stored { index, .. } = &self.0 else { return Ok(Vec::new()) };
        Ok(inclusive(index.milestones(run, from)?))
    }
}

/// Converts half-open ranges to inclusive ranges.
fn inclusive(ranges: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    ranges.into_iter().map(|(first, end)| (first, end - 1)).collect()
}
