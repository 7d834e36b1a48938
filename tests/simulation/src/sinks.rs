//! A simulated sink, which only some simulations have. It can fail, hang, and get messages from two
//! leaders at the same time. It must receive all events. If repeated events are ignored, their
//! order must be correct.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};
use tenon_engine::{RunId, Time};
use tenon_replica::command::{ChangeObject, Command, Deliver, ObjectChange, SINK};
use tenon_replica::coordinator::{Input, Request, RequestResult};
use tenon_replica::event_log::events_of;
use tenon_replica::replica::ObjectKey;
use tenon_sinks::{Delivery, Progress, RunLookup, Sink, SinkResponse, Step};

use crate::client::ClientRequest;
use crate::oracle::Violation;
use crate::queue::{MS, SECOND};
use crate::world::{Event, Life, Phase, World};

const UID: &str = "sink";
/// The number that identifies the sink in network connections.
const ADDRESS: u64 = 4000;

/// An event for the simulated sink, or for a node that sends data to it.
pub enum SinkEvent {
    /// Checks which nodes are leaders and must therefore send events to the sink.
    Look,
    /// Lets a node do the next step of sending events to the sink.
    Turn(Life),
    /// Delivers a message from a node to the sink: its number and its body.
    Arrives(Life, u64, String),
    /// Delivers the sink's response to a message with this number, or reports that there was none.
    Answered(Life, u64, SinkResponse),
}

/// The simulated sink, and the nodes that send events to it.
#[derive(Default)]
pub struct SimulatedSink {
    tellers: BTreeMap<Life, Teller>,
    /// The index of the first record whose events the sink must receive.
    first: Option<u64>,
    /// The `seq` of each event that the sink has received.
    heard: BTreeSet<u64>,
    /// The number of records about which the sink was told that they do not exist any more.
    lost: u64,
    /// The `seq` of each event that the sink must receive, from the records that were checked so
    /// far.
    wanted: Vec<u64>,
    looked: usize,
    /// The number of messages that the sink has accepted.
    pub messages: u64,
}

struct Teller {
    delivery: Delivery,
    version: u64,
    /// The number of the latest message. Responses to earlier messages are ignored.
    number: u64,
    waits: bool,
    /// The progress that is being saved in the cluster, with the token of the request.
    saving: Option<(u64, Progress)>,
}

/// A lookup without any data, because the simulated sink needs no information about runs.
struct Nothing;

impl RunLookup for Nothing {
    fn labels(&mut self, _: RunId) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn origin(&mut self, _: RunId) -> Option<tenon_engine::VerifiedOrigin> {
        None
    }

    fn object(&mut self, _: RunId, _: &str) -> Option<Value> {
        None
    }
}

/// Returns the request that adds the simulated sink to the cluster.
pub fn add(time: Time) -> Request {
    let sink = Sink { url: "http://sink/".to_owned(), ..Sink::default() };
    let content = json!(sink).to_string().into_bytes();
    let key = ObjectKey::new(SINK, "", "told");
    let change = ObjectChange::Put { uid: UID.to_owned(), sealed: false };
    Command::from(ChangeObject { time, key, expected: 0, change, content }).into()
}

impl World {
    /// Adds the sink to the cluster, and starts to send events to it.
    pub fn begin_sink(&mut self) {
        self.ask_for(ClientRequest::Sink);
        self.queue.after(SECOND, Event::Telling(SinkEvent::Look));
    }

    pub fn telling_event(&mut self, event: SinkEvent) -> Result<(), Violation> {
        match event {
            SinkEvent::Look => self.find_tellers(),
            SinkEvent::Turn(life) => return self.tell_sink(life),
            SinkEvent::Arrives(life, number, body) => return self.sink_hears(life, number, &body),
            SinkEvent::Answered(life, number, answer) => {
                let now = self.clock(life.0);
                let teller = self.told.tellers.get_mut(&life);
                if let Some(teller) = teller.filter(|it| it.waits && it.number == number) {
                    teller.waits = false;
                    teller.delivery.handle_response(now, &answer);
                }
            }
        }
        Ok(())
    }

    /// Lets all nodes that consider themselves leaders send events to the sink, even if there is a
    /// newer leader.
    fn find_tellers(&mut self) {
        self.queue.after(200 * MS, Event::Telling(SinkEvent::Look));
        for node in self.nodes() {
            let Some(life) = self.life(node) else { continue };
            let Some(running) = self.machines.get(&node).and_then(|m| m.running.as_ref()) else {
                continue;
            };
            let state = running.coordinator.replica().meta().sinks.get(UID).cloned();
            if running.leads.is_none() {
                self.told.tellers.remove(&life);
            } else if let Some(state) = state.filter(|_| !self.told.tellers.contains_key(&life)) {
                self.told.first.get_or_insert(state.progress.next);
                let sink = Sink { url: "http://sink/".to_owned(), ..Sink::default() };
                let delivery = Delivery::new(UID, sink, state.progress, "");
                let version = state.version;
                let teller = Teller { delivery, version, number: 0, waits: false, saving: None };
                self.told.tellers.insert(life, teller);
                self.queue.after(MS, Event::Telling(SinkEvent::Turn(life)));
            }
        }
    }

    fn tell_sink(&mut self, life: Life) -> Result<(), Violation> {
        if !self.is_alive(life) || !self.told.tellers.contains_key(&life) {
            self.told.tellers.remove(&life);
            return Ok(());
        }
        let pause = MS + self.random.below(50 * MS);
        self.queue.after(pause, Event::Telling(SinkEvent::Turn(life)));
        let now = self.clock(life.0);
        let machine = &self.machines[&life.0];
        let trouble = machine.disk_trouble;
        let (Some(running), Some(teller)) =
            (&machine.running, self.told.tellers.get_mut(&life).filter(|it| !it.waits))
        else {
            return Ok(());
        };
        match teller.delivery.step(now, running.events.visible()) {
            Some(Step::Read(from)) if from < running.events.first_index() => {
                teller.delivery.set_first_record(running.events.first_index(), now);
            }
            Some(Step::Read(from)) => match running.events.read(from, 4 << 10) {
                Ok(records) => {
                    let next = records.last().map_or(from, |(last, _)| last + 1);
                    teller.delivery.fill(next, events_of(&records), &mut Nothing);
                }
                Err(error) if trouble => teller.delivery.start_backoff(now, 0, error.to_string()),
                Err(error) => return Err(Violation::new("readable history", error.to_string())),
            },
            Some(Step::Send) => {
                teller.waits = true;
                teller.number += 1;
                let number = teller.number;
                let body = teller.delivery.request(now).map(|it| it.body).unwrap_or_default();
                if let Some(delay) = self.way(life.0, ADDRESS) {
                    let arrives = SinkEvent::Arrives(life, number, body);
                    self.queue.after(delay, Event::Telling(arrives));
                }
                let none =
                    SinkEvent::Answered(life, number, SinkResponse::None("no answer".to_owned()));
                self.queue.after(3 * SECOND, Event::Telling(none));
            }
            _ => {}
        }
        self.save_progress(life, now);
        Ok(())
    }

    fn save_progress(&mut self, life: Life, now: Time) {
        let Some(teller) = self.told.tellers.get_mut(&life) else { return };
        let Some(progress) = teller.delivery.progress_to_save(now) else { return };
        let (sink, version) = (UID.to_owned(), teller.version);
        let running = self.machines.get_mut(&life.0).and_then(|m| m.running.as_mut());
        let Some(running) = running else { return };
        running.next_number += 1;
        let token = running.next_number;
        teller.saving = Some((token, progress.clone()));
        let deliver = Deliver { time: now, sink, version, progress };
        let request = Command::from(deliver).into();
        self.tell_user(life, Input::Request { token, request, deadline: now.plus_millis(2000) });
    }

    /// Processes the cluster's response to a request that has saved the progress of a node.
    pub fn progress_saved(&mut self, life: Life, token: u64, answer: &RequestResult) {
        let Some(teller) = self.told.tellers.get_mut(&life) else { return };
        if let Some((_, progress)) = teller.saving.take_if(|(saving, _)| *saving == token)
            && answer.is_ok()
        {
            teller.delivery.mark_saved(progress);
        }
    }

    fn sink_hears(&mut self, life: Life, number: u64, body: &str) -> Result<(), Violation> {
        let in_chaos = self.phase == Phase::Chaos;
        if in_chaos && self.random.one_in(6) {
            // The request hangs, so the sender cannot know whether the sink has accepted it.
            return if self.random.one_in(2) { self.sink_takes(body) } else { Ok(()) };
        }
        let status = if in_chaos && self.random.one_in(6) { 500 } else { 200 };
        if status == 200 {
            self.sink_takes(body)?;
        }
        if let Some(delay) = self.way(ADDRESS, life.0) {
            let answer = SinkResponse::Status { status, retry_after: None };
            self.queue.after(delay, Event::Telling(SinkEvent::Answered(life, number, answer)));
        }
        Ok(())
    }

    fn sink_takes(&mut self, body: &str) -> Result<(), Violation> {
        self.look_at_wanted();
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        self.trace.hash(body.to_string());
        self.told.messages += 1;
        self.told.lost += body["data"]["records"].as_u64().unwrap_or(0);
        for event in body["data"]["events"].as_array().into_iter().flatten() {
            let seq = event["seq"].as_u64().unwrap_or(0);
            let newest = self.told.heard.last().copied().unwrap_or(0);
            if self.told.heard.insert(seq) && seq < newest && self.told.lost == 0 {
                let what = format!("event {seq} comes for the first time after event {newest}");
                return Err(Violation::new("a sink hears in order", what));
            }
        }
        Ok(())
    }

    /// Adds the events of new records to those that the sink must receive.
    fn look_at_wanted(&mut self) {
        let Some(first) = self.told.first else { return };
        let archive = &self.oracle.archive;
        for (at, record) in archive.iter().enumerate().skip(self.told.looked) {
            let index = at as u64 + 1;
            let events = events_of(&[(index, Arc::from(record.as_slice()))]);
            self.told.wanted.extend(events.iter().filter(|_| index >= first).map(|(_, it)| it.seq));
        }
        self.told.looked = archive.len();
    }

    /// Describes the events that the sink has not received yet. Returns `None` if it has all of
    /// them.
    pub fn what_is_left_to_tell(&mut self) -> Option<String> {
        if !self.settings.sinks {
            return None;
        }
        self.look_at_wanted();
        let told = &self.told;
        let missing: Vec<&u64> =
            told.wanted.iter().filter(|seq| !told.heard.contains(seq)).collect();
        // Deleted events cannot be delivered, but the sink must have been notified of the gap.
        let is_told = told.first.is_some() && missing.len() as u64 <= told.lost;
        (!is_told).then(|| format!("the sink has not heard of {} events", missing.len()))
    }
}
