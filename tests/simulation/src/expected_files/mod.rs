//! Checks at the end of a simulation that each attempt has seen the right files in its claims.
//!
//! The expected files follow from the submitted pipeline, from the events, and from the steps that
//! agents have run. The engine's record of snapshots, layers and merges is never consulted.
//! [`separate`] checks claims whose writers get their own copies, and [`copies`] checks the copies of
//! all other claims. Agents check the homes of claims when an attempt starts.

mod copies;
mod run_record;
mod separate;

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_engine::{AttemptId, RunId, Submission};

use crate::files::{Files, SnapshotStore};
use crate::oracle::{Oracle, Violation};
use run_record::RunRecord;

const INVARIANT: &str = "a task sees exactly the files that it should";

/// An agent's record of how a placement has used one claim.
pub struct Observation {
    /// The ID of the run, or that of a shared claim if the placement has used its home.
    pub identity: RunId,
    pub is_copy: bool,
    /// The snapshot that the coordinator has named.
    pub snapshot: Option<String>,
    /// The files in the directory before the first step.
    pub files: Files,
    /// The snapshot or layer that the agent has saved after the last step.
    pub saved: Option<String>,
    /// Whether a step has started.
    pub has_run: bool,
    /// Whether the directory was removed or replaced, or another attempt has changed the copy.
    pub is_disturbed: bool,
}

/// The observations of each placement, by the short name of the claim.
pub type Observations = BTreeMap<AttemptId, BTreeMap<String, Observation>>;

/// The number of times that copies, merges and conflicts have occurred.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileCounts {
    /// Copies for readers, of claims that have a home.
    pub reader_copies: u64,
    /// The part of `reader_copies` that contained a snapshot of a shared claim.
    pub shared_copies: u64,
    /// Copies of separate workspaces.
    pub separate_copies: u64,
    /// The part of `separate_copies` that contained changes of an earlier attempt of the same task.
    pub retry_copies: u64,
    /// The layers of the attempts that count.
    pub layers: u64,
    /// Merges that a leader has started.
    pub merges: u64,
    /// Copies and final files in which independent tasks have made the same change.
    pub same_changes: u64,
    /// Attempts that have failed because of a conflict.
    pub read_conflicts: u64,
    /// Claims whose final files have a conflict that has failed no task.
    pub unread_conflicts: u64,
}

impl FileCounts {
    /// Adds the numbers of another simulation.
    pub fn add(&mut self, other: &FileCounts) {
        self.reader_copies += other.reader_copies;
        self.shared_copies += other.shared_copies;
        self.separate_copies += other.separate_copies;
        self.retry_copies += other.retry_copies;
        self.layers += other.layers;
        self.merges += other.merges;
        self.same_changes += other.same_changes;
        self.read_conflicts += other.read_conflicts;
        self.unread_conflicts += other.unread_conflicts;
    }
}

/// The submissions and events of all runs with workspaces.
#[derive(Default)]
pub struct FileCheck {
    runs: BTreeMap<RunId, RunRecord>,
}

impl FileCheck {
    /// Records a submitted run.
    pub fn add_run(&mut self, run: RunId, submission: &Submission) {
        self.runs.extend(RunRecord::new(submission).map(|record| (run, record)));
    }

    /// Records the next event of a run.
    pub fn add_event(&mut self, run: RunId, event: &Value) {
        if let Some(record) = self.runs.get_mut(&run) {
            record.add_event(run, event);
        }
    }

    /// Compares the observations of all agents with the expected files.
    pub fn check(&self, oracle: &mut Oracle, store: &SnapshotStore) -> Result<(), Violation> {
        for (run, record) in &self.runs {
            check_directories(record, &oracle.observations)?;
            separate::check_run(*run, record, oracle, store)?;
        }
        copies::check_runs(&self.runs, oracle, store)
    }
}

/// Checks that each placement whose result counts had its directories until its end.
fn check_directories(record: &RunRecord, observations: &Observations) -> Result<(), Violation> {
    for end in record.ends.iter().filter(|end| end.has_result()) {
        let attempt = &end.attempt;
        for (claim, _) in record.accesses_of(&end.task) {
            let what = match observations.get(attempt).and_then(|claims| claims.get(claim)) {
                Some(observed) if observed.is_disturbed => {
                    format!("the directory of {claim} was changed while {attempt} used it")
                }
                None if end.status == "succeeded" => format!("{attempt} succeeds without {claim}"),
                _ => continue,
            };
            return Err(Violation::new(INVARIANT, what));
        }
    }
    Ok(())
}

/// Checks that two directories are equal. `subject` describes the directory that has `found`.
fn compare_files(
    subject: impl FnOnce() -> String,
    found: &Files,
    expected: &Files,
) -> Result<(), Violation> {
    let mut paths = found.keys().chain(expected.keys());
    let Some(path) = paths.find(|path| found.get(path) != expected.get(path)) else {
        return Ok(());
    };
    let [found, expected] = [found, expected].map(|files| files.get(path));
    let what = format!("in {}, the file {path} is {found:?} instead of {expected:?}", subject());
    Err(Violation::new(INVARIANT, what))
}
