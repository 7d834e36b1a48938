//! Comparison of this node's clock with the clocks of the other members. Logs a warning if they
//! differ.
//!
//! The time is read from the `date` header, which every HTTP response contains, even from older
//! releases. Its precision of one second is sufficient.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tenon_backoff::Backoff;
use tenon_engine::Time;
use tenon_proto::agent::v1::ChunkIds;
use tenon_proto::raft::v1::peers_client::PeersClient;
use tenon_proto::raft::v1::{ChunksRequest, chunks_request};
use tenon_replica::coordinator::{CLOCK_TOLERANCE_MS, ClockComparison};
use tenon_replica::wall_clock::now;
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::{Handle, MemberNode, transport};

/// The timeout for a request to another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff between clock comparisons, used until a majority of the members agree on the time.
const BACKOFF: Backoff = Backoff::from_millis(100, 5_000);

/// Compares this node's clock with the clocks of the other members.
#[derive(Default)]
pub(crate) struct PeerClocks {
    connections: BTreeMap<u64, (String, PeersClient<Channel>)>,
    /// The names of the members whose clocks were wrong in the last comparison.
    wrong: Vec<String>,
    comparison: ClockComparison,
    attempts: u32,
}

impl PeerClocks {
    /// Asks all members for their current time and passes the result to the local coordinator.
    /// Returns whether a majority of the clocks agree.
    pub(crate) async fn compare(&mut self, handle: &Handle, member: &MemberNode) -> bool {
        let members = member.members.borrow().clone();
        self.connections.retain(|id, (url, _)| members.get(id).is_some_and(|it| it.url == *url));
        let others = members.iter().filter(|(id, _)| **id != member.identity.node);
        let asked = others.map(|(id, other)| {
            let known = self.connections.get(id).map(|(_, client)| client.clone());
            async move {
                let asked =
                    timeout(REQUEST_TIMEOUT, measure_difference(handle, *id, &other.url, known))
                        .await;
                (*id, other, asked.ok().flatten())
            }
        });
        let mut differences = Vec::new();
        for (id, other, answer) in join_all(asked).await {
            match answer {
                Some((client, difference)) => {
                    self.connections.insert(id, (other.url.clone(), client));
                    differences.push((other.name.clone(), difference));
                }
                None => drop(self.connections.remove(&id)),
            }
        }
        let all: Vec<i64> = differences.iter().map(|(_, difference)| *difference).collect();
        let comparison = ClockComparison::of(members.len(), &all);
        self.report(comparison, &differences);
        self.attempts = if comparison.is_confirmed() { 0 } else { self.attempts + 1 };
        handle.query(move |it| it.set_clock_comparison(comparison)).await;
        comparison.is_confirmed()
    }

    /// Returns the delay before the next clock comparison, after one in which no majority of the
    /// clocks agreed.
    pub(crate) fn retry_interval(&self) -> Duration {
        BACKOFF.delay(self.attempts)
    }

    /// Logs what has changed since the last comparison, for example that the clock of another
    /// member is now wrong.
    fn report(&mut self, comparison: ClockComparison, differences: &[(String, i64)]) {
        let kind = std::mem::discriminant(&comparison);
        let has_changed = std::mem::discriminant(&self.comparison) != kind;
        self.comparison = comparison;
        let mut wrong = Vec::new();
        match comparison {
            ClockComparison::Differs(by) if has_changed => tracing::warn!(
                "the clock of this node is {} the clocks of the other coordinators, and is ignored until it is correct; set it",
                describe_difference(-by)
            ),
            ClockComparison::Agrees => {
                for (name, difference) in differences {
                    if difference.abs() <= CLOCK_TOLERANCE_MS {
                        continue;
                    }
                    if !self.wrong.contains(name) {
                        let difference = describe_difference(*difference);
                        tracing::warn!(
                            "the clock of coordinator {name} is {difference} the clock of this node; correct the wrong clock"
                        );
                    }
                    wrong.push(name.clone());
                }
            }
            ClockComparison::Undecided if has_changed && !differences.is_empty() => tracing::warn!(
                "the clocks of the coordinators differ, so no runs are deleted because of their age; set the clocks"
            ),
            _ => {}
        }
        self.wrong = wrong;
    }
}

/// Describes the difference between two clocks for users.
fn describe_difference(difference_ms: i64) -> String {
    let direction = if difference_ms < 0 { "behind" } else { "ahead of" };
    let seconds = difference_ms.unsigned_abs() / 1000;
    match seconds {
        0..=119 => format!("{seconds} seconds {direction}"),
        120..=7199 => format!("{} minutes {direction}", seconds / 60),
        7200..=172_799 => format!("{} hours {direction}", seconds / 3600),
        _ => format!("{} days {direction}", seconds / 86_400),
    }
}

/// Measures the offset of another member's clock from the local clock, in milliseconds. The offset
/// is positive if the other clock is ahead. Also returns the connection for reuse.
async fn measure_difference(
    handle: &Handle,
    id: u64,
    url: &str,
    client: Option<PeersClient<Channel>>,
) -> Option<(PeersClient<Channel>, i64)> {
    let mut client = match client {
        Some(client) => client,
        None => transport::connect(url, id, handle.identity().as_ref()).await.ok()?,
    };
    // The request asks for no chunks. Only the date of the response is used.
    let nothing = chunks_request::Ask::Missing(ChunkIds::default());
    let request =
        ChunksRequest { header: handle.header(id), ask: Some(nothing), ..Default::default() };
    let (before, began) = (now(), Instant::now());
    let response = client.chunks(request).await.ok()?;
    let half = i64::try_from(began.elapsed().as_millis()).ok()? / 2;
    let date = response.metadata().get("date")?.to_str().ok()?;
    let theirs = Time::from_http_date(date)?;
    // The date has no fraction of a second, so half a second is added.
    Some((client, theirs.0 + 500 - before.0 - half))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_described_for_people() {
        assert_eq!(describe_difference(-15_000), "15 seconds behind");
        assert_eq!(describe_difference(3 * 3_600_000), "3 hours ahead of");
        assert_eq!(describe_difference(100 * 86_400_000), "100 days ahead of");
    }
}
