//! Measures how much of its quota each namespace uses, and refuses new runs if the storage quota is
//! used up. The scheduler enforces the limits for running tasks.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tenon_engine::plan::QUOTA_REASON_PREFIX;
use tenon_engine::plan::quota::{
    QuotaLimits, QuotaResource, RunCharge, WARNING_PERCENT, describe_holders, percent_used,
};
use tenon_fault::{Fault, Result};
use tenon_proto::control::v1::{ExplainRunResponse, TaskExplanation};
use tenon_replica::Coordinator;
use tenon_replica::command::IdempotencyKey;
use tenon_replica::metrics::QuotaSample;
use tenon_replica::replica::StoredObject;

use super::Handle;
use super::membership::stopping_error;
use crate::blocking;

/// How long a storage measurement is reused, as a multiple of the time that it took. Measuring
/// reads the records of all runs, so a cluster with a long history measures less often.
const STORAGE_CACHE_FACTOR: u32 = 100;
/// The maximum time for which a storage measurement is reused.
const MAX_STORAGE_CACHE_AGE: Duration = Duration::from_secs(120);

/// The latest measurement of the stored bytes in each namespace, with the time at which it expires.
#[derive(Default)]
pub(crate) struct StorageCache(Mutex<Option<(Instant, BTreeMap<String, u64>)>>);

/// The limits of a namespace, and how much of them it uses.
#[derive(Clone, Debug, Default)]
pub struct QuotaUsage {
    /// The combined limits of all quotas in the namespace.
    pub limits: QuotaLimits,
    /// The usage of each limited resource.
    pub used: BTreeMap<QuotaResource, u64>,
    /// The unfinished runs of the namespace, each with the resources of its running tasks.
    pub runs: Vec<RunCharge>,
}

impl QuotaUsage {
    /// Returns the limit and the usage of each limited resource.
    pub fn samples(&self, namespace: &str) -> impl Iterator<Item = QuotaSample> {
        self.limits.hard.iter().map(move |(&resource, &hard)| {
            let used = self.used.get(&resource).copied().unwrap_or_default();
            QuotaSample { namespace: namespace.to_owned(), resource, hard, used }
        })
    }
}

/// Returns a warning if a namespace uses at least 80 % of its quota for runs or storage. The other
/// resources get no warning, because reaching their limits only delays tasks.
pub fn quota_warning(sample: &QuotaSample) -> Option<String> {
    let QuotaSample { namespace, resource, hard, used } = sample;
    let subject = match resource {
        QuotaResource::Runs => "unfinished runs",
        QuotaResource::Storage => "storage",
        _ => return None,
    };
    let percent = percent_used(*used, *hard);
    let share = resource.describe_share(*used, *hard);
    (percent >= WARNING_PERCENT).then(|| {
        format!(
            "namespace {namespace} uses {percent}% of its quota for {subject} ({share}); \
             new runs are refused at 100%"
        )
    })
}

impl Handle {
    /// Returns the ResourceQuotas of one namespace, or of all namespaces if `namespace` is `None`.
    /// Blocks the thread.
    pub fn quotas(&self, namespace: Option<&str>) -> Result<Vec<StoredObject>> {
        Ok(self.require_member()?.objects.quotas(namespace)?)
    }

    /// Returns the limits and the usage of each namespace that has a quota. If `namespace` is set,
    /// measures only this namespace. Blocks the thread.
    pub fn quota_usage(&self, namespace: Option<&str>) -> Result<BTreeMap<String, QuotaUsage>> {
        let mut all = BTreeMap::new();
        for (namespace, limits) in self.require_member()?.objects.quota_limits(namespace)? {
            let runs = self.run_charges(namespace.clone(), limits.clone())?;
            let mut used = BTreeMap::new();
            for &resource in limits.hard.keys() {
                let amounts = runs.iter().map(|run| resource.amount_in(run.usage));
                let amount = match resource {
                    QuotaResource::Runs => runs.len() as u64,
                    QuotaResource::Storage => self.stored_bytes(&namespace)?,
                    _ => amounts.fold(0, u64::saturating_add),
                };
                used.insert(resource, amount);
            }
            all.insert(namespace, QuotaUsage { limits, used, runs });
        }
        Ok(all)
    }

    /// Adds the runs that use a quota to the explanations of tasks that wait for this quota. Only
    /// the leader's explanations already name these runs. Blocks the thread.
    pub fn add_quota_holders(
        &self,
        mut response: ExplainRunResponse,
    ) -> Result<ExplainRunResponse> {
        const HOLDERS_PREFIX: &str = "; used by ";
        let lacks_holders = |task: &&mut TaskExplanation| {
            task.wait_reason().starts_with(QUOTA_REASON_PREFIX)
                && !task.why.contains(HOLDERS_PREFIX)
        };
        let tasks: Vec<_> = response.tasks.iter_mut().filter(lacks_holders).collect();
        let Some(run) = response.run.as_ref().filter(|_| !tasks.is_empty()) else {
            return Ok(response);
        };
        let usage = self.quota_usage(Some(&run.namespace))?.remove(&run.namespace);
        let runs = usage.unwrap_or_default().runs;
        let holders = QuotaResource::ALL.map(|it| (it.label(), describe_holders(it, &runs)));
        for task in tasks {
            let found = holders.iter().find(|(label, _)| task.wait_reason().ends_with(*label));
            if let Some((_, names)) = found.filter(|(_, names)| !names.is_empty()) {
                let end = task.why.find(';').unwrap_or(task.why.len());
                task.why.insert_str(end, &format!("{HOLDERS_PREFIX}{names}"));
            }
        }
        Ok(response)
    }

    fn run_charges(&self, namespace: String, limits: QuotaLimits) -> Result<Vec<RunCharge>> {
        let collect = move |coordinator: &Coordinator| {
            let engine = coordinator.replica().engine();
            let runs = engine.unfinished_runs(&namespace);
            runs.filter_map(|run| engine.quota_charge(run, &limits)).collect()
        };
        self.query_blocking(collect).ok_or_else(stopping_error)
    }

    /// Returns the bytes that a namespace stores, from a recent measurement. Blocks the thread.
    fn stored_bytes(&self, namespace: &str) -> Result<u64> {
        let mut cache = self.shared.storage_cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let start = Instant::now();
        if cache.as_ref().is_none_or(|(expiry, _)| *expiry <= start) {
            let bytes = self.measure_storage()?;
            let lifetime = (start.elapsed() * STORAGE_CACHE_FACTOR).min(MAX_STORAGE_CACHE_AGE);
            *cache = Some((Instant::now() + lifetime, bytes));
        }
        Ok(cache.as_ref().and_then(|(_, bytes)| bytes.get(namespace)).copied().unwrap_or(0))
    }

    /// Adds up, by namespace, all data that counts against `requests.storage`. Blocks the thread.
    fn measure_storage(&self) -> Result<BTreeMap<String, u64>> {
        let mut totals: BTreeMap<String, u64> = BTreeMap::new();
        let mut add = |namespace: String, bytes: u64| {
            let total = totals.entry(namespace).or_default();
            *total = total.saturating_add(bytes);
        };
        self.require_member()?.index.visit(None, &mut |run| {
            add(run.summary.namespace, run.bytes);
            ControlFlow::Continue(())
        })?;
        for usage in self.require_member()?.artifacts.usage() {
            add(usage.namespace, usage.bytes);
        }
        for claim in self.claims()? {
            add(claim.namespace, claim.bytes.unwrap_or_default());
        }
        Ok(totals)
    }

    /// Fails with `denied/quota-storage` if a namespace has used up its storage quota. A repeated
    /// request is accepted, because it only returns the run that the first request has started.
    pub(crate) async fn check_storage_quota(
        &self,
        namespace: String,
        key: Option<&IdempotencyKey>,
    ) -> Result<()> {
        let resource = QuotaResource::Storage;
        let limits = self.require_member()?.objects.quota_limits(Some(&namespace))?;
        let Some(&limit) = limits.get(&namespace).and_then(|it| it.hard.get(&resource)) else {
            return Ok(());
        };
        let (node, key) = (self.clone(), key.map(|key| key.key.clone()));
        blocking(move || {
            let used = node.stored_bytes(&namespace)?;
            if used < limit || node.is_repeated_submission(namespace.clone(), key)? {
                return Ok(());
            }
            let (used, limit) = (resource.describe(used), resource.describe(limit));
            let message =
                format!("namespace {namespace} has used up its storage quota: {used} of {limit}");
            Err(Fault::new("denied/quota-storage", message).hint(
                "free storage with `tenon runs remove` or `tenon claims remove`, or ask an \
                 operator to raise the quota",
            ))
        })
        .await
    }

    fn is_repeated_submission(&self, namespace: String, key: Option<String>) -> Result<bool> {
        let Some(key) = key else { return Ok(false) };
        let find = move |it: &Coordinator| it.replica().has_idempotency_key(&namespace, &key);
        Ok(self.query_blocking(find).ok_or_else(stopping_error)??)
    }

    /// Updates the metrics of quotas, and logs a warning for each quota that has reached 80 % since
    /// the previous call.
    pub(crate) async fn measure_quotas(&self) {
        let node = self.clone();
        // Measuring fails while the node does not belong to a cluster.
        let Ok(usage) = blocking(move || node.quota_usage(None)).await else { return };
        let samples: Vec<QuotaSample> =
            usage.iter().flat_map(|(namespace, usage)| usage.samples(namespace)).collect();
        let mut warned = self.metrics().quotas.replace(samples.clone());
        warned.retain(|sample| quota_warning(sample).is_some());
        let is_new = |sample: &&QuotaSample| {
            warned
                .iter()
                .all(|it| it.namespace != sample.namespace || it.resource != sample.resource)
        };
        for warning in samples.iter().filter(is_new).filter_map(quota_warning) {
            tracing::warn!("{warning}");
        }
    }
}
