//! The health of a backend. While the backend is unavailable, the coordinators place no new
//! attempts on this agent.

use std::sync::Arc;

use tenon_proto::agent::v1::ended::Outcome;
use tokio::sync::{Notify, watch};

/// The health of the backend: whether it can run steps, and if not, why. Clones share the same
/// state.
#[derive(Clone, Debug, Default)]
pub struct Health {
    trouble: watch::Sender<String>,
    suspicion: Arc<Notify>,
}

impl Health {
    /// Returns the reason why the backend cannot run steps, as a message for the user. Empty if it
    /// can.
    pub fn trouble(&self) -> String {
        self.trouble.borrow().clone()
    }

    /// Updates the backend's health and logs any change. `trouble` is the reason why the backend
    /// cannot run steps, or empty if it is healthy.
    pub fn set(&self, trouble: &str) {
        let is_new = self.set_silently(trouble);
        match trouble {
            _ if !is_new => {}
            "" => tracing::info!("the backend is available again, and new tasks are accepted"),
            trouble => {
                tracing::warn!("{trouble}; no new tasks are accepted until the problem is solved");
            }
        }
    }

    /// Like [`Health::set`], but logs nothing. Returns whether the health has changed.
    pub fn set_silently(&self, trouble: &str) -> bool {
        self.trouble.send_if_modified(|known| {
            let is_new = known != trouble;
            trouble.clone_into(known);
            is_new
        })
    }

    /// Requests a self-check if an attempt has ended with an infrastructure failure, or with an
    /// error of the container runtime, which the machine may have caused too.
    pub fn observe(&self, outcome: &Outcome) {
        let is_runtime_error = matches!(outcome, Outcome::Refused(refused) if refused.reason.starts_with("CreateContainer"));
        if is_runtime_error || matches!(outcome, Outcome::Infra(_)) {
            self.suspicion.notify_one();
        }
    }

    /// Waits until [`Health::observe`] has requested a self-check.
    pub async fn until_suspect(&self) {
        self.suspicion.notified().await;
    }

    /// Waits until the backend can no longer run steps, and returns the reason.
    pub async fn until_trouble(&self) -> String {
        let mut changes = self.changes();
        let trouble = changes.wait_for(|trouble| !trouble.is_empty()).await;
        match trouble.map(|trouble| trouble.clone()) {
            Ok(trouble) => trouble,
            // The backend was dropped, so its health will not change any more.
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns a receiver that is notified when the health of the backend changes.
    pub fn changes(&self) -> watch::Receiver<String> {
        self.trouble.subscribe()
    }
}
