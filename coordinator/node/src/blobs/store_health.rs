//! Probes the store for the cluster's files, and keeps its state for the status, the metrics, the
//! scheduler and requests for files.
//!
//! Each node probes for itself, so the state is not replicated, and a new leader already knows it.
//! Without an object store, a probe tests whether the node's disk has room.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tenon_blobs::{ObjectStore, PackAccess, StoreProbe};
use tenon_consensus::Role;
use tenon_engine::plan::StoreState;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{LostFiles, Storage};
use tenon_replica::threads::apply_thread::ApplyInput;
use tenon_service::blocking;
use tokio::time::{Instant, sleep};

use super::stores::{MIN_FREE_BYTES, Store};
use crate::node::Shared;
use crate::{Handle, MemberNode};

/// The timeout for each request of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for each request after a failed probe. It is longer, so that a slow store passes.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between uploads to a healthy store while runs are active. In a bucket with
/// versions, each upload leaves a version behind.
const UPLOAD_INTERVAL: Duration = Duration::from_secs(20);
/// The interval between uploads to a healthy store while no run is active.
const IDLE_UPLOAD_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between probes of a healthy store.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between the probes of a follower while no run is active. Requests cost money.
const IDLE_FOLLOWER_INTERVAL: Duration = Duration::from_secs(60);
/// The interval between probes after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which a node tests whether a probe is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a store, and the reason why it is not available.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Diagnosis {
    pub state: StoreState,
    pub problem: String,
}

/// The results of this node's last two probes.
#[derive(Default)]
pub(crate) struct StoreHealth(Mutex<[Diagnosis; 2]>);

impl StoreHealth {
    /// Returns the better of the last two results, so that a single slow response changes nothing.
    pub fn current(&self) -> Diagnosis {
        let [latest, previous] = &*self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if previous.state < latest.state { previous } else { latest }.clone()
    }

    fn record(&self, result: Diagnosis) {
        let [latest, previous] = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *previous = std::mem::replace(latest, result);
    }
}

/// Probes the store regularly, until the node stops.
pub(crate) async fn watch_store(node: Weak<Shared>) {
    let Some((handle, member)) = Handle::if_running(&node) else { return };
    let (options, name) = (ObjectStore::options_of_environment(), member.identity.node.to_string());
    let probe = handle.options().blobs.as_ref().map(|url| StoreProbe::new(url, options, &name));
    let probe = match probe.transpose() {
        Ok(probe) => probe.map(Arc::new),
        Err(error) => {
            tracing::error!(%error, "cannot probe the object store");
            return;
        }
    };
    drop((handle, member));
    let (mut last_probe, mut last_upload) = (None::<Instant>, None::<Instant>);
    let mut has_failed = false;
    while let Some((handle, member)) = Handle::if_running(&node) {
        let interval = if has_failed { RETRY_INTERVAL } else { healthy_interval(&member) };
        let is_due = last_probe.is_none_or(|last| last.elapsed() >= interval);
        let store = is_due.then(|| member.blobs.current.clone());
        let is_idle = member.standing.state().active_runs == 0;
        let interval = if is_idle { IDLE_UPLOAD_INTERVAL } else { UPLOAD_INTERVAL };
        let tests_upload = has_failed || last_upload.is_none_or(|last| last.elapsed() >= interval);
        // A node that stops must not wait for a silent store.
        drop((handle, member));
        let Some(store) = store else {
            sleep(POLL_INTERVAL).await;
            continue;
        };
        last_probe = Some(Instant::now());
        last_upload = if tests_upload { last_probe } else { last_upload };
        let timeout = if has_failed { PATIENT_TIMEOUT } else { PROBE_TIMEOUT };
        let probe = probe.clone();
        let result = blocking(move || {
            Ok(match probe {
                Some(probe) => probe_object_store(&probe, timeout, tests_upload),
                None => probe_disk(&store),
            })
        })
        .await;
        let (Ok(result), Some((handle, member))) = (result, Handle::if_running(&node)) else {
            continue;
        };
        has_failed = result.state != StoreState::Available;
        handle.record_probe(&member, result);
        let state = handle.state_for_scheduler(&member).await;
        has_failed |= state != StoreState::Available;
        // An error means that the thread has stopped, because the node is stopping.
        let _ = member.users.send(ApplyInput::StoreState(state)).await;
    }
}

fn healthy_interval(member: &MemberNode) -> Duration {
    let is_needed =
        member.standing.raft().role == Role::Leader || member.standing.state().active_runs > 0;
    if is_needed { PROBE_INTERVAL } else { IDLE_FOLLOWER_INTERVAL }
}

fn probe_object_store(probe: &StoreProbe, timeout: Duration, tests_upload: bool) -> Diagnosis {
    let Err(failure) = probe.run(timeout, tests_upload) else { return Diagnosis::default() };
    let url = probe.address();
    let (state, verb) = if failure.can_read {
        (StoreState::ReadOnly, "accepts no uploads")
    } else {
        (StoreState::Unavailable, "is unavailable")
    };
    Diagnosis { state, problem: format!("the object store {url} {verb}: {}", failure.reason) }
}

fn probe_disk(store: &Store) -> Diagnosis {
    let Store::Own(store) = store else { return Diagnosis::default() };
    let problem = match store.free() {
        Ok(free) if free > MIN_FREE_BYTES => return Diagnosis::default(),
        Ok(_) => format!(
            "the coordinator's disk has less than the {} MiB of free space that new files need",
            MIN_FREE_BYTES >> 20
        ),
        Err(error) => error.to_string(),
    };
    Diagnosis { state: StoreState::ReadOnly, problem }
}

impl Handle {
    /// Returns the health of this node's store for the cluster's status. Sends no request.
    pub(crate) fn storage_status(&self, member: &MemberNode, lost: Option<LostFiles>) -> Storage {
        let Diagnosis { state, problem } = self.shared.store_health.current();
        let url = member.blobs.shared().map(ObjectStore::address).unwrap_or_default();
        Storage { state: state.as_str().to_owned(), problem, url: url.to_owned(), lost }
    }

    /// Fails with a retryable error while the probes show that the object store denies this access.
    pub(super) fn require_object_store(&self, access: PackAccess) -> Result<()> {
        let Diagnosis { state, problem } = self.shared.store_health.current();
        let worst =
            if access == PackAccess::Read { StoreState::ReadOnly } else { StoreState::Available };
        if state <= worst {
            return Ok(());
        }
        Err(Fault::new(codes::UNAVAILABLE_BLOBS, problem)
            .hint("try again when `tenon cluster status` shows that the storage is available"))
    }

    fn record_probe(&self, member: &MemberNode, result: Diagnosis) {
        let before = self.shared.store_health.current().state;
        self.shared.store_health.record(result);
        let Diagnosis { state, problem } = self.shared.store_health.current();
        if let Some(store) = member.blobs.shared() {
            store.set_outage((state == StoreState::Unavailable).then(|| problem.clone()));
        }
        if state == before {
            return;
        }
        if state == StoreState::Available {
            tracing::info!("the store for files is available again");
            // A check that has failed in the meantime would stay in the status until its next retry.
            self.shared.copy_progress.check_requested.notify_one();
        } else {
            tracing::warn!("{problem}");
        }
    }

    /// Returns the state by which tasks are placed. Without an object store, a file can be saved as
    /// long as a majority of the voters has room for it.
    async fn state_for_scheduler(&self, member: &MemberNode) -> StoreState {
        if member.blobs.shared().is_some() {
            return self.shared.store_health.current().state;
        }
        if self.can_majority_store_files().await {
            StoreState::Available
        } else {
            StoreState::ReadOnly
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_when_it_repeats_and_a_recovery_at_once() {
        use StoreState::{Available, ReadOnly, Unavailable};
        let health = StoreHealth::default();
        for (probed, expected) in [
            (Unavailable, Available),
            (Available, Available),
            (ReadOnly, Available),
            (Unavailable, ReadOnly),
            (Unavailable, Unavailable),
            (Available, Available),
        ] {
            health.record(Diagnosis { state: probed, problem: String::new() });
            assert_eq!(health.current().state, expected);
        }
    }
}
