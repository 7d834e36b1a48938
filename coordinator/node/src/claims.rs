//! The persistent claims of a namespace, as returned by the API.

use tenon_engine::{SharedClaim, Time};
use tenon_fault::Result;
use tenon_proto::control::v1::Claim;
use tenon_replica::coordinator::Coordinator;
use tenon_replica::replica::AgentRecord;

use super::Handle;
use super::membership::stopping_error;

impl Handle {
    /// Returns the persistent workspace volumes (claims) that outlive a run, sorted by namespace
    /// and name. Blocks the thread briefly.
    pub fn claims(&self) -> Result<Vec<Claim>> {
        self.require_member()?;
        let all = |it: &Coordinator| {
            let claims = it.replica().engine().shared_claims();
            claims.map(|(key, claim)| to_api_claim(it, key, claim)).collect()
        };
        self.query_blocking(all).ok_or_else(stopping_error)
    }
}

/// Converts a claim to the type that the API returns.
fn to_api_claim(coordinator: &Coordinator, key: &str, claim: &SharedClaim) -> Claim {
    let (namespace, name) = key.split_once('/').unwrap_or_default();
    let agent = claim.place.as_ref().map(|place| place.home.clone()).unwrap_or_default();
    let record = coordinator.replica().meta().agents.get(&agent);
    let time = |time: Option<Time>| time.as_ref().map(Time::to_string).unwrap_or_default();
    Claim {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        state: state(claim, record.is_some_and(AgentRecord::is_up)).to_owned(),
        agent,
        snapshots: match claim.saves {
            None => String::new(),
            Some(true) => "task-end".to_owned(),
            Some(false) => "never".to_owned(),
        },
        created_at: claim.made.to_string(),
        used_at: time(claim.used),
        bytes: claim.bytes,
        runs: claim.holders().map(|run| run.to_string()).collect(),
    }
}

fn state(claim: &SharedClaim, agent_is_up: bool) -> &'static str {
    match &claim.place {
        None => "empty",
        Some(_) if claim.is_used() => "in-use",
        Some(_) if claim.lost.is_some() => "lost",
        Some(place) if place.snapshot().is_some() => "saved",
        // If the files were never saved and the agent is lost, the claim is empty again.
        Some(place) if !place.is_bound() => "empty",
        Some(_) if agent_is_up => "on-agent",
        Some(_) => "out-of-reach",
    }
}
