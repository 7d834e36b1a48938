//! Reads the stored quotas, and enforces the limit for unfinished runs.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use tenon_engine::Submission;
use tenon_engine::plan::quota::{QuotaLimits, QuotaResource, UsageByOrigin, object};
use tenon_fault::Fault;

use super::record::keys;
use super::{Objects, Replica, StoredObject};
use crate::codes;
use crate::error::Result;

impl Objects {
    /// Returns the ResourceQuotas of one namespace, or of all namespaces if `namespace` is `None`.
    pub fn quotas(&self, namespace: Option<&str>) -> Result<Vec<StoredObject>> {
        let mut quotas = Vec::new();
        self.visit(object::KIND, namespace, &mut |key, record| {
            quotas.push(record.open(key, None));
            ControlFlow::Continue(())
        })?;
        quotas.into_iter().collect()
    }

    /// Returns the combined limits of each namespace that has any. If `namespace` is set, reads
    /// only the quotas of this namespace.
    pub fn quota_limits(&self, namespace: Option<&str>) -> Result<BTreeMap<String, QuotaLimits>> {
        let mut limits: BTreeMap<String, QuotaLimits> = BTreeMap::new();
        for quota in self.quotas(namespace)? {
            let own = object::read_limits(&quota.content);
            if !own.hard.is_empty() {
                limits.entry(quota.key.namespace).or_default().merge(&own);
            }
        }
        Ok(limits)
    }
}

impl Replica {
    /// Returns the error for a new run if its namespace already has the maximum number of
    /// unfinished runs.
    pub(super) fn check_run_quota(
        &self,
        namespace: &str,
        run: &Submission,
    ) -> Result<Option<Fault>> {
        if run.is_failed_schedule_start() {
            return Ok(None);
        }
        let limits = self.objects.quota_limits(Some(namespace))?.remove(namespace);
        let Some(&limit) = limits.as_ref().and_then(|it| it.hard.get(&QuotaResource::Runs)) else {
            return Ok(None);
        };
        let mut usage = UsageByOrigin::default();
        for other in self.engine.unfinished_runs(namespace) {
            usage.add(1, self.engine.pool_of(other).is_some_and(|pool| pool.class.is_pull_request));
        }
        let is_pull_request = run.origin.as_ref().is_some_and(|origin| origin.is_proposal());
        let used = usage.counted_for(is_pull_request);
        Ok((used >= limit).then(|| {
            let message = format!(
                "namespace {namespace} has reached its quota of unfinished runs: {used} of {limit}"
            );
            Fault::new(codes::DENIED_QUOTA_RUNS, message).hint(
                "wait until a run has ended, cancel a run, or ask an operator to raise the quota",
            )
        }))
    }

    /// Returns whether a run was already submitted to a namespace with this idempotency key.
    pub fn has_idempotency_key(&self, namespace: &str, key: &str) -> Result<bool> {
        Ok(self.idempotency_record(&keys::idempotency(namespace, key))?.is_some())
    }
}
