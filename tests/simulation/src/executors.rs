//! Simulated executors of custom tasks, which only some simulations have.
//!
//! The attempts that they start keep running if an executor crashes. Executors can respond late,
//! repeatedly or with outdated versions, and lose their sessions. However, they never start an
//! attempt after the deadline of the call.

use std::collections::BTreeMap;

use tenon_engine::command::RunObject;
use tenon_engine::{RunId, Submission};
use tenon_journal::disk::sim::Random;
use tenon_proto::executor::v1 as proto;
use tenon_proto::executor::v1::{Phase as Says, Verb};
use tenon_replica::SessionId;
use tenon_replica::coordinator::Input;
use tenon_tekton::duration::GoDuration;
use tenon_tekton::v1::TaskRef;

use crate::oracle::Violation;
use crate::queue::{MS, Micros, SECOND};
use crate::settings::pick;
use crate::world::{Event, Life, Phase, World};

const KIND: (&str, &str) = ("simulated.dev/v1", "Work");
/// The number of executors. All of them can run the same custom tasks.
const EXECUTORS: usize = 2;

/// An event for a simulated executor.
pub enum Executor {
    /// Lets an executor connect to a node if it has no session.
    Look(usize),
    /// Delivers an executor's request for a new session to a node.
    Dial(Life, usize, u64),
    /// Delivers a message from a node to an executor.
    Told(usize, u64, Box<proto::CoordinatorMessage>),
    /// Lets an executor process a call, which it has received at this time.
    Does(usize, u64, Box<proto::Call>, Micros),
}

/// The simulated executors, and the attempts that they run.
#[derive(Default)]
pub struct SimulatedExecutors {
    sessions: [Session; EXECUTORS],
    works: BTreeMap<String, Work>,
    /// The number of started attempts.
    pub begun: u64,
}

#[derive(Default)]
struct Session {
    /// The number of the current session. Messages for earlier sessions are ignored.
    number: u64,
    remote: Option<(Life, SessionId)>,
    welcome: bool,
}

/// An attempt of a custom task. It keeps running if its executor crashes.
struct Work {
    run: RunId,
    custom_run: String,
    number: u32,
    /// The time at which the attempt ends.
    until: Micros,
    end: Says,
    version: u64,
}

/// Replaces some tasks of a run with custom tasks.
pub fn use_custom(random: &mut Random, submission: &mut Submission) {
    let RunObject::PipelineRun(run) = &mut submission.run else { return };
    let Some(spec) = &mut run.spec.pipeline_spec else { return };
    for task in spec.tasks.iter_mut().chain(&mut spec.finally) {
        if random.one_in(2) {
            continue;
        }
        task.task_spec = None;
        task.workspaces.clear();
        if random.one_in(2) {
            // Short timeouts make the coordinator stop many tasks early.
            task.timeout = Some(GoDuration::from_secs(2 + random.below(4) as i64));
        }
        let (api_version, kind) = (KIND.0.to_owned(), KIND.1.to_owned());
        task.task_ref = Some(TaskRef { api_version, kind, ..TaskRef::default() });
    }
}

fn address(executor: usize) -> u64 {
    3000 + executor as u64
}

impl World {
    /// Lets all executors start to connect to a node.
    pub fn begin_executors(&mut self) {
        for executor in 0..EXECUTORS {
            self.queue.after(SECOND, Event::Executor(Executor::Look(executor)));
        }
    }

    pub fn executor_event(&mut self, event: Executor) -> Result<(), Violation> {
        match event {
            Executor::Look(executor) => self.executor_looks(executor),
            Executor::Dial(life, executor, number) => self.executor_dials(life, executor, number),
            Executor::Told(executor, number, message) => {
                self.executor_hears(executor, number, *message);
            }
            Executor::Does(executor, number, call, since) => {
                return self.executor_does(executor, number, &call, since);
            }
        }
        Ok(())
    }

    fn executor_looks(&mut self, executor: usize) {
        let again = 200 * MS + self.random.below(SECOND);
        self.queue.after(again, Event::Executor(Executor::Look(executor)));
        let crashes = self.phase == Phase::Chaos && self.random.one_in(8);
        let session = &self.outside.sessions[executor];
        let stands = session.remote.is_some_and(|(life, _)| self.is_alive(life));
        if stands && session.welcome && !crashes {
            return;
        }
        if let Some((life, id)) = session.remote {
            let late = self.random.below(2 * SECOND);
            self.queue.after(late, Event::ToUser(life, Box::new(Input::Detached(id))));
        }
        let number = session.number + 1;
        self.outside.sessions[executor] = Session { number, ..Session::default() };
        let nodes: Vec<u64> = self.machines.keys().copied().collect();
        let node = pick(&mut self.random, &nodes);
        if let (Some(life), Some(delay)) = (self.life(node), self.way(address(executor), node)) {
            self.queue.after(delay, Event::Executor(Executor::Dial(life, executor, number)));
        }
    }

    fn executor_dials(&mut self, life: Life, executor: usize, number: u64) {
        if !self.is_alive(life) || self.outside.sessions[executor].number != number {
            return;
        }
        let said_at_ms = self.now() / MS;
        let running = self.machines.get_mut(&life.0).and_then(|m| m.running.as_mut());
        let Some(running) = running else { return };
        running.next_number += 1;
        let session = running.next_number;
        running.executors.insert(session, (executor, number));
        self.outside.sessions[executor].remote = Some((life, session));
        let (api_version, kind) = (KIND.0.to_owned(), KIND.1.to_owned());
        let hello = proto::Hello {
            said_at_ms,
            name: format!("executor-{executor}"),
            kinds: vec![proto::Kind { api_version, kind }],
            ..proto::Hello::default()
        };
        let namespaces = Default::default();
        self.tell_user(life, Input::AttachExecutor { session, hello, namespaces });
    }

    /// Sends a message from a node to an executor.
    pub fn tell_executor(&mut self, life: Life, id: SessionId, message: proto::CoordinatorMessage) {
        let running = self.machines.get(&life.0).and_then(|m| m.running.as_ref());
        let Some(&(executor, number)) = running.and_then(|it| it.executors.get(&id)) else {
            return;
        };
        if let Some(delay) = self.way_in_order(life.0, address(executor)) {
            let told = Executor::Told(executor, number, Box::new(message));
            self.queue.after(delay, Event::Executor(told));
        }
    }

    /// Closes a session. Does nothing if it does not belong to an executor.
    pub fn close_executor(&mut self, life: Life, id: SessionId) {
        let running = self.machines.get_mut(&life.0).and_then(|m| m.running.as_mut());
        let Some((executor, number)) = running.and_then(|it| it.executors.remove(&id)) else {
            return;
        };
        let session = &mut self.outside.sessions[executor];
        if session.number == number {
            *session = Session { number, ..Session::default() };
        }
    }

    fn executor_hears(&mut self, executor: usize, number: u64, message: proto::CoordinatorMessage) {
        let session = &mut self.outside.sessions[executor];
        if session.number != number {
            return;
        }
        match message.message {
            Some(proto::coordinator_message::Message::Welcome(_)) => session.welcome = true,
            Some(proto::coordinator_message::Message::Call(call)) => {
                let is_slow = self.phase == Phase::Chaos && self.random.one_in(10);
                let takes = self.random.below(if is_slow { 20 * SECOND } else { 20 * MS });
                let does = Executor::Does(executor, number, Box::new(call), self.now());
                self.queue.after(takes, Event::Executor(does));
            }
            None => {}
        }
    }

    fn executor_does(
        &mut self,
        executor: usize,
        number: u64,
        call: &proto::Call,
        since: Micros,
    ) -> Result<(), Violation> {
        let Some(attempt) = &call.attempt else { return Ok(()) };
        let is_late = self.now() - since > call.answer_within_ms * MS;
        let now = self.now();
        let is_there = self.outside.works.contains_key(&attempt.key);
        let mut answer = match call.verb() {
            Verb::Start if !is_there && is_late => return Ok(()),
            Verb::Start if !is_there && self.random.one_in(6) => says(Says::NotReady, 0),
            Verb::Start => {
                if !is_there {
                    self.begins(attempt)?;
                }
                self.how_is(&attempt.key)
            }
            Verb::Check => self.how_is(&attempt.key),
            Verb::Kill => match self.outside.works.get_mut(&attempt.key) {
                Some(work) if work.until > now => {
                    // Stopping a task takes some time.
                    work.until = work.until.min(now + self.random.below(2 * SECOND));
                    work.end = Says::Gone;
                    says(Says::Running, work.version)
                }
                _ => says(Says::Gone, 0),
            },
            Verb::Finalize => {
                if let Some(work) = self.outside.works.get(&attempt.key)
                    && work.until > now
                {
                    let what = format!("{} is taken for over, and acts", attempt.key);
                    return Err(Violation::new("an attempt of a custom task ends first", what));
                }
                self.outside.works.remove(&attempt.key);
                says(Says::Gone, 0)
            }
            Verb::Unspecified => return Ok(()),
        };
        answer.call = call.id;
        answer.check_after_ms = 100 + self.random.below(400);
        let in_chaos = self.phase == Phase::Chaos;
        if in_chaos && self.random.one_in(10) {
            answer.system_failure = true;
        }
        if in_chaos && self.random.one_in(10) {
            answer.version = answer.version.saturating_sub(self.random.below(3));
        }
        let session = &self.outside.sessions[executor];
        let Some((life, session)) = session.remote.filter(|_| session.number == number) else {
            return Ok(());
        };
        let times = if in_chaos && self.random.one_in(5) { 2 } else { 1 };
        for _ in 0..times {
            if let Some(delay) = self.way(address(executor), life.0) {
                let answer = Box::new(answer.clone());
                self.queue.after(
                    delay,
                    Event::ToUser(life, Box::new(Input::Answered { session, answer })),
                );
            }
        }
        Ok(())
    }

    /// Starts an attempt. Returns an error if another attempt of the same task is still running.
    fn begins(&mut self, attempt: &proto::Attempt) -> Result<(), Violation> {
        let now = self.now();
        let run: RunId = attempt.run_id.parse().unwrap_or_default();
        let mut others = self.outside.works.values();
        let other = others
            .find(|it| it.run == run && it.custom_run == attempt.custom_run && it.until > now);
        if let Some(other) = other {
            let what = format!("{} begins while attempt {} acts", attempt.key, other.number);
            return Err(Violation::new("one attempt of a custom task acts", what));
        }
        let end = match self.random.below(6) {
            0 => Says::FailedForGood,
            1 => Says::Failed,
            _ => Says::Succeeded,
        };
        let work = Work {
            run,
            custom_run: attempt.custom_run.clone(),
            number: attempt.number,
            until: now + self.random.below(4 * SECOND),
            end,
            version: 1,
        };
        self.outside.begun += 1;
        self.outside.works.insert(attempt.key.clone(), work);
        Ok(())
    }

    fn how_is(&mut self, key: &str) -> proto::Answer {
        let now = self.now();
        match self.outside.works.get(key) {
            None => says(Says::Failed, 0),
            Some(work) if work.until > now => says(Says::Running, work.version),
            Some(work) => {
                let results = [("r".to_owned(), "done".to_owned())].into();
                proto::Answer { results, ..says(work.end, work.version + 1) }
            }
        }
    }

    /// Checks that no attempt of a custom task is left after all runs have ended.
    pub fn check_outside(&self) -> Result<(), Violation> {
        match self.outside.works.keys().next() {
            None => Ok(()),
            Some(key) => {
                let what = format!("{key} is left, and nobody asks for it any more");
                Err(Violation::new("nothing of a custom task outlives its run", what))
            }
        }
    }
}

fn says(phase: Says, version: u64) -> proto::Answer {
    proto::Answer { phase: phase.into(), version, ..proto::Answer::default() }
}
