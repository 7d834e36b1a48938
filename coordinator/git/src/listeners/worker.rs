//! The leader's task that processes and deletes the deliveries of listeners.
//!
//! Each listener processes one delivery at a time, in the order of their arrival, so that an older
//! push is never deployed after a newer one.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenon_fault::Result;
use tenon_forge::Stage;
use tenon_limits::Pool;
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_service::{ClusterState, ObjectChange, ReadState as _, blocking, stored};
use tokio::task::{Id, JoinSet};
use tokio::time::sleep;

use super::index::{Deliveries, concerns_listeners};
use super::{EVENT_LISTENER, ListenerDelivery, ListenerName};
use crate::GitService;
use crate::repositories::deliveries::{MAX_DELIVERY_AGE_MS, MAX_STORED_DELIVERIES};
use crate::repositories::failures::record_failure;
use crate::repositories::{MAX_WORKERS, MAX_WORKERS_PER_NAMESPACE, change_deadline, is_conflict};

/// The longest time between two searches for work, which also find retries and a new leadership.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a change that does not concern listeners. It limits the wake-ups in a busy cluster.
const IDLE_PAUSE: Duration = Duration::from_millis(5);
/// The time between the attempts for a delivery, in milliseconds. There is no backoff, because all
/// newer deliveries wait too.
const RETRY_INTERVAL_MS: i64 = 3_000;
/// The size of a listener's processed deliveries, in bytes, above which the oldest are deleted.
const MAX_STORED_BYTES: usize = 32 << 20;

/// The IDs of the deliveries that need the leader.
#[derive(Default)]
struct Work {
    due: Vec<String>,
    expired: Vec<(String, u64)>,
}

impl Work {
    fn find(deliveries: &Deliveries, now_ms: i64) -> Work {
        let mut sorted: Vec<_> = deliveries.iter().collect();
        sorted.sort_by_key(|(_, summary)| Reverse((summary.received_ms, summary.version)));
        let (mut work, mut count, mut bytes) = (Work::default(), 0, 0);
        for (id, summary) in sorted {
            if let Some(due_ms) = summary.due_ms {
                if due_ms <= now_ms {
                    work.due.push(id.clone());
                } else {
                    // The newer deliveries must not overtake this one.
                    work.due.clear();
                }
                continue;
            }
            count += 1;
            bytes += summary.bytes;
            let is_old = summary.received_ms < now_ms - MAX_DELIVERY_AGE_MS;
            if count > MAX_STORED_DELIVERIES || bytes > MAX_STORED_BYTES || is_old {
                work.expired.push((id.clone(), summary.version));
            }
        }
        work.due.reverse();
        work
    }
}

impl GitService {
    /// Processes the deliveries of listeners whenever this node is the leader, until the node stops.
    pub async fn process_listener_deliveries(self) {
        self.cluster.wait_until_member().await;
        let Ok(state) = self.state() else { return };
        let slots = Arc::new(Pool::new(MAX_WORKERS, MAX_WORKERS_PER_NAMESPACE));
        let mut tasks = JoinSet::new();
        let mut busy: BTreeMap<Id, ListenerName> = BTreeMap::new();
        while self.cluster.is_running() {
            let seen = state.changes.version();
            let found = if self.cluster.is_leader() {
                let (handle, busy) = (self.clone(), busy.values().cloned().collect::<Vec<_>>());
                blocking(move || handle.find_listener_work(&busy)).await
            } else {
                Ok(Vec::new())
            };
            let found = found.inspect_err(|error| {
                tracing::warn!(%error, "cannot read the deliveries of listeners; will retry");
            });
            for (name, work) in found.into_iter().flatten() {
                let (handle, slots, listener) = (self.clone(), Arc::clone(&slots), name.clone());
                let task = tasks.spawn(async move {
                    let _slot = slots.acquire(&listener.namespace).await;
                    if let Err(error) = handle.do_listener_work(&listener, work).await {
                        tracing::warn!(%listener, %error, "cannot process the deliveries of a listener; will retry");
                        sleep(CHECK_INTERVAL).await;
                    }
                });
                busy.insert(task.id(), name);
            }
            tokio::select! {
                () = wait_for_change(&state, seen) => {}
                () = sleep(CHECK_INTERVAL) => {}
                Some(ended) = tasks.join_next_with_id() => {
                    busy.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                }
            }
        }
    }

    /// Returns the work of the listeners that are not `busy`. Blocks the thread.
    fn find_listener_work(&self, busy: &[ListenerName]) -> Result<Vec<(ListenerName, Work)>> {
        let (state, now_ms) = (self.state()?, now().0);
        self.shared.listeners.read_deliveries(self, |all| {
            let mut found = Vec::new();
            for (name, deliveries) in all.iter().filter(|(name, _)| !busy.contains(name)) {
                let work = if state.objects.get(&name.key(EVENT_LISTENER))?.is_some() {
                    Work::find(deliveries, now_ms)
                } else {
                    let all = deliveries.iter().map(|(id, summary)| (id.clone(), summary.version));
                    Work { due: Vec::new(), expired: all.collect() }
                };
                if !work.due.is_empty() || !work.expired.is_empty() {
                    found.push((name.clone(), work));
                }
            }
            Ok(found)
        })?
    }

    async fn do_listener_work(&self, listener: &ListenerName, work: Work) -> Result<()> {
        for id in work.due.iter().take_while(|_| self.cluster.is_leader()) {
            if self.process_listener_delivery(listener, id).await? == Stage::Waiting {
                break;
            }
        }
        for (id, version) in work.expired.into_iter().take_while(|_| self.cluster.is_leader()) {
            self.change_unless_conflict(remove(listener.delivery_key(&id), version)).await?;
        }
        Ok(())
    }

    /// Returns the stage of the delivery after this attempt.
    async fn process_listener_delivery(&self, listener: &ListenerName, id: &str) -> Result<Stage> {
        let key = listener.delivery_key(id);
        let Some(found) = stored::read::<ListenerDelivery>(self.clone(), key.clone()).await? else {
            return Ok(Stage::Done);
        };
        let is_waiting = |stored: &ListenerDelivery| stored.delivery.stage == Stage::Waiting;
        let Some(mut stored) = found.value.filter(is_waiting) else { return Ok(Stage::Done) };
        let result = self.start_triggered_runs(listener, &stored).await;
        let delivery = &mut stored.delivery;
        match result {
            Ok(findings) => {
                (delivery.stage, delivery.findings) = (Stage::Done, findings);
                delivery.message.clear();
            }
            Err(error) => {
                record_failure(delivery, &error, now().0);
                delivery.next_ms = now().0 + RETRY_INTERVAL_MS;
            }
        }
        self.change_unless_conflict(stored::change(key, &stored, found.version)?).await?;
        Ok(stored.delivery.stage)
    }

    /// After a conflict, a user or another leader has changed the delivery.
    async fn change_unless_conflict(&self, change: ObjectChange) -> Result<()> {
        match self.cluster.change_object(change, change_deadline()).await {
            Err(fault) if !is_conflict(&fault) => Err(fault),
            _ => Ok(()),
        }
    }
}

fn remove(key: ObjectKey, version: u64) -> ObjectChange {
    ObjectChange { key, content: None, expected: Some(version) }
}

/// Waits until a listener or a delivery has changed after the log index `seen`.
async fn wait_for_change(state: &ClusterState, mut seen: u64) {
    let mut versions = state.changes.watch();
    loop {
        let Ok(version) = versions.wait_for(|version| *version > seen).await.map(|new| *new) else {
            return std::future::pending().await;
        };
        let changes = state.changes.since(seen);
        if changes.is_none_or(|changes| changes.iter().any(|(_, one)| concerns_listeners(one))) {
            return;
        }
        seen = version;
        sleep(IDLE_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::super::index::DeliverySummary;
    use super::*;

    #[test]
    fn waiting_deliveries_are_processed_in_order_and_never_deleted() {
        let now_ms = MAX_DELIVERY_AGE_MS + 1_000;
        let delivery = |id: &str, received_ms, due_ms| {
            (id.to_owned(), DeliverySummary { version: 1, received_ms, due_ms, bytes: 1 })
        };
        let mut deliveries: Deliveries = (0..MAX_STORED_DELIVERIES)
            .map(|number| delivery(&number.to_string(), now_ms, None))
            .collect();
        deliveries.extend([
            delivery("a-second", 20, Some(0)),
            delivery("b-first", 10, Some(0)),
            delivery("postponed", 30, Some(now_ms + 1)),
            delivery("behind-postponed", 40, Some(0)),
            delivery("displaced", now_ms - 1, None),
        ]);
        let work = Work::find(&deliveries, now_ms);
        assert_eq!(work.due, ["b-first", "a-second"]);
        assert_eq!(work.expired, [("displaced".to_owned(), 1)]);
    }
}
