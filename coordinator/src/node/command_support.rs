//! Ensures that new kinds of commands are only used when all members support them. Otherwise, a
//! member with an older release would stop or get a different state. This permits upgrades of a
//! running cluster.

use std::sync::atomic::Ordering;
use std::sync::{PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tenon_consensus::Role;
use tenon_member::command::{ARTIFACTS, PREPARING};
use tenon_member::coordinator::RequestError;
use tenon_proto::control::v1::StatusRequest;
use tokio::time::timeout;

use super::peers::clocks::PeerClocks;
use super::{Handle, MemberNode, Shared, transport};

/// The timeout for a request to another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of the other members' clocks and supported commands.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Polls the clocks of the other members until the node stops. On the leader, also checks whether
/// all members support the newest kinds of agent reports.
pub(super) async fn watch_members(node: Weak<Shared>) {
    let mut clocks = PeerClocks::default();
    while let Some((handle, member)) = Handle::if_running(&node) {
        // Followers check this too, so that a new leader accepts artifacts from its first moment.
        let is_supported = handle.check_generation(&member, ARTIFACTS).await.is_ok();
        member.standing.all_support_artifacts.store(is_supported, Ordering::Relaxed);
        let leads = member.standing.raft().role == Role::Leader;
        let all_know = leads && handle.check_generation(&member, PREPARING).await.is_ok();
        member.standing.all_know.store(all_know, Ordering::Relaxed);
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

impl Handle {
    /// Fails if any member does not support this version (generation) of the command set.
    ///
    /// Unreachable members are ignored. If one returns with an older release, it exits with an
    /// error until it is upgraded.
    pub(super) async fn check_generation(
        &self,
        member: &MemberNode,
        generation: u32,
    ) -> Result<(), RequestError> {
        if generation == 0 {
            return Ok(());
        }
        let own = self.identity();
        let mut others = member.members.borrow().clone();
        others.remove(&member.identity.node);
        // Members that already support this generation are not asked again.
        others.retain(|id, _| !member.supports(*id, generation));
        let asked = others.into_iter().map(|(id, other)| {
            let own = own.clone();
            async move {
                let ask = async {
                    let mut client =
                        transport::connect_to_api(&other.url, id, own.as_ref()).await.ok()?;
                    Some(client.status(StatusRequest {}).await.ok()?.into_inner().generation)
                };
                (id, other.name, timeout(REQUEST_TIMEOUT, ask).await.ok().flatten())
            }
        });
        for (id, name, supported) in join_all(asked).await {
            let Some(supported) = supported else { continue };
            member.generations.lock().unwrap_or_else(PoisonError::into_inner).insert(id, supported);
            if supported < generation {
                return Err(RequestError::OldMember(name));
            }
        }
        Ok(())
    }
}

impl MemberNode {
    /// Returns whether the member `other` supports this version (generation) of the command set,
    /// according to its last response.
    fn supports(&self, other: u64, generation: u32) -> bool {
        let known = self.generations.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(&other).copied().unwrap_or(0) >= generation
    }
}
