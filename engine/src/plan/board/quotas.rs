//! The enforcement of quotas in the scheduler.
//!
//! An attempt that would exceed the quota of its namespace stays in the queue. The later attempts
//! of this namespace then wait too, so that small tasks cannot starve a large one. Other namespaces
//! are not affected.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Scheduler;
use crate::plan::queue::QueueKey;
use crate::plan::quota::ledger::QuotaLedger;
use crate::plan::quota::{QuotaLimits, QuotaResource, RunCharge};
use crate::plan::{QuotaWait, WaitingAttempt, fit};
use crate::work::{Requirements, Usage};
use crate::{AttemptId, RunId};

/// The effect of a quota on a waiting attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuotaDecision {
    /// The quota allows the attempt to start.
    Allow,
    /// The attempt must wait, but later attempts of its namespace may start.
    Skip,
    /// The attempt and all later attempts of its namespace must wait.
    Block,
}

/// The queue position of the first attempt that does not fit into its namespace's quota, and the
/// limit that it exceeds. Later attempts of this namespace wait behind it.
pub(super) type QuotaBlocker = (QueueKey, (QuotaResource, u64));

impl Scheduler {
    /// Replaces the quotas of all namespaces. The caller must then call
    /// [`Scheduler::set_quota_charge`] for each run in a namespace with a quota.
    pub fn set_quotas(&mut self, quotas: BTreeMap<String, QuotaLimits>) {
        let ledgers = quotas.into_iter().map(|(name, limits)| (name, QuotaLedger::new(limits)));
        self.quotas = ledgers.collect();
        for placement in self.under_way.values() {
            if let Some(ledger) = ledger_mut(&mut self.quotas, &placement.requirements) {
                ledger.add_pending(placement.requirements.usage());
            }
        }
    }

    /// Returns the limits of a namespace, or `None` if it has no quota.
    pub fn quota_limits(&self, namespace: &str) -> Option<&QuotaLimits> {
        self.quotas.get(namespace).map(|ledger| &ledger.limits)
    }

    /// Sets what the running tasks of a run count against the quota of its namespace.
    pub fn set_quota_charge(&mut self, namespace: &str, run: RunId, charge: RunCharge) {
        if let Some(ledger) = self.quotas.get_mut(namespace) {
            ledger.set_run(run, charge);
        }
    }

    /// Releases the share of the quota that a finished run has used.
    pub fn release_quota(&mut self, run: RunId) {
        self.quotas.values_mut().for_each(|ledger| ledger.set_run(run, RunCharge::default()));
    }

    /// Returns an error message if an attempt with these requirements exceeds the quota of its
    /// namespace even when no other task is running.
    pub fn quota_rejection(&self, requirements: &Requirements) -> Option<String> {
        self.ledger(requirements)?.rejection(&requirements.namespace, requirements.usage())
    }

    fn ledger(&self, requirements: &Requirements) -> Option<&QuotaLedger> {
        self.quotas.get(&requirements.namespace).filter(|_| !requirements.delegated)
    }

    /// Returns the resource and the limit that an attempt would exceed if it started now. Attempts
    /// for which an agent is reserved count as running, so that they keep their share of the quota.
    pub(super) fn exceeded_quota(
        &self,
        attempt: &AttemptId,
        requirements: &Requirements,
    ) -> Option<(QuotaResource, u64)> {
        let ledger = self.ledger(requirements)?;
        let others = self.reserved.values().filter(|holder| *holder != attempt);
        let others = others.filter_map(|holder| Some(&*self.queue.get(holder)?.requirements));
        let others = others.filter(|it| it.namespace == requirements.namespace && !it.delegated);
        let charges = others.chain([requirements]).map(|it| ledger.limits.charge(it.usage()));
        ledger.exceeded_with(charges.fold(Usage::default(), Usage::plus))
    }

    /// Decides whether the quota of its namespace allows an attempt to start now. An attempt that waits
    /// for the store is skipped, so that it blocks no others.
    pub(super) fn check_quota(
        &self,
        attempt: &AttemptId,
        requirements: &Arc<Requirements>,
    ) -> QuotaDecision {
        if self.waits_for_store(requirements) {
            return QuotaDecision::Skip;
        }
        let Some((resource, _)) = self.exceeded_quota(attempt, requirements) else {
            return QuotaDecision::Allow;
        };
        // If the limit of tasks is reached, no other attempt can start either.
        if resource == QuotaResource::Tasks {
            return QuotaDecision::Block;
        }
        // An attempt that no agent can run must not make the other attempts wait.
        let needs = self.with_claim_locations(attempt, requirements);
        let mut agents = self.fleet.agents().iter();
        match agents.any(|agent| fit::check_idle_agent(agent, &needs).is_ok()) {
            true => QuotaDecision::Block,
            false => QuotaDecision::Skip,
        }
    }

    /// Finds the first waiting attempt of a namespace that makes all later attempts wait.
    pub(super) fn find_quota_blocker(&self, namespace: &str) -> Option<QuotaBlocker> {
        let lane = self.queue.lanes.get(namespace)?;
        let mut heads =
            std::iter::successors(lane.head_after(None), |(key, _)| lane.head_after(Some(key)));
        let (key, requirements) =
            heads.find(|(key, needs)| self.check_quota(&key.1, needs) == QuotaDecision::Block)?;
        Some((key.clone(), self.exceeded_quota(&key.1, requirements)?))
    }

    /// Explains why a quota makes an attempt wait, or returns `None` if it does not. `blockers`
    /// caches the results of [`Scheduler::find_quota_blocker`] by namespace.
    pub(super) fn explain_quota<'a>(
        &self,
        waiting: &'a WaitingAttempt,
        blockers: &mut BTreeMap<&'a str, Option<QuotaBlocker>>,
    ) -> Option<(String, QuotaWait)> {
        let WaitingAttempt { attempt, requirements, .. } = waiting;
        let (ledger, namespace) = (self.ledger(requirements)?, &*requirements.namespace);
        let own = self.exceeded_quota(attempt, requirements);
        let (resource, limit) = own.or_else(|| {
            let blocker =
                blockers.entry(namespace).or_insert_with(|| self.find_quota_blocker(namespace));
            let (key, exceeded) = blocker.as_ref()?;
            (*key < waiting.queue_key()).then_some(*exceeded)
        })?;
        let needed = resource.amount_in(ledger.limits.charge(requirements.usage()));
        let detail = match (own, resource) {
            (_, QuotaResource::Tasks) => String::new(),
            (Some(_), _) => format!(", and this task needs {}", resource.describe(needed)),
            (None, _) => ", and an earlier task needs the rest".to_owned(),
        };
        let (used, limit) = (resource.amount_in(ledger.used), resource.describe(limit));
        let used = resource.describe(used);
        let message = format!("namespace {namespace} uses {used} of its quota of {limit}{detail}");
        Some((message, QuotaWait { resource, holders: ledger.holders(resource) }))
    }
}

/// Returns the ledger in which an attempt is counted, or `None` if no quota applies to it.
pub(super) fn ledger_mut<'a>(
    quotas: &'a mut BTreeMap<String, QuotaLedger>,
    requirements: &Requirements,
) -> Option<&'a mut QuotaLedger> {
    quotas.get_mut(&requirements.namespace).filter(|_| !requirements.delegated)
}
