//! Skips a task with declared inputs without a slot, if all its workspaces are snapshots.
//!
//! Before such an attempt waits for a slot, it can get a *comparison*: a placement with the number 0
//! on any suitable agent. The agent looks for the inputs in the manifests of the snapshots. After a
//! hit, it reports a layer for each separate workspace, and a derived snapshot for each shared one
//! that the result changes. The attempt then ends as its first placement would after a hit.
//!
//! With any other outcome, the attempt returns to its place in the queue without an event. An attempt
//! gets at most one comparison, so this never repeats.

use std::collections::BTreeMap;

use tenon_tekton::pod::Pod;

use super::Run;
use crate::claims::{Claim, ClaimCopy, Files, claim_key};
use crate::event_buffer::EventBuffer;
use crate::report::{Outcome, Report, Transfer, WorkspaceUse};
use crate::shared::SharedClaims;
use crate::task_cache::has_files;
use crate::taskrun::{AttemptPhase, Context};
use crate::{AttemptId, Engine, Rules, Time};

/// The number of the placement in which an agent only compares the inputs of an attempt.
pub(crate) const COMPARISON: u32 = 0;

impl AttemptId {
    /// Returns whether the agent only looks for a cached result, and never runs the steps.
    pub fn is_comparison(&self) -> bool {
        self.placement == COMPARISON
    }

    /// Returns the ID of the comparison that precedes the first placement of this attempt.
    pub fn comparison(&self) -> AttemptId {
        AttemptId { placement: COMPARISON, ..self.clone() }
    }
}

impl Engine {
    /// Returns whether a waiting attempt can be placed as [`AttemptId::comparison`].
    pub fn can_compare(&self, attempt: &AttemptId) -> bool {
        self.plan_comparison(attempt).is_some()
    }

    /// Returns the index of the attempt's TaskRun, and the snapshots of its claims.
    fn plan_comparison(&self, attempt: &AttemptId) -> Option<(usize, BTreeMap<String, ClaimCopy>)> {
        let run = self.runs.get(&attempt.run)?;
        let index = *run.by_name.get(&attempt.task_run)?;
        let task_run = &run.task_runs[index];
        // A later attempt or placement must see what the earlier ones have left.
        let is_due = run.header.rules() == Rules::Current
            && (attempt.attempt, task_run.attempt.number) == (1, 1)
            && task_run.attempt.phase == AttemptPhase::Waiting
            && task_run.memo.as_ref().is_some_and(|ticket| {
                ticket.placed.is_none() && self.memo.has_candidates(ticket, run.latest())
            });
        let pod = task_run.pod().filter(|_| is_due && !run.materials.delegated)?;
        Some((index, run.find_compared_snapshots(&self.shared, index, pod)?))
    }

    /// Assigns the comparison of a waiting attempt to an agent.
    pub(crate) fn start_comparison(
        &mut self,
        now: Time,
        attempt: &AttemptId,
        agent: &str,
        labels: &BTreeMap<String, String>,
    ) {
        let Some((index, snapshots)) = self.plan_comparison(attempt) else { return };
        self.change(attempt.run, now, |run, now| {
            run.agents.insert(agent.to_owned());
            let task_run = &mut run.task_runs[index];
            task_run.place(agent);
            task_run.end_waiting(now, labels, None);
            task_run.attempt.placement = COMPARISON;
            task_run.attempt.claims.copies = snapshots;
            if let Some(ticket) = &mut task_run.memo {
                ticket.placed = Some(now);
            }
            run.update_indexes(index);
        });
        self.offer_cached_results(attempt);
    }
}

impl Run {
    /// Returns the snapshot of each claim of an attempt, or `None` if a workspace has other files too.
    fn find_compared_snapshots(
        &self,
        shared: &SharedClaims,
        index: usize,
        pod: &Pod,
    ) -> Option<BTreeMap<String, ClaimCopy>> {
        let mut volumes = pod.volumes.iter();
        if volumes.any(|volume| has_files(volume) && volume.persistent_volume_claim.is_none()) {
            return None;
        }
        let (namespace, task_run) = (&self.header.namespace, &self.task_runs[index]);
        let describe = |name: &String| {
            // The earlier outputs in a claim that outlives runs are only known to agents.
            let is_named = shared.contains(&claim_key(namespace, name));
            let claim = self.claims.get(namespace, name).filter(|_| !is_named)?;
            let snapshot = match &claim.history {
                Some(history) => {
                    history.files(*task_run.attempt.claims.starts.get(name)?)?.snapshot.as_deref()
                }
                None if self.has_current_snapshot(claim) => claim.snapshot(),
                None => return None,
            };
            let snapshot = snapshot.map(str::to_owned);
            Some((name.clone(), ClaimCopy { owner: self.id(), version: 0, snapshot }))
        };
        task_run.requirements().claims.iter().map(describe).collect()
    }

    /// Returns whether the snapshot of a claim with a home has the files of all tasks that have ended.
    fn has_current_snapshot(&self, claim: &Claim) -> bool {
        claim.has_complete_snapshot()
            && claim.lender.is_none()
            && claim.borrowers.is_empty()
            && !self.header.is_local()
            && self.materials.policy.snapshots != Some(false)
    }

    /// Handles the last report of a comparison. Returns whether it counts as that of the first
    /// placement. Otherwise, the attempt waits for an agent again.
    pub(super) fn end_comparison(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        report: &mut Report,
    ) -> bool {
        let Report::Ended { time, outcome, workspaces, inputs, .. } = report else { return true };
        let task_run = &mut self.task_runs[index];
        if task_run.attempt.stopping.is_some() {
            task_run.attempt.placement = COMPARISON + 1;
            *outcome = Outcome::Stopped;
            workspaces.clear();
            return true;
        }
        let candidates = task_run.memo.as_ref().map_or(&[][..], |ticket| &ticket.candidates);
        let is_hit = *outcome == Outcome::Known
            && inputs.as_ref().is_some_and(|inputs| inputs.find_used(candidates).is_some());
        if !is_hit || !self.can_take_changes(index, workspaces) {
            self.task_runs[index].return_to_queue(self.header.run);
            self.update_indexes(index);
            return false;
        }
        self.take_derived_snapshots(index, workspaces);
        self.task_runs[index].attempt.placement = COMPARISON + 1;
        self.warn_about_missing_objects(now, log, index);
        let Run { header, materials, task_runs, .. } = self;
        task_runs[index].announce_comparison(&mut Context { now, header, log, materials }, *time);
        true
    }

    /// Returns the claims that an attempt may change, each with the snapshot that it has compared.
    fn written_claims(&self, index: usize) -> Vec<(String, Option<String>)> {
        let task_run = &self.task_runs[index];
        let accesses = task_run.pod().map(Pod::claims_beside_clean_copies).unwrap_or_default();
        let copies = task_run.attempt.claims.copies.iter();
        let written =
            copies.filter(|(name, _)| accesses.get(name.as_str()).is_some_and(|it| it.writes));
        written.map(|(name, copy)| (name.clone(), copy.snapshot.clone())).collect()
    }

    /// Returns whether the report of a hit is complete, and overwrites no work of another task.
    fn can_take_changes(&self, index: usize, uses: &[WorkspaceUse]) -> bool {
        self.written_claims(index).iter().all(|(name, compared)| {
            let used = uses.iter().find(|used| used.claim == *name && used.message.is_none());
            let Some((used, claim)) = used.zip(self.claims.get(&self.header.namespace, name))
            else {
                return false;
            };
            match (claim.is_separate(), used.saved.is_some()) {
                (true, has_layer) => has_layer,
                (false, false) => true,
                (false, true) => {
                    // An interrupted attempt can only start again while the snapshot stays the same.
                    claim.users.is_empty()
                        && self.interruptions.is_empty()
                        && self.has_current_snapshot(claim)
                        && claim.snapshot() == compared.as_deref()
                }
            }
        })
    }

    /// Gives the shared workspaces the snapshots of a hit. For those that the hit does not change, the
    /// report gets their current snapshot, because reruns look for it in the event.
    fn take_derived_snapshots(&mut self, index: usize, uses: &mut [WorkspaceUse]) {
        for (name, compared) in self.written_claims(index) {
            let namespace = &self.header.namespace;
            let claim = self.claims.get_mut(namespace, &name).filter(|claim| !claim.is_separate());
            let Some((claim, used)) = claim.zip(uses.iter_mut().find(|it| it.claim == name)) else {
                continue;
            };
            if let Some(saved) = &used.saved {
                // The home stays on its agent, which then only restores the difference.
                (claim.files, claim.bytes) =
                    (Files::Saved(saved.snapshot.clone()), Some(saved.bytes));
                claim.is_dirty = true;
                claim.reset_if_dirty();
                continue;
            }
            let bytes = claim.bytes.unwrap_or_default();
            let describe =
                |id: &str| Transfer { snapshot: id.into(), bytes, ..Transfer::default() };
            used.saved = claim.snapshot().map(describe);
            if claim.files == Files::AtHome || claim.snapshot() != compared.as_deref() {
                // The compared snapshot is not the version that precedes this task in the events.
                let copy = self.task_runs[index].attempt.claims.copies.get_mut(&name);
                copy.into_iter().for_each(|copy| copy.snapshot = None);
            }
        }
    }
}
