//! Where the claims of an attempt allow it to run, and the directories that it gets there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::claims::{Claim, CopyRequest, Files};
use crate::run::Run;
use crate::shared::SharedClaims;
use crate::taskrun::TaskRunState;
use crate::work::{FileAffinity, Requirements, StoreUse, restricts_steps};
use crate::{AttemptId, Engine};
use tenon_tekton::pod::Pod;

/// The assumed speed of a restore, in bytes per millisecond.
const TRANSFER_BYTES_PER_MS: u64 = 50_000;
/// The longest time for which a task waits to avoid a transfer, in milliseconds.
const MAX_AFFINITY_MS: i64 = 60_000;

/// The directories that an attempt gets on an agent, by the names of its claims.
#[derive(Default)]
pub(crate) struct ChosenDirectories {
    /// The run's own claims whose home the attempt uses.
    own: BTreeSet<String>,
    /// The claims of which it gets a copy, each with the snapshot.
    copies: Vec<(String, Option<String>)>,
    repairs: BTreeSet<String>,
    /// The current files of the homes that it can change.
    bases: BTreeMap<String, Files>,
}

impl Run {
    /// Returns the snapshot of the copy that an attempt can use instead of the home of a claim. The
    /// outer value is `None` if it needs the home.
    fn snapshot_for_copy<'a>(
        &'a self,
        shared: &'a SharedClaims,
        task_run: &TaskRunState,
        name: &str,
    ) -> Option<Option<&'a str>> {
        let (plan, claim) = (&task_run.attempt.claims, self.find_claim(shared, name)?);
        if let Some((history, start)) = claim.history.as_ref().zip(plan.starts.get(name)) {
            return Some(history.files(*start)?.snapshot.as_deref());
        }
        // A reader of a lost claim must not replace the agent that may still have the files.
        let is_emptied =
            claim.files == Files::None && self.has_lost(shared, name) && !self.requires_objects();
        let has_copy = plan.copyable.contains(name)
            && !claim.is_partial
            && (claim.snapshot().is_some() || is_emptied);
        has_copy.then(|| claim.snapshot())
    }

    pub(super) fn has_lost(&self, shared: &SharedClaims, name: &str) -> bool {
        let claim = shared.held(self.id(), &self.header.namespace, name);
        claim.is_some_and(|claim| claim.lost.is_some())
    }

    /// Returns the properties that an agent must have to run an attempt. They include which agents
    /// have the files of its PersistentVolumeClaims.
    pub(crate) fn requirements(
        &self,
        shared: &SharedClaims,
        task_run: &TaskRunState,
    ) -> Arc<Requirements> {
        let of_pod = task_run.requirements();
        if of_pod.delegated {
            return Arc::new(self.cluster_run_requirements(of_pod.as_ref().clone()));
        }
        let limits_hosts = task_run.pod().is_some_and(|pod| self.limits_hosts_of(pod));
        let restricts_steps = task_run.pod().is_some_and(restricts_steps);
        let reads_files = crate::artifacts::has_artifacts_or_reports(task_run);
        let unsaved = self.claims.by_name().filter(|(_, claim)| claim.files == Files::AtHome);
        let unsaved_on: BTreeSet<String> = unsaved.map(|(_, claim)| claim.home.clone()).collect();
        let has_no_files = of_pod.claims.is_empty() && unsaved_on.is_empty();
        if has_no_files && !limits_hosts && !restricts_steps && !reads_files {
            return of_pod.clone();
        }
        let mut needs = Requirements {
            unsaved_on,
            limits_hosts,
            restricts_steps,
            reads_files,
            ..of_pod.as_ref().clone()
        };
        let (mut own, mut copied) = (Vec::new(), Vec::new());
        for name in &of_pod.claims {
            let claim = self.find_claim(shared, name);
            if let Some(snapshot) = self.snapshot_for_copy(shared, task_run, name) {
                needs.claims.remove(name);
                copied.extend(claim.filter(|_| snapshot.is_some()));
            } else if let Some(claim) = shared.held(self.id(), &needs.namespace, name) {
                needs.shared.insert(name.clone(), claim.id);
            } else {
                own.extend(claim);
            }
        }
        let (bound, free): (Vec<&Claim>, Vec<&Claim>) =
            own.iter().partition(|claim| claim.is_bound());
        needs.home = bound.first().map(|claim| claim.home.clone());
        let mut homes = bound.iter().map(|claim| &claim.home);
        needs.apart = homes.find(|home| Some(*home) != needs.home.as_ref()).cloned();
        needs.unsaved = bound.iter().any(|claim| claim.files == Files::AtHome);
        let mut saved = free.into_iter().filter(|claim| claim.snapshot().is_some()).chain(copied);
        needs.near = saved.next().filter(|_| needs.home.is_none()).map(|claim| claim.home.clone());
        needs.affinity_to_files = self.affinity_to_files(shared, task_run);
        let accesses = task_run.pod().map(Pod::claims_beside_clean_copies).unwrap_or_default();
        let mut separate = task_run.attempt.claims.starts.keys();
        needs.saves_layers =
            separate.any(|name| accesses.get(&**name).is_some_and(|access| access.writes));
        Arc::new(needs)
    }

    /// Returns what an attempt needs from the store for its claims.
    fn store_use_of_claims(
        &self,
        shared: &SharedClaims,
        task_run: &TaskRunState,
        saves_by_default: bool,
    ) -> StoreUse {
        let mut homes = BTreeSet::new();
        let accesses = task_run.pod().map(Pod::claims_beside_clean_copies).unwrap_or_default();
        for (name, access) in accesses {
            let is_separate = task_run.attempt.claims.starts.contains_key(name);
            let held = shared.held(self.id(), &self.header.namespace, name);
            let saves = held.map_or(self.materials.policy.snapshots, |claim| claim.saves);
            if access.writes && (is_separate || saves.unwrap_or(saves_by_default)) {
                return StoreUse::Save;
            }
            let Some(claim) = self.find_claim(shared, name) else { continue };
            if self.snapshot_for_copy(shared, task_run, name).unwrap_or(claim.snapshot()).is_some()
            {
                homes.insert((!is_separate && !claim.home.is_empty()).then_some(&claim.home));
            }
        }
        match homes.pop_first() {
            Some(home) => {
                StoreUse::Restore { except_on: home.filter(|_| homes.is_empty()).cloned() }
            }
            None => StoreUse::None,
        }
    }

    /// Compares waiting for the agent that has an attempt's files with transferring them.
    fn affinity_to_files(&self, shared: &SharedClaims, task_run: &TaskRunState) -> FileAffinity {
        let is_partial =
            |name: &String| self.find_claim(shared, name).is_some_and(|claim| claim.is_partial);
        if task_run.attempt.claims.has_failed_restore
            || task_run.requirements().claims.iter().any(is_partial)
        {
            return FileAffinity::WhileUp;
        }
        let size_of = |name: &String| match self.find_claim(shared, name) {
            Some(claim) if !claim.home.is_empty() && claim.snapshot().is_some() => {
                let of_shared = shared.held(self.id(), &self.header.namespace, name);
                of_shared.map_or(claim.bytes, |claim| claim.bytes)
            }
            _ => Some(0),
        };
        let mut sizes = task_run.requirements().claims.iter().map(size_of);
        match sizes.try_fold(0_u64, |sum, size| Some(sum.saturating_add(size?))) {
            Some(bytes) => {
                let millis = i64::try_from(bytes / TRANSFER_BYTES_PER_MS).unwrap_or(i64::MAX);
                FileAffinity::Transfer(millis.min(MAX_AFFINITY_MS))
            }
            None => FileAffinity::UnknownSize,
        }
    }

    /// Chooses the directories of an attempt on an agent. Returns `None` if the attempt cannot run
    /// there, because another one has meanwhile started to use a home on a different agent.
    pub(crate) fn choose_directories(
        &self,
        shared: &SharedClaims,
        task_run: &str,
        agent: &str,
    ) -> Option<ChosenDirectories> {
        let mut chosen = ChosenDirectories::default();
        let Some(task_run) = self.task_run(task_run) else { return Some(chosen) };
        let (namespace, plan) = (&self.header.namespace, &task_run.attempt.claims);
        let accesses = task_run.pod().map(Pod::claims_beside_clean_copies).unwrap_or_default();
        for name in &task_run.requirements().claims {
            let claim = self.find_claim(shared, name);
            let at_home = claim.filter(|claim| claim.home == agent && claim.files != Files::None);
            if let Some(snapshot) = self.snapshot_for_copy(shared, task_run, name)
                && at_home.is_none()
            {
                chosen.copies.push((name.clone(), snapshot.map(str::to_owned)));
                continue;
            }
            match shared.held(self.id(), namespace, name) {
                Some(claim) if !claim.allows(agent) && self.delegation.is_none() => return None,
                Some(claim) if claim.would_start_empty() && self.requires_objects() => return None,
                Some(_) => {}
                None if claim.is_some_and(|claim| claim.home != agent && claim.is_bound()) => {
                    return None;
                }
                None => _ = chosen.own.insert(name.clone()),
            }
            if self.discards_interrupted_changes()
                && accesses.get(&**name).is_some_and(|access| access.writes)
            {
                let files = claim.map(|claim| claim.files.clone());
                chosen.bases.insert(name.clone(), files.unwrap_or_default());
            }
            let may_be_lost = plan.has_failed_restore || self.has_lost(shared, name);
            if may_be_lost && at_home.is_some() {
                chosen.repairs.insert(name.clone());
            }
        }
        if self.materials.delegated {
            // Any task of the run can change the claims on the Kubernetes cluster.
            chosen.own = self.claims.names().collect();
        }
        Some(chosen)
    }

    /// Records that the attempt of a TaskRun starts to use these directories on `agent`.
    pub(in crate::run) fn take_directories(
        &mut self,
        index: usize,
        agent: &str,
        chosen: ChosenDirectories,
    ) {
        let (run, keeps_previous) = (self.id(), self.moves_claims_in_two_steps());
        let namespace = &self.header.namespace;
        self.claims.start_use((run, index), namespace, chosen.own.iter(), agent, keeps_previous);
        let accesses =
            self.task_runs[index].pod().map(Pod::claims_beside_clean_copies).unwrap_or_default();
        let take = |(name, snapshot): (String, Option<String>)| {
            let writes = accesses.get(&*name).is_some_and(|access| access.writes);
            let (claim, snapshot) = (&*name, snapshot.as_deref());
            let copy =
                self.copies.take(CopyRequest { run, user: index, agent, claim, snapshot, writes });
            (name, copy)
        };
        let copies = chosen.copies.into_iter().map(take).collect();
        let plan = &mut self.task_runs[index].attempt.claims;
        (plan.copies, plan.repairs, plan.bases) = (copies, chosen.repairs, chosen.bases);
    }

    /// Returns whether the previous home of a claim keeps its files until the new one has them.
    pub(crate) fn moves_claims_in_two_steps(&self) -> bool {
        !self.materials.delegated
    }
}

impl Engine {
    /// Returns what a waiting attempt needs from the store of the cluster's files. `saves_by_default`
    /// tells whether agents save claims for which neither the run nor the claim has a setting.
    pub fn store_use(&self, attempt: &AttemptId, saves_by_default: bool) -> StoreUse {
        let run = self.runs.get(&attempt.run).filter(|run| !run.materials.delegated);
        let Some(run) = run else { return StoreUse::None };
        let Some(task_run) = run.task_run(&attempt.task_run) else { return StoreUse::None };
        if self.declared_artifacts(attempt).is_ok_and(|artifacts| !artifacts.is_empty()) {
            return StoreUse::Save;
        }
        run.store_use_of_claims(&self.shared, task_run, saves_by_default)
    }
}
