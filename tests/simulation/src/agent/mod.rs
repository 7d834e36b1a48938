//! Simulated agents, which run attempts and repeat each report until it is acknowledged.
//!
//! They store the same data as a real agent, but their attempts only perform random actions. The
//! unacknowledged reports, and the lists of started and ended attempts, are on the disk. Containers
//! keep running if the agent's process ends, and are frozen at the end of the lease even then.

mod attempts;
mod claims;
mod disk;
mod farewell;
mod lease;
mod session;
pub mod task_cache;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenon_engine::AttemptId;
use tenon_journal::disk::sim::Random;
use tenon_proto::agent::v1 as proto;
use tenon_proto::agent::v1::report::What;
use tenon_replica::SessionId;

pub use self::claims::Mount;
pub use self::disk::SmallDisk;
use crate::oracle::Violation;
use crate::queue::{MS, Micros, SECOND};
use crate::settings::clock_rate;
use crate::trace::hash_of;
use crate::world::{Event, Life, World};

/// A simulated agent.
pub struct Agent {
    name: String,
    slots: u32,
    /// The speed of the agent's clock, in thousandths of the correct speed.
    rate: u64,
    /// Whether the agent kills its attempts at the end of the lease, instead of freezing them.
    kills: bool,
    /// Whether the agent has protocol 2, and therefore treats copies like homes.
    is_old: bool,
    /// `None` if the disk has no limit.
    disk: Option<SmallDisk>,
    /// The number of times that the agent's process was started.
    pub life: u64,
    pub is_on: bool,
    /// Whether the agent's machine was removed permanently.
    pub is_gone: bool,

    // State that the agent stores on its disk.
    /// The number of the spool, which stores reports until they are acknowledged. A new disk has a
    /// new spool.
    spool: u64,
    /// The reports that were not acknowledged yet.
    reports: VecDeque<SpooledReport>,
    last_number: u64,
    /// The highest number of a report that was sent in any session.
    told: u64,
    ended: BTreeSet<AttemptId>,
    runs: BTreeSet<String>,
    ending_runs: Vec<String>,
    /// The directories of claims, by the owner and the name of the claim.
    claims: BTreeMap<(String, String), claims::Directory>,

    // State that exists on the machine, and survives a restart of the agent.
    live: BTreeMap<AttemptId, Live>,
    /// Attempts whose containers are gone, but whose end was not reported yet.
    gone: Vec<AttemptId>,
    /// The time until which containers may run without being frozen or killed.
    guarded_until: Micros,

    // State in the memory of the agent's process.
    /// The number of the current session, or of the one that the agent is trying to establish.
    session: Option<u64>,
    /// The node at the other end of the session, and the ID that the node has given to the session.
    remote: Option<(Life, SessionId)>,
    /// The heartbeat interval, or `None` until the node has accepted the session.
    welcome: Option<Micros>,
    last_session: u64,
    /// The times at which the heartbeats of this session were sent.
    beats: Vec<Micros>,
    lease: Micros,
    /// The time until which the agent has a lease, and may therefore run attempts.
    leased_until: Micros,
    /// The attempts to start as soon as the agent has a lease.
    to_start: Vec<proto::TaskInvocation>,
    /// The number of unacknowledged reports that were already sent in this session.
    sent: usize,
    /// Whether the agent was told to stop.
    stopping: bool,
    parted: Option<u64>,
}

/// A report in the spool, with the output lines that it contains.
struct SpooledReport {
    report: proto::Report,
    lines: Vec<String>,
}

struct Live {
    /// The next actions of the attempt, each with the delay before it.
    plan: VecDeque<(Micros, Act)>,
    /// The number of the current plan. Events of earlier plans are ignored.
    number: u64,
    /// The steps that have not ended.
    left: VecDeque<String>,
    stopping: bool,
    frozen: bool,
    mounts: Vec<Mount>,
}

enum Act {
    Say(What),
    Lines(String, u32),
    StepEnds(proto::StepEnded),
    Ends(proto::ended::Outcome),
}

impl Agent {
    /// Creates an agent that is not running yet.
    pub fn new(index: usize, is_old: bool, disk: Option<SmallDisk>, random: &mut Random) -> Agent {
        Agent {
            name: format!("agent-{index}"),
            slots: 1 + random.below(4) as u32,
            rate: clock_rate(random),
            kills: random.one_in(4),
            is_old,
            // Old agents never delete the directories of active runs.
            disk: disk.filter(|_| !is_old),
            life: 0,
            is_on: false,
            is_gone: false,
            spool: 1,
            reports: VecDeque::new(),
            last_number: 0,
            told: 0,
            ended: BTreeSet::new(),
            runs: BTreeSet::new(),
            ending_runs: Vec::new(),
            claims: BTreeMap::new(),
            live: BTreeMap::new(),
            gone: Vec::new(),
            guarded_until: 0,
            session: None,
            remote: None,
            welcome: None,
            last_session: 0,
            beats: Vec::new(),
            lease: 0,
            leased_until: 0,
            to_start: Vec::new(),
            sent: 0,
            stopping: false,
            parted: None,
        }
    }

    /// Returns whether the agent has no attempts and no unacknowledged reports, or is gone
    /// permanently.
    pub fn is_quiet(&self) -> bool {
        self.is_gone || self.live.is_empty() && self.reports.is_empty()
    }

    /// Returns the owners of all claims on this agent, each with the name of the agent.
    pub fn claim_owners(&self) -> impl Iterator<Item = (&str, &String)> {
        let claims = self.claims.keys().filter(|_| !self.is_gone);
        claims.map(|(owner, _)| (self.name.as_str(), owner))
    }

    fn hello(&self, now: Micros) -> proto::Hello {
        proto::Hello {
            name: self.name.clone(),
            slots: if self.stopping { 0 } else { self.slots },
            backends: vec!["simulated".to_owned()],
            running: self.live.keys().map(to_wire).collect(),
            incarnation: format!("spool-{:06}", self.spool),
            runs: self.runs.iter().cloned().collect(),
            protocol: if self.is_old { 2 } else { 3 },
            said_at_ms: now / MS,
            disk_free_bytes: self.free_space(),
            disk_floor_bytes: self.disk.map_or(0, |disk| disk.floor),
            ..proto::Hello::default()
        }
    }

    /// Removes all reports up to `number`, because they were acknowledged. Returns their output
    /// lines, each with its attempt.
    fn acknowledge(&mut self, number: u64) -> Result<Vec<(String, AttemptId)>, Violation> {
        if number > self.told {
            let what = format!("{} was told that report {number} is stored", self.name);
            return Err(Violation::new("acknowledgements fit", what));
        }
        let mut stored = Vec::new();
        while self.reports.front().is_some_and(|kept| kept.report.number <= number) {
            let Some(SpooledReport { report, lines }) = self.reports.pop_front() else { break };
            let attempt = from_wire(report.attempt)?;
            stored.extend(lines.into_iter().map(|line| (line, attempt.clone())));
            self.sent = self.sent.saturating_sub(1);
        }
        Ok(stored)
    }

    fn end_runs(&mut self) {
        let live = &self.live;
        let (waiting, ready): (Vec<_>, Vec<_>) = self
            .ending_runs
            .drain(..)
            .partition(|run| live.keys().any(|attempt| attempt.run.to_string() == *run));
        self.ending_runs = waiting;
        for run in ready {
            self.runs.remove(&run);
            self.claims.retain(|(owner, _), _| *owner != run);
            self.ended.retain(|attempt| attempt.run.to_string() != run);
        }
    }

    /// Resets the state that is lost when the agent's process ends.
    fn stop(&mut self) {
        self.is_on = false;
        (self.stopping, self.parted) = (false, None);
        self.leased_until = 0;
        self.to_start.clear();
        self.ending_runs.clear();
    }

    /// Simulates a power failure: all containers are gone, and the latest reports may be lost if
    /// they were not sent yet.
    fn lose_power(&mut self, random: &mut Random) {
        self.gone.extend(std::mem::take(&mut self.live).into_keys());
        self.guarded_until = 0;
        if random.one_in(2) {
            return;
        }
        while let Some(kept) = self.reports.pop_back_if(|kept| kept.report.number > self.told) {
            self.last_number = kept.report.number - 1;
            let Ok(attempt) = from_wire(kept.report.attempt) else { continue };
            // The agent has forgotten that the attempt ended, but its directory still exists.
            if self.ended.remove(&attempt) {
                self.gone.push(attempt);
            }
        }
    }

    /// Simulates the loss of the disk with everything that was stored on it.
    fn lose_disk(&mut self) {
        self.spool += 1;
        self.reports.clear();
        (self.last_number, self.told, self.guarded_until) = (0, 0, 0);
        self.ended.clear();
        self.runs.clear();
        self.claims.clear();
        self.live.clear();
        self.gone.clear();
    }
}

fn to_wire(attempt: &AttemptId) -> proto::AttemptId {
    proto::AttemptId {
        run_id: attempt.run.to_string(),
        task_run: attempt.task_run.clone(),
        attempt: attempt.attempt,
        placement: attempt.placement,
    }
}

fn from_wire(attempt: Option<proto::AttemptId>) -> Result<AttemptId, Violation> {
    let known = attempt.and_then(|attempt| {
        Some(AttemptId {
            run: attempt.run_id.parse().ok()?,
            task_run: attempt.task_run,
            attempt: attempt.attempt,
            placement: attempt.placement,
        })
    });
    known.ok_or_else(|| Violation::new("messages fit", "an attempt without an identity"))
}

impl World {
    /// Starts the process of an agent.
    pub fn agent_starts(&mut self, agent: usize) {
        let state = &mut self.agents[agent];
        if state.is_on || state.is_gone {
            return;
        }
        state.life += 1;
        state.is_on = true;
        let life = state.life;
        self.queue.after(MS, Event::AgentTurn(agent, life));
        // The agent finds its containers again, and continues to read their output.
        let live: Vec<AttemptId> = self.agents[agent].live.keys().cloned().collect();
        live.iter().for_each(|attempt| self.plan_next(agent, attempt));
        self.report_gone(agent, "infra/agent-restarted");
    }

    /// Stops or kills an agent, cuts the power of its machine, or erases its disk.
    pub fn agent_crashes(&mut self, agent: usize) {
        let kind = self.random.below(4);
        // The choice depends on the time and not on the random generator, so that other schedules
        // do not change.
        if kind == 1 && hash_of((self.now(), agent)).is_multiple_of(2) {
            self.agent_is_told_to_stop(agent);
            return;
        }
        self.break_session(agent);
        let mut random = Random::new(self.random.draw());
        let state = &mut self.agents[agent];
        state.stop();
        state.session = None;
        let live: Vec<AttemptId> = state.live.keys().cloned().collect();
        match kind {
            0 | 1 => self.say(|| format!("agent {agent} is killed")),
            2 => {
                state.lose_power(&mut random);
                live.iter().for_each(|attempt| self.oracle.rests(agent, attempt));
                self.say(|| format!("agent {agent} loses power"));
            }
            _ => {
                state.lose_disk();
                live.iter().for_each(|attempt| self.oracle.rests(agent, attempt));
                self.say(|| format!("agent {agent} loses its disk"));
            }
        }
        let long = if self.random.one_in(4) { 10 * SECOND } else { 3 * SECOND };
        let delay = 10 * MS + self.random.below(long);
        self.queue.after(delay, Event::AgentStarts(agent));
    }

    /// Removes an agent's machine permanently. The first agent always stays.
    pub fn agent_goes(&mut self, agent: usize) {
        if agent == 0 || self.agents[agent].is_gone {
            return;
        }
        self.say(|| format!("agent {agent} is gone for good"));
        self.break_session(agent);
        let state = &mut self.agents[agent];
        state.stop();
        state.session = None;
        state.is_gone = true;
        let live: Vec<AttemptId> = std::mem::take(&mut state.live).into_keys().collect();
        live.iter().for_each(|attempt| self.oracle.rests(agent, attempt));
    }
}
