//! Records what nodes, agents and clients have observed, and checks the invariants that follow from
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::ControlFlow;

use tenon_engine::{AttemptId, RunId};
use tenon_replica::coordinator::{CommittedEntry, Input, RequestResult};
use tenon_replica::replica::Configuration;
use tenon_replica::{Coordinator, Token};

use crate::agent::Mount;
use crate::agent::task_cache::IdenticalTasks;
use crate::expected_files::{FileCounts, Observation, Observations};
use crate::files::{Access, short_name};
use crate::queue::Micros;
use crate::shared::{Watch, identity};
use crate::trace::hash_of;
use crate::world::{Event, Life, World, client_address};

/// A violated invariant, which means that the simulation has found a bug.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The name of the violated invariant.
    pub invariant: &'static str,
    /// A description of what happened.
    pub what: String,
}

impl Violation {
    /// Creates a violation of the invariant with this name.
    pub fn new(invariant: &'static str, what: impl Into<String>) -> Violation {
        Violation { invariant, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.invariant, self.what)
    }
}

/// The requests that clients have sent with an idempotency key.
#[derive(Clone, Debug, Default)]
pub struct Key {
    /// The run that a node has acknowledged for this key, and the hash of the accepted request.
    pub acknowledged: Option<(RunId, u64)>,
    /// The hashes of all requests that were sent with this key.
    pub bodies: BTreeSet<u64>,
}

/// Records what nodes, agents and clients have observed, and checks that this is consistent.
#[derive(Default)]
pub struct Oracle {
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// The hash of each committed Raft entry, by its index.
    entries: BTreeMap<u64, u64>,
    /// The hashes of all event records that any node has shown, starting with the first record.
    pub records: Vec<u64>,
    /// The content of the records in `records`, including those that nodes have deleted since.
    pub archive: Vec<Vec<u8>>,
    /// The runs that a client has asked to remove.
    pub unwanted: BTreeSet<RunId>,
    /// The number of event records that nodes have deleted.
    pub dropped: u64,
    /// The hash of the basic state at each applied index. It is compared on every node, because it
    /// is quickly computed.
    states: BTreeMap<u64, u64>,
    whole_states: BTreeMap<u64, u64>,
    /// The active attempts, each with its agent and the number of its placement. Frozen attempts
    /// are not included.
    acting: BTreeMap<(RunId, String, u32), (usize, u32)>,
    /// The claims that each attempt uses, each with the result of [`identity`].
    claims: BTreeMap<(RunId, String, u32), Vec<(RunId, Mount)>>,
    /// The files that each placement has found in its claims.
    pub observations: Observations,
    pub file_counts: FileCounts,
    /// The state of the claims that several runs share.
    pub shared: Watch,
    pub restarts: crate::restarts::RestartWatch,
    /// The origins of runs.
    pub origins: crate::origins::OriginWatch,
    /// The cached directories of tasks.
    pub directories: crate::directory_caches::DirectoryWatch,
    /// The tasks whose results can be cached.
    pub equals: IdenticalTasks,
    /// The attempts that have written to a claim, with the name of the claim.
    pub wrote: BTreeSet<(AttemptId, String)>,
    /// The runs that were cancelled because their files were lost permanently.
    pub given_up: BTreeSet<RunId>,
    /// All placements that were started.
    begun: BTreeSet<AttemptId>,
    /// The runs whose submission was acknowledged, and the time at which the client received the
    /// response.
    pub acknowledged: Vec<(RunId, Micros)>,
    pub keys: BTreeMap<String, Key>,
    /// Pushes and planned times of schedules, with the runs that they have started.
    pub told: crate::repositories::SimulatedRepositories,
    /// The output lines that nodes have acknowledged as stored, with their placement.
    pub lines: BTreeMap<String, AttemptId>,
    /// The latest committed configuration of the cluster.
    pub configuration: Configuration,
    configured_at: u64,
    /// The IDs of all nodes that have ever been members.
    members: BTreeSet<u64>,
    /// The number of snapshots that were created. This and the following counters show whether a
    /// simulation has tested anything relevant.
    pub snapshots: u64,
    pub installed: u64,
    pub starts: u64,
    pub frozen: u64,
    pub thawed: u64,
    pub lost: u64,
    pub stopped: u64,
    pub moved: u64,
    pub restored: u64,
    pub returned: u64,
    pub undone: u64,
    pub evicted: u64,
    /// The names of agents that were unavailable at some time.
    pub lost_agents: BTreeSet<String>,
}

/// Returns the parts of an ID that identify the attempt regardless of its placement.
pub fn key_of(attempt: &AttemptId) -> (RunId, String, u32) {
    (attempt.run, attempt.task_run.clone(), attempt.attempt)
}

impl Oracle {
    /// Returns the highest index that any node has applied.
    pub fn newest_applied(&self) -> u64 {
        self.states.keys().next_back().copied().unwrap_or(0)
    }

    /// Records that an agent starts an attempt. Returns an error if the same placement was started
    /// before.
    pub fn begins(&mut self, agent: usize, attempt: &AttemptId) -> Result<(), Violation> {
        if !self.begun.insert(attempt.clone()) {
            let what = format!("agent {agent} begins {attempt}, which was begun before");
            return Err(Violation::new("a placement begins once", what));
        }
        self.starts += 1;
        self.acts(agent, attempt)
    }

    /// Records the claims that an attempt uses.
    pub fn uses(&mut self, attempt: &AttemptId, mounts: &[Mount]) {
        let claims = mounts.iter().map(|mount| (identity(attempt, &mount.used), mount.clone()));
        if !mounts.is_empty() {
            self.claims.insert(key_of(attempt), claims.collect());
        }
    }

    /// Returns the record of a placement's directory, or `None` if the agent could not provide it.
    pub fn observation_mut(
        &mut self,
        attempt: &AttemptId,
        claim: &str,
    ) -> Option<&mut Observation> {
        self.observations.get_mut(attempt)?.get_mut(short_name(claim))
    }

    /// Checks that no attempt on another agent uses the same homes at the same time, and that no
    /// reader has a copy while a task of its run writes to the home.
    fn shares(&self, agent: usize, attempt: &AttemptId) -> Result<(), Violation> {
        let misses_changes = |reader: &Mount, writer: &Mount| {
            let reads_copy = reader.is_copy() && reader.access == Access::Read;
            reads_copy && !writer.is_copy() && writer.access.writes()
        };
        for (claim, own) in self.claims.get(&key_of(attempt)).into_iter().flatten() {
            let name = &own.used.name;
            for (key, (other_agent, _)) in &self.acting {
                let mut others = self.claims.get(key).into_iter().flatten();
                let Some((other_claim, other)) = others.find(|(_, other)| other.used.name == *name)
                else {
                    continue;
                };
                let are_homes = !own.is_copy() && !other.is_copy();
                let invariant = if are_homes && claim == other_claim && agent != *other_agent {
                    "one agent acts on a claim"
                } else if key.0 == attempt.run
                    && (misses_changes(own, other) || misses_changes(other, own))
                {
                    "a reader beside a writer shares its directory"
                } else {
                    continue;
                };
                let (run, task_run, _) = key;
                let what = format!(
                    "{attempt} uses {name} on agent {agent}, and {run}/{task_run} on agent {other_agent}"
                );
                return Err(Violation::new(invariant, what));
            }
        }
        Ok(())
    }

    /// Records that an attempt is active, because it was started, or resumed after it was frozen.
    /// Returns an error if another placement of it is active.
    pub fn acts(&mut self, agent: usize, attempt: &AttemptId) -> Result<(), Violation> {
        self.shares(agent, attempt)?;
        self.acts_for_all(attempt)?;
        match self.acting.insert(key_of(attempt), (agent, attempt.placement)) {
            None => Ok(()),
            Some((other, placement)) => Err(Violation::new(
                "at most one placement acts",
                format!(
                    "{attempt} acts on agent {agent}, while placement {placement} acts on agent {other}"
                ),
            )),
        }
    }

    /// Returns the active attempts.
    pub fn acting(&self) -> impl Iterator<Item = &(RunId, String, u32)> {
        self.acting.keys()
    }

    /// Records that an attempt is not active any more, because it has ended or was frozen.
    pub fn rests(&mut self, agent: usize, attempt: &AttemptId) {
        let key = key_of(attempt);
        if self.acting.get(&key) == Some(&(agent, attempt.placement)) {
            self.acting.remove(&key);
        }
    }

    fn leads(&mut self, node: u64, term: u64) -> Result<(), Violation> {
        match self.leaders.insert(term, node) {
            Some(other) if other != node => Err(Violation::new(
                "one leader in a term",
                format!("nodes {other} and {node} both lead in term {term}"),
            )),
            _ => Ok(()),
        }
    }

    fn committed(&mut self, node: u64, entry: &CommittedEntry) -> Result<(), Violation> {
        let (index, hash) = match entry {
            CommittedEntry::Entry { index, term, data } => (*index, hash_of((term, &data[..]))),
            CommittedEntry::Membership { index, term, configuration, .. } => {
                if *index > self.configured_at {
                    (self.configured_at, self.configuration) = (*index, configuration.clone());
                }
                (*index, hash_of((term, format!("{configuration:?}"))))
            }
        };
        match self.entries.insert(index, hash) {
            Some(other) if other != hash => Err(Violation::new(
                "what is committed stays",
                format!("node {node} has another entry {index} than another node"),
            )),
            _ => Ok(()),
        }
    }

    /// Checks an event record that a node shows: all nodes must show the same records in the same
    /// order.
    pub fn shown(&mut self, node: u64, index: u64, record: &[u8]) -> Result<(), Violation> {
        let hash = hash_of(record);
        let at = index as usize - 1;
        match self.records.get(at) {
            Some(known) if *known == hash => Ok(()),
            Some(_) => Err(Violation::new(
                "one history",
                format!("node {node} shows another record {index} than was shown before"),
            )),
            None if at == self.records.len() => {
                self.records.push(hash);
                self.archive.push(record.to_vec());
                self.note_end(record)?;
                Ok(())
            }
            None => Err(Violation::new(
                "one history",
                format!(
                    "node {node} shows record {index} before anybody has shown record {}",
                    self.records.len() + 1
                ),
            )),
        }
    }
}

/// Returns the hash of the basic state that all nodes must have in common at the same applied
/// index.
fn short_state(coordinator: &Coordinator) -> u64 {
    let mut meta = coordinator.replica().meta().clone();
    // This field is only up to date at persist points.
    meta.next_record = 0;
    hash_of(format!("{meta:?}"))
}

/// Returns the hash of the complete state that all nodes must have in common at the same applied
/// index, including all current runs.
fn whole_state(coordinator: &Coordinator) -> u64 {
    let engine = coordinator.replica().engine();
    let runs: Vec<(RunId, Option<Vec<u8>>)> =
        engine.runs().map(|run| (run, engine.export(run))).collect();
    let known: Vec<String> = engine.cached_results().map(|it| format!("{it:?}")).collect();
    let claims: Vec<String> = engine.shared_claims().map(|claim| format!("{claim:?}")).collect();
    let mut objects = Vec::new();
    let visited = coordinator.replica().objects().visit("Task", None, &mut |key, record| {
        objects.push((key, record.uid, record.created.0, record.version, record.content));
        ControlFlow::Continue(())
    });
    visited.expect("a store in memory can always be read");
    let directories = format!("{:?}", coordinator.replica().directory_caches());
    let caches = (claims, known, directories);
    hash_of((short_state(coordinator), runs, engine.next_seq(), caches, objects))
}

impl World {
    /// Checks the output of a node's Raft thread.
    pub fn watch_raft(&mut self, life: Life, input: &Input) -> Result<(), Violation> {
        match input {
            Input::Leader { leader, term } => {
                let (leader, term) = (*leader, *term);
                self.trace.hash((life, leader, term));
                self.say(|| format!("node {} sees leader {leader:?} in term {term}", life.0));
                let running = self.machines.get_mut(&life.0).and_then(|m| m.running.as_mut());
                if let Some(running) = running {
                    running.leads = (leader == Some(life.0)).then_some(term);
                }
                match leader {
                    Some(leader) => self.oracle.leads(leader, term),
                    None => Ok(()),
                }
            }
            Input::Committed(entries) => {
                for entry in entries {
                    self.oracle.committed(life.0, entry)?;
                    if let CommittedEntry::Membership { .. } = entry {
                        self.note_removed();
                    }
                    if let CommittedEntry::Membership { index, configuration, .. } = entry {
                        self.say(|| format!("node {} at {index}: {configuration:?}", life.0));
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn note_removed(&mut self) {
        let Configuration { voters, learners, voters_outgoing, .. } = &self.oracle.configuration;
        let members: BTreeSet<u64> =
            voters.iter().chain(learners).chain(voters_outgoing).copied().collect();
        self.oracle.members.extend(&members);
        for machine in self.machines.values_mut() {
            let was = self.oracle.members.contains(&machine.id) || machine.founder;
            machine.removed |= was && !members.contains(&machine.id);
        }
    }

    /// Checks the state of a node after it has processed input.
    pub fn watch_state(&mut self, life: Life) -> Result<(), Violation> {
        let now = self.clock(life.0);
        let Some(machine) = self.machines.get_mut(&life.0) else { return Ok(()) };
        let trouble = machine.disk_trouble;
        let Some(running) = machine.running.as_mut() else { return Ok(()) };
        let coordinator = &running.coordinator;
        if let Some(wakeup) = coordinator.next_wakeup()
            && wakeup <= now
        {
            return Err(Violation::new(
                "no spinning",
                format!("node {} wants to be woken in the past", life.0),
            ));
        }
        let applied = coordinator.replica().meta().applied;
        let mut differs = false;
        if running.watched != Some(applied) {
            running.watched = Some(applied);
            let short = short_state(coordinator);
            differs = *self.oracle.states.entry(applied).or_insert(short) != short;
            // Hashing the state is expensive. All nodes do it at the same log indices, so that the
            // hashes can be compared.
            if applied.is_multiple_of(16) {
                let whole = whole_state(coordinator);
                differs |= *self.oracle.whole_states.entry(applied).or_insert(whole) != whole;
            }
        }
        if differs {
            return Err(Violation::new(
                "one state",
                format!("node {} differs from another one at index {applied}", life.0),
            ));
        }
        let visible = running.events.visible();
        // Deleted records were either compared earlier, or were never needed on this node.
        running.compared = running.compared.max(running.events.journal().first_index() - 1);
        while running.compared < visible {
            let records = match running.events.read(running.compared + 1, 64 << 10) {
                Ok(records) => records,
                Err(_) if trouble => return Ok(()),
                Err(error) => return Err(Violation::new("readable history", error.to_string())),
            };
            if records.is_empty() {
                return Err(Violation::new(
                    "readable history",
                    format!("node {} has no record {}", life.0, running.compared + 1),
                ));
            }
            for (index, record) in records {
                if index != running.compared + 1 {
                    return Err(Violation::new("readable history", "a gap in the records"));
                }
                self.oracle.shown(life.0, index, &record)?;
                running.compared = index;
            }
        }
        Ok(())
    }

    /// Checks a node's response, and sends it to the client.
    pub fn answer(
        &mut self,
        life: Life,
        token: Token,
        answer: RequestResult,
    ) -> Result<(), Violation> {
        let running = self.machines.get_mut(&life.0).and_then(|m| m.running.as_mut());
        let Some(running) = running else { return Ok(()) };
        let Some((client, attempt)) = running.waiting.remove(&token) else {
            self.progress_saved(life, token, &answer);
            self.merge_answered(life, token, &answer);
            return Ok(());
        };
        self.check_deadline(life, client, attempt, &answer)?;
        if answer.is_ok()
            && let Some(asked) = self.clients[client].reads_since(attempt)
            && let Some(running) = self.machines[&life.0].running.as_ref()
        {
            for (run, known) in self.oracle.acknowledged.iter().rev().take(20) {
                let unwanted = self.oracle.unwanted.contains(run);
                if *known < asked && !unwanted && !matches!(running.index.get(*run), Ok(Some(_))) {
                    return Err(Violation::new(
                        "reads see what was acknowledged",
                        format!("node {} answers a read without run {run}", life.0),
                    ));
                }
            }
        }
        if let Some(delay) = self.way(life.0, client_address(client)) {
            let answer = Some(answer);
            self.queue.after(delay, Event::Answered { client, attempt, answer });
        }
        Ok(())
    }
}
