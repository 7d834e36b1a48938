//! Claims that several runs share. They are created and removed while faults are injected, and the
//! files of all runs in them are checked.
//!
//! Half of the simulations have such claims. The others are not affected by this module.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tenon_engine::{AttemptId, RunId};
use tenon_proto::agent::v1::ClaimUse;
use tenon_proto::agent::v1::claim_use::Kind;
use tenon_replica::command::{ChangeClaim, ClaimChange, Command};
use tenon_replica::coordinator::Request;

use crate::client::ClientRequest;
use crate::oracle::{Oracle, Violation};
use crate::trace::hash_of;
use crate::world::{Phase, World};

/// The names of the claims that runs can share. While a claim does not exist, its tasks do not start,
/// or use a separate directory before generation 18.
pub const NAMES: [&str; 2] = ["cache-0", "cache-1"];

/// The state of the claims that runs share, and of the attempts that have used them.
#[derive(Default)]
pub struct Watch {
    /// The attempts that have written to each claim, by the ID of the claim.
    written: BTreeMap<RunId, BTreeSet<AttemptId>>,
    /// The placements that have ended regularly, according to the event records.
    ended: BTreeSet<AttemptId>,
    /// The owner IDs under which agents store the directories of shared claims and of copies.
    pub owners: BTreeSet<String>,
    /// The number of claims that were requested at the beginning.
    made: usize,
    /// The number of attempts that found files of another run in a claim.
    pub inherited: u64,
}

/// Returns the ID that identifies a claim: that of its run, or its own ID if several runs share it.
/// A copy always belongs to its run.
pub fn identity(attempt: &AttemptId, used: &ClaimUse) -> RunId {
    let owner: RunId = used.owner.parse().unwrap_or(attempt.run);
    if owner == attempt.run || used.kind() == Kind::Copy {
        return attempt.run;
    }
    // Each location of a claim has its own ID, which only differs in the lower 40 bits.
    RunId(ulid::Ulid(owner.0.0 >> 40 << 40))
}

/// Returns whether runs can share claims in the simulation with this seed.
pub fn has_shared_claims(seed: u64) -> bool {
    hash_of((seed, "claims that outlive runs")).is_multiple_of(2)
}

impl Oracle {
    /// Records that an attempt has written to a claim.
    pub fn writes(&mut self, attempt: &AttemptId, used: &ClaimUse) {
        let claim = identity(attempt, used);
        if claim != attempt.run {
            self.shared.written.entry(claim).or_default().insert(attempt.clone());
        }
    }

    /// Processes a new event record: remembers which placements have ended, and checks reused task
    /// results.
    pub fn note_end(&mut self, record: &[u8]) -> Result<(), Violation> {
        let Ok((header, _)) = tenon_history::decode(record) else { return Ok(()) };
        let Ok(event) = serde_json::from_slice::<Value>(header) else { return Ok(()) };
        let ends = matches!(event["kind"].as_str(), Some("task-end" | "task-retry"));
        let ran = matches!(event["status"].as_str(), Some("succeeded" | "failed"));
        let run = event["runId"].as_str().and_then(|run| run.parse().ok());
        if let Some(run) = run.filter(|_| ends && ran) {
            let number = |key: &str| event[key].as_u64().unwrap_or_default() as u32;
            let task_run = event["taskRun"].as_str().unwrap_or_default().to_owned();
            let (attempt, placement) = (number("attempt"), number("placement"));
            self.shared.ended.insert(AttemptId { run, task_run, attempt, placement });
        }
        self.origins.check_event(&event)?;
        self.directories.check_event(&event)?;
        self.takes_what_was(&event)
    }

    /// Checks that an attempt finds the files of all attempts that have ended before, including
    /// those of other runs.
    pub fn sees_what_runs_left(
        &mut self,
        attempt: &AttemptId,
        used: &ClaimUse,
        found: &BTreeSet<AttemptId>,
    ) -> Result<(), Violation> {
        let claim = identity(attempt, used);
        if claim == attempt.run {
            return Ok(());
        }
        self.origins.check_shared_claim(attempt.run, claim)?;
        self.shared.owners.insert(used.owner.clone());
        let written = self.shared.written.entry(claim).or_default();
        if let Some(stranger) = found.difference(written).next() {
            let what =
                format!("{attempt} finds what {stranger} has written to another {}", used.name);
            return Err(Violation::new("a claim that is made again is empty", what));
        }
        let of_others = found.iter().any(|other| other.run != attempt.run);
        self.shared.inherited += u64::from(of_others);
        let ended = &self.shared.ended;
        match written.iter().find(|it| ended.contains(it) && !found.contains(it)) {
            Some(lost) => {
                let what =
                    format!("{attempt} begins without what {lost} has written to {}", used.name);
                Err(Violation::new("a task sees what ended before it", what))
            }
            None => Ok(()),
        }
    }
}

impl World {
    /// Returns a random request to create or remove a claim, or `None`.
    pub fn ask_about_claims(&mut self) -> Option<ClientRequest> {
        if !has_shared_claims(self.seed) || self.phase == Phase::Healed {
            return None;
        }
        // All shared claims exist from the start.
        if let Some(name) = NAMES.get(self.oracle.shared.made) {
            self.oracle.shared.made += 1;
            return Some(ClientRequest::Claim { name, is_needed: true });
        }
        if !self.random.one_in(6) {
            return None;
        }
        let name = NAMES[self.random.below(NAMES.len() as u64) as usize];
        Some(ClientRequest::Claim { name, is_needed: !self.random.one_in(3) })
    }

    /// Creates the request for a node that adds a claim, or removes the one that this node knows.
    pub fn claim_request(&self, node: u64, name: &str, is_needed: bool) -> Request {
        let running = self.machines.get(&node).and_then(|machine| machine.running.as_ref());
        let known = running.and_then(|running| {
            let mut claims = running.coordinator.replica().engine().shared_claims();
            Some(claims.find(|(key, _)| key.ends_with(name))?.1.id)
        });
        let change = match (is_needed, known) {
            (true, _) => ClaimChange::Make { saves: None },
            (false, Some(id)) => ClaimChange::Remove { id },
            (false, None) => return Request::Read,
        };
        let (time, namespace, name) = (self.clock(node), "default".to_owned(), name.to_owned());
        Command::from(ChangeClaim { time, namespace, name, change }).into()
    }

    /// Describes a copy or a directory of a shared claim that an agent should have removed. Returns
    /// `None` if there is none.
    pub fn what_is_left_of_claims(&self) -> Option<String> {
        let leader = self.leader().and_then(|life| self.machines.get(&life.0)?.running.as_ref())?;
        let engine = leader.coordinator.replica().engine();
        for (name, owner) in self.agents.iter().flat_map(|agent| agent.claim_owners()) {
            let is_home = owner.parse().is_ok_and(|owner| engine.needs_directory(name, owner));
            if self.oracle.shared.owners.contains(owner) && !is_home {
                return Some(format!(
                    "{name} has the directory {owner} of a claim, and no use for it"
                ));
            }
        }
        None
    }
}
