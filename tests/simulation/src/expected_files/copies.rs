//! Checks the copies that readers get of claims that have a home.
//!
//! A copy must equal a snapshot of its claim, and no writer may have replaced this snapshot before
//! the reader could start.

use std::collections::BTreeMap;

use tenon_engine::RunId;

use super::run_record::{PlacementEnd, RunRecord};
use super::{INVARIANT, Observation, Observations, compare_files};
use crate::files::{SnapshotStore, UPLOAD};
use crate::oracle::{Oracle, Violation};
use crate::origins::Source;

/// The files that a placement has left in the home of a claim.
struct Version<'a> {
    end: &'a PlacementEnd,
    /// The ID of the run or of the shared claim.
    identity: RunId,
    claim: &'a str,
    /// `None` if the files could not be saved.
    snapshot: Option<&'a str>,
}

/// A placement that has got a copy of a claim.
struct Reader<'a> {
    record: &'a RunRecord,
    end: &'a PlacementEnd,
    claim: &'a str,
    observed: &'a Observation,
    /// Whether the run may have got a private copy of a shared claim, which ignores other runs.
    may_be_private: bool,
}

/// Checks the copies of all claims that are not separate.
pub fn check_runs(
    runs: &BTreeMap<RunId, RunRecord>,
    oracle: &mut Oracle,
    store: &SnapshotStore,
) -> Result<(), Violation> {
    let versions = find_versions(runs, &oracle.observations);
    for (run, record) in runs {
        let source = oracle.origins.source_of(*run);
        let may_be_private = source.is_some_and(|source| source != Source::MainBranch);
        for end in &record.ends {
            for (claim, observed) in oracle.observations.get(&end.attempt).into_iter().flatten() {
                if !observed.is_copy || record.separate.contains_key(claim) {
                    continue;
                }
                let reader = Reader { record, end, claim, observed, may_be_private };
                let identity = reader.check(&versions, store)?;
                oracle.file_counts.reader_copies += 1;
                oracle.file_counts.shared_copies += u64::from(identity != *run);
            }
        }
    }
    Ok(())
}

/// Returns the versions of all homes, in the order of their events.
fn find_versions<'a>(
    runs: &'a BTreeMap<RunId, RunRecord>,
    observations: &'a Observations,
) -> Vec<Version<'a>> {
    let mut versions = Vec::new();
    for record in runs.values() {
        for end in &record.ends {
            for (claim, access) in record.accesses_of(&end.task) {
                let observed = observations.get(&end.attempt).and_then(|claims| claims.get(claim));
                // The event only lists the claim if the coordinator has received the last report.
                let Some(observed) = observed.filter(|_| end.saves.contains_key(claim)) else {
                    continue;
                };
                let snapshot = observed.saved.as_deref();
                let counts = access.writes() && observed.has_run && !end.is_lost();
                if !observed.is_copy && (snapshot.is_some() || counts) {
                    versions.push(Version { end, identity: observed.identity, claim, snapshot });
                }
            }
        }
    }
    versions.sort_by_key(|version| version.end.seq);
    versions
}

impl Reader<'_> {
    /// Checks the copy. Returns the ID of the run or of the shared claim that its snapshot belongs to.
    fn check(&self, versions: &[Version<'_>], store: &SnapshotStore) -> Result<RunId, Violation> {
        let Reader { record, end, claim, observed, may_be_private } = *self;
        let attempt = &end.attempt;
        let wrong = |what: &str| {
            Violation::new(INVARIANT, format!("the copy of {claim} for {attempt} {what}"))
        };
        if record.accesses_of(&end.task).any(|(name, access)| name == claim && access.writes()) {
            return Err(wrong("is writable, although the workspace is not separate"));
        }
        let snapshot = observed.snapshot.as_deref().ok_or_else(|| wrong("has no snapshot"))?;
        let files = store.restore(snapshot).ok_or_else(|| wrong("has an unknown snapshot"))?;
        compare_files(|| format!("the copy of {claim} for {attempt}"), &observed.files, &files)?;

        let earlier = record.ends.iter().filter(|earlier| record.follows(end, earlier));
        let ready_seq = earlier.map(|earlier| earlier.seq).fold(record.start_seq, u64::max);
        let shared_seq = if may_be_private { record.start_seq } else { ready_seq };
        let of_claim = || {
            versions.iter().filter(|version| version.claim == claim && version.end.seq < end.seq)
        };
        // A snapshot can occur several times, because a reader can save unchanged files to repair it.
        let saved = of_claim().filter(|version| {
            let is_shared = version.identity != version.end.attempt.run;
            version.snapshot == Some(snapshot) && (is_shared || version.identity == attempt.run)
        });
        let sources = saved.map(|version| (version.identity, version.end.seq));
        let mut problem = wrong("is not a snapshot of this claim");
        for (identity, seq) in sources.chain((snapshot == UPLOAD).then_some((attempt.run, 0))) {
            let replacement = of_claim().find(|version| {
                let is_own = version.identity == attempt.run;
                let limit = if is_own { ready_seq } else { shared_seq };
                (is_own || version.identity == identity)
                    && (seq + 1..=limit).contains(&version.end.seq)
            });
            match replacement {
                Some(version) => problem = wrong(&format!("predates {}", version.end.attempt)),
                None => return Ok(identity),
            }
        }
        Err(problem)
    }
}
