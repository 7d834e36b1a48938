//! Keeps space free on the disk of an agent, by deleting the files that it can get again.
//!
//! | shortage | deleted, in this order |
//! |---|---|
//! | mild | Homes that were not used for an hour, idle trees, downloads, cached directories and Git mirrors |
//! | severe | All other idle homes of runs, and then those of shared claims |

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenon_proto::agent::v1::FindEvictableHomeRequest;
use tenon_task::backend::Backend;
use tenon_task::housekeeping::disk::Disk;
use tenon_task::housekeeping::shortage::Shortage;

use crate::directory_caches;
use crate::serve_options::ServeOptions;
use crate::workspaces::Workspaces;

/// The interval at which the disk is examined. Steps can fill it within seconds.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// The pauses after a pass that has not ended a mild or a severe shortage.
const MILD_PAUSE: Duration = Duration::from_secs(10);
const SEVERE_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a request has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// The time without use after which a home is worth less than the caches.
const STALE_AFTER: Duration = Duration::from_hours(1);
/// The time in which a coordinator must read the snapshot of a shared claim.
const VERIFICATION_TIMEOUT: Duration = Duration::from_mins(5);

/// The background task that frees space.
pub(crate) struct SpaceKeeper {
    pub agent: String,
    pub data_dir: PathBuf,
    pub options: ServeOptions,
    pub backend: Arc<dyn Backend>,
    pub workspaces: Workspaces,
}

/// The homes that one step of a pass may delete.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Homes {
    Stale,
    OfRuns,
    All,
}

impl SpaceKeeper {
    /// Runs until it is dropped. Needs a thread of its own.
    pub async fn run(self) {
        let (mut last_pass, mut last_failure) = (None, None);
        let mut remaining = Shortage::None;
        let is_past = |time: Option<Instant>, pause| time.is_none_or(|it| it.elapsed() >= pause);
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let floor = self.floor();
            let pause = match Shortage::measure(&self.data_dir, floor) {
                Shortage::None => continue,
                shortage if shortage > remaining => Duration::ZERO,
                Shortage::Mild => MILD_PAUSE,
                Shortage::Severe => SEVERE_PAUSE,
            };
            if !is_past(last_pass, pause) {
                continue;
            }
            let may_ask = is_past(last_failure, FAILURE_PAUSE);
            if let Err(error) = self.free_space(floor, may_ask).await {
                tracing::warn!(%error, "cannot find out which workspaces can be deleted; will retry");
                last_failure = Some(Instant::now());
            }
            last_pass = Some(Instant::now());
            remaining = Shortage::measure(&self.data_dir, floor);
        }
    }

    /// Returns the free bytes that the agent needs. Each try of a restore that fails for lack of space
    /// doubles them, because it may have deleted its files.
    fn floor(&self) -> u64 {
        let floor = self.options.floor.bytes;
        if !self.workspaces.has_restore_lacked_space() {
            return floor;
        }
        let free = Disk::for_path(&self.data_dir).map_or(0, |disk| disk.free);
        floor.max(free.saturating_mul(2))
    }

    /// Deletes files until the shortage has ended. Without `may_ask`, keeps all homes.
    async fn free_space(&self, floor: u64, may_ask: bool) -> tenon_client::Result<()> {
        let mut asked = Ok(());
        if may_ask {
            asked = self.evict_homes(Homes::Stale, floor).await;
        }
        let lacks_space = || Shortage::measure(&self.data_dir, floor) >= Shortage::Mild;
        while lacks_space() && self.evict_tree() {}
        if lacks_space() {
            self.workspaces.clear_downloads().await;
            directory_caches::evict(&*self.backend, floor).await;
        }
        asked?;
        if may_ask {
            self.evict_homes(Homes::OfRuns, floor).await?;
            self.evict_homes(Homes::All, floor).await?;
        }
        Ok(())
    }

    /// Returns whether the pool had something to delete. Blocks the thread.
    fn evict_tree(&self) -> bool {
        let evicted = self.backend.views().map_or(Ok(false), |views| views.pool().evict_oldest());
        evicted.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot evict the unused files of workspaces");
            false
        })
    }

    async fn evict_homes(&self, homes: Homes, floor: u64) -> tenon_client::Result<()> {
        let level = if homes == Homes::Stale { Shortage::Mild } else { Shortage::Severe };
        let lacks_space = || Shortage::measure(&self.data_dir, floor) >= level;
        let mut idle = if lacks_space() { self.workspaces.idle_homes() } else { Vec::new() };
        idle.retain(|candidate| homes != Homes::Stale || candidate.unused_for >= STALE_AFTER);
        if idle.is_empty() {
            return Ok(());
        }
        let mut client = self.options.create_client()?;
        if homes == Homes::All {
            client = client.with_time(VERIFICATION_TIMEOUT, VERIFICATION_TIMEOUT);
        }
        while !idle.is_empty() && lacks_space() {
            let request = FindEvictableHomeRequest {
                agent: self.agent.clone(),
                homes: idle.iter().map(|candidate| candidate.home.clone()).collect(),
                includes_shared_claims: homes == Homes::All,
            };
            let index = client.find_evictable_home(request).await?.index;
            // The homes before the selected one must stay.
            let selected = index.filter(|index| (*index as usize) < idle.len());
            let Some(candidate) = selected.and_then(|it| idle.drain(..=it as usize).next_back())
            else {
                break;
            };
            let (workspace, run) = (&candidate.home.name, &candidate.home.owner);
            match candidate.evict(&*self.backend).await {
                Ok(true) => tracing::info!(%workspace, %run, "evicted an idle workspace"),
                Ok(false) => {}
                Err(error) => tracing::warn!(%workspace, %run, %error, "cannot evict a workspace"),
            }
        }
        Ok(())
    }
}
