//! Learns and stores the addresses of the cluster's coordinators, so that an agent does not depend on
//! those in `--server`.
//!
//! An address is only used after the agent has reached its own cluster there. Behind a load balancer,
//! the list therefore stays empty, and no connection attempt is wasted on it.

#![expect(clippy::disallowed_methods, reason = "no container mounts this file")]

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use tenon_backoff::Backoff;
use tenon_client::Access;
use tenon_client::connect::connect_for_session;
use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::{MemberAddresses, WatchMembersRequest};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

/// The timeout for testing an address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delays before addresses that did not respond are tested again, and before the list of members
/// is requested again after an error.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// The addresses at which an agent can reach its cluster. Clones share what they learn.
#[derive(Clone, Debug, Default)]
pub struct Coordinators {
    configured: Vec<String>,
    /// The file that keeps the learned addresses across restarts.
    file: Option<PathBuf>,
    learned: Arc<Mutex<Learned>>,
}

#[derive(Debug, Default)]
struct Learned {
    /// The URL of the latest session's coordinator.
    session: Option<String>,
    /// The URLs of the members that have responded.
    members: Vec<String>,
}

impl Coordinators {
    /// Creates a list that starts with these URLs, as returned by [`tenon_client::connect::urls`].
    pub fn new(configured: Vec<String>) -> Coordinators {
        Coordinators { configured, ..Coordinators::default() }
    }

    /// Like [`Coordinators::new`], but keeps the learned addresses in a file. They are ignored after
    /// a change of the configured ones, which may belong to another cluster.
    pub fn stored_in(file: PathBuf, configured: Vec<String>) -> Coordinators {
        // A missing file means that nothing was learned yet.
        let stored = std::fs::read_to_string(&file).unwrap_or_default();
        let mut lines = stored.lines();
        let is_current = lines.next() == Some(&configured.join(","));
        let members = lines.filter(|_| is_current).map(str::to_owned).collect();
        let learned = Arc::new(Mutex::new(Learned { session: None, members }));
        Coordinators { configured, file: Some(file), learned }
    }

    /// Returns the URLs from `--server`.
    pub fn configured(&self) -> &[String] {
        &self.configured
    }

    /// Returns all URLs. The one that has worked most recently comes first.
    pub fn urls(&self) -> Vec<String> {
        let (learned, mut urls) = (self.lock(), Vec::new());
        for url in learned.session.iter().chain(&self.configured).chain(&learned.members) {
            if !urls.contains(url) {
                urls.push(url.clone());
            }
        }
        urls
    }

    /// Returns the URLs of the members that the agent can reach directly.
    pub(crate) fn members(&self) -> Vec<String> {
        self.lock().members.clone()
    }

    pub(crate) fn set_session(&self, url: &str) {
        self.lock().session = Some(url.to_owned());
    }

    /// Keeps the list up to date through the connection of a session.
    pub(crate) async fn follow(&self, channel: Channel, access: &Access) -> Infallible {
        let mut delays = BACKOFF.delays();
        loop {
            match self.watch(channel.clone(), access).await {
                Ok(()) => delays.reset(),
                Err(status) => {
                    tracing::debug!(%status, "cannot get the addresses of the coordinators");
                }
            }
            sleep(delays.next_delay()).await;
        }
    }

    /// Returns when the stream of addresses has ended. Fails if it did not begin.
    async fn watch(&self, channel: Channel, access: &Access) -> Result<(), tonic::Status> {
        let response = AgentsClient::new(channel).watch_members(WatchMembersRequest {}).await?;
        let mut updates = response.into_inner();
        let mut next = updates.message().await?;
        while let Some(addresses) = next {
            next = tokio::select! {
                update = updates.message() => update.ok().flatten(),
                never = self.add_reachable(&addresses, access) => match never {},
            };
        }
        Ok(())
    }

    /// Forgets the removed members, and adds each new one as soon as it responds.
    async fn add_reachable(&self, addresses: &MemberAddresses, access: &Access) -> Infallible {
        self.change_members(|members| members.retain(|url| addresses.urls.contains(url)));
        let known = self.members();
        let add = async |url: &String| {
            let mut delays = BACKOFF.delays();
            while find_cluster(url, access).await.as_ref() != Some(&addresses.cluster_id) {
                sleep(delays.next_delay()).await;
            }
            self.change_members(|members| members.push(url.clone()));
        };
        let new: Vec<_> = addresses.urls.iter().filter(|url| !known.contains(url)).collect();
        let mut additions = Vec::new();
        for url in new {
            additions.push(add(url));
        }
        join_all(additions).await;
        std::future::pending().await
    }

    fn change_members(&self, change: impl FnOnce(&mut Vec<String>)) {
        let mut learned = self.lock();
        let before = learned.members.len();
        change(&mut learned.members);
        let Some(file) = self.file.as_ref().filter(|_| learned.members.len() != before) else {
            return;
        };
        let mut lines = vec![self.configured.join(",")];
        lines.extend_from_slice(&learned.members);
        let draft = file.with_extension("draft");
        let written = std::fs::write(&draft, lines.join("\n") + "\n");
        if let Err(error) = written.and_then(|()| std::fs::rename(&draft, file)) {
            tracing::warn!(%error, "cannot store the addresses of the coordinators");
        }
    }

    fn lock(&self) -> MutexGuard<'_, Learned> {
        self.learned.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the ID of the cluster that responds at a URL.
async fn find_cluster(url: &str, access: &Access) -> Option<String> {
    let ask = async {
        let mut client = AgentsClient::new(connect_for_session(url, access).await.ok()?);
        let mut updates = client.watch_members(WatchMembersRequest {}).await.ok()?.into_inner();
        Some(updates.message().await.ok()??.cluster_id)
    };
    timeout(PROBE_TIMEOUT, ask).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learned_addresses_survive_a_restart_unless_the_configured_ones_change() {
        let dir = tempfile::tempdir().unwrap();
        let start =
            |url: &str| Coordinators::stored_in(dir.path().join("members"), vec![url.into()]);
        start("http://a:1")
            .change_members(|it| it.extend(["http://b:1".into(), "http://a:1".into()]));
        assert_eq!(start("http://a:1").urls(), ["http://a:1", "http://b:1"]);
        assert_eq!(start("http://other:1").urls(), ["http://other:1"]);
    }
}
