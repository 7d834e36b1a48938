//! Finds the snapshots from which the failed tasks of a run can start again, and protects them from
//! garbage collection. They are derived from the run's events, and are not part of the state.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use tenon_blobs::{ChunkId, SnapshotId, chunks_of};
use tenon_common::ended_run::task_runs;
use tenon_engine::rerun::{FileHistory, Rerun};
use tenon_engine::{Claim, RunId, Submission};
use tenon_fault::Result;
use tenon_replica::coordinator::KEEP_CLAIMS_MS;
use tenon_replica::event_log::DocumentKind;
use tenon_replica::history;
use tenon_replica::replica::RunRecord;
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tenon_service::documents::{document, objects_of};
use tenon_tekton::Object;

use super::reproduction::has_failed;
use crate::Handle;
use crate::trace_export::span_source::replay_run;

/// The number of missing snapshots after which a rerun tries no older ones.
const MAX_MISSING_SNAPSHOTS: usize = 8;

/// The final objects of an ended run, and the history of its claims.
pub(crate) struct EndedRunFiles {
    pub objects: Vec<Object>,
    pub history: FileHistory,
    is_expired: bool,
}

fn snapshots_of(rerun: &Rerun) -> BTreeSet<String> {
    let claims = rerun.claims.iter().flat_map(|claims| claims.homes.values());
    claims.flat_map(Claim::snapshots).map(str::to_owned).collect()
}

impl Handle {
    /// Reads how a run has used the claims in its record. Fails if it is active. Blocks the thread.
    pub(crate) fn read_run_files(
        &self,
        submission: &Submission,
        record: &RunRecord,
    ) -> Result<EndedRunFiles> {
        let member = self.require_member()?;
        let content = document(&member.events, objects_of(record)?, DocumentKind::Objects)?;
        let objects = history::objects_from_json(&content)?;
        let mut history = FileHistory::new(&objects, &record.homes, submission.rerun.as_ref());
        if !record.homes.is_empty() {
            replay_run(&self.events(), submission.run_id, u64::MAX, &mut |event| {
                history.add(event);
            })?;
        }
        let is_expired = !record.keeps_claims(KEEP_CLAIMS_MS, now());
        Ok(EndedRunFiles { objects, history, is_expired })
    }

    /// Gives a rerun snapshots that still exist, and repeats the tasks whose files are gone.
    pub(crate) async fn select_rerun_files(
        &self,
        rerun: Rerun,
        files: EndedRunFiles,
    ) -> Result<Rerun> {
        let files = Arc::new(files);
        let mut missing = BTreeSet::<String>::new();
        loop {
            let known = missing.len();
            let may_exist = !files.is_expired && known < MAX_MISSING_SNAPSHOTS;
            let (rerun, files, excluded) = (rerun.clone(), Arc::clone(&files), missing.clone());
            let select = move || {
                let exists = |snapshot: &str| may_exist && !excluded.contains(snapshot);
                Ok(files.history.select_files(rerun, &files.objects, &exists))
            };
            let selected = blocking(select).await?;
            for snapshot in snapshots_of(&selected) {
                if !self.can_restore(&snapshot).await? {
                    missing.insert(snapshot);
                }
            }
            if missing.len() == known {
                return Ok(selected);
            }
        }
    }

    /// Returns the snapshots with which the reruns and reproductions of recently failed runs would
    /// start. Unreadable runs are skipped, because a rerun can create their files again.
    pub(crate) async fn find_snapshots_for_reruns(&self) -> Result<BTreeSet<SnapshotId>> {
        let handle = self.clone();
        let find = move || {
            let mut runs = Vec::new();
            handle.require_member()?.index.visit(None, &mut |record| {
                if record.keeps_claims(KEEP_CLAIMS_MS, now()) {
                    runs.push(record.summary.id);
                }
                ControlFlow::Continue(())
            })?;
            let snapshots = runs.into_iter().filter_map(|run| handle.find_rerun_snapshots(run));
            Ok(snapshots.flatten().filter_map(|id| id.parse().ok()).collect())
        };
        blocking(find).await
    }

    /// Returns the chunks of [`Handle::find_snapshots_for_reruns`], except those of unreadable
    /// snapshots.
    pub(crate) async fn find_chunks_for_reruns(&self) -> Result<HashSet<ChunkId>> {
        let snapshots = self.find_snapshots_for_reruns().await?;
        self.read_chunks(move |store| {
            let mut chunks = HashSet::new();
            for snapshot in snapshots {
                if let Err(error) = chunks_of(snapshot, store, &mut |id| _ = chunks.insert(id)) {
                    tracing::debug!(%error, "cannot keep a snapshot for reruns");
                }
            }
            Ok(chunks)
        })
        .await
    }

    fn find_rerun_snapshots(&self, run: RunId) -> Option<BTreeSet<String>> {
        let (submission, _, record) = self.submission(run).ok()?;
        let files = self.read_run_files(&submission, &record).ok()?;
        let EndedRunFiles { objects, history, .. } = &files;
        let failed = task_runs(objects).filter(|task_run| has_failed(task_run));
        let at_start = failed.flat_map(|it| history.snapshots_at_start(&it.metadata.name));
        let mut snapshots: BTreeSet<String> = at_start.map(str::to_owned).collect();
        if let Ok(rerun) = Rerun::from_failed(&submission, objects) {
            snapshots.extend(snapshots_of(&history.select_files(rerun, objects, &|_| true)));
        }
        Some(snapshots)
    }
}
