//! Checks the claims of runs with separate workspaces.
//!
//! An attempt must start with the changes of the tasks that it depends on and of its own earlier
//! attempts, and with no others. If these changes conflict or were not saved, it must fail without
//! starting. The final files contain all changes, except for the paths with conflicts.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::RunId;
use tenon_engine::codes::INFRA_WORKSPACE_MERGE;

use super::run_record::{PlacementEnd, RunRecord, Save};
use super::{INVARIANT, Observations, compare_files};
use crate::files::{Changes, FilePath, Files, SnapshotStore, apply_changes, find_changes};
use crate::merges::INJECTED_FAILURE;
use crate::oracle::{Oracle, Violation};

const CONFLICT_INVARIANT: &str = "a conflict fails exactly the tasks that would read it";
const CONFLICT_REASON: &str = "WorkspaceConflict";

/// The changes of an attempt that counts.
struct Contribution<'a> {
    end: &'a PlacementEnd,
    /// `None` if the agent could not save the changes.
    changes: Option<Changes>,
}

/// The result of combining contributions.
#[derive(Debug, Default)]
struct Expected {
    files: Files,
    /// A message for each pair of tasks that disagree about a path.
    conflicts: Vec<String>,
    /// A message for each task whose changes were not saved.
    unsaved: Vec<String>,
    has_same_change: bool,
}

/// Checks the attempts and the final files of one run.
pub fn check_run(
    run: RunId,
    record: &RunRecord,
    oracle: &mut Oracle,
    store: &SnapshotStore,
) -> Result<(), Violation> {
    let Oracle { observations, file_counts: counts, .. } = oracle;
    let contributions: BTreeMap<&str, Vec<Contribution<'_>>> = (record.separate.keys())
        .map(|claim| (claim.as_str(), find_contributions(record, claim, observations)))
        .collect();
    let mut read_conflicts = BTreeSet::new();
    for end in &record.ends {
        let attempt = &end.attempt;
        let mut all_expected = Vec::new();
        for (claim, _) in record.accesses_of(&end.task) {
            let Some(all) = contributions.get(claim) else { continue };
            let earlier: Vec<_> =
                all.iter().filter(|other| record.follows(end, other.end)).collect();
            let expected = combine(record, claim, &earlier);
            if let Some(observed) = observations.get(attempt).and_then(|claims| claims.get(claim)) {
                if let Some(problem) = expected.conflicts.iter().chain(&expected.unsaved).next() {
                    let what = format!("{attempt} starts with {claim}, although {problem}");
                    return Err(Violation::new(CONFLICT_INVARIANT, what));
                }
                let subject = || format!("the copy of {claim} for {attempt}");
                compare_files(subject, &observed.files, &expected.files)?;
                counts.separate_copies += 1;
                counts.same_changes += u64::from(expected.has_same_change);
                counts.retry_copies +=
                    u64::from(earlier.iter().any(|other| other.end.task == end.task));
            }
            if end.reason == CONFLICT_REASON && !expected.conflicts.is_empty() {
                read_conflicts.insert(claim);
            }
            all_expected.push(expected);
        }
        check_outcome(end, &all_expected)?;
        counts.read_conflicts += u64::from(end.reason == CONFLICT_REASON);
    }
    for (claim, all) in &contributions {
        let expected = combine(record, claim, &all.iter().collect::<Vec<_>>());
        let subject = format!("the final files of {claim} of run {run}");
        let save = record.final_saves.get(*claim);
        check_final_files(&subject, save.unwrap_or(&Save::default()), &expected, store)?;
        counts.layers += all.len() as u64;
        counts.same_changes += u64::from(expected.has_same_change);
        counts.unread_conflicts +=
            u64::from(!expected.conflicts.is_empty() && !read_conflicts.contains(claim));
    }
    Ok(())
}

/// Returns the changes of all attempts that have written to a claim and were not lost.
fn find_contributions<'a>(
    record: &'a RunRecord,
    claim: &str,
    observations: &Observations,
) -> Vec<Contribution<'a>> {
    let contribution_of = |end: &'a PlacementEnd| {
        let (_, access) = record.accesses_of(&end.task).find(|(name, _)| *name == claim)?;
        let observed = observations.get(&end.attempt)?.get(claim)?;
        // The event only lists the claim if the coordinator has received the agent's last report.
        end.saves.get(claim)?;
        let is_saved = observed.saved.is_some();
        let is_dispensable = !is_saved && end.kind == "task-retry";
        if !access.writes() || !observed.has_run || end.is_lost() || is_dispensable {
            return None;
        }
        let mut files = observed.files.clone();
        access.apply(&end.attempt, &mut files);
        Some(Contribution { end, changes: is_saved.then(|| find_changes(&observed.files, &files)) })
    };
    record.ends.iter().filter_map(contribution_of).collect()
}

/// Computes the files of a claim after these contributions. For each path, only the writers count that
/// no other writer of the path follows.
fn combine(record: &RunRecord, claim: &str, contributions: &[&Contribution<'_>]) -> Expected {
    let mut expected = Expected { files: record.separate[claim].clone(), ..Expected::default() };
    let mut writers: BTreeMap<&FilePath, Vec<(&PlacementEnd, Option<u64>)>> = BTreeMap::new();
    for Contribution { end, changes } in contributions {
        if changes.is_none() {
            expected.unsaved.push(format!("the changes of task {} were not saved", end.name));
        }
        for (path, content) in changes.iter().flatten() {
            writers.entry(path).or_default().push((end, *content));
        }
    }
    for (path, all) in writers {
        let is_replaced = |end| all.iter().any(|(later, _)| record.follows(later, end));
        let last: Vec<_> = all.iter().filter(|(end, _)| !is_replaced(end)).collect();
        let mut content = last[0].1;
        for (first, first_content) in &last {
            for (second, _) in last.iter().filter(|(_, other)| other != first_content) {
                let [first, second] = [&first.name, &second.name];
                expected
                    .conflicts
                    .push(format!("tasks {first} and {second} have changed \"{path}\""));
                content = None;
            }
        }
        expected.has_same_change |= last.len() > 1 && content.is_some();
        apply_changes(&mut expected.files, [(path.clone(), content)].into());
    }
    expected
}

impl Expected {
    /// Returns whether a message names one of the conflicts.
    fn has_conflict_in(&self, message: &str) -> bool {
        self.conflicts.iter().any(|conflict| message.contains(conflict))
    }

    /// Returns whether a message gives a true reason why there are no merged files.
    fn has_failure_in(&self, message: &str) -> bool {
        message.contains(INJECTED_FAILURE) || self.unsaved.iter().any(|why| message.contains(why))
    }
}

/// Checks that an attempt fails because of a merge if and only if one of its claims has a problem.
fn check_outcome(end: &PlacementEnd, claims: &[Expected]) -> Result<(), Violation> {
    let PlacementEnd { attempt, status, reason, message, .. } = end;
    let mut all = claims.iter();
    let is_right = match reason.as_str() {
        CONFLICT_REASON => all.any(|expected| expected.has_conflict_in(message)),
        INFRA_WORKSPACE_MERGE => all.any(|expected| expected.has_failure_in(message)),
        // An attempt can be stopped while it waits for its merge.
        _ if matches!(status.as_str(), "cancelled" | "timeout") => true,
        _ => all.all(|expected| expected.conflicts.is_empty() && expected.unsaved.is_empty()),
    };
    if is_right {
        return Ok(());
    }
    let what = format!("{attempt} ends with {status}, {reason} and {message:?} for {claims:?}");
    Err(Violation::new(CONFLICT_INVARIANT, what))
}

/// Checks the snapshot and the warning that the event `run-end` contains for a claim.
fn check_final_files(
    subject: &str,
    save: &Save,
    expected: &Expected,
    store: &SnapshotStore,
) -> Result<(), Violation> {
    let is_right = match &save.message {
        Some(message) if save.snapshot.is_none() && expected.has_failure_in(message) => {
            return Ok(());
        }
        Some(message) => expected.has_conflict_in(message),
        None => expected.conflicts.is_empty(),
    };
    let files = save.snapshot.as_ref().map_or(Some(Files::new()), |id| store.restore(id));
    match files.filter(|_| is_right && expected.unsaved.is_empty()) {
        Some(files) => compare_files(|| subject.to_owned(), &files, &expected.files),
        None => Err(Violation::new(INVARIANT, format!("{subject} are {save:?} for {expected:?}"))),
    }
}
