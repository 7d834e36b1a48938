//! Gives each run a number that counts up for its pipeline.
//!
//! Each name of a pipeline has a counter in its *scope*: a repository, or the manual runs of a
//! namespace. Counters are never deleted, so a number is never used twice. To limit their count, all
//! further names of a full scope share one counter. Forks have a separate limit, so that they cannot
//! fill a scope.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenon_engine::{Submission, VerifiedOrigin};

use super::Replica;
use crate::error::{Error, Result};

/// Maximum number of counters in a scope, without those that the runs of forks have created.
pub(super) const MAX_COUNTERS_PER_SCOPE: u32 = 1000;
/// Maximum number of counters that the runs of forks can create in a scope.
pub(super) const MAX_FORK_COUNTERS_PER_SCOPE: u32 = 100;
/// Maximum number of counters in a cluster. A run that needs a further one gets no number.
const MAX_COUNTERS: u64 = 1_000_000;

/// The store key of the number of counters. It exists from the first numbered submission on.
const TOTAL_KEY: &[u8] = b"run-number-total";

/// The stored state of a scope.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CounterScope {
    /// The number of counters that other runs than those of forks have created.
    counters: u32,
    fork_counters: u32,
    /// The last number of the counter that all names without a counter of their own share.
    shared: u64,
}

impl Replica {
    /// Returns whether the cluster has ever accepted a run that gets a number.
    pub fn has_numbered_runs(&self) -> Result<bool> {
        Ok(self.values.get(TOTAL_KEY)?.is_some())
    }

    /// Stores the next number of a run's pipeline in the origin of the run.
    pub(super) fn assign_run_number(&mut self, submission: &mut Submission) -> Result<()> {
        if !self.has_numbered_runs()? {
            self.write_json(TOTAL_KEY.to_vec(), &0_u64)?;
        }
        let number = match (&submission.origin, submission.pipeline_name()) {
            (Some(origin), Some(pipeline)) => self.take_next_number(origin, &pipeline)?,
            _ => None,
        };
        if let Some(origin) = &mut submission.origin {
            origin.number = number;
        }
        Ok(())
    }

    /// Increments the counter of a pipeline. Returns `None` if a limit prevents a new counter.
    fn take_next_number(&mut self, origin: &VerifiedOrigin, pipeline: &str) -> Result<Option<u64>> {
        let scope_name = format!("{}\0{}", origin.namespace, origin.repository);
        let key = format!("run-number/{scope_name}\0{pipeline}").into_bytes();
        if let Some(last) = self.read_json::<u64>(&key)? {
            self.write_json(key, &(last + 1))?;
            return Ok(Some(last + 1));
        }
        let scope_key = format!("run-number-scope/{scope_name}").into_bytes();
        let mut scope: CounterScope = self.read_json(&scope_key)?.unwrap_or_default();
        // This also applies to forks, because the name may already have used the shared counter.
        if scope.counters >= MAX_COUNTERS_PER_SCOPE {
            scope.shared += 1;
            self.write_json(scope_key, &scope)?;
            return Ok(Some(scope.shared));
        }
        let total: u64 = self.read_json(TOTAL_KEY)?.unwrap_or_default();
        let is_fork_refused =
            origin.from_fork && scope.fork_counters >= MAX_FORK_COUNTERS_PER_SCOPE;
        if total >= MAX_COUNTERS || is_fork_refused {
            return Ok(None);
        }
        if origin.from_fork {
            scope.fork_counters += 1;
        } else {
            scope.counters += 1;
        }
        self.write_json(scope_key, &scope)?;
        self.write_json(TOTAL_KEY.to_vec(), &(total + 1))?;
        self.write_json(key, &1_u64)?;
        Ok(Some(1))
    }

    fn read_json<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>> {
        let value = self.values.get(key)?.map(|bytes| serde_json::from_slice(&bytes));
        value.transpose().map_err(|error| Error::Record(error.to_string()))
    }

    pub(super) fn write_json(&mut self, key: Vec<u8>, value: &impl Serialize) -> Result<()> {
        let bytes = serde_json::to_vec(value).map_err(|error| Error::Record(error.to_string()))?;
        self.values.put(key, bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn records_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("run-number-scope", rewrite::<super::CounterScope>)]);
    }
}
