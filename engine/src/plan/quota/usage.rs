//! Computes how much of a quota the runs of a namespace currently use.

use std::cmp::Reverse;

use super::{QuotaLimits, QuotaResource};
use crate::run::Run;
use crate::work::Usage;
use crate::{Engine, RunId};

/// The maximum number of runs that a message lists by name.
const MAX_LISTED_RUNS: usize = 3;

/// The resources that the running tasks of one run count against the quota of its namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunCharge {
    /// The name of the run.
    pub name: String,
    /// The number of running tasks, and their CPU and memory including default requests.
    pub usage: Usage,
}

impl Engine {
    /// Returns what the running tasks of a run count against a quota. `None` if the run is unknown.
    pub fn quota_charge(&self, run: RunId, limits: &QuotaLimits) -> Option<RunCharge> {
        let run = self.runs.get(&run)?;
        // Tasks on a Kubernetes cluster do not count, because Tekton decides when they start.
        let tasks = run.placed_on().filter(|_| !run.materials.delegated);
        let usage = tasks.map(|(_, requests)| limits.charge(requests));
        Some(RunCharge { name: run.name.clone(), usage: usage.fold(Usage::default(), Usage::plus) })
    }

    /// Returns the runs of a namespace that have not ended.
    pub fn unfinished_runs(&self, namespace: &str) -> impl Iterator<Item = RunId> {
        let runs = self.runs.values().filter(move |run| run.header.namespace == namespace);
        runs.filter(|run| !run.is_over()).map(Run::id)
    }
}

/// Lists the runs that use the most of a resource, such as `build-7 (4 CPU), test-3 (1 CPU)`.
/// Returns an empty text if no run uses the resource.
pub fn describe_holders<'a>(
    resource: QuotaResource,
    charges: impl IntoIterator<Item = &'a RunCharge>,
) -> String {
    let amounts = charges.into_iter().map(|run| (resource.amount_in(run.usage), &run.name));
    let mut holders: Vec<_> = amounts.filter(|(amount, _)| *amount > 0).collect();
    holders.sort_by_key(|(amount, _)| Reverse(*amount));
    let listed = holders.iter().take(MAX_LISTED_RUNS);
    let listed: Vec<String> =
        listed.map(|(amount, name)| format!("{name} ({})", resource.describe(*amount))).collect();
    match holders.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
