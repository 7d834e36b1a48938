//! Decides which homes of claims an agent may delete when it lacks disk space.
//!
//! A home can be deleted whenever its claim could move to another agent. The state does not record
//! the deletion: the next attempt on that agent restores the snapshot, as it would anywhere else.

use std::collections::BTreeMap;

use crate::claims::Claim;
use crate::{Engine, RunId};

/// Whether the cluster depends on the directory of a claim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HomeState {
    /// No later task needs its files.
    Obsolete,
    /// This snapshot of a run's claim has the files.
    Saved(String),
    /// This snapshot of a shared claim has the files.
    SavedShared(String),
    /// A task uses the directory, or it may have the only copy of some files.
    Needed,
}

impl HomeState {
    /// Returns the state of a claim's current home.
    pub fn of(claim: &Claim) -> HomeState {
        match claim.snapshot() {
            _ if claim.is_bound() || claim.is_partial || claim.previous.is_some() => {
                HomeState::Needed
            }
            Some(snapshot) => HomeState::Saved(snapshot.to_owned()),
            None => HomeState::Obsolete,
        }
    }
}

/// The states of the homes on one agent.
pub struct Homes<'a> {
    engine: &'a Engine,
    agent: &'a str,
    /// The keys are the owner of a directory and the name of its claim.
    states: BTreeMap<(RunId, &'a str), HomeState>,
}

impl<'a> Homes<'a> {
    /// Returns the state of a directory, or `None` if it belongs neither to an active run nor to the
    /// current home of a shared claim.
    pub fn state(&self, owner: RunId, name: &str) -> Option<HomeState> {
        let known = self.states.get(&(owner, name)).cloned();
        // The claim of an active run has moved to another agent.
        known.or_else(|| self.engine.contains(owner).then_some(HomeState::Obsolete))
    }

    fn add(&mut self, name: &'a str, claim: &Claim, default_owner: RunId, state: HomeState) {
        let previous = claim.previous.iter().map(|it| (&it.home, it.owner, HomeState::Needed));
        for (home, owner, state) in previous.chain([(&claim.home, claim.owner, state)]) {
            if home == self.agent {
                // Nested runs and reruns have their own records of a claim. The strictest one counts.
                let key = (owner.unwrap_or(default_owner), name);
                let known = self.states.entry(key).or_insert(HomeState::Obsolete);
                *known = state.max(known.clone());
            }
        }
    }
}

impl Engine {
    /// Returns the states of the homes on an agent.
    pub fn homes_on<'a>(&'a self, agent: &'a str) -> Homes<'a> {
        let mut homes = Homes { engine: self, agent, states: BTreeMap::new() };
        for run in self.runs.values() {
            for (name, claim) in run.claims.by_name() {
                let state =
                    if run.materials.delegated { HomeState::Needed } else { HomeState::of(claim) };
                homes.add(name, claim, run.claims_run(), state);
            }
        }
        for (key, shared) in self.shared_claims() {
            let Some((place, (_, name))) = shared.place.as_ref().zip(key.split_once('/')) else {
                continue;
            };
            let state = match HomeState::of(place) {
                _ if shared.is_used() || shared.lost.is_some() => HomeState::Needed,
                HomeState::Saved(snapshot) => HomeState::SavedShared(snapshot),
                state => state,
            };
            homes.add(name, place, shared.id, state);
        }
        homes
    }
}
