//! The results of listing a connection's repositories.
//!
//! The listing shows which repositories have changed. Only these are polled or searched for
//! pipeline files, so that idle repositories cause almost no requests.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Connection, ListedRepository};
use crate::forge::Forge;

/// How long a repository is examined after a change, in milliseconds. A further push in the same
/// second changes no time in the listing.
const ACTIVE_MS: i64 = 10 * 60_000;
/// Replaces [`ACTIVE_MS`] for GitLab, which updates the time of the last activity only once per hour.
const GITLAB_ACTIVE_MS: i64 = 70 * 60_000;

/// What the leader has last learned about the repositories of a connection.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConnectionState {
    /// The [`Connection::created_ms`] of the connection that was listed.
    pub created_ms: i64,
    /// The [`Connection::revision`] of the latest attempt that has ended.
    pub revision: u64,
    /// The time when the latest attempt ended, in milliseconds since 1970.
    pub attempted_ms: i64,
    /// The time of the latest complete listing, or 0.
    pub listed_ms: i64,
    /// The reason why the latest attempt has failed, or an empty string.
    pub error: String,
    /// The day on which the token expires according to the forge.
    pub token_expires: Option<String>,
    /// The warning about the events to which the connection's GitHub App is not subscribed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events_warning: Option<String>,
    /// The listed repositories, by their ID.
    pub repositories: BTreeMap<u64, Activity>,
    /// The selected repositories that are not members, with the reason.
    pub skipped: BTreeMap<String, String>,
    /// The names of the members that the listing does not contain.
    pub missing: BTreeSet<String>,
}

/// The recent changes of a listed repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Activity {
    /// See [`ListedRepository::stamp`].
    pub stamp: String,
    /// The time until which the repository can change without getting another stamp.
    pub active_until_ms: i64,
    /// Whether the repository was searched for pipeline files since its last change.
    pub is_examined: bool,
}

impl ConnectionState {
    /// Returns whether the latest attempt was made with the current settings of a connection.
    pub fn is_current(&self, connection: &Connection) -> bool {
        (self.created_ms, self.revision) == (connection.created_ms, connection.revision)
    }

    /// Returns whether the repositories must be listed now.
    pub fn is_due(&self, connection: &Connection, now_ms: i64) -> bool {
        let age_ms = u128::from(now_ms.abs_diff(self.attempted_ms));
        !self.is_current(connection) || age_ms >= connection.listing_interval().as_millis()
    }

    /// Records a complete listing. `parse_time` converts RFC 3339 to milliseconds since 1970.
    pub fn record_listing(
        &mut self,
        connection: &Connection,
        listing: &[ListedRepository],
        now_ms: i64,
        parse_time: impl Fn(&str) -> Option<i64>,
    ) {
        let is_gitlab = connection.forge == Some(Forge::GitLab);
        let active_ms = if is_gitlab { GITLAB_ACTIVE_MS } else { ACTIVE_MS };
        let (is_current, is_first) = (self.is_current(connection), self.listed_ms == 0);
        let mut earlier = std::mem::take(&mut self.repositories);
        for listed in listing {
            let known = earlier.remove(&listed.id).filter(|known| known.stamp == listed.stamp);
            let mut activity = known.unwrap_or_else(|| {
                let stated_ms = || listed.last_activity.as_deref().and_then(&parse_time);
                let changed_ms =
                    if is_first { stated_ms().unwrap_or(0).min(now_ms) } else { now_ms };
                let active_until_ms = changed_ms + active_ms;
                Activity { stamp: listed.stamp.clone(), active_until_ms, is_examined: false }
            });
            activity.is_examined &= is_current;
            self.repositories.insert(listed.id, activity);
        }
        self.listed_ms = now_ms;
    }
}
