//! Checks periodically whether the Docker daemon responds. After a failed attempt, the daemon is
//! checked immediately.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bollard::Docker;
use futures_util::TryFutureExt as _;
use tenon_task::backend::Sink;
use tenon_task::health::Health;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::error::root_cause;

/// The interval between checks of a Docker daemon that responds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks of a Docker daemon that does not respond.
const RECOVERY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a response after which a Docker daemon is considered unavailable.
const PING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the tasks of a local run wait for a Docker daemon that has stopped responding.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);

/// Monitors the health of the Docker daemon.
pub(super) struct DaemonMonitor {
    docker: Docker,
    pub(super) health: Health,
    /// The time until which tasks wait during the current outage, or `None` if none has waited yet.
    restart_deadline: Mutex<Option<Instant>>,
    /// The background task that checks the Docker daemon periodically. It ends when this value is
    /// dropped.
    _checks: JoinSet<()>,
}

impl DaemonMonitor {
    pub(super) fn start(docker: Docker) -> DaemonMonitor {
        let health = Health::default();
        let mut looks = JoinSet::new();
        let (asked, told) = (docker.clone(), health.clone());
        looks.spawn(async move {
            loop {
                let is_well = told.trouble().is_empty();
                tokio::time::sleep(if is_well { CHECK_INTERVAL } else { RECOVERY_CHECK_INTERVAL })
                    .await;
                check(&asked, &told).await;
            }
        });
        DaemonMonitor { docker, health, restart_deadline: Mutex::default(), _checks: looks }
    }

    /// Checks immediately whether the Docker daemon responds.
    pub(super) async fn check(&self) {
        check(&self.docker, &self.health).await;
    }

    /// Waits until the Docker daemon responds, as after a restart. All calls during one outage
    /// share a single timeout.
    pub(super) async fn wait_for_restart(&self, sink: &dyn Sink) {
        if !self.health.trouble().is_empty() {
            sink.progress("waiting for the Docker daemon", 0, 0);
        }
        let lock = || self.restart_deadline.lock().unwrap_or_else(PoisonError::into_inner);
        let deadline = *lock().get_or_insert_with(|| Instant::now() + RESTART_TIMEOUT);
        let mut changes = self.health.changes();
        if tokio::time::timeout_at(deadline, changes.wait_for(String::is_empty)).await.is_ok() {
            *lock() = None;
        }
    }
}

async fn check(docker: &Docker, health: &Health) {
    // Podman's socket ends its idle service, which breaks a request that arrives at that moment.
    let ping = docker.ping().or_else(|_| docker.ping());
    match tokio::time::timeout(PING_TIMEOUT, ping).await {
        Ok(Ok(_)) => health.set(""),
        Ok(Err(error)) => {
            health.set(&format!("Docker does not respond ({})", root_cause(&error)));
        }
        Err(_) => health.set(&format!("Docker has not responded for {} s", PING_TIMEOUT.as_secs())),
    }
}
