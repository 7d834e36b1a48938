//! The part of the main loop that works in the background: it saves cached directories, and
//! deletes unused data. A save occupies no slot, and does not delay the cleanup of its run.

use std::time::Duration;

use tenon_task::housekeeping::DataInUse;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::MainLoop;
use crate::attempt_sink::AttemptSink;
use crate::directory_caches::{Saves, evict, evict_if_due};
use crate::own_thread::on_own_thread;

/// The time that a save gets to complete if the agent shuts down or leaves the cluster.
const SAVE_GRACE: Duration = Duration::from_secs(30);

/// The saves in progress.
#[derive(Default)]
pub(super) struct BackgroundSaves {
    pub tasks: JoinSet<()>,
    /// A token that is cancelled when the agent is about to exit.
    pub exiting: CancellationToken,
    /// A token that is cancelled when no coordinator can receive the result any more.
    pub unwanted: CancellationToken,
}

impl MainLoop {
    /// Starts a background task that deletes the files of attempts and runs that are no longer
    /// needed.
    pub(super) fn start_housekeeping(&mut self) {
        if self.lease_manager.lease.is_announced() {
            let attempts = self.active.keys().chain(self.lease_manager.recovered.keys());
            let of_others = self.runs.values().flat_map(|run| run.claims_of.values());
            let runs = self.runs.keys().chain(of_others).cloned();
            let (backend, floor) = (self.backend.clone(), self.options.floor.bytes);
            let needed = DataInUse::of(attempts, runs.collect::<Vec<_>>());
            let needed = DataInUse { free_bytes: floor, ..needed };
            let workspaces = self.workspaces.clone();
            self.housekeeping.spawn(on_own_thread(async move {
                workspaces.evict_downloads().await;
                if let Some(views) = backend.views() {
                    views.clean_up().await;
                }
                let evicted = evict(&*backend, floor).await;
                let mut done = backend.run_housekeeping(&needed).await;
                done.extend((evicted > 0).then(|| format!("evicted {evicted} cached directories")));
                done
            }));
        }
    }

    /// Evicts the directories that earlier local runs have left.
    pub(super) fn start_local_eviction(&mut self) {
        let backend = self.backend.clone();
        self.saves.tasks.spawn(async move { evict_if_due(&*backend).await });
    }

    pub(super) fn start_saves(&mut self, saves: Saves) {
        let sink = AttemptSink::new(saves.attempt.clone(), self.reports.clone()).after_end();
        let chunks = self.workspaces.chunk_store();
        let (backend, floor) = (self.backend.clone(), self.options.floor.bytes);
        let (exiting, stop) = (self.saves.exiting.clone(), self.saves.unwanted.child_token());
        self.saves.tasks.spawn(async move {
            let deadline = async {
                exiting.cancelled().await;
                tokio::time::sleep(SAVE_GRACE).await;
                stop.cancel();
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = saves.run(chunks, &sink, &stop) => {}
                () = deadline => {}
            }
            evict(&*backend, floor).await;
        });
    }
}
