//! Decides when a cluster switches to the rules of this release. While a member has the previous
//! release, new runs get its rules, so that a cluster can be upgraded while it runs.

use std::sync::atomic::Ordering;
use std::sync::{PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tenon_engine::{GENERATION, PREVIOUS_GENERATION, Rules};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::StatusRequest;
use tenon_replica::command::{Command, Upgrade};
use tenon_replica::wall_clock::now;
use tenon_service::to_wall_clock;
use tokio::time::{Instant, timeout};

use super::peers::clocks::PeerClocks;
use super::{Handle, MemberNode, transport};
use crate::node::Shared;

/// The timeout for a request to another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of the other members.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Checks whether the other members respond, and compares their clocks, until the node stops.
pub(crate) async fn watch_members(node: Weak<Shared>) {
    let mut clocks = PeerClocks::default();
    while let Some((handle, member)) = Handle::if_running(&node) {
        handle.ask_generations(&member, |_| true).await;
        let is_confirmed = clocks.compare(&handle, &member).await;
        drop((handle, member));
        tokio::time::sleep(if is_confirmed {
            MEMBER_CHECK_INTERVAL
        } else {
            clocks.retry_interval()
        })
        .await;
    }
}

/// Creates the error for a request that not all coordinators support.
pub(crate) fn old_member_error(message: String) -> Fault {
    Fault::new(codes::CONFLICT_OLD_MEMBER, message)
        .hint("upgrade and start all coordinators, then repeat the request")
}

impl Handle {
    /// Returns the rules for new runs, and completes the upgrade if all members have this release.
    ///
    /// This needs a response from every member. Otherwise, an ordinary submission could prevent an
    /// older member that is only down for a moment from starting again.
    pub(crate) async fn rules_of_new_runs(&self, deadline: Instant) -> Result<Rules> {
        let member = self.require_member()?;
        if self.is_upgraded(&member).await {
            return Ok(Rules::Current);
        }
        let others =
            member.members.borrow().keys().filter(|id| **id != member.identity.node).count();
        // A submission must not wait for a member that is known to be down.
        let responses = self.ask_generations(&member, |id| !member.is_unreachable(id)).await;
        if let Some((name, _)) =
            responses.iter().find(|(_, supported)| *supported < PREVIOUS_GENERATION)
        {
            let message = format!("coordinator {name} has a release before the previous one");
            return Err(old_member_error(message));
        }
        if responses.iter().filter(|(_, supported)| *supported >= GENERATION).count() < others {
            return Ok(Rules::Previous);
        }
        let upgrade = Command::from(Upgrade { time: now(), generation: GENERATION });
        self.request(upgrade.into(), to_wall_clock(deadline)).await?;
        member.is_upgraded.store(true, Ordering::Relaxed);
        Ok(Rules::Current)
    }

    async fn is_upgraded(&self, member: &MemberNode) -> bool {
        if !member.is_upgraded.load(Ordering::Relaxed) {
            let generation =
                self.query(|coordinator| coordinator.replica().meta().generation).await;
            member.is_upgraded.fetch_or(generation >= Some(GENERATION), Ordering::Relaxed);
        }
        member.is_upgraded.load(Ordering::Relaxed)
    }

    /// Asks the selected other members for their generation. Returns the name and the
    /// generation of each member that responds.
    async fn ask_generations(
        &self,
        member: &MemberNode,
        is_selected: impl Fn(u64) -> bool,
    ) -> Vec<(String, u32)> {
        let own = self.identity();
        let mut others = member.members.borrow().clone();
        others.retain(|id, _| *id != member.identity.node && is_selected(*id));
        let asked = others.into_iter().map(|(id, other)| {
            let own = own.clone();
            async move {
                let ask = async {
                    let mut client =
                        transport::connect_to_api(&other.url, id, own.as_ref()).await.ok()?;
                    Some(client.status(StatusRequest {}).await.ok()?.into_inner().generation)
                };
                let generation = timeout(REQUEST_TIMEOUT, ask).await.ok().flatten();
                member.set_unreachable(id, generation.is_none());
                Some((other.name, generation?))
            }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

impl MemberNode {
    /// Returns whether the member `other` has not answered the latest request for its status.
    pub(crate) fn is_unreachable(&self, other: u64) -> bool {
        self.unreachable.lock().unwrap_or_else(PoisonError::into_inner).contains(&other)
    }

    fn set_unreachable(&self, other: u64, is_unreachable: bool) {
        let mut unreachable = self.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
        if is_unreachable {
            unreachable.insert(other);
        } else {
            unreachable.remove(&other);
        }
    }
}
