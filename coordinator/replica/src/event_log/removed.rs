//! The step output and the documents of removed runs, which are replaced by small tombstone records.
//!
//! Readers get tombstones instead of the output as soon as a run is removed. Later,
//! [`super::Compactor`] writes the tombstones to the disk.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use tenon_engine::RunId;
use tenon_history as history;

use super::{DOCUMENT_HEADER, is_event};
use crate::error::Result;
use crate::replica::RunIndex;

/// The header of a tombstone record, which replaces deleted step output or a deleted document. Older
/// releases treat a tombstone as a document that they do not need.
const REMOVED_HEADER: u32 = DOCUMENT_HEADER | 3;

/// Returns true if this record is a tombstone for step output or a document of a removed run.
pub fn is_removed(record: &[u8]) -> bool {
    record.first_chunk::<4>() == Some(&REMOVED_HEADER.to_le_bytes())
}

pub(super) fn tombstone(run: RunId) -> Vec<u8> {
    [&REMOVED_HEADER.to_le_bytes()[..], &run.0.to_bytes()].concat()
}

/// Replaces each record that contains step output of a removed run with a tombstone.
pub fn hide_removed_output(records: &mut [(u64, Arc<[u8]>)], runs: &RunIndex) -> Result<()> {
    let mut exists = BTreeMap::new();
    for (_, record) in records {
        let Some(run) = is_output(record).then(|| run_of(record)).flatten() else { continue };
        let is_kept = match exists.entry(run) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(unknown) => *unknown.insert(runs.contains(run)?),
        };
        if !is_kept {
            *record = tombstone(run).into();
        }
    }
    Ok(())
}

/// Returns true if a tombstone may replace this record after its run was removed.
pub(super) fn is_replaceable(record: &[u8]) -> bool {
    if is_event(record) { is_output(record) } else { !is_removed(record) }
}

fn is_output(record: &[u8]) -> bool {
    is_event(record) && history::decode(record).is_ok_and(|(_, chunk)| !chunk.is_empty())
}

/// Returns the run that a record belongs to, or `None` for an event of the cluster.
pub(super) fn run_of(record: &[u8]) -> Option<RunId> {
    const KEY: &[u8] = b"\"runId\":\"";
    if !is_event(record) {
        return Some(RunId(ulid::Ulid::from_bytes(*record.get(4..)?.first_chunk()?)));
    }
    let (header, _) = history::decode(record).ok()?;
    let at = header.windows(KEY.len()).position(|part| part == KEY)? + KEY.len();
    std::str::from_utf8(header.get(at..at + ulid::ULID_LEN)?).ok()?.parse().ok()
}
