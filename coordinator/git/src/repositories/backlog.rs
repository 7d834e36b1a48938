//! Refuses webhooks while too many deliveries of their repository are unfinished.
//!
//! Only the leader tracks the unfinished deliveries. It stores a marker object for each full
//! backlog, so that any coordinator can refuse a webhook with a single read.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde_json::json;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Delivery, EventKind};
use tenon_replica::replica::ObjectKey;
use tenon_service::{ObjectChange, ReadState as _, blocking};

use super::keys::{FULL_BACKLOG, repository_scope};
use super::{LeaderCache, RepositoryWorker, change_deadline, is_conflict};
use crate::GitService;

/// The number of unfinished deliveries at which a backlog is full.
const MAX_DELIVERIES: usize = 1000;
/// The size of the unfinished deliveries, in bytes, at which a backlog is full.
const MAX_BYTES: usize = 64 << 20;

/// A group of a repository's unfinished deliveries with its own limit. The limits are separate
/// because anybody can write comments and open pull requests, and a flood of those events must not
/// cause pushes to be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backlog {
    Pushes,
    PullRequests,
    Comments,
}

impl Backlog {
    const ALL: [Backlog; 3] = [Backlog::Pushes, Backlog::PullRequests, Backlog::Comments];

    pub(super) fn of(delivery: &Delivery) -> Backlog {
        match delivery.events.first() {
            Some(event) if event.is_comment() => Backlog::Comments,
            Some(event) if matches!(event.kind, EventKind::Request | EventKind::Closed) => {
                Backlog::PullRequests
            }
            _ => Backlog::Pushes,
        }
    }

    /// Returns the key of the object that exists while this backlog of a repository is full.
    fn marker(self, repository: &str) -> ObjectKey {
        let name = match self {
            Backlog::Pushes => "pushes",
            Backlog::PullRequests => "pull-requests",
            Backlog::Comments => "comments",
        };
        ObjectKey::new(FULL_BACKLOG, &repository_scope(repository), name)
    }
}

impl GitService {
    /// Fails if a repository has too many unfinished deliveries of the same type as `delivery`.
    pub async fn check_backlog(&self, repository: &str, delivery: &Delivery) -> Result<()> {
        if !delivery.can_start() {
            return Ok(());
        }
        let (handle, key) = (self.clone(), Backlog::of(delivery).marker(repository));
        let Some(marker) = blocking(move || handle.state()?.stored_object(&key)).await? else {
            return Ok(());
        };
        let message = format!(
            "repository {repository} has too many unfinished webhook deliveries for {}; the limit \
             is {MAX_DELIVERIES} deliveries or {} MiB",
            marker.key.name.replace('-', " "),
            MAX_BYTES >> 20
        );
        Err(Fault::new(codes::OVERLOADED_DELIVERIES, message)
            .hint("send the webhook again later; `tenon repos deliveries` shows why they wait"))
    }
}

impl RepositoryWorker {
    /// Creates a marker object for each full backlog, and deletes the markers of other backlogs.
    pub(super) async fn mark_full_backlogs(&self, cache: &LeaderCache) -> Result<()> {
        let full = find_full_backlogs(cache);
        let handle = self.handle.clone();
        let marked = blocking(move || {
            let mut marked = BTreeSet::new();
            handle.state()?.visit_stored_objects(FULL_BACKLOG, None, &mut |marker| {
                marked.insert(marker.key);
                ControlFlow::Continue(())
            })?;
            Ok(marked)
        })
        .await?;
        for key in full.symmetric_difference(&marked) {
            let content = full.contains(key).then(|| json!({}));
            let change = ObjectChange { key: key.clone(), content, expected: None };
            match self.handle.cluster.change_object(change, change_deadline()).await {
                Err(fault) if !is_conflict(&fault) => return Err(fault),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns the keys of the markers that should exist.
fn find_full_backlogs(cache: &LeaderCache) -> BTreeSet<ObjectKey> {
    let mut full = BTreeSet::new();
    for name in cache.repositories.keys() {
        let later = cache.open.range((name.clone(), String::new())..);
        let own = later.take_while(|((repository, _), _)| repository == name);
        for backlog in Backlog::ALL {
            let members = own.clone().map(|(_, open)| open).filter(|open| open.backlog == backlog);
            let bytes: usize = members.clone().map(|open| open.bytes).sum();
            if members.count() >= MAX_DELIVERIES || bytes >= MAX_BYTES {
                full.insert(backlog.marker(name));
            }
        }
    }
    full
}
