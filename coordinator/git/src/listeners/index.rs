//! Each coordinator's view of the listeners and their deliveries. It follows the changes of the
//! stored objects when it is used. All functions block the thread.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Deserialize as _;
use tenon_fault::{Fault, Result};
use tenon_forge::{Delivery, Stage};
use tenon_replica::replica::{ChangedSubject, ObjectKey, ObjectRecord};
use tenon_service::{ClusterState, ReadState as _};

use super::{ConfiguredListener, LISTENER_DELIVERY, LISTENER_PERMISSIONS, ListenerName};
use crate::GitService;

/// The size of the cached listeners' JSON, in bytes, above which the cache is emptied.
const MAX_CACHED_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct ListenerIndex(Mutex<State>);

#[derive(Default)]
struct State {
    /// The log index up to which the state is current. `None` until all deliveries have been read.
    seen: Option<u64>,
    /// Increases with each change of an object that configures listeners.
    revision: u64,
    listeners: BTreeMap<ListenerName, Arc<ConfiguredListener>>,
    cached_bytes: usize,
    deliveries: BTreeMap<ListenerName, Deliveries>,
}

/// The stored deliveries of one listener, by ID.
pub(super) type Deliveries = BTreeMap<String, DeliverySummary>;

#[derive(Clone, Copy)]
pub(super) struct DeliverySummary {
    /// The log index of the latest change.
    pub version: u64,
    pub received_ms: i64,
    /// The earliest time of the next attempt, or `None` if the delivery is processed.
    pub due_ms: Option<i64>,
    pub bytes: usize,
}

/// Returns whether a change can affect a listener or a delivery.
pub(super) fn concerns_listeners(subject: &ChangedSubject) -> bool {
    matches!(subject, ChangedSubject::Object(key) if key.kind == LISTENER_DELIVERY || is_configuration(key))
}

fn is_configuration(key: &ObjectKey) -> bool {
    key.kind == LISTENER_PERMISSIONS || tenon_triggers::KINDS.contains(&key.kind.as_str())
}

impl ListenerIndex {
    /// Returns a cached listener, or the result of `load`.
    pub(super) fn get_or_load(
        &self,
        node: &GitService,
        name: &ListenerName,
        load: impl FnOnce() -> Result<Option<ConfiguredListener>>,
    ) -> Result<Option<Arc<ConfiguredListener>>> {
        let revision = {
            let state = self.update(node)?;
            if let Some(listener) = state.listeners.get(name) {
                return Ok(Some(Arc::clone(listener)));
            }
            state.revision
        };
        let Some(listener) = load()?.map(Arc::new) else { return Ok(None) };
        let bytes = serde_json::to_vec(&listener.triggers).map_err(Fault::internal)?.len();
        let mut state = self.update(node)?;
        if state.revision == revision {
            if state.cached_bytes + bytes > MAX_CACHED_BYTES {
                state.forget_listeners();
            }
            state.cached_bytes += bytes;
            state.listeners.insert(name.clone(), Arc::clone(&listener));
        }
        Ok(Some(listener))
    }

    /// Calls `read` with the deliveries of all listeners that have any.
    pub(super) fn read_deliveries<T>(
        &self,
        node: &GitService,
        read: impl FnOnce(&BTreeMap<ListenerName, Deliveries>) -> T,
    ) -> Result<T> {
        Ok(read(&self.update(node)?.deliveries))
    }

    /// Applies the latest changes. After an error, the next call reads all deliveries again.
    fn update(&self, node: &GitService) -> Result<MutexGuard<'_, State>> {
        let cluster = node.state()?;
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let version = cluster.changes.version();
        if let Some(changes) = state.seen.take().and_then(|seen| cluster.changes.since(seen)) {
            for (_, subject) in changes {
                let ChangedSubject::Object(key) = subject else { continue };
                if key.kind == LISTENER_DELIVERY {
                    state.set_delivery(&cluster, &key, cluster.objects.get(&key)?);
                } else if is_configuration(&key) {
                    state.forget_listeners();
                }
            }
        } else {
            state.forget_listeners();
            state.deliveries.clear();
            cluster.objects.visit(LISTENER_DELIVERY, None, &mut |key, record| {
                state.set_delivery(&cluster, &key, Some(record));
                ControlFlow::Continue(())
            })?;
        }
        state.seen = Some(version);
        Ok(state)
    }
}

impl State {
    fn forget_listeners(&mut self) {
        self.revision += 1;
        self.listeners.clear();
        self.cached_bytes = 0;
    }

    /// Adds, replaces or removes a delivery. One that this release cannot read is left out.
    fn set_delivery(
        &mut self,
        cluster: &ClusterState,
        key: &ObjectKey,
        record: Option<ObjectRecord>,
    ) {
        let Some((listener, id)) = ListenerName::parse_delivery_key(key) else { return };
        let summarize = |record: ObjectRecord| {
            let (version, bytes) = (record.version, record.content.len());
            let object = cluster.open_object(key.clone(), record).ok()?;
            let Delivery { received_ms, stage, next_ms, .. } =
                Delivery::deserialize(&object.content["delivery"]).ok()?;
            let due_ms = (stage == Stage::Waiting).then_some(next_ms);
            Some(DeliverySummary { version, received_ms, due_ms, bytes })
        };
        let deliveries = self.deliveries.entry(listener.clone()).or_default();
        match record.and_then(summarize) {
            Some(summary) => deliveries.insert(id.to_owned(), summary),
            None => deliveries.remove(id),
        };
        if deliveries.is_empty() {
            self.deliveries.remove(&listener);
        }
    }
}
