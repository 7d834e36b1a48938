//! Measures how much of its quota each namespace uses, and refuses new runs if the storage quota is
//! used up. The scheduler enforces the limits for running tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tenon_engine::explain::Explanation;
use tenon_engine::plan::QuotaWait;
use tenon_engine::plan::quota::{
    QuotaLimits, QuotaResource, RunCharge, UsageByOrigin, WARNING_PERCENT, describe_holders,
    percent_used,
};
use tenon_fault::{Fault, Result, codes};
use tenon_replica::Coordinator;
use tenon_replica::artifacts::ArtifactFilter;
use tenon_replica::command::IdempotencyKey;
use tenon_replica::metrics::QuotaSample;
use tenon_replica::replica::StoredObject;
use tenon_service::blocking;

use super::Handle;
use super::membership::stopping_error;

/// How long a storage measurement is reused, as a multiple of the time that it took. Measuring
/// reads the records of all runs, so a cluster with a long history measures less often.
const STORAGE_CACHE_FACTOR: u32 = 100;
/// The maximum time for which a storage measurement is reused.
const MAX_STORAGE_CACHE_AGE: Duration = Duration::from_secs(120);

/// The latest measurement of the stored bytes in each namespace, with the time at which it expires.
#[derive(Default)]
pub(crate) struct StorageCache(Mutex<Option<(Instant, BTreeMap<String, UsageByOrigin>)>>);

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
                    QuotaResource::Storage => self
                        .stored_bytes(&namespace)?
                        .total()
                        .saturating_add(self.cached_bytes(namespace.clone())?),
                    _ => amounts.fold(0, u64::saturating_add),
                };
                used.insert(resource, amount);
            }
            all.insert(namespace, QuotaUsage { limits, used, runs });
        }
        Ok(all)
    }

    /// Adds the runs that use a quota to the explanations of tasks that wait for this quota. Blocks
    /// the thread.
    pub(crate) fn add_quota_holders(&self, explanation: &mut Explanation) -> Result<()> {
        let task_runs = explanation.tasks.iter_mut().flat_map(|task| &mut task.task_runs);
        let waiting = task_runs.filter_map(|task_run| {
            let resource = QuotaResource::from_wait_reason(task_run.wait_reason.as_deref()?)?;
            Some((resource, &mut task_run.message))
        });
        let waiting: Vec<_> = waiting.collect();
        if waiting.is_empty() {
            return Ok(());
        }
        let namespace = &explanation.namespace;
        let runs = self.quota_usage(Some(namespace))?.remove(namespace).unwrap_or_default().runs;
        let mut waits = BTreeMap::new();
        for (resource, message) in waiting {
            let describe = || QuotaWait { resource, holders: describe_holders(resource, &runs) };
            message.push_str(&waits.entry(resource).or_insert_with(describe).holders_clause());
        }
        Ok(())
    }

    fn run_charges(&self, namespace: String, limits: QuotaLimits) -> Result<Vec<RunCharge>> {
        let collect = move |coordinator: &Coordinator| {
            let engine = coordinator.replica().engine();
            let runs = engine.unfinished_runs(&namespace);
            runs.filter_map(|run| engine.quota_charge(run, &limits)).collect()
        };
        self.query_blocking(collect).ok_or_else(stopping_error)
    }

    /// Returns the size of a namespace's cached directories. It never causes the refusal of a run,
    /// because a pull request could then block the main branch. Blocks the thread.
    fn cached_bytes(&self, namespace: String) -> Result<u64> {
        let sum = move |coordinator: &Coordinator| {
            let records = coordinator.replica().directory_caches().records();
            let own = records.filter(|record| record.identity.namespace == namespace);
            own.map(|record| record.bytes).fold(0, u64::saturating_add)
        };
        self.query_blocking(sum).ok_or_else(stopping_error)
    }

    /// Returns the bytes that a namespace stores besides cached directories, from a recent
    /// measurement. Blocks the thread.
    fn stored_bytes(&self, namespace: &str) -> Result<UsageByOrigin> {
        let mut cache = self.shared.storage_cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let start = Instant::now();
        if cache.as_ref().is_none_or(|(expiry, _)| *expiry <= start) {
            let bytes = self.measure_storage()?;
            let lifetime = (start.elapsed() * STORAGE_CACHE_FACTOR).min(MAX_STORAGE_CACHE_AGE);
            *cache = Some((Instant::now() + lifetime, bytes));
        }
        Ok(cache.as_ref().and_then(|(_, bytes)| bytes.get(namespace)).copied().unwrap_or_default())
    }

    /// Adds up, by namespace, the data for [`Handle::stored_bytes`]. Blocks the thread.
    fn measure_storage(&self) -> Result<BTreeMap<String, UsageByOrigin>> {
        let member = self.require_member()?;
        let mut totals: BTreeMap<String, UsageByOrigin> = BTreeMap::new();
        let mut add = |namespace: String, bytes: u64, is_pull_request: bool| {
            totals.entry(namespace).or_default().add(bytes, is_pull_request);
        };
        let mut runs_of_requests = BTreeSet::new();
        member.index.visit(None, &mut |run| {
            let is_pull_request = run.origin().is_proposal();
            runs_of_requests.extend(is_pull_request.then_some(run.summary.id));
            add(run.summary.namespace, run.bytes, is_pull_request);
            ControlFlow::Continue(())
        })?;
        for artifact in member.artifacts.list(ArtifactFilter::default(), usize::MAX, &|_| true) {
            let is_pull_request = runs_of_requests.contains(&artifact.run);
            add(artifact.namespace.clone(), artifact.saved.bytes, is_pull_request);
        }
        // Pull requests cannot write to shared claims.
        for claim in self.claims()? {
            add(claim.namespace, claim.bytes.unwrap_or_default(), false);
        }
        Ok(totals)
    }

    /// Fails with `denied/quota-storage` if a namespace has used up its storage quota. A repeated
    /// request is accepted, because it only returns the run that the first request has started.
    pub(crate) async fn check_storage_quota(
        &self,
        namespace: String,
        is_pull_request: bool,
        key: Option<&IdempotencyKey>,
    ) -> Result<()> {
        let resource = QuotaResource::Storage;
        let limits = self.require_member()?.objects.quota_limits(Some(&namespace))?;
        let Some(&limit) = limits.get(&namespace).and_then(|it| it.hard.get(&resource)) else {
            return Ok(());
        };
        let (node, key) = (self.clone(), key.map(|key| key.key.clone()));
        blocking(move || {
            let used = node.stored_bytes(&namespace)?.counted_for(is_pull_request);
            if used < limit || node.is_repeated_submission(namespace.clone(), key)? {
                return Ok(());
            }
            let (used, limit) = (resource.describe(used), resource.describe(limit));
            let message =
                format!("namespace {namespace} has used up its storage quota: {used} of {limit}");
            Err(Fault::new(codes::DENIED_QUOTA_STORAGE, message).hint(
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
