//! The claims of a run's attempts: which directory each attempt gets, and what becomes of its changes.
//!
//! | the attempt | directory | its changes |
//! |---|---|---|
//! | belongs to a run with separate workspaces | a copy of a merge, on any agent | become a layer |
//! | only reads, and no writer can run beside it | a copy of the latest snapshot, on any agent | none |
//! | only gets a clean copy | likewise | none |
//! | any other, or if the claim has no complete snapshot | the home of the claim | become its next snapshot |
//!
//! A reader that runs on the home of a claim needs no copy. The changes of an interrupted attempt do not
//! count; see [`restarts`].

mod dependencies;
mod loans;
mod merges;
mod placement;
mod restarts;

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::pod::{ClaimAccess, Pod};

use super::Run;
use crate::claims::{Claim, ClaimUse, DirectoryKind, Files, Writer};
use crate::report::{Outcome, Report, Transfer, WorkspaceUse};
use crate::shared::{ClaimChange, SharedClaims};
use crate::taskrun::{AttemptChange, AttemptPhase, TaskRunOutcome, TaskRunState};
use crate::{AttemptId, Engine, Rules, RunId};
pub(crate) use dependencies::PossibleWriters;
pub(super) use merges::StartFiles;
pub(crate) use placement::ChosenDirectories;
pub(crate) use restarts::Interruption;

/// The reason with which agents end an attempt if they cannot restore one of its claims.
const RESTORE_FAILURE: &str = "infra/workspace-restore";

/// What an attempt has done with its claims on the agent that it leaves.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct EndedUse {
    /// The claims whose home the attempt could change.
    pub(crate) written: BTreeSet<String>,
    /// The claims whose home the agent has provided to the attempt.
    pub(crate) provided: BTreeSet<String>,
    /// The claims of which the attempt could change a copy, each with the merge that it started with.
    layers: BTreeMap<String, usize>,
    pub(crate) uses: Vec<WorkspaceUse>,
    /// Whether later tasks can depend on the written files. This is false if the attempt will run
    /// again.
    pub(crate) counts: bool,
    /// The claims in whose home the attempt may have left changes that do not count.
    pub(crate) dirtied: BTreeSet<String>,
    interruption: Option<Interruption>,
}

impl Run {
    /// Returns whether an attempt only starts again if its changes can be undone.
    fn discards_interrupted_changes(&self) -> bool {
        self.header.rules() == Rules::Current && !self.materials.delegated
    }

    /// Returns the claim of this run or the shared claim that a name refers to.
    fn find_claim<'a>(&'a self, shared: &'a SharedClaims, name: &str) -> Option<&'a Claim> {
        match shared.held(self.id(), &self.header.namespace, name) {
            Some(shared) => shared.place.as_ref(),
            None => self.claims.get(&self.header.namespace, name),
        }
    }

    /// Determines the claims for which an attempt that has just got its Pod can use a copy.
    pub(super) fn find_copyable_claims(&mut self, index: usize) {
        if self.materials.delegated {
            return;
        }
        let task_run = &self.task_runs[index];
        let accesses = task_run.pod().map(Pod::claims_beside_clean_copies).unwrap_or_default();
        let unchanged = accesses.into_iter().filter(|(name, access)| {
            !access.writes && !task_run.attempt.claims.starts.contains_key(*name)
        });
        let unchanged: Vec<_> = unchanged.map(|(name, access)| (name.to_owned(), access)).collect();
        for (name, access) in unchanged {
            if access.is_only_copied || !self.can_run_beside_writer(index, &name) {
                self.task_runs[index].attempt.claims.copyable.insert(name);
            }
        }
    }

    /// Reads from the last report of an agent what the attempt has done with its claims. Completes the
    /// report with the snapshot of each copy, which the agent omits if it has reused a directory.
    /// Removes the snapshots of an interrupted attempt.
    pub(super) fn read_ended_use(&mut self, index: usize, report: &mut Report) -> Option<EndedUse> {
        let Report::Ended { time, workspaces, outcome, .. } = report else { return None };
        let task_run = &self.task_runs[index];
        let (pod, plan) = (task_run.pod()?, &task_run.attempt.claims);
        let is_interrupted =
            self.discards_interrupted_changes() && task_run.is_interrupted_by(outcome, *time);
        // The files of a cancelled attempt count, even if its agent is drained at the same time.
        if is_interrupted && task_run.attempt.stopping.is_none() {
            workspaces.retain_mut(|used| {
                (used.saved, used.message) = (None, None);
                used.restored.is_some()
            });
        }
        let counts = !is_interrupted && has_worked(task_run, outcome);
        let interruption =
            is_interrupted.then(|| Interruption::of(task_run, outcome, self.latest())).flatten();
        let dirtied = (plan.bases.keys())
            .filter(|name| interruption.is_some() && saved_snapshot(workspaces, name).is_none());
        let (written, provided, layers) = Default::default();
        let (dirtied, uses) = (dirtied.cloned().collect(), workspaces.clone());
        let mut ended = EndedUse { written, provided, layers, uses, counts, dirtied, interruption };
        for (name, access) in pod.claims_beside_clean_copies() {
            if let Some(copy) = plan.copies.get(name) {
                let start = plan.starts.get(name).filter(|_| access.writes);
                ended.layers.extend(start.map(|start| (name.to_owned(), *start)));
                if let Some(snapshot) = copy.snapshot.as_deref().filter(|_| counts) {
                    add_restored_snapshot(workspaces, name, snapshot);
                }
                continue;
            }
            if access.writes || plan.repairs.contains(name) {
                ended.written.insert(name.to_owned());
            }
            if counts || workspaces.iter().any(|used| used.claim == name && used.saved.is_some()) {
                ended.provided.insert(name.to_owned());
            }
        }
        if matches!(outcome, Outcome::Infra { reason, .. } if reason == RESTORE_FAILURE) {
            self.task_runs[index].attempt.claims.has_failed_restore = true;
        }
        Some(ended)
    }

    /// Updates the claims after the last report of an agent has changed an attempt.
    pub(super) fn record_ended_use(
        &mut self,
        index: usize,
        mut ended: EndedUse,
        change: AttemptChange,
    ) {
        ended.counts &= change != AttemptChange::None;
        let namespace = &self.header.namespace;
        self.claims.record_end(namespace, &ended.written, &ended.uses, ended.counts);
        for name in &ended.dirtied {
            if let Some(claim) = self.claims.get_mut(namespace, name) {
                claim.is_dirty = true;
            }
        }
        if let Some(interruption) = ended.interruption.take()
            && self.task_runs[index].attempt.phase == AttemptPhase::Waiting
        {
            self.interruptions.insert(index, interruption);
        }
        for name in &ended.provided {
            let Some(claim) = self.claims.get_mut(namespace, name) else { continue };
            claim.confirm_move();
            if let Some(saved) = saved_snapshot(&ended.uses, name) {
                claim.bytes = Some(saved.bytes);
                claim.is_partial =
                    ended.uses.iter().any(|used| used.claim == *name && used.message.is_some());
            }
        }
        let is_lost = self.task_runs[index].end().is_some_and(TaskRunOutcome::is_loss);
        for (name, start) in ended.layers.iter().filter(|_| ended.counts && !is_lost) {
            let saved = saved_snapshot(&ended.uses, name);
            // A retry can do without the changes of an earlier attempt.
            if saved.is_some() || change == AttemptChange::Ended {
                let (snapshot, bytes) =
                    saved.map(|saved| (saved.snapshot.clone(), saved.bytes)).unzip();
                self.add_layer(index, name, *start, snapshot, bytes.unwrap_or_default());
            }
        }
        self.acts.push(ClaimChange::Ended(ended));
    }

    /// Adds the changes of a TaskRun to the history of a claim.
    pub(super) fn add_layer(
        &mut self,
        index: usize,
        claim: &str,
        start: usize,
        snapshot: Option<String>,
        bytes: u64,
    ) {
        let task_run = &self.task_runs[index];
        let writer = Writer {
            run: self.id(),
            task: task_run.task.clone(),
            task_run: task_run.name().to_owned(),
            name: task_run.short_name_with_combination(),
        };
        if let Some(history) = self.claims.history_mut(&self.header.namespace, claim) {
            history.add_layer(writer, start, snapshot, bytes);
        }
    }

    /// Returns the directories that the agent copies to the Kubernetes cluster before the run.
    /// After the run, the agent copies them back.
    fn cluster_directories(&self, writes: bool) -> Vec<ClaimUse> {
        let directories = self.claims.by_name().map(|(name, claim)| ClaimUse {
            writes,
            saves: Some(true),
            ..self.home_of(name, claim)
        });
        directories.collect()
    }

    fn home_of(&self, name: &str, claim: &Claim) -> ClaimUse {
        ClaimUse {
            name: name.to_owned(),
            owner: claim.owner.unwrap_or_else(|| self.claims_run()),
            moves: claim.moves,
            files: claim.files.clone(),
            writes: false,
            saves: self.materials.policy.snapshots,
            kind: DirectoryKind::Home,
        }
    }
}

/// Returns whether an attempt has worked with its files, and was not interrupted by an
/// infrastructure failure.
fn has_worked(task_run: &TaskRunState, outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Infra { .. } => false,
        // The agent has applied the changes of a candidate.
        Outcome::Known => task_run.compares_inputs(),
        _ => task_run.has_started_containers(),
    }
}

fn saved_snapshot<'a>(uses: &'a [WorkspaceUse], claim: &str) -> Option<&'a Transfer> {
    uses.iter().find(|used| used.claim == claim)?.saved.as_ref()
}

fn add_restored_snapshot(uses: &mut Vec<WorkspaceUse>, claim: &str, snapshot: &str) {
    let restored = Transfer { snapshot: snapshot.to_owned(), ..Transfer::default() };
    match uses.iter_mut().find(|used| used.claim == claim) {
        Some(used) => _ = used.restored.get_or_insert(restored),
        None => uses.push(WorkspaceUse {
            claim: claim.to_owned(),
            restored: Some(restored),
            ..WorkspaceUse::default()
        }),
    }
}

impl Engine {
    /// Returns the run's own PersistentVolumeClaims that an agent has used or that have a snapshot.
    /// The keys have the form `namespace/name`.
    pub fn claims(&self, run: RunId) -> impl Iterator<Item = (&str, &Claim)> + '_ {
        self.runs.get(&run).into_iter().flat_map(|run| run.claims.iter())
    }

    /// Returns the information that an agent needs to provide the PersistentVolumeClaims of an
    /// attempt. The list is empty if this is not the current attempt of the TaskRun.
    pub fn claim_uses(&self, attempt: &AttemptId) -> Vec<ClaimUse> {
        let Some(run) = self.runs.get(&attempt.run) else { return Vec::new() };
        if run.is_observer(attempt) {
            return run.cluster_directories(true);
        }
        let Some((pod, task_run)) = self.pod(attempt).zip(run.task_run(&attempt.task_run)) else {
            return Vec::new();
        };
        if run.materials.delegated {
            // If the run has an observer, only the observer copies files back.
            return run.cluster_directories(run.delegation.is_none());
        }
        let plan = &task_run.attempt.claims;
        let describe = |(name, ClaimAccess { writes, .. }): (&str, ClaimAccess)| {
            if let Some(copy) = plan.copies.get(name) {
                return Some(ClaimUse {
                    name: name.to_owned(),
                    owner: copy.owner,
                    moves: copy.version,
                    files: copy.snapshot.clone().map_or(Files::None, Files::Saved),
                    writes,
                    saves: Some(true),
                    kind: DirectoryKind::Copy,
                });
            }
            let mut home = run.home_of(name, run.find_claim(&self.shared, name)?);
            if let Some(shared) = self.shared.held(attempt.run, &pod.namespace, name) {
                home.saves = shared.saves;
                // The claim can be marked as lost after the attempt was placed, and before the agent
                // gets it. The agent must then report the loss, and not create an empty directory.
                if shared.would_start_empty() && run.requires_objects() {
                    home.files = Files::AtHome;
                }
            }
            if plan.repairs.contains(name) {
                home.kind = DirectoryKind::RepairedHome;
            }
            Some(ClaimUse { writes: writes || plan.repairs.contains(name), ..home })
        };
        pod.claims_beside_clean_copies().into_iter().filter_map(describe).collect()
    }
}
