//! Remembers the waiting deliveries and the main branch of repositories on every coordinator, so
//! that a request for a verdict does not parse all stored deliveries and heads.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Deserialize as _;
use tenon_checks::{Head, Record as _};
use tenon_fault::Result;
use tenon_forge::{Delivery, Event, Registration, Repository, Stage};
use tenon_replica::replica::ChangedSubject;
use tenon_service::ReadState as _;
use tenon_service::object_keys::{DELIVERY, REPOSITORY, deliveries_in, delivery_key};

use super::deliveries::MAX_STORED_DELIVERIES;
use crate::GitService;

#[derive(Default)]
pub(crate) struct VerdictCache(Mutex<Content>);

#[derive(Default)]
struct Content {
    /// The version of the stored objects whose changes were applied.
    seen: Option<u64>,
    deliveries: BTreeMap<String, Deliveries>,
    main_heads: BTreeMap<String, Option<Head>>,
}

/// The deliveries of one repository.
#[derive(Default)]
struct Deliveries {
    waiting: BTreeMap<String, WaitingDelivery>,
    /// The IDs of the deliveries that must be read again.
    changed: BTreeSet<String>,
}

/// A delivery that is not processed yet.
#[derive(Clone)]
pub(super) struct WaitingDelivery {
    pub events: Vec<Event>,
    pub received_ms: i64,
    /// Whether an attempt has failed, so that later deliveries may have overtaken this one.
    pub is_delayed: bool,
    registration: Registration,
}

impl Deliveries {
    fn add(&mut self, delivery: Delivery) {
        let Delivery { id, events, received_ms, tries, registration, stage, .. } = delivery;
        if stage == Stage::Waiting {
            let waiting =
                WaitingDelivery { events, received_ms, is_delayed: tries > 0, registration };
            self.waiting.insert(id, waiting);
        }
    }
}

/// These methods block the thread.
impl GitService {
    /// Returns the unprocessed deliveries of a repository, oldest first.
    pub(super) fn list_waiting_deliveries(
        &self,
        repository: &Repository,
    ) -> Result<Vec<WaitingDelivery>> {
        let (mut cache, name) = (self.update_verdict_cache(), &repository.name);
        // After an error, the entry is missing, and the next call reads all deliveries.
        let known = cache.deliveries.remove(name);
        let is_known = known.is_some();
        let mut deliveries = known.unwrap_or_default();
        if !is_known {
            self.visit_deliveries(name, &mut |delivery| deliveries.add(delivery))?;
        }
        for id in std::mem::take(&mut deliveries.changed) {
            deliveries.waiting.remove(&id);
            if let Some(stored) = self.state()?.stored_object(&delivery_key(name, &id))?
                && let Ok(delivery) = Delivery::deserialize(&*stored.content)
            {
                deliveries.add(delivery);
            }
        }
        let mut waiting: Vec<_> = deliveries.waiting.values().cloned().collect();
        cache.deliveries.insert(name.clone(), deliveries);
        waiting.retain(|delivery| repository.accepts(&delivery.registration));
        waiting.sort_by_key(|delivery| delivery.received_ms);
        Ok(waiting)
    }

    /// Returns the head of a repository's main branch, if it is known.
    pub(super) fn find_main_head(&self, repository: &Repository) -> Result<Option<Head>> {
        let mut cache = self.update_verdict_cache();
        if let Some(known) = cache.main_heads.get(&repository.name) {
            return Ok(known.clone().filter(|head| repository.accepts(&head.registration)));
        }
        // A former main branch keeps its mark until its next push.
        let mut main: Option<Head> = None;
        self.visit_heads(repository, &mut |head| {
            if head.is_main && main.as_ref().is_none_or(|main| main.changed_ms < head.changed_ms) {
                main = Some(head);
            }
            ControlFlow::Continue(())
        })?;
        cache.main_heads.insert(repository.name.clone(), main.clone());
        Ok(main)
    }

    /// Locks the cache, and invalidates the entries whose stored objects have changed.
    fn update_verdict_cache(&self) -> MutexGuard<'_, Content> {
        let mut cache = self.shared.verdicts.0.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = self.changes();
        let version = changes.version();
        let changed = cache.seen.and_then(|seen| changes.since(seen));
        if changed.is_none() {
            *cache = Content::default();
        }
        for (_, subject) in changed.into_iter().flatten() {
            let ChangedSubject::Object(key) = subject else { continue };
            match (&*key.kind, deliveries_in(&key)) {
                (REPOSITORY, _) => {
                    cache.deliveries.remove(&key.name);
                    cache.main_heads.remove(&key.name);
                }
                (Head::KIND, Some(name)) => _ = cache.main_heads.remove(name),
                (DELIVERY, Some(name)) => {
                    let Some(deliveries) = cache.deliveries.get_mut(name) else { continue };
                    deliveries.changed.insert(key.name.clone());
                    if deliveries.changed.len() > MAX_STORED_DELIVERIES {
                        cache.deliveries.remove(name);
                    }
                }
                _ => {}
            }
        }
        cache.seen = Some(version);
        cache
    }
}
