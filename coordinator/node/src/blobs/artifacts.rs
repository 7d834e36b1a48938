//! A node's access to artifacts: their index, their limits, their expiry and their tickets.

use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tenon_fault::{Fault, Result};
use tenon_replica::artifacts::{ArtifactFilter, ArtifactIndex, ArtifactLimits, ArtifactRecord};
use tenon_replica::command::{ArtifactChange, ChangeArtifacts};
use tenon_replica::seal::SealKey;
use tenon_replica::wall_clock::now;
use tokio::time::Instant;

use crate::Handle;
use crate::membership::stopping_error;

/// The maximum number of expired artifacts that one command removes.
const REMOVAL_BATCH_SIZE: usize = 10_000;
/// The timeout for the command that removes expired artifacts.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

impl Handle {
    /// Returns the index of all artifacts.
    pub fn artifacts(&self) -> Result<ArtifactIndex> {
        Ok(self.require_member()?.artifacts.clone())
    }

    /// Like [`ArtifactIndex::list`], but a rerun also has the artifacts of the tasks that it has
    /// kept. Blocks the thread.
    pub fn list_artifacts(
        &self,
        filter: ArtifactFilter<'_>,
        limit: usize,
        accepts: &dyn Fn(&ArtifactRecord) -> bool,
    ) -> Result<Vec<Arc<ArtifactRecord>>> {
        let member = self.require_member()?;
        let mut records = member.artifacts.list(filter, limit, accepts);
        if let Some(run) = filter.run
            && member.index.get(run)?.is_some_and(|record| record.rerun_of.is_some())
            && let Some(rerun) = self.submission(run)?.0.rerun
        {
            let is_kept = |record: &ArtifactRecord| {
                accepts(record) && rerun.keeps(record.run, &record.task, &record.task_run)
            };
            for source in rerun.source_runs() {
                let filter = ArtifactFilter { run: Some(source), ..filter };
                records.extend(member.artifacts.list(filter, limit, &is_kept));
            }
            records.sort_by_key(|record| Reverse(record.id));
            records.truncate(limit);
        }
        Ok(records)
    }

    /// Returns the limits for the size and the retention of artifacts.
    pub async fn artifact_limits(&self) -> Result<ArtifactLimits> {
        let limits = self.query(|it| it.replica().meta().artifacts.limits.clone());
        limits.await.ok_or_else(stopping_error)
    }

    /// Returns the key that encrypts the temporary addresses of HTML reports. This is the secrets key
    /// of the cluster. A node without such a key uses a random key until it stops.
    pub fn artifact_ticket_key(&self) -> Result<SealKey> {
        static FALLBACK: OnceLock<SealKey> = OnceLock::new();
        if let Some(key) = self.shared.options.key.as_ref().or(FALLBACK.get()) {
            return Ok(key.clone());
        }
        let random = SealKey::random().map_err(Fault::internal)?;
        Ok(FALLBACK.get_or_init(|| random).clone())
    }

    /// Removes the artifacts whose retention has ended, except for those of pinned runs. Ages are
    /// measured as for runs, so that a wrong clock cannot make artifacts expire early.
    pub(super) async fn remove_expired_artifacts(&self) -> Result<()> {
        let pinned = self.query(|it| it.replica().meta().retention.pinned.clone());
        let pinned = pinned.await.ok_or_else(stopping_error)?;
        let clock = self.age_clock().await?;
        let is_expired = |artifact: &ArtifactRecord| {
            clock.now_since(artifact.created) >= artifact.expires
                && !pinned.contains_key(&artifact.run)
        };
        let expired = self.artifacts()?.list(ArtifactFilter::default(), usize::MAX, &is_expired);
        for batch in expired.chunks(REMOVAL_BATCH_SIZE) {
            let change = ArtifactChange::Remove(batch.iter().map(|it| it.id).collect());
            let command = ChangeArtifacts { time: now(), change };
            self.perform(command.into(), Instant::now() + REMOVAL_TIMEOUT).await?;
            tracing::info!(artifacts = batch.len(), "removed expired artifacts");
        }
        Ok(())
    }
}
