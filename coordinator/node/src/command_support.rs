//! Ensures that new kinds of commands are only used when all members support them. Otherwise, a
//! member with an older release would stop or get a different state. This permits upgrades of a
//! running cluster.

use std::sync::atomic::Ordering;
use std::sync::{PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tenon_consensus::Role;
use tenon_proto::control::v1::StatusRequest;
use tenon_replica::Coordinator;
use tenon_replica::command::{ARTIFACTS, GENERATION, PREPARING, PREVIOUS_GENERATION};
use tenon_replica::coordinator::RequestError;
use tokio::time::timeout;

use super::peers::clocks::PeerClocks;
use super::{Handle, MemberNode, transport};
use crate::node::Shared;

/// The timeout for a request to another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of the other members' clocks and supported commands.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Polls the clocks of the other members until the node stops. Also checks whether all members
/// support the newest kinds of agent reports.
pub(crate) async fn watch_members(node: Weak<Shared>) {
    let mut clocks = PeerClocks::default();
    while let Some((handle, member)) = Handle::if_running(&node) {
        let oldest = handle.poll_oldest_generation(&member).await;
        // Followers set this too, so that a new leader accepts artifacts from its first moment.
        member.standing.all_support_artifacts.store(oldest >= ARTIFACTS, Ordering::Relaxed);
        let leads = member.standing.raft().role == Role::Leader;
        member.standing.all_know.store(leads && oldest >= PREPARING, Ordering::Relaxed);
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
    /// Fails if any member does not support this version (generation) of the command set. An upgrade
    /// never skips a release, so this also refuses members from before the previous release.
    ///
    /// Unreachable members are ignored. If one returns with an older release, it exits with an
    /// error until it is upgraded.
    pub(crate) async fn check_generation(
        &self,
        member: &MemberNode,
        generation: u32,
    ) -> Result<(), RequestError> {
        if generation == 0 {
            return Ok(());
        }
        // Members that already support this generation are not asked again. Every submission needs
        // one of the last two generations, and must not wait for a member that is known to be down.
        let is_for_submission = generation >= PREVIOUS_GENERATION;
        let generation = generation.max(PREVIOUS_GENERATION);
        let is_skipped = |id| {
            member.supports(id, generation) || (is_for_submission && member.is_unreachable(id))
        };
        let responses = self.ask_generations(member, |id| !is_skipped(id)).await;
        for (id, name, supported) in responses {
            member.generations.lock().unwrap_or_else(PoisonError::into_inner).insert(id, supported);
            if supported < generation {
                return Err(RequestError::OldMember(name));
            }
        }
        Ok(())
    }

    /// Returns the value of `RunContext::generation` for new runs.
    ///
    /// The first run with the newest rules needs a response from every member. Otherwise, an ordinary
    /// submission could prevent an older member that is only down for a moment from starting again.
    pub(crate) async fn generation_of_new_runs(&self, member: &MemberNode) -> u32 {
        if self.check_generation(member, GENERATION).await.is_err() {
            return PREVIOUS_GENERATION;
        }
        let ids: Vec<u64> = member.members.borrow().keys().copied().collect();
        let is_new = |id: u64| id == member.identity.node || member.supports(id, GENERATION);
        let has_begun = |own: &Coordinator| own.replica().has_runs_with_required_objects().ok();
        if ids.into_iter().all(is_new) || self.query(has_begun).await.flatten() == Some(true) {
            return GENERATION;
        }
        PREVIOUS_GENERATION
    }

    /// Returns the lowest generation among the reachable members.
    ///
    /// The responses never add to the generations that [`Handle::check_generation`] remembers,
    /// because an operator may downgrade a member before the cluster first uses a new command.
    pub(crate) async fn poll_oldest_generation(&self, member: &MemberNode) -> u32 {
        let mut oldest = GENERATION;
        for (id, _, supported) in self.ask_generations(member, |_| true).await {
            oldest = oldest.min(supported);
            let mut known = member.generations.lock().unwrap_or_else(PoisonError::into_inner);
            known.entry(id).and_modify(|known| *known = supported.min(*known));
        }
        oldest
    }

    /// Asks the selected other members for their generation. Returns the ID, the name and the
    /// generation of each member that responds.
    async fn ask_generations(
        &self,
        member: &MemberNode,
        is_selected: impl Fn(u64) -> bool,
    ) -> Vec<(u64, String, u32)> {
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
                Some((id, other.name, generation?))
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

    /// Returns whether the member `other` supports this version (generation) of the command set,
    /// according to its last response.
    fn supports(&self, other: u64, generation: u32) -> bool {
        let known = self.generations.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(&other).copied().unwrap_or(0) >= generation
    }
}
