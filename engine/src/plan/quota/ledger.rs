//! The scheduler's record of how much of its quota a namespace uses.

use std::collections::BTreeMap;

use super::{QuotaLimits, QuotaResource, RunCharge, describe_holders};
use crate::RunId;
use crate::work::Usage;

/// Tracks how much of its quota a namespace uses, so that the scheduler can decide whether another
/// task may start.
#[derive(Clone, Debug, Default)]
pub(in crate::plan) struct QuotaLedger {
    pub limits: QuotaLimits,
    /// The runs that have tasks on agents.
    runs: BTreeMap<RunId, RunCharge>,
    /// The total charge of `runs`, and of placements whose command has not been applied yet.
    pub used: Usage,
}

impl QuotaLedger {
    pub fn new(limits: QuotaLimits) -> QuotaLedger {
        QuotaLedger { limits, ..QuotaLedger::default() }
    }

    /// Replaces the charge of a run. An empty charge removes the run.
    pub fn set_run(&mut self, run: RunId, charge: RunCharge) {
        let before = self.runs.remove(&run).unwrap_or_default();
        self.used = self.used.minus(before.usage).plus(charge.usage);
        if charge.usage.attempts > 0 {
            self.runs.insert(run, charge);
        }
    }

    /// Counts a new placement with these requests until its command is applied.
    pub fn add_pending(&mut self, requests: Usage) {
        self.used = self.used.plus(self.limits.charge(requests));
    }

    /// Stops counting a placement whose command was applied or rejected.
    pub fn remove_pending(&mut self, requests: Usage) {
        self.used = self.used.minus(self.limits.charge(requests));
    }

    /// Returns the resource and the limit that the namespace would exceed if it used `more`.
    pub fn exceeded_with(&self, more: Usage) -> Option<(QuotaResource, u64)> {
        self.limits.exceeded_by(self.used.plus(more))
    }

    /// Returns an error message if a task with these requests exceeds the quota even when no other
    /// task is running.
    pub fn rejection(&self, namespace: &str, requests: Usage) -> Option<String> {
        let charge = self.limits.charge(requests);
        let (resource, limit) = self.limits.exceeded_by(charge)?;
        let advice = match limit {
            0 => "ask an operator to raise the quota",
            _ => "lower the requests of its steps, or ask an operator to raise the quota",
        };
        Some(format!(
            "the task can never start: it needs {}, but the quota of namespace {namespace} allows \
             only {} ({}); {advice}",
            resource.describe(resource.amount_in(charge)),
            resource.describe(limit),
            resource.key(),
        ))
    }

    /// Lists the runs that use the most of a resource.
    pub fn holders(&self, resource: QuotaResource) -> String {
        describe_holders(resource, self.runs.values())
    }
}
