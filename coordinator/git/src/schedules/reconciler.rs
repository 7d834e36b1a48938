//! Decides when the leader updates the declared schedules of a repository.
//!
//! An update is due after a change of the repository, of its main branch or of one of these schedules,
//! and after an election. It only contacts the Git server if the stored data shows a difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenon_backoff::Backoff;
use tenon_checks::{Head, Record};
use tenon_fault::{Fault, Result};
use tenon_forge::Repository;
use tenon_limits::Pool;
use tenon_replica::replica::{ChangedSubject, ObjectKey};
use tenon_service::namespace_slots::new_slots;
use tenon_service::object_keys::{REPOSITORY, SCHEDULE, deliveries_in, repository_key};
use tenon_service::stored;
use tokio::task::{Id, JoinSet};
use tokio::time::Instant;

use super::KnownSchedule;
use super::declared::declaring_repository;
use crate::GitService;
use crate::repositories::change_deadline;
use crate::repositories::organisations::CONNECTION;

/// The backoff after a failed update. A push or new settings cause an attempt at once.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(2_000, 3_600_000);

/// The pending updates of a leader, by the names of their repositories. Dropping it cancels them.
pub(super) struct Reconciler {
    /// The version of the stored objects whose changes have been examined.
    seen: Option<u64>,
    due: BTreeMap<String, Instant>,
    /// The number of consecutive failures.
    failures: BTreeMap<String, u32>,
    running: BTreeMap<String, Id>,
    tasks: JoinSet<Result<()>>,
    /// Keeps the updates of many new repositories from queueing in front of manual starts.
    slots: Arc<Pool<String>>,
}

impl Default for Reconciler {
    fn default() -> Reconciler {
        Reconciler {
            seen: None,
            due: BTreeMap::new(),
            failures: BTreeMap::new(),
            running: BTreeMap::new(),
            tasks: JoinSet::new(),
            slots: Arc::new(new_slots()),
        }
    }
}

impl Reconciler {
    /// Starts the updates that are due, at most one for each repository. `known` are all schedules in
    /// the given version of the stored objects.
    pub async fn start_updates(
        &mut self,
        handle: &GitService,
        (version, known): &(u64, Vec<KnownSchedule>),
    ) -> Result<()> {
        self.collect_results();
        for name in self.find_changed_repositories(handle, known).await? {
            self.due.insert(name, Instant::now());
        }
        // Later changes are examined again, because `known` may not contain them yet.
        self.seen = Some(*version);
        for (name, due) in std::mem::take(&mut self.due) {
            if due > Instant::now() || self.running.contains_key(&name) {
                self.due.insert(name, due);
                continue;
            }
            let schedules = known.iter().map(|known| &known.schedule);
            let own = schedules.filter(|schedule| declaring_repository(schedule) == Some(&*name));
            let namespaces = own.map(|schedule| schedule.namespace.clone()).collect();
            let update = update(handle.clone(), Arc::clone(&self.slots), name.clone(), namespaces);
            self.running.insert(name, self.tasks.spawn(update).id());
        }
        Ok(())
    }

    /// Removes the finished updates, and plans a retry of those that have failed.
    fn collect_results(&mut self) {
        while let Some(joined) = self.tasks.try_join_next_with_id() {
            let (id, result) =
                joined.unwrap_or_else(|error| (error.id(), Err(Fault::internal(error))));
            let name = self.running.iter().find(|(_, task)| **task == id);
            let Some(name) = name.map(|(name, _)| name.clone()) else { continue };
            self.running.remove(&name);
            let Err(error) = result else {
                self.failures.remove(&name);
                continue;
            };
            let failures = self.failures.entry(name.clone()).or_default();
            if *failures == 0 {
                tracing::info!(repository = name, %error, "cannot read the schedules of this repository; will retry");
            }
            self.due.entry(name).or_insert(Instant::now() + RETRY_BACKOFF.delay(*failures));
            *failures += 1;
        }
    }

    /// Returns the repositories that the latest changes affect, or all if the changes are unknown.
    async fn find_changed_repositories(
        &self,
        handle: &GitService,
        known: &[KnownSchedule],
    ) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let Some(changes) = self.seen.and_then(|seen| handle.changes().since(seen)) else {
            let repositories = stored::all::<Repository>(handle.clone(), REPOSITORY, None).await?;
            names.extend(repositories.into_iter().map(|repository| repository.name));
            let declaring = known.iter().filter_map(|known| declaring_repository(&known.schedule));
            names.extend(declaring.map(str::to_owned));
            return Ok(names);
        };
        for (_, subject) in changes {
            if let ChangedSubject::Object(key) = subject {
                if key.kind == CONNECTION {
                    // New credentials may end the failures.
                    names.extend(self.failures.keys().cloned());
                }
                names.extend(find_affected_repository(handle, &key).await?.map(str::to_owned));
            }
        }
        Ok(names)
    }
}

/// Returns the repository whose schedules may be outdated after the change of an object.
async fn find_affected_repository<'k>(
    handle: &GitService,
    key: &'k ObjectKey,
) -> Result<Option<&'k str>> {
    Ok(match &*key.kind {
        REPOSITORY => Some(key.name.as_str()),
        // This repairs a late write of an earlier leader.
        SCHEDULE => key.name.split_once(':').map(|(repository, _)| repository),
        Head::KIND if key.name.starts_with("refs/heads/") => {
            let found = stored::read::<Head>(handle.clone(), key.clone()).await?;
            // The first poll does not know which branch is the main one.
            let head = found.and_then(|found| found.value);
            head.filter(|head| head.is_main || head.is_baseline).and(deliveries_in(key))
        }
        _ => None,
    })
}

async fn update(
    handle: GitService,
    slots: Arc<Pool<String>>,
    name: String,
    namespaces: BTreeSet<String>,
) -> Result<()> {
    let found = stored::read::<Repository>(handle.clone(), repository_key(&name)).await?;
    let repository = found.and_then(|found| found.value);
    let namespace = repository.map(|repository| repository.namespace).unwrap_or_default();
    let _slot = slots.acquire(&namespace).await;
    // A new leader may not have applied the latest changes yet.
    handle.cluster.read_barrier(change_deadline()).await?;
    handle.update_declared_schedules(&name, namespaces).await
}
