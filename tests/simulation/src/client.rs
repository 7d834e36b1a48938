//! Simulated clients, which submit, cancel and read runs, and repeat each request until they get a
//! response.

use std::collections::VecDeque;

use tenon_engine::command::CancelMode;
use tenon_engine::{RunId, Submission};
use tenon_replica::command::{
    AgentChange, Cancel, ChangeAgent, ChangeObject, Command, Forget, IdempotencyKey, ObjectChange,
    Release, Submit,
};
use tenon_replica::coordinator::{Input, Request, RequestError, RequestResult};
use tenon_replica::replica::{ObjectKey, Reply};

use crate::agent::task_cache::use_cached;
use crate::executors::use_custom;
use crate::oracle::Violation;
use crate::pipelines::random_run;
use crate::queue::{MS, Micros, SECOND};
use crate::repositories::PendingRun;
use crate::settings::pick;
use crate::trace::hash_of;
use crate::world::{Event, Life, Phase, World, client_address};

/// Minimum timeout of a request, in milliseconds.
const SHORTEST_MS: i64 = 200;

/// A request that a simulated client sends to the cluster.
#[derive(Clone)]
pub enum ClientRequest {
    /// Submits a run.
    Submit {
        submission: Box<Submission>,
        key: String,
        body: u64,
        pending: bool,
    },
    /// Cancels a run.
    Cancel {
        run: RunId,
        mode: CancelMode,
        now: bool,
    },
    /// Starts a pending run.
    Release {
        run: RunId,
    },
    /// Stops or resumes the assignment of new work to an agent.
    Cordon {
        agent: usize,
        on: bool,
    },
    /// Removes a finished run.
    Forget {
        run: RunId,
    },
    /// Removes the oldest finished runs except for `keep` of them, and lets the receiving node
    /// delete data that is not needed any more.
    Tidy {
        keep: usize,
    },
    /// Creates or removes a claim that several runs can share.
    Claim {
        name: &'static str,
        is_needed: bool,
    },
    /// Removes runs that are older than an hour.
    RemoveOldRuns,
    /// Waits until the node has applied all committed changes.
    Read,
    /// Commits an entry with this number of bytes, which changes nothing.
    Probe {
        bytes: usize,
    },
    /// Adds a sink for events.
    Sink,
    /// Reports a push to a repository, or creates a schedule.
    Tell {
        number: u64,
    },
    /// Starts the run for a push or a schedule.
    Start(PendingRun),
    End(PendingRun),
    /// Stores an object with this number of bytes, or removes it.
    Store {
        bytes: usize,
    },
}

/// A simulated client, which repeats each request until it gets a response.
#[derive(Default)]
pub struct Client {
    /// The current request, the number of its latest attempt, and the time of this attempt. The
    /// number is 0 while the client waits before it tries again.
    current: Option<(ClientRequest, u64, Micros)>,
    /// The next requests.
    todo: VecDeque<ClientRequest>,
    tries: u64,
}

impl Client {
    /// Returns the time when an attempt was sent, if it is the current one and a read request.
    pub fn reads_since(&self, attempt: u64) -> Option<Micros> {
        match &self.current {
            Some((ClientRequest::Read, current, since)) if *current == attempt => Some(*since),
            _ => None,
        }
    }

    /// Returns the time when an attempt was sent, if it is the current one.
    pub fn waits_since(&self, attempt: u64) -> Option<Micros> {
        self.current.as_ref().filter(|(_, current, _)| *current == attempt).map(|it| it.2)
    }

    /// Returns whether the client has no current or further requests.
    pub fn is_idle(&self) -> bool {
        self.current.is_none() && self.todo.is_empty()
    }
}

impl World {
    fn next_ask(&mut self, client: usize) -> Option<ClientRequest> {
        if let Some(ask) = self.clients[client].todo.pop_front() {
            return Some(ask);
        }
        if self.phase == Phase::Healed || client == self.operator() {
            return None;
        }
        if let Some(ask) = self.ask_about_claims() {
            return Some(ask);
        }
        if let Some(ask) = self.ask_about_repositories() {
            return Some(ask);
        }
        if self.removes_old_runs() {
            return Some(ClientRequest::RemoveOldRuns);
        }
        let known: Vec<RunId> = self.oracle.acknowledged.iter().map(|(run, _)| *run).collect();
        let submitted = self.oracle.keys.len();
        Some(match self.random.below(10) {
            0..=5 if submitted < self.settings.runs => {
                // Sometimes reuse an idempotency key, with the same or another request.
                let again = submitted > 0 && self.random.one_in(5);
                let number = match again {
                    true => self.random.below(submitted as u64),
                    false => submitted as u64,
                };
                let key = format!("run-{number}");
                let body = if again { self.random.below(2) } else { 0 };
                // Within a schedule, the same key and request always describe the same run.
                let of_body = hash_of((self.seed, number, body));
                let mut random = tenon_journal::disk::sim::Random::new(of_body);
                let shares = crate::shared::has_shared_claims(self.seed);
                let (mut submission, pending) = random_run(&mut random, &key, body, shares);
                if self.settings.executors {
                    use_custom(&mut random, &mut submission);
                }
                submission.to_resolve = self.settings.references && random.one_in(2);
                use_cached(&mut random, &mut submission);
                self.oracle.keys.entry(key.clone()).or_default().bodies.insert(body);
                ClientRequest::Submit { submission: Box::new(submission), key, body, pending }
            }
            6 if !known.is_empty() => {
                let modes = [
                    CancelMode::Cancelled,
                    CancelMode::CancelledRunFinally,
                    CancelMode::StoppedRunFinally,
                ];
                let run = pick(&mut self.random, &known);
                let mode = pick(&mut self.random, &modes);
                ClientRequest::Cancel { run, mode, now: self.random.one_in(3) }
            }
            8 if self.phase == Phase::Chaos => {
                let agent = self.random.below(self.settings.agents as u64) as usize;
                ClientRequest::Cordon { agent, on: self.random.one_in(2) }
            }
            9 if self.settings.forgets && !known.is_empty() => {
                if self.random.one_in(3) {
                    return Some(ClientRequest::Forget { run: pick(&mut self.random, &known) });
                }
                // Each request performs the next step of the removal, on the node that receives it.
                let tidy = ClientRequest::Tidy { keep: self.random.below(4) as usize };
                self.clients[client].todo.extend([tidy.clone(), tidy.clone()]);
                tidy
            }
            7 => match self.random.below(20_000) as usize {
                bytes if bytes.is_multiple_of(2) => ClientRequest::Store { bytes },
                bytes => ClientRequest::Probe { bytes },
            },
            _ => ClientRequest::Read,
        })
    }

    /// Lets the operator send a request after all of its earlier ones.
    pub fn ask_for(&mut self, ask: ClientRequest) {
        let operator = self.operator();
        self.clients[operator].todo.push_back(ask);
        if self.clients[operator].current.is_none() {
            self.queue.after(MS, Event::ClientTurn(operator));
        }
    }

    /// Lets a client send a request before all others that are waiting.
    pub fn ask_next(&mut self, client: usize, ask: ClientRequest) {
        self.clients[client].todo.push_front(ask);
    }

    /// Sends the next request of a client, or repeats the current one.
    pub fn client_turn(&mut self, client: usize) {
        if self.clients[client].current.is_none() {
            match self.next_ask(client) {
                Some(ask) => self.clients[client].current = Some((ask, 0, 0)),
                None => {
                    // There is nothing to do until another client has changed the state.
                    return;
                }
            }
        }
        let now = self.now();
        let state = &mut self.clients[client];
        state.tries += 1;
        let attempt = state.tries;
        let Some((ask, current, since)) = &mut state.current else { return };
        (*current, *since) = (attempt, now);
        let request = ask.clone();
        let patience = SECOND / 2 + self.random.below(2 * SECOND);
        self.queue.after(patience, Event::ClientGivesUp(client, attempt));
        let machines: Vec<u64> = self.machines.keys().copied().collect();
        let node = pick(&mut self.random, &machines);
        let way = self.way(client_address(client), node);
        match (self.life(node), way) {
            (Some(life), Some(delay)) => {
                self.queue.after(delay, Event::Ask { life, client, attempt, request });
            }
            (None, Some(delay)) => {
                self.queue.after(delay, Event::Answered { client, attempt, answer: None });
            }
            _ => {}
        }
    }

    /// Processes a client's request that has arrived at a node.
    pub fn asked(&mut self, life: Life, client: usize, attempt: u64, ask: ClientRequest) {
        if !self.is_alive(life) {
            return;
        }
        let time = self.clock(life.0);
        let request: Request = match ask {
            ClientRequest::Submit { mut submission, key, body, .. } => {
                // A real node generates a new ID for each attempt of a request.
                let id = u128::from(self.random.draw()) << 16 | u128::from(attempt);
                submission.run_id = RunId(ulid_of(time.0, id));
                self.add_origin(&mut submission);
                self.oracle.restarts.add_run(&submission);
                if submission.to_resolve {
                    self.unresolved.insert(submission.run_id, submission.clone());
                }
                let key = Some(IdempotencyKey { key, request: format!("body {body}") });
                let sealed = crate::secrets::sealed_materials(submission.run_id);
                Command::from(Submit { time, submission, sealed, key, only: false }).into()
            }
            ClientRequest::Cancel { run, mode, now } => {
                let message = "a client wants it".to_owned();
                Command::from(Cancel {
                    time,
                    run,
                    mode,
                    canceller: Default::default(),
                    message,
                    now,
                    forget: false,
                })
                .into()
            }
            ClientRequest::Release { run } => Command::from(Release { time, run }).into(),
            ClientRequest::Cordon { agent, on } => {
                let change = if on { AgentChange::Cordon } else { AgentChange::Uncordon };
                let agent = format!("agent-{agent}");
                Command::from(ChangeAgent { time, agent, change }).into()
            }
            ClientRequest::Forget { run } => {
                self.oracle.unwanted.insert(run);
                Command::from(Forget { time, runs: vec![run], keep_from: 0 }).into()
            }
            ClientRequest::Tidy { keep } => match self.tidy(life, keep) {
                Some(request) => request,
                None => return,
            },
            ClientRequest::Claim { name, is_needed } => self.claim_request(life.0, name, is_needed),
            ClientRequest::RemoveOldRuns => self.remove_old_runs(life),
            ClientRequest::Read => Request::Read,
            ClientRequest::Probe { bytes } => {
                Command::Probe { time, payload: vec![7; bytes] }.into()
            }
            ClientRequest::Sink => crate::sinks::add(time),
            ClientRequest::Store { bytes } => self.store_request(life.0, attempt, bytes),
            ClientRequest::Tell { number } => self.told_request(time, attempt, number),
            ClientRequest::End(errand) => self.end_request(time, errand),
            ClientRequest::Start(errand) => self.start_request(time, attempt, errand),
        };
        let running = self.machines.get_mut(&life.0).and_then(|m| m.running.as_mut());
        let Some(running) = running else { return };
        running.next_number += 1;
        let token = running.next_number;
        running.waiting.insert(token, (client, attempt));
        let deadline = time.plus_millis(SHORTEST_MS + self.random.below(3000) as i64);
        self.tell_user(life, Input::Request { token, request, deadline });
    }

    /// Checks that a node has not reported a timeout before the request's deadline.
    pub fn check_deadline(
        &self,
        life: Life,
        client: usize,
        attempt: u64,
        answer: &RequestResult,
    ) -> Result<(), Violation> {
        let Some(since) = self.clients[client].waits_since(attempt) else { return Ok(()) };
        let waited = self.now() - since;
        // The monotonic clock of a node can be up to 5 % too fast.
        let is_early = waited / MS < SHORTEST_MS.unsigned_abs() * 9 / 10;
        // A deadline that was computed before a clock jump is no longer accurate.
        let has_jumped = self.machines[&life.0].jumped_at >= since;
        match answer {
            Err(RequestError::Deadline | RequestError::NoQuorum) if is_early && !has_jumped => {
                let what = format!("node {} gives up after {waited} µs", life.0);
                Err(Violation::new("requests have the time that they were given", what))
            }
            _ => Ok(()),
        }
    }

    /// Creates a request that stores or removes one of three objects, based on the version that
    /// this node knows.
    fn store_request(&mut self, node: u64, attempt: u64, bytes: usize) -> Request {
        let key = ObjectKey::new("Task", "default", &format!("task-{}", bytes / 2 % 3));
        let running = self.machines.get(&node).and_then(|m| m.running.as_ref());
        let objects = running.map(|running| running.coordinator.replica().objects());
        let known = objects.and_then(|objects| objects.get(&key).ok()?);
        let expected = known.map_or(0, |known| known.version);
        let (change, content) = match bytes / 2 % 4 {
            0 if expected > 0 => (ObjectChange::Remove, Vec::new()),
            _ => {
                let uid = format!("{node}-{attempt}-{bytes}");
                (ObjectChange::Put { uid, sealed: false }, vec![b'7'; bytes])
            }
        };
        let time = self.clock(node);
        Command::from(ChangeObject { time, key, expected, change, content }).into()
    }

    /// Processes the response to a client's request, or `None` if there was none in time.
    pub fn answered(
        &mut self,
        client: usize,
        attempt: u64,
        answer: Option<RequestResult>,
    ) -> Result<(), Violation> {
        let now = self.now();
        let pause = if client == self.operator() { 10 * MS } else { 200 * MS };
        let state = &mut self.clients[client];
        let Some((ask, current, _)) = &mut state.current else { return Ok(()) };
        if *current != attempt {
            return Ok(());
        }
        let Some(Ok(reply)) = answer else {
            *current = 0;
            let pause = MS + self.random.below(pause);
            self.queue.after(pause, Event::ClientTurn(client));
            return Ok(());
        };
        let ask = ask.clone();
        state.current = None;
        self.trace.hash(format!("{reply:?}"));
        if let ClientRequest::Submit { key, body, pending, .. } = ask {
            self.submitted(client, &key, body, pending, &reply, now)?;
        } else {
            self.trace.say(now, || format!("client {client} was told {reply:?}"));
            self.heard_of_errand(client, &ask, &reply)?;
        }
        let pause = self.random.below(2 * pause);
        self.queue.after(pause, Event::ClientTurn(client));
        Ok(())
    }

    fn submitted(
        &mut self,
        client: usize,
        key: &str,
        body: u64,
        pending: bool,
        reply: &Reply,
        now: Micros,
    ) -> Result<(), Violation> {
        self.trace.say(now, || format!("client {client} was told {reply:?} for {key} ({body})"));
        let known = self.oracle.keys.entry(key.to_owned()).or_default();
        let doubled = |run: RunId, other: RunId| {
            let what = format!("{key} has started run {other} and run {run}");
            Err(Violation::new("one run for a key", what))
        };
        match *reply {
            Reply::Submitted { run, .. } => {
                match known.acknowledged {
                    Some((other, _)) if other != run => return doubled(run, other),
                    Some((_, other)) if other != body => {
                        let what = format!("{key} was taken with two bodies");
                        return Err(Violation::new("one run for a key", what));
                    }
                    _ => known.acknowledged = Some((run, body)),
                }
                self.oracle.acknowledged.push((run, now));
                if pending {
                    self.clients[client].todo.push_back(ClientRequest::Release { run });
                }
                Ok(())
            }
            Reply::KeyConflict { run } => match known.acknowledged {
                Some((other, _)) if other != run => doubled(run, other),
                Some((_, other)) if other == body => {
                    let what = format!("{key} is refused for the body that it was taken with");
                    Err(Violation::new("one run for a key", what))
                }
                _ => Ok(()),
            },
            ref other => Err(Violation::new("answers fit", format!("{other:?} for a submission"))),
        }
    }
}

fn ulid_of(time: i64, random: u128) -> ulid::Ulid {
    ulid::Ulid::from_parts(u64::try_from(time).unwrap_or(0), random)
}
