//! Chooses the modification times of the files that a cached result restores.
//!
//! As after a run of the steps, they are newer than the inputs and have the order in which they were
//! written, so that tools such as make find the same files outdated.

use super::listing::{Change, Entry, to_nanoseconds};
use super::result::Changes;
use super::scan::file_clock;
use super::workspace::Workspace;

/// The distance between the times of two files that were written one after the other.
const STEP_NS: i64 = 1_000;

/// A file or link of a result.
struct Restored<'a> {
    entry: &'a mut Entry,
    /// The time of the workspace's file, if it already has the right content.
    current_ns: Option<i64>,
}

/// Replaces the times in the changes of a result with those that the files must get.
pub fn renew_times(workspaces: &[Workspace], results: &mut [Changes]) {
    let mut files = Vec::new();
    for (workspace, result) in workspaces.iter().zip(results) {
        for Change { before, after, .. } in &mut result.changes {
            let Some(entry) = after.as_mut().filter(|it| !it.is_directory()) else { continue };
            let equal = workspace.find(entry.path()).filter(|now| now.has_content_of(entry));
            let current_ns = equal.map(|now| now.modified_ns);
            let has_kept_time = before
                .as_ref()
                .is_some_and(|it| it.has_content_of(entry) && it.modified_ns == entry.modified_ns);
            match current_ns {
                // The steps have only changed the mode or owner of an input.
                Some(time) if has_kept_time && !workspace.is_output(entry.path()) => {
                    entry.modified_ns = time;
                }
                _ => files.push(Restored { entry, current_ns }),
            }
        }
    }
    let inputs = workspaces.iter().flat_map(|it| &it.inputs).filter(|it| !it.is_directory());
    let newest_input_ns = inputs.map(|entry| entry.modified_ns).max().unwrap_or(0);
    assign_times(files, newest_input_ns, to_nanoseconds(file_clock()));
}

fn assign_times(mut files: Vec<Restored<'_>>, newest_input_ns: i64, now_ns: i64) {
    files.sort_unstable_by_key(|file| file.entry.modified_ns);
    let groups: Vec<_> =
        files.chunk_by_mut(|a, b| a.entry.modified_ns == b.entry.modified_ns).collect();
    // The last time lies before the current tick, so that any later write changes it.
    let mut planned_ns = now_ns.saturating_sub(STEP_NS.saturating_mul(groups.len() as i64 + 1));
    let mut latest_ns = i64::MIN;
    for group in groups {
        planned_ns = planned_ns.saturating_add(STEP_NS);
        let new_ns = planned_ns.max(latest_ns.max(newest_input_ns).saturating_add(STEP_NS));
        let oldest_ns = newest_input_ns.max(latest_ns.saturating_add(1));
        for file in group {
            // A file that is up to date is not touched, because `--watch` could start another run.
            file.entry.modified_ns =
                file.current_ns.filter(|time| *time >= oldest_ns).unwrap_or(new_ns);
            latest_ns = latest_ns.max(file.entry.modified_ns);
        }
    }
}
