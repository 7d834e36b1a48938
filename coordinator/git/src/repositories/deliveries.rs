//! Reads the stored webhook deliveries of a repository, and limits their number and size.

use std::ops::ControlFlow;

use serde::Deserialize as _;
use tenon_fault::Result;
use tenon_forge::{Delivery, Repository, Stage};
use tenon_replica::wall_clock::now;
use tenon_service::object_keys::{DELIVERY, delivery_key};
use tenon_service::{ObjectChange, ReadState as _, blocking};

use super::{RepositoryWorker, change_deadline, is_conflict};
use crate::GitService;

/// The number of a repository's deliveries above which the oldest processed ones are deleted.
pub(crate) const MAX_STORED_DELIVERIES: usize = 200;
/// The size of a repository's deliveries, in bytes and without their payloads, above which the
/// oldest processed ones are deleted.
const MAX_STORED_BYTES: usize = 16 << 20;
/// The maximum age of a stored delivery in milliseconds.
pub(crate) const MAX_DELIVERY_AGE_MS: i64 = 14 * 24 * 3_600_000;

impl GitService {
    /// Calls `visit` for each stored delivery of a repository. A payload can be as large as 1 MiB,
    /// so callers must not keep all payloads in memory. Blocks the thread.
    pub fn visit_deliveries(
        &self,
        repository: &str,
        visit: &mut dyn FnMut(Delivery),
    ) -> Result<()> {
        let namespace = delivery_key(repository, "").namespace;
        self.state()?.visit_stored_objects(DELIVERY, Some(&namespace), &mut |object| {
            // A delivery that a newer release has stored may be unreadable.
            if let Ok(delivery) = Delivery::deserialize(&*object.content) {
                visit(delivery);
            }
            ControlFlow::Continue(())
        })
    }
}

impl RepositoryWorker {
    /// Returns the stored deliveries of a repository without their payloads, sorted by time.
    pub(super) async fn deliveries_of(&self, name: &str) -> Result<Vec<Delivery>> {
        let (handle, name) = (self.handle.clone(), name.to_owned());
        blocking(move || {
            let mut all = Vec::new();
            handle.visit_deliveries(&name, &mut |delivery| {
                all.push(Delivery { payload: None, ..delivery });
            })?;
            all.sort_by_key(|delivery| delivery.received_ms);
            Ok(all)
        })
        .await
    }

    /// Returns the stored deliveries of the repository's current registration, sorted by time and
    /// without payloads. Decisions about runs and approvals must use this list.
    pub(super) async fn valid_deliveries_of(
        &self,
        repository: &Repository,
    ) -> Result<Vec<Delivery>> {
        let mut all = self.deliveries_of(&repository.name).await?;
        all.retain(|delivery| repository.accepts(&delivery.registration));
        Ok(all)
    }

    /// Processes the deliveries again that have failed with other credentials than `access`. An
    /// empty `access` selects all that could not read the repository.
    pub(super) async fn retry_deliveries(
        &self,
        name: &str,
        all: &[Delivery],
        access: &str,
    ) -> Result<bool> {
        let is_due = |delivery: &Delivery| !["", access].contains(&&*delivery.failed_access);
        for listed in all {
            let key = delivery_key(name, &listed.id);
            if is_due(listed)
                && let Some((mut delivery, version)) = self.read::<Delivery>(key.clone()).await?
                && is_due(&delivery)
            {
                delivery.retry();
                self.write(key, &delivery, version).await?;
            }
        }
        Ok(all.iter().any(is_due))
    }

    /// Retries the deliveries that new credentials may help. Deletes the oldest processed ones that
    /// exceed the limits on age, number or total size, unless they wait for an approval.
    pub(super) async fn tidy_deliveries(&self, repository: &Repository) -> Result<()> {
        let name = &repository.name;
        // The waiting pull requests must be read before the deliveries. An approval first changes
        // the stage of a delivery, and then removes its pull request from the waiting list. If the
        // reads were swapped, a newly approved delivery could look finished and be deleted.
        let held = self.prune_held_requests(name).await?;
        let mut all = self.deliveries_of(name).await?;
        all.retain(|delivery| !held.contains(&delivery.id));
        if self.retry_deliveries(name, &all, &repository.access_digest()).await? {
            return Ok(());
        }
        let oldest_ms = now().0 - MAX_DELIVERY_AGE_MS;
        let mut bytes = 0;
        for (newer, delivery) in all.iter().rev().enumerate() {
            bytes += stored_size(delivery);
            let is_old = newer >= MAX_STORED_DELIVERIES
                || bytes > MAX_STORED_BYTES
                || delivery.received_ms < oldest_ms;
            if is_old && delivery.stage == Stage::Done {
                let key = delivery_key(name, &delivery.id);
                let change = ObjectChange { key, content: None, expected: None };
                match self.handle.cluster.change_object(change, change_deadline()).await {
                    Err(fault) if !is_conflict(&fault) => return Err(fault),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// Returns the size of a delivery's JSON in bytes.
pub(super) fn stored_size(delivery: &Delivery) -> usize {
    serde_json::to_vec(delivery).map_or(0, |json| json.len())
}
