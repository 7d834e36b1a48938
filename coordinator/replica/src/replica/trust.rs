//! The replicated record of tokens and certificates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tenon_engine::Time;
use tenon_trust::{Change, ChangeError, ChangeResult, Trust};
use tokio::sync::watch;

use super::Replica;
use super::record::keys;
use crate::error::{Error, Result};

/// Read access to the cluster's record of tokens and certificates. Clones are cheap.
#[derive(Clone)]
pub struct TrustView {
    newest: watch::Sender<Arc<Trust>>,
    /// True if the tokens or certificates have changed since they were last written to the store.
    changed: Arc<AtomicBool>,
}

impl Default for TrustView {
    fn default() -> TrustView {
        TrustView { newest: watch::channel(Arc::default()).0, changed: Arc::default() }
    }
}

impl TrustView {
    /// Returns the current record of tokens and certificates.
    pub fn newest(&self) -> Arc<Trust> {
        self.newest.borrow().clone()
    }

    /// Returns a channel that always contains the current record of tokens and certificates.
    pub fn watch(&self) -> watch::Receiver<Arc<Trust>> {
        self.newest.subscribe()
    }

    /// Returns the tokens and certificates if they have changed since the last call. The caller
    /// must write them to the store.
    pub(super) fn take_changed(&self) -> Option<Arc<Trust>> {
        self.changed.swap(false, Ordering::Relaxed).then(|| self.newest())
    }
}

impl Replica {
    pub(super) fn change_trust(
        &mut self,
        change: Change,
        time: Time,
    ) -> Result<ChangeResult, ChangeError> {
        let mut trust = Trust::clone(&self.trust.newest());
        let done = trust.apply(change, time.0, &mut self.meta.next_node);
        self.trust.changed.store(true, Ordering::Relaxed);
        self.trust.newest.send_replace(Arc::new(trust));
        done
    }

    /// Marks pending joins as complete for all coordinators that are now members of the Raft group.
    pub(super) fn note_members(&mut self) {
        let newest = self.trust.newest();
        if newest.joining.keys().any(|id| self.meta.members.contains_key(id)) {
            let mut trust = Trust::clone(&newest);
            for id in self.meta.members.keys() {
                trust.finish_joining(*id);
            }
            self.trust.changed.store(true, Ordering::Relaxed);
            self.trust.newest.send_replace(Arc::new(trust));
        }
    }

    pub(super) fn load_trust(&mut self) -> Result<()> {
        let trust = match self.store.get(keys::TRUST)? {
            Some(bytes) => {
                serde_json::from_slice(&bytes).map_err(|error| Error::Record(error.to_string()))?
            }
            None => Trust::default(),
        };
        self.trust.changed.store(false, Ordering::Relaxed);
        self.trust.newest.send_replace(Arc::new(trust));
        Ok(())
    }
}
