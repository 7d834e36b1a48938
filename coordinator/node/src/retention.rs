//! Deletion of old runs.
//!
//! The leader regularly searches for runs whose retention has ended, and all members delete them.
//! Each member then deletes the files of its event log that no run needs anymore, and compacts
//! the others. Each check considers all runs, so that a crash or an election leaves nothing behind.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};

use tenon_consensus::Role;
use tenon_engine::RunId;
use tenon_fault::{Fault, Result};
use tenon_proto::control::v1::Run;
use tenon_replica::command::{Command, Forget};
use tenon_replica::coordinator::KEEP_CLAIMS_MS;
use tenon_replica::retention::rules::{RetentionSettings, Rule};
use tenon_replica::retention::skipped::AgeClock;
use tenon_replica::retention::{Policy, RemovableRuns, find_removable_runs_by_rules};
use tenon_replica::wall_clock::now;
use tenon_service::{blocking, to_api_run};

use super::membership::stopping_error;
use super::{Handle, MemberNode};
use crate::node::Shared;

/// The maximum number of runs deleted by a single command. The limit exists because a deletion
/// blocks other commands.
const MAX_RUNS_PER_COMMAND: usize = 200;
/// The timeout for deleting runs in the cluster, in milliseconds.
const CHANGE_TIMEOUT_MS: i64 = 10_000;

/// Regularly deletes old runs and their events, until the node stops.
pub(crate) async fn delete_old_runs(node: Weak<Shared>) {
    let Some(every) = node.upgrade().map(|shared| shared.options.tidy_every) else { return };
    loop {
        tokio::time::sleep(every).await;
        let Some(shared) = node.upgrade() else { return };
        let handle = Handle { shared };
        let Some(member) = handle.member().filter(|member| !*member.ended.borrow()) else { return };
        if let Err(error) = handle.clean_up_history().await {
            tracing::warn!(%error, "cannot delete old runs; will retry");
        }
        if let Err(error) = handle.compact_events(&member).await {
            tracing::warn!(%error, "cannot free the disk space of removed runs; will retry");
        }
    }
}

impl Handle {
    /// Deletes expired runs (on the leader only), and then removes the local event log files that
    /// are no longer needed.
    pub async fn clean_up_history(&self) -> Result<()> {
        let member = self.require_member()?;
        if member.standing.raft().role == Role::Leader {
            self.delete_past_runs(&member).await?;
        }
        self.archive_events(&member).await;
        let mut needed_from =
            self.query(|it| it.replica().needed_from()).await.ok_or_else(stopping_error)?;
        if let Some(bytes) = self.shared.options.events_on_disk {
            needed_from = needed_from.max(self.find_deletable_records(&member, bytes).await?);
        }
        // While a backup reads the event log, nothing is deleted. The next check finds the same
        // files.
        let Ok(not_copied) = member.copying.clone().try_write_owned() else { return Ok(()) };
        let journal = member.events.journal();
        blocking(move || {
            let _not_copied = not_copied;
            journal.delete_prefix(needed_from).map_err(Fault::internal)
        })
        .await?;
        self.clear_archive(&member).await
    }

    /// Frees the disk space of removed runs in the files of the event log that other runs still
    /// need. Returns false if some files must wait for a later call.
    pub(crate) async fn compact_events(&self, member: &Arc<MemberNode>) -> Result<bool> {
        let positions = self.query(|coordinator| {
            let meta = coordinator.replica().meta();
            (meta.forgotten_to, meta.next_record)
        });
        let (forgotten_to, persisted) = positions.await.ok_or_else(stopping_error)?;
        let journal = member.events.journal();
        let mut segments = blocking(move || Ok(journal.closed_segments())).await?;
        segments.retain(|segment| segment.records.start < forgotten_to);
        if segments.is_empty() {
            return Ok(true);
        }
        let (mut freed, mut result) = (0, Ok(true));
        for segment in segments {
            let is_ready = segment.records.end <= persisted && !*member.ended.borrow();
            // While a backup reads the event log, nothing is deleted.
            let not_copied = member.copying.clone().try_write_owned().ok();
            let Some(not_copied) = not_copied.filter(|_| is_ready) else {
                result = result.map(|_| false);
                break;
            };
            let member = member.clone();
            let compacted = blocking(move || {
                let _not_copied = not_copied;
                // If the record of a run cannot be read, its data is kept.
                let is_deleted = |run| member.index.is_deleted(run).unwrap_or(false);
                let mut compactor = member.compactor.lock().unwrap_or_else(PoisonError::into_inner);
                Ok(compactor.compact(&member.events.journal(), &segment, &is_deleted)?)
            });
            // A damaged file must not prevent the compaction of the others.
            match compacted.await {
                Ok(bytes) => freed += bytes,
                Err(error) => result = Err(error),
            }
        }
        if freed > 0 {
            tracing::info!(bytes = freed, "freed the disk space of removed runs");
        }
        result
    }

    async fn delete_past_runs(&self, member: &Arc<MemberNode>) -> Result<()> {
        let mut found = self.find_past_runs(member).await?;
        let past = std::mem::take(&mut found.past);
        for runs in past.chunks(MAX_RUNS_PER_COMMAND) {
            self.propose_deletion(runs.to_vec(), 0).await?;
        }
        if !past.is_empty() {
            tracing::info!(runs = past.len(), "deleted old runs");
            found = self.find_past_runs(member).await?;
        }
        member.standing.runs.store(found.runs.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        let meta = |it: &tenon_replica::Coordinator| {
            let meta = it.replica().meta();
            (meta.first_record, meta.forgotten_to, meta.traced)
        };
        let (first, forgotten_to, traced) = self.query(meta).await.ok_or_else(stopping_error)?;
        let mut keep_from = found.needed_from.min(forgotten_to);
        if traced > 0 && self.shared.sends_spans.load(Ordering::Relaxed) {
            keep_from = keep_from.min(traced);
        }
        if keep_from > first {
            self.propose_deletion(Vec::new(), keep_from).await?;
        }
        Ok(())
    }

    async fn propose_deletion(&self, runs: Vec<RunId>, keep_from: u64) -> Result<()> {
        let time = now();
        let forget = Command::from(Forget { time, runs, keep_from });
        // If a run was not deleted, the next check finds it again.
        self.request(forget.into(), time.plus_millis(CHANGE_TIMEOUT_MS)).await?;
        Ok(())
    }

    async fn find_past_runs(&self, member: &Arc<MemberNode>) -> Result<RemovableRuns> {
        let (policy, member) = (self.shared.options.keep, member.clone());
        let (agreed, in_use) = (self.agreed_retention().await?, self.runs_in_use().await?);
        let clock = self.age_clock().await?;
        blocking(move || {
            let next = member.events.visible() + 1;
            Ok(find_removable_runs_by_rules(
                &member.index,
                policy,
                &agreed,
                &in_use,
                KEEP_CLAIMS_MS,
                clock,
                next,
            )?)
        })
        .await
    }

    /// Returns the clock that determines the age of runs. It does not depend on this node's wall
    /// clock.
    pub(crate) async fn age_clock(&self) -> Result<AgeClock> {
        Ok(self.query(tenon_replica::Coordinator::age_clock).await.ok_or_else(stopping_error)??)
    }

    /// Returns the retention rules that are stored in the cluster.
    pub(crate) async fn agreed_retention(&self) -> Result<RetentionSettings> {
        self.query(|it| it.replica().meta().retention.clone()).await.ok_or_else(stopping_error)
    }

    /// Returns the runs that must not be deleted because an active run still uses their files.
    async fn runs_in_use(&self) -> Result<BTreeSet<RunId>> {
        self.query(|it| it.replica().owners_of_used_claims()).await.ok_or_else(stopping_error)
    }

    /// Returns the number of runs that the given retention rules would delete, and the newest
    /// `limit` of them. Each run comes with the reason for its deletion. No run is deleted.
    pub async fn expired_runs(
        &self,
        rules: Vec<Rule>,
        limit: usize,
    ) -> Result<(u64, Vec<(Run, String)>)> {
        let member = self.require_member()?;
        let agreed = RetentionSettings { rules, ..self.agreed_retention().await? };
        let (policy, in_use) = (self.shared.options.keep, self.runs_in_use().await?);
        let clock = self.age_clock().await?;
        blocking(move || {
            let found = find_removable_runs_by_rules(
                &member.index,
                policy,
                &agreed,
                &in_use,
                KEEP_CLAIMS_MS,
                clock,
                0,
            )?;
            let (count, mut past) = (found.past.len() as u64, Vec::new());
            for (run, why) in found.past.into_iter().zip(found.why).take(limit) {
                past.extend(member.index.get(run)?.map(|record| (to_api_run(&record), why)));
            }
            Ok((count, past))
        })
        .await
    }

    /// Returns the retention rules of the cluster, and this coordinator's default policy for runs
    /// that match none of the rules.
    pub async fn retention(&self) -> Result<(RetentionSettings, Policy)> {
        self.require_member()?;
        Ok((self.agreed_retention().await?, self.shared.options.keep))
    }
}
