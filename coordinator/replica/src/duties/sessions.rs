//! Sessions with agents, and the state of each agent that the leader needs to place attempts.

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::command::CancelMode;
use tenon_engine::plan::{self, Taint, UnavailableReason};
use tenon_engine::{AttemptId, Engine, RunId};
use tenon_proto::agent::v1::{DiskSpace, Heartbeat, Hello};

use super::{Agents, LeaderDuties, SessionId};
use crate::coordinator::LeaseTerms;
use crate::replica::{Offer, not_ready_because};

/// The first version of the agent protocol in which agents can restore storage claims from
/// snapshots.
const MIN_RESTORE_PROTOCOL: u32 = 2;

/// The session of an agent, with a record of the messages that the leader has already sent.
pub(super) struct Session {
    pub(super) id: SessionId,
    pub(super) hello: Hello,
    /// Whether the leader has sent the welcome message that confirms this session. The agent
    /// receives no work until then.
    ///
    /// By that point, this agent process is registered in the replicated state, and the attempts of
    /// its earlier processes have been abandoned.
    pub(super) is_welcomed: bool,
    terms: LeaseTerms,
    /// The "not ready" reason that the leader last proposed for this agent, or `None` if it has
    /// proposed none in this session.
    proposed_state: Option<String>,
    /// The number of the latest heartbeat received before the session was confirmed. Its reply is
    /// deferred until confirmation.
    heartbeat: Option<u64>,
    /// The number of attempts that only wait for the store, according to the latest heartbeat.
    waiting_for_store: u32,
    /// The fullest disk of the agent, according to the latest heartbeat.
    disk: Option<DiskSpace>,
    pub(super) sent: BTreeMap<RunId, SentMessages>,
}

/// The messages about one run that the leader has already sent in a session. They are not sent
/// again.
#[derive(Default)]
pub(super) struct SentMessages {
    pub(super) prepared: bool,
    pub(super) started: BTreeSet<AttemptId>,
    pub(super) stopped: BTreeSet<AttemptId>,
    /// The cancel mode already sent to the agent for a run that executes on Kubernetes.
    pub(super) wished: Option<CancelMode>,
}

/// Returns the reason why an agent currently cannot take new attempts: its backend is not
/// available, or its disk is nearly full. Returns `None` if the agent is ready.
fn find_closed_reason(hello: &Hello) -> Option<UnavailableReason> {
    if !hello.not_ready_because.is_empty() {
        return Some(UnavailableReason::NotReady);
    }
    let (free, floor) = (hello.disk_free_bytes?, hello.disk_floor_bytes);
    (free < floor).then_some(UnavailableReason::Disk { free, floor })
}

/// Parses an agent's taint. If the format is unknown to this release, the whole string is used as
/// the key. The agent then only receives attempts that tolerate all taints.
fn parse_taint(taint: &str) -> Taint {
    taint.parse().unwrap_or_else(|_| Taint { key: taint.to_owned(), ..Taint::default() })
}

impl LeaderDuties {
    /// Returns true if this hello message is stale, because the agent already has a newer session.
    /// Stale messages come from an exited process or an old connection.
    pub(crate) fn is_late(&self, hello: &Hello) -> bool {
        let when = |hello: &Hello| (hello.incarnation.clone(), hello.said_at_ms);
        let there = self.sessions.get(&hello.name).map(|session| when(&session.hello));
        hello.said_at_ms > 0 && there.is_some_and(|there| when(hello) <= there)
    }

    /// Adds the session of an agent. If this replaces an older session of the same agent, returns
    /// the older one.
    pub(crate) fn attach(
        &mut self,
        id: SessionId,
        hello: Hello,
        terms: LeaseTerms,
        engine: &Engine,
        agents: &Agents,
    ) -> Option<SessionId> {
        let name = hello.name.clone();
        let session = Session {
            id,
            is_welcomed: false,
            terms,
            proposed_state: None,
            heartbeat: None,
            waiting_for_store: 0,
            disk: None,
            sent: BTreeMap::new(),
            hello,
        };
        let before = self.sessions.insert(name.clone(), session);
        if let Some(before) = &before {
            self.names.remove(&before.id);
        }
        self.names.insert(id, name.clone());
        self.update_agent(&name, engine, agents);
        before.map(|session| session.id)
    }

    /// Returns the hello message and lease terms of an agent whose session is not confirmed yet.
    /// Returns `None` if the session is unknown or already confirmed.
    pub(crate) fn unwelcomed_agent(&self, id: SessionId) -> Option<(&Hello, LeaseTerms)> {
        let session = self.by_id(id)?;
        (!session.is_welcomed).then_some((&session.hello, session.terms))
    }

    /// Marks an agent's session as confirmed. Returns the number of the heartbeat whose reply was
    /// deferred, if any.
    pub(crate) fn mark_welcomed(
        &mut self,
        id: SessionId,
        engine: &Engine,
        agents: &Agents,
    ) -> Option<u64> {
        let session = self.by_id_mut(id)?;
        session.is_welcomed = true;
        let (agent, heartbeat) = (session.hello.name.clone(), session.heartbeat.take());
        self.mark_runs_changed(&agent, engine);
        self.update_agent(&agent, engine, agents);
        heartbeat
    }

    /// Returns true if a heartbeat can be answered now. If the session is not confirmed yet, the
    /// heartbeat is remembered and answered later.
    pub(crate) fn accept_heartbeat(&mut self, id: SessionId, number: u64) -> bool {
        let Some(session) = self.by_id_mut(id) else { return false };
        if !session.is_welcomed {
            session.heartbeat = Some(number);
        }
        session.is_welcomed
    }

    /// Updates an agent's disk and backend status from a heartbeat. The scheduler uses the new
    /// status immediately.
    ///
    /// If the agent's readiness has changed and must be replicated, returns its updated hello
    /// message and its lease terms.
    pub(crate) fn update_agent_state(
        &mut self,
        id: SessionId,
        heartbeat: &Heartbeat,
        engine: &Engine,
        agents: &Agents,
    ) -> Option<(&Hello, LeaseTerms)> {
        let session = self.by_id_mut(id)?;
        let before = not_ready_because(&session.hello);
        session.disk = heartbeat.disk;
        session.hello.disk_free_bytes = heartbeat.disk_free_bytes;
        session.hello.not_ready_because.clone_from(&heartbeat.not_ready_because);
        let now = not_ready_because(&session.hello);
        let known = agents.get(&session.hello.name).map(|it| &it.offer.not_ready_because);
        let is_proposed = session.proposed_state.as_ref().or(known) == Some(&now);
        let is_news = session.is_welcomed && !is_proposed;
        if is_news {
            session.proposed_state = Some(now.clone());
        }
        let waited = std::mem::replace(&mut session.waiting_for_store, heartbeat.waiting_for_store);
        if before != now || waited != heartbeat.waiting_for_store {
            let name = session.hello.name.clone();
            self.update_agent(&name, engine, agents);
        }
        let session = self.by_id(id).filter(|_| is_news)?;
        Some((&session.hello, session.terms))
    }

    /// Returns true if the agent of this session sends heartbeats too often for the current number
    /// of agents.
    pub(crate) fn is_heartbeat_too_frequent(&self, id: SessionId, agents: usize) -> bool {
        let session = self.by_id(id);
        session.is_some_and(|session| {
            session.is_welcomed && session.terms.are_heartbeats_too_frequent(agents)
        })
    }

    fn by_id(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(self.names.get(&id)?)
    }

    fn by_id_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.sessions.get_mut(self.names.get(&id)?)
    }

    fn mark_runs_changed(&mut self, agent: &str, engine: &Engine) {
        let here = engine.placed().filter(|(_, at)| *at == agent);
        self.changed.extend(here.map(|(attempt, _)| attempt.run));
        self.plan_due = true;
    }

    /// Removes the session of an agent after it has ended.
    pub(crate) fn detach(&mut self, id: SessionId, engine: &Engine, agents: &Agents) {
        let Some(name) = self.names.remove(&id) else { return };
        self.sessions.remove(&name);
        self.update_agent(&name, engine, agents);
    }

    /// Returns the hello message with which the agent opened this session.
    pub(crate) fn agent(&self, id: SessionId) -> Option<&Hello> {
        self.by_id(id).map(|session| &session.hello)
    }

    /// Returns the session of an agent, or `None` if the agent is not connected.
    pub(crate) fn session(&self, agent: &str) -> Option<SessionId> {
        self.sessions.get(agent).map(|session| session.id)
    }

    /// Returns the space on the fullest disk of a connected agent, if the agent reports it.
    pub(crate) fn agent_disk(&self, agent: &str) -> Option<DiskSpace> {
        self.sessions.get(agent)?.disk
    }

    /// Returns the hello messages of all connected agents.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &Hello> {
        self.sessions.values().map(|session| &session.hello)
    }

    /// Updates the scheduler's view of an agent: its capacity and whether it accepts new attempts.
    pub(crate) fn update_agent(&mut self, name: &str, engine: &Engine, agents: &Agents) {
        self.plan_due = true;
        self.draining.remove(name);
        let record = agents.get(name);
        if record.is_some_and(|record| record.removed) {
            // A removed agent gets no attempts until it connects again, even if its old session is
            // still open.
            self.board.remove_agent(name);
            return;
        }
        let session = self.sessions.get(name).filter(|session| session.is_welcomed);
        let offer = match (session, record) {
            (Some(session), _) => Offer::of(&session.hello),
            (None, Some(record)) => record.offer.clone(),
            (None, None) => {
                self.board.remove_agent(name);
                return;
            }
        };
        let closed = match record {
            _ if session.is_none() => Some(UnavailableReason::Down),
            Some(record) if record.drain.is_some() => Some(UnavailableReason::Draining),
            _ if offer.is_leaving() => Some(UnavailableReason::Draining),
            Some(record) if record.cordoned => Some(UnavailableReason::Cordoned),
            _ => session.and_then(|session| find_closed_reason(&session.hello)),
        };
        let images = session.map(|session| session.hello.images.iter().cloned().collect());
        // The limit keeps unsaved files from piling up on an agent that cannot reach the store.
        let released_slots =
            session.map_or(0, |session| session.waiting_for_store.min(offer.slots));
        self.board.set_agent(plan::Agent {
            name: name.to_owned(),
            labels: offer.labels,
            taints: offer.taints.iter().map(|taint| parse_taint(taint)).collect(),
            slots: offer.slots.saturating_add(released_slots),
            cpu_millis: offer.cpu_millis,
            memory_bytes: offer.memory_bytes,
            used: engine.used().get(name).copied().unwrap_or_default(),
            images: images.unwrap_or_default(),
            allowed_images: offer.allowed_images,
            // Ignore additional permissions that this release does not know.
            grants: offer.grants.iter().filter_map(|grant| grant.parse().ok()).collect(),
            closed,
            can_compare: session.is_some_and(|session| session.hello.compares_inputs),
            on_request: false,
            cannot_restore: session.is_some_and(|it| it.hello.protocol < MIN_RESTORE_PROTOCOL),
            cannot_save_layers: session.is_some() && !offer.saves_layers,
            cannot_limit_hosts: session.is_some_and(|session| !session.hello.limits_hosts),
            cannot_restrict_steps: session.is_some_and(|session| !session.hello.restricts_steps),
        });
        if record.is_some_and(|record| record.drain.is_some()) {
            self.draining.insert(name.to_owned());
        }
    }
}
