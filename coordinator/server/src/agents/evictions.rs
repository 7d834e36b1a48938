//! The API operation with which an agent finds a workspace that it can delete.

use tenon_engine::RunId;
use tenon_engine::eviction::HomeState;
use tenon_fault::Result;
use tenon_proto::agent::v1::{FindEvictableHomeRequest, FindEvictableHomeResponse, IdleHome};
use tenon_replica::coordinator::Coordinator;
use tenon_trust::Subject;

use crate::api::{Api, RequestContext, stopping_error};

/// The number of homes that one request examines. The agent sends the oldest ones first.
const MAX_HOMES: usize = 10_000;

impl Api {
    /// Returns the first home that the agent can delete without a loss.
    pub async fn find_evictable_home(
        &self,
        request: FindEvictableHomeRequest,
        context: RequestContext,
    ) -> Result<FindEvictableHomeResponse> {
        let FindEvictableHomeRequest { agent, mut homes, includes_shared_claims } = request;
        Subject::check_agent(&agent)?;
        context.caller.check_agent_name(&agent)?;
        homes.truncate(MAX_HOMES);
        self.barrier(&context).await?;
        let states = self.node.query(move |it: &Coordinator| read_states(it, &agent, &homes));
        for (index, state) in (0..).zip(states.await.ok_or_else(stopping_error)?) {
            let is_evictable = async {
                match state {
                    HomeState::Obsolete => Ok(true),
                    HomeState::Saved(snapshot) => self.node.has_snapshot(snapshot).await,
                    // Unlike the files of a run, these cannot be created again.
                    HomeState::SavedShared(snapshot) if includes_shared_claims => {
                        self.node.has_intact_snapshot(snapshot).await
                    }
                    HomeState::SavedShared(_) | HomeState::Needed => Ok(false),
                }
            };
            if self.before_deadline(&context, is_evictable).await? {
                return Ok(FindEvictableHomeResponse { index: Some(index) });
            }
        }
        Ok(FindEvictableHomeResponse { index: None })
    }
}

fn read_states(coordinator: &Coordinator, agent: &str, homes: &[IdleHome]) -> Vec<HomeState> {
    let replica = coordinator.replica();
    let active = replica.engine().homes_on(agent);
    let of_ended_run = |owner: RunId, name: &str| {
        let record = replica.index().get(owner).ok()??;
        let mut claims = record.homes.iter();
        let (_, claim) =
            claims.find(|(key, _)| key.split_once('/').is_some_and(|(_, own)| own == name))?;
        Some(if claim.home == agent { HomeState::of(claim) } else { HomeState::Obsolete })
    };
    let state_of = |IdleHome { name, owner }: &IdleHome| {
        let owner = owner.parse().ok()?;
        active.state(owner, name).or_else(|| of_ended_run(owner, name))
    };
    homes.iter().map(|home| state_of(home).unwrap_or(HomeState::Needed)).collect()
}
