//! Simulates pushes and a schedule that start runs. Webhooks report pushes repeatedly, late and in
//! a different order, and clocks change. Nevertheless, each push and each planned time must start
//! exactly one run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use tenon_engine::{RunId, Time};
use tenon_forge::{Delivery, Event, Repository, Stage};
use tenon_journal::disk::sim::Random;
use tenon_replica::command::{ChangeObject, Command, IdempotencyKey, ObjectChange, Submit};
use tenon_replica::coordinator::Request;
use tenon_replica::replica::{ObjectKey, Reply};
use tenon_schedule::{Schedule, ScheduleAction};

use crate::client::ClientRequest;
use crate::oracle::Violation;
use crate::pipelines::random_run;
use crate::trace::hash_of;
use crate::world::{EPOCH_MS, World};

/// The number of webhook deliveries. There are two for each commit.
const DELIVERIES: u64 = 6;
const DELIVERY: &str = "Delivery";
const SCHEDULE: &str = "Schedule";

/// A run that must be started for a push or a schedule, and the record that is stored afterwards.
#[derive(Clone, Debug)]
pub struct PendingRun {
    /// The idempotency key of the run, which is also its name.
    pub run: String,
    key: ObjectKey,
    version: u64,
    after: Vec<u8>,
}

/// The pushes that the cluster has accepted, and the runs that were started.
#[derive(Default)]
pub struct SimulatedRepositories {
    /// The numbers of the deliveries whose sender got a successful response.
    taken: BTreeSet<u64>,
    /// The started run for each idempotency key.
    runs: BTreeMap<String, RunId>,
}

fn delivery_key(number: u64) -> ObjectKey {
    ObjectKey::new(DELIVERY, "repository/app", &format!("d{number}"))
}

fn schedule_key() -> ObjectKey {
    ObjectKey::new(SCHEDULE, "default", "every-minute")
}

fn written(record: serde_json::Result<Vec<u8>>) -> Vec<u8> {
    record.expect("records have string keys only")
}

impl World {
    /// Returns a random request that reports a push or starts a run for an earlier one, or `None`.
    pub fn ask_about_repositories(&mut self) -> Option<ClientRequest> {
        if !self.settings.repositories || !self.random.one_in(3) {
            return None;
        }
        if self.random.one_in(2) {
            return Some(ClientRequest::Tell { number: self.random.below(DELIVERIES + 1) });
        }
        let nodes = self.nodes();
        let node = *nodes.get(self.random.below(nodes.len().max(1) as u64) as usize)?;
        self.errand(node).map(ClientRequest::Start)
    }

    /// Starts the remaining runs for pushes and schedules after all faults were repaired.
    pub fn finish_errands(&mut self) {
        let operator = self.operator();
        if self.settings.repositories && self.clients[operator].is_idle() {
            let left = self.leader().and_then(|life| self.errand(life.0));
            left.into_iter().for_each(|errand| self.ask_for(ClientRequest::Start(errand)));
        }
    }

    /// Returns the next run that must be started, according to the data of this node.
    pub fn errand(&self, node: u64) -> Option<PendingRun> {
        let running = self.machines.get(&node)?.running.as_ref()?;
        let objects = running.coordinator.replica().objects();
        let repository = Repository { name: "app".to_owned(), ..Repository::default() };
        let mut found = None;
        let visited = objects.visit(DELIVERY, None, &mut |key, record| {
            let Ok(mut delivery) = serde_json::from_slice::<Delivery>(&record.content) else {
                return ControlFlow::Continue(());
            };
            if delivery.stage != Stage::Waiting {
                return ControlFlow::Continue(());
            }
            let run = delivery.idempotency_key(&repository, &delivery.events[0], "build");
            delivery.stage = Stage::Done;
            found = Some(PendingRun {
                run,
                key,
                version: record.version,
                after: written(serde_json::to_vec(&delivery)),
            });
            ControlFlow::Break(())
        });
        // If the disk has failed, the node stops at its next write.
        visited.ok()?;
        found.or_else(|| {
            let record = objects.get(&schedule_key()).ok()??;
            let mut schedule: Schedule = serde_json::from_slice(&record.content).ok()?;
            let Ok(ScheduleAction::Run(planned)) = schedule.due(self.clock(node).0) else {
                return None;
            };
            let run = schedule.key(planned);
            schedule.done_ms = planned;
            let (key, version) = (schedule_key(), record.version);
            Some(PendingRun { run, key, version, after: written(serde_json::to_vec(&schedule)) })
        })
    }

    /// Creates the request with which a node stores a push or a schedule.
    pub fn told_request(&self, time: Time, attempt: u64, number: u64) -> Request {
        let (key, content) = if number == DELIVERIES {
            let schedule = Schedule {
                name: "every-minute".to_owned(),
                cron: "* * * * *".to_owned(),
                catches_up: true,
                created_ms: EPOCH_MS - 90_000,
                ..Schedule::default()
            };
            (schedule_key(), written(serde_json::to_vec(&schedule)))
        } else {
            let event = Event {
                commit: format!("c{}", number / 2),
                target_branch: "main".to_owned(),
                ..Event::default()
            };
            let id = format!("d{number}");
            (
                delivery_key(number),
                written(serde_json::to_vec(&Delivery {
                    id,
                    events: vec![event],
                    ..Delivery::default()
                })),
            )
        };
        let change = ObjectChange::Put { uid: format!("told-{number}-{attempt}"), sealed: false };
        Command::from(ChangeObject { time, key, expected: 0, change, content }).into()
    }

    /// Creates the request that marks a push or planned time as done after its run has started.
    pub fn end_request(&self, time: Time, errand: PendingRun) -> Request {
        let PendingRun { key, version: expected, after: content, .. } = errand;
        let change = ObjectChange::Put { uid: String::new(), sealed: false };
        Command::from(ChangeObject { time, key, expected, change, content }).into()
    }

    /// Creates the request that starts a run. Repeated requests only differ in the run's ID.
    pub fn start_request(&mut self, time: Time, attempt: u64, errand: PendingRun) -> Request {
        let mut random = Random::new(hash_of((self.seed, &errand.run)));
        let mut submission = loop {
            let (submission, is_pending) = random_run(&mut random, &errand.run, 0, false);
            if !is_pending {
                break Box::new(submission);
            }
        };
        let random = u128::from(self.random.draw()) << 16 | u128::from(attempt);
        let millis = u64::try_from(time.0).unwrap_or(0);
        submission.run_id = RunId(ulid::Ulid::from_parts(millis, random));
        self.oracle.restarts.add_run(&submission);
        let key = Some(IdempotencyKey { key: errand.run, request: String::new() });
        Command::from(Submit { time, submission, sealed: Vec::new(), key, only: false }).into()
    }

    /// Processes the response to a request for a push or a schedule.
    pub fn heard_of_errand(
        &mut self,
        client: usize,
        ask: &ClientRequest,
        reply: &Reply,
    ) -> Result<(), Violation> {
        match (ask, reply) {
            (ClientRequest::Tell { number }, Reply::Done { .. } | Reply::ObjectChanged { .. }) => {
                self.oracle.told.taken.insert(*number);
            }
            (ClientRequest::Start(errand), Reply::Submitted { run, .. }) => {
                let known = *self.oracle.told.runs.entry(errand.run.clone()).or_insert(*run);
                if known != *run {
                    let what = format!("{} has started run {known} and run {run}", errand.run);
                    return Err(Violation::new("a push or a planned time starts one run", what));
                }
                self.ask_next(client, ClientRequest::End(errand.clone()));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that a run was started for each accepted push.
    pub fn check_told(&self, node: u64) -> Result<(), Violation> {
        let lost = |what: String| Err(Violation::new("what was taken is done", what));
        let Some(running) = self.machines.get(&node).and_then(|machine| machine.running.as_ref())
        else {
            return Ok(());
        };
        let objects = running.coordinator.replica().objects();
        for number in &self.oracle.told.taken {
            let is_schedule = *number == DELIVERIES;
            let key = if is_schedule { schedule_key() } else { delivery_key(*number) };
            let Ok(Some(record)) = objects.get(&key) else {
                return lost(format!("node {node} does not know {key:?}"));
            };
            let is_done = match is_schedule {
                true => serde_json::from_slice::<Schedule>(&record.content)
                    // A clock that is behind may not have reached the first scheduled time.
                    .is_ok_and(|it| it.done_ms >= EPOCH_MS - 60_000 || self.clocks.lasting_ms < 0),
                false => serde_json::from_slice::<Delivery>(&record.content)
                    .is_ok_and(|delivery| delivery.stage == Stage::Done),
            };
            if !is_done {
                return lost(format!("node {node} has {key:?} waiting"));
            }
        }
        Ok(())
    }
}
