//! Chooses the modification times of the files that a cached result restores.
//!
//! As after a run of the steps, they are newer than the inputs and have the order in which they were
//! written, so that tools such as make find the same files outdated.

use std::io;

use rustix::time::{ClockId, clock_gettime};

use super::apply::read_state;
use super::listing::{Change, Entry};
use super::node::{Tree, at};
use super::result::Changes;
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
pub fn renew_times(workspaces: &[Workspace], results: &mut [Changes]) -> io::Result<()> {
    let mut files = Vec::new();
    for (workspace, result) in workspaces.iter().zip(results) {
        let mut tree = workspace.open()?;
        for Change { before, after, .. } in &mut result.changes {
            let Some(entry) = after.as_mut().filter(|it| !it.is_directory()) else { continue };
            let current_ns = find_time_of_equal(&mut tree, entry).map_err(at(entry.path()))?;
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
    // Files get their times from a coarse clock. With the exact one, they would be in the future.
    let now = clock_gettime(ClockId::RealtimeCoarse);
    let now_ns = now.tv_sec.saturating_mul(1_000_000_000).saturating_add(now.tv_nsec);
    assign_times(files, newest_input_ns, now_ns);
    Ok(())
}

fn find_time_of_equal(tree: &mut Tree, entry: &Entry) -> io::Result<Option<i64>> {
    // An inaccessible path is reported when the changes are applied.
    let Ok(Some(node)) = tree.find(entry.path()) else { return Ok(None) };
    let state = read_state(&node, entry.path(), &[Some(entry)])?;
    Ok(state.has_content_of(entry).then_some(state.modified_ns))
}

fn assign_times(mut files: Vec<Restored<'_>>, newest_input_ns: i64, now_ns: i64) {
    files.sort_unstable_by_key(|file| file.entry.modified_ns);
    let groups: Vec<_> =
        files.chunk_by_mut(|a, b| a.entry.modified_ns == b.entry.modified_ns).collect();
    let mut planned_ns = now_ns.saturating_sub(STEP_NS.saturating_mul(groups.len() as i64));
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
