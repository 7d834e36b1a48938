//! Selects the layers with which the rerun of a run with separate workspaces starts.

use std::collections::{BTreeMap, BTreeSet};

use crate::claims::{Claim, History, Writer};
use crate::rerun::Rerun;

/// Returns the claim of the rerun. Adds the kept TaskRuns whose layers are gone to `repeated`, by task.
pub(super) fn select(
    history: &History,
    rerun: &Rerun,
    exists: &dyn Fn(&str) -> bool,
    repeated: &mut BTreeMap<String, BTreeSet<String>>,
) -> Claim {
    let kept = history.for_rerun(|writer| rerun.keeps(writer.run, &writer.task, &writer.task_run));
    for Writer { task, task_run, .. } in kept.writers_without_files(exists) {
        let outermost = task.split_once('/').map_or(&**task, |(outermost, _)| outermost);
        repeated.entry(outermost.to_owned()).or_default().insert(task_run.clone());
    }
    let mut claim = history.initial().map(Claim::from_snapshot).unwrap_or_default();
    claim.history = Some(Box::new(kept));
    claim
}
