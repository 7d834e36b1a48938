//! Finds the `run-start` event of a run, for streams that filter runs and begin in the middle of one.

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_node::Handle;
use tenon_query::run_events::RunKeys;
use tenon_service::EventSource;

use super::event_filter::EventHeader;
use super::record_selector::read_records;
use super::subscription::event_header;

/// Maximum number of records that are searched for the start of a removed run, which has no index.
const MAX_SEARCHED_RECORDS: u64 = 100_000;
/// The number of records by which that search moves backwards at once.
const SEARCH_WINDOW: u64 = 500;

/// Returns the keys of a run that has started before the record `index`. Returns `None` if the run
/// was removed and its start is deleted or too far back. Blocks the thread.
pub fn find_run_keys(node: &Handle, run: RunId, index: u64) -> Result<Option<RunKeys>> {
    match find_start(&node.events(), run, index) {
        Ok(Some(keys)) => Ok(Some(keys)),
        Err(fault) if fault.code() != codes::GONE_EVENTS => Err(fault),
        // The archive has lost the start. The run's record has the same keys, except that its
        // labels can have changed.
        _ => Ok(node.get_run(run)?.map(RunKeys::from)),
    }
}

fn find_start(source: &EventSource, run: RunId, index: u64) -> Result<Option<RunKeys>> {
    let milestones = source.milestones_of(run, 0)?;
    if !milestones.is_empty() {
        return search(source, run, &milestones);
    }
    let oldest = source.first_index().max(index.saturating_sub(MAX_SEARCHED_RECORDS));
    let mut end = index;
    while end > oldest {
        let first = oldest.max(end.saturating_sub(SEARCH_WINDOW));
        if let Some(keys) = search(source, run, &[(first, end - 1)])? {
            return Ok(Some(keys));
        }
        end = first;
    }
    Ok(None)
}

/// Searches inclusive ranges of records for the start of a run.
fn search(source: &EventSource, run: RunId, ranges: &[(u64, u64)]) -> Result<Option<RunKeys>> {
    let id = run.to_string();
    for &(mut next, last) in ranges {
        while next <= last {
            let records = read_records(source, &[(next, last)])?;
            let Some((latest, _)) = records.last() else { return Ok(None) };
            next = latest + 1;
            for (_, record) in &records {
                let is_start = |json: &&[u8]| json.starts_with(br#"{"kind":"run-start""#);
                let Some(json) = event_header(record)?.filter(is_start) else { continue };
                let head: EventHeader<'_> =
                    serde_json::from_slice(json).map_err(Fault::internal)?;
                if head.run_id.as_deref() == Some(&id) {
                    return RunKeys::parse(json).map(Some);
                }
            }
        }
    }
    Ok(None)
}
