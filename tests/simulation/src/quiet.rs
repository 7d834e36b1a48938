//! Waits until all work is done after the faults were repaired, and then checks the result.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

use serde_json::Value;
use tenon_engine::command::RunObject;
use tenon_engine::{AttemptId, RunId, Submission};
use tenon_history as history;
use tenon_replica::coordinator::Input;
use tenon_replica::event_log::{DocumentKind, Record};
use tenon_store::Store as _;

use crate::client::ClientRequest;
use crate::expected_files::FileCheck;
use crate::oracle::Violation;
use crate::order::RunOrder;
use crate::queue::{MS, Micros, SECOND};
use crate::trace::hash_of;
use crate::world::{Event, World};

/// The time within which all runs must end after all faults were repaired.
const LIMIT: Micros = 240 * SECOND;
/// The number of times that old data is removed at the end, if the simulation removes runs.
const TIDIED: u64 = 6;

impl World {
    /// Checks whether all work is done. In this case, ends the simulation.
    pub fn look(&mut self) -> Result<(), Violation> {
        self.cancel_what_is_lost();
        self.open_agents();
        self.finish_errands();
        match self.what_is_left().or_else(|| self.what_is_left_to_tell()) {
            None if self.settings.forgets && self.tidied < TIDIED => {
                self.tidied += 1;
                self.ask_for(ClientRequest::Tidy { keep: 1 });
                self.queue.after(500 * MS, Event::Look);
            }
            None => self.done = true,
            Some(left) if self.now() > self.healed_at + LIMIT => {
                return Err(Violation::new("everything ends", left));
            }
            Some(_) => self.queue.after(500 * MS, Event::Look),
        }
        Ok(())
    }

    /// Lets all agents get new work again.
    fn open_agents(&mut self) {
        let leader = self.leader().and_then(|life| self.machines.get(&life.0)?.running.as_ref());
        let Some(leader) = leader.filter(|_| self.clients[self.operator()].is_idle()) else {
            return;
        };
        let agents = &leader.coordinator.replica().meta().agents;
        let number = |name: &str| name.strip_prefix("agent-")?.parse().ok();
        let cordoned = agents.iter().filter(|(_, agent)| agent.cordoned);
        let cordoned: Vec<usize> = cordoned.filter_map(|(name, _)| number(name)).collect();
        for agent in cordoned {
            self.ask_for(ClientRequest::Cordon { agent, on: false });
        }
    }

    /// Returns the IDs of all members in the latest configuration of the cluster.
    pub fn members(&self) -> BTreeSet<u64> {
        let configuration = &self.oracle.configuration;
        let mut members: BTreeSet<u64> =
            configuration.voters.iter().chain(&configuration.learners).copied().collect();
        if members.is_empty() {
            members.insert(1);
        }
        members
    }

    fn what_is_left(&self) -> Option<String> {
        if let Some(client) = self.clients.iter().position(|client| !client.is_idle()) {
            return Some(format!("client {client} is not answered"));
        }
        let mut applied = BTreeMap::new();
        for node in self.members() {
            let Some(running) = self.machines.get(&node).and_then(|m| m.running.as_ref()) else {
                return Some(format!("node {node} is not there"));
            };
            let replica = running.coordinator.replica();
            if let Some(run) = replica.engine().runs().next() {
                let explained = replica.engine().explain(run);
                let work = replica.engine().pending_work_of(run);
                return Some(format!("on node {node}, run {run} goes on: {work:?} {explained:?}"));
            }
            applied.insert(node, replica.meta().applied);
        }
        // Nodes that have just restarted only show their saved state, until they have applied the
        // rest of their logs.
        let newest = self.oracle.newest_applied();
        if applied.values().any(|index| *index < newest) {
            return Some(format!(
                "nodes have not applied everything, which is {newest}: {applied:?}"
            ));
        }
        let indices: BTreeSet<&u64> = applied.values().collect();
        if indices.len() > 1 {
            return Some(format!("nodes have not applied the same: {applied:?}"));
        }
        if let Some(agent) = self.agents.iter().position(|agent| !agent.is_quiet()) {
            return Some(format!("agent {agent} has not said everything"));
        }
        let leader = self.leader().filter(|_| self.settings.repositories);
        if let Some(errand) = leader.and_then(|life| self.errand(life.0)) {
            return Some(format!("{} has not started", errand.run));
        }
        if let Some(left) = self.what_is_left_of_claims() {
            return Some(left);
        }
        let last = self.newest_seq();
        let behind = |index: &usize| !self.subscribers[*index].has_all(last);
        if let Some(subscriber) = (0..self.subscribers.len()).find(behind) {
            let seq = self.subscribers[subscriber].seq();
            return Some(format!("subscriber {subscriber} was shown {seq} of {last}"));
        }
        None
    }

    fn newest_seq(&self) -> u64 {
        let running = self.members().into_iter().filter_map(|node| {
            self.machines.get(&node).and_then(|machine| machine.running.as_ref())
        });
        running.map(|r| r.coordinator.replica().engine().next_seq() - 1).max().unwrap_or(0)
    }

    /// Checks the invariants that must be met at the end of a simulation.
    pub fn final_check(&mut self) -> Result<(), Violation> {
        if let Some(what) = self.clocks.removed.take() {
            return Err(Violation::new("no run is removed before its time", what));
        }
        let members = self.members();
        let mut stores: BTreeMap<u64, u64> = BTreeMap::new();
        for node in &members {
            let Some(life) = self.life(*node) else { continue };
            self.apply_step(life, vec![Input::Persist])?;
            let mut content = Vec::new();
            let everything = (Bound::Unbounded, Bound::Unbounded);
            let scanned = self.machines[node].store.scan(everything, false, &mut |key, value| {
                content.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            });
            scanned.map_err(|error| Violation::new("readable state", error.to_string()))?;
            stores.insert(*node, hash_of(content));
        }
        let different: BTreeSet<&u64> = stores.values().collect();
        if different.len() > 1 {
            let what = format!("the stores of nodes {:?} differ", stores.keys());
            return Err(Violation::new("one state", what));
        }
        self.check_outside()?;
        for node in &members {
            self.whole_history(*node)?;
            self.check_kept(*node)?;
            self.check_told(*node)?;
        }
        let archive = std::mem::take(&mut self.oracle.archive);
        self.check_history(&archive)
    }

    /// Checks that a node still has all runs that were not removed on request.
    fn check_kept(&self, node: u64) -> Result<(), Violation> {
        let Some(running) = self.machines.get(&node).and_then(|m| m.running.as_ref()) else {
            return Ok(());
        };
        let mut kept = BTreeMap::new();
        let visited = running.index.visit(None, &mut |record| {
            kept.insert(record.summary.id, record.submission);
            ControlFlow::Continue(())
        });
        visited.map_err(|error| Violation::new("readable state", error.to_string()))?;
        let first = running.events.first_index();
        if let Some((run, _)) = kept.iter().find(|(_, submission)| **submission < first) {
            let what = format!("node {node} begins with record {first}, and has run {run}");
            return Err(Violation::new("what is kept is whole", what));
        }
        let acknowledged = self.oracle.acknowledged.iter().map(|(run, _)| run);
        let mut wanted = acknowledged.filter(|run| !self.oracle.unwanted.contains(run));
        match wanted.find(|run| !kept.contains_key(run)) {
            Some(run) => Err(Violation::new(
                "an acknowledged submission is never lost",
                format!("node {node} does not have run {run}"),
            )),
            None => Ok(()),
        }
    }

    /// Checks that all event records of a node are equal to those that were shown before.
    fn whole_history(&mut self, node: u64) -> Result<(), Violation> {
        let Some(running) = self.machines.get(&node).and_then(|m| m.running.as_ref()) else {
            return Err(Violation::new("everything ends", format!("node {node} is not there")));
        };
        let journal = running.events.journal();
        let mut records = Vec::new();
        let first = journal.first_index();
        let mut next = first;
        let unreadable =
            |what: String| Violation::new("readable history", format!("node {node}: {what}"));
        while next <= running.events.visible() {
            let read = journal.read_range(next, 1 << 20);
            let read = read.map_err(|error| unreadable(error.to_string()))?;
            if read.is_empty() {
                return Err(unreadable(format!("record {next} is missing")));
            }
            for (index, record) in read {
                if index != next {
                    return Err(unreadable(format!("record {index} in place of {next}")));
                }
                records.push(record);
                next += 1;
            }
        }
        if next != self.oracle.records.len() as u64 + 1 {
            let shown = self.oracle.records.len();
            return Err(unreadable(format!(
                "{shown} records were shown, and it ends before {next}"
            )));
        }
        for (index, record) in (first..).zip(&records) {
            self.oracle.shown(node, index, record)?;
        }
        Ok(())
    }

    fn check_history(&mut self, records: &[Vec<u8>]) -> Result<(), Violation> {
        let mut runs: BTreeMap<RunId, RunOrder> = BTreeMap::new();
        let mut names: BTreeMap<String, Vec<RunId>> = BTreeMap::new();
        let mut lines: BTreeMap<String, u32> = BTreeMap::new();
        let mut up: BTreeMap<String, bool> = BTreeMap::new();
        let mut files = FileCheck::default();
        let mut last_seq = 0;
        let unreadable = |what: String| Violation::new("readable history", what);
        for record in records {
            match Record::parse(record).map_err(unreadable)? {
                Record::Document { kind: DocumentKind::Submission, run, content } => {
                    let (mut order, submission) = submitted(&content).map_err(unreadable)?;
                    let waits = submission.to_resolve;
                    order.may_time_out |= self.settings.majority_jumps();
                    if let Some(before) = runs.get_mut(&run)
                        && std::mem::take(&mut before.waits)
                        && !waits
                    {
                        // The references of the run are resolved from now on.
                        continue;
                    }
                    names.entry(order.name.clone()).or_default().push(run);
                    order.waits = waits;
                    files.add_run(run, &submission);
                    if runs.insert(run, order).is_some() {
                        let what = format!("run {run} is submitted twice");
                        return Err(Violation::new("one run for a key", what));
                    }
                }
                Record::Document { kind: DocumentKind::Objects, run, .. } => {
                    let Some(order) = runs.get_mut(&run) else {
                        return Err(unreadable(format!("objects of an unknown run {run}")));
                    };
                    order.archived()?;
                }
                Record::Event(_) => {
                    let (header, chunk) = history::decode(record).map_err(unreadable)?;
                    let event: Value = serde_json::from_slice(header)
                        .map_err(|error| unreadable(error.to_string()))?;
                    let mut count = 1;
                    if !chunk.is_empty() {
                        let chunk = tenon_journal::output::unpack(chunk)
                            .map_err(|error| unreadable(error.to_string()))?;
                        count = chunk.len() as u64;
                        for line in chunk.lines() {
                            *lines.entry(line.text.to_owned()).or_default() += 1;
                        }
                    }
                    let seq = event["seq"].as_u64().unwrap_or(0);
                    if seq != last_seq + 1 {
                        return Err(Violation::new(
                            "seq has no gap",
                            format!("{seq} after {last_seq}"),
                        ));
                    }
                    last_seq = seq + count - 1;
                    self.agent_event(&event, &mut up)?;
                    let Some(run) = event["runId"].as_str() else { continue };
                    let run: RunId = run.parse().map_err(|_| unreadable(run.to_owned()))?;
                    let Some(order) = runs.get_mut(&run) else {
                        return Err(unreadable(format!("an event of an unknown run {run}")));
                    };
                    order.event(&event, count)?;
                    files.add_event(run, &event);
                }
            }
        }
        self.check_agents(&up)?;
        self.check_runs(&runs, &names)?;
        files.check(&mut self.oracle, &self.snapshots)?;
        for (line, count) in &lines {
            if *count > 1 {
                let what = format!("line {line:?} is there {count} times");
                return Err(Violation::new("a report is applied once", what));
            }
        }
        // Reports about a lost placement are acknowledged, but discarded.
        let missing = |(line, attempt): &(&String, &AttemptId)| {
            let agent = line.split(' ').next().unwrap_or_default();
            let agent_was_lost = self.oracle.lost_agents.contains(agent);
            let order = runs.get(&attempt.run);
            let was_lost = order.is_some_and(|order| order.was_lost(attempt, agent_was_lost));
            !lines.contains_key(*line) && !was_lost
        };
        match self.oracle.lines.iter().find(missing) {
            Some((line, attempt)) => Err(Violation::new(
                "an acknowledged report is never lost",
                format!("line {line:?} of {attempt} is not in the history"),
            )),
            None => Ok(()),
        }
    }

    /// Checks an event about an agent. Its state must alternate between connected and disconnected,
    /// starting with connected.
    fn agent_event(
        &mut self,
        event: &Value,
        up: &mut BTreeMap<String, bool>,
    ) -> Result<(), Violation> {
        let is_up = match event["kind"].as_str() {
            Some("agent-up") => true,
            Some("agent-down") => false,
            _ => return Ok(()),
        };
        let agent = event["agent"].as_str().unwrap_or_default();
        self.oracle.lost += u64::from(event["reason"] == "infra/agent-lost");
        self.oracle.stopped += u64::from(event["reason"] == "infra/agent-stopped");
        if !is_up {
            self.oracle.lost_agents.insert(agent.to_owned());
        }
        match up.insert(agent.to_owned(), is_up) {
            Some(was_up) if was_up != is_up => Ok(()),
            None if is_up => Ok(()),
            _ => Err(Violation::new("agents come and go in turns", event.to_string())),
        }
    }

    /// Checks that the last event about each agent matches the agent's current state.
    fn check_agents(&self, up: &BTreeMap<String, bool>) -> Result<(), Violation> {
        for node in self.members() {
            let Some(running) = self.machines.get(&node).and_then(|m| m.running.as_ref()) else {
                continue;
            };
            let agents = &running.coordinator.replica().meta().agents;
            let known: BTreeMap<String, bool> =
                agents.iter().map(|(name, agent)| (name.clone(), !agent.down)).collect();
            if known != *up {
                let what = format!("node {node} knows {known:?}, and its history says {up:?}");
                return Err(Violation::new("agents come and go in turns", what));
            }
        }
        Ok(())
    }

    fn check_runs(
        &self,
        runs: &BTreeMap<RunId, RunOrder>,
        names: &BTreeMap<String, Vec<RunId>>,
    ) -> Result<(), Violation> {
        for (name, of_name) in names {
            if of_name.len() > 1 {
                let what = format!("{name} is there as {of_name:?}");
                return Err(Violation::new("one run for a key", what));
            }
        }
        for (run, order) in runs {
            order.is_over(*run)?;
        }
        for (key, known) in &self.oracle.keys {
            let Some((run, body)) = known.acknowledged else { continue };
            match runs.get(&run) {
                None => {
                    let what = format!("run {run} of {key} is not there");
                    return Err(Violation::new("an acknowledged submission is never lost", what));
                }
                Some(order) if order.name != *key || order.body != body => {
                    let what = format!("run {run} is not what {key} has submitted");
                    return Err(Violation::new("one run for a key", what));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

/// Parses a stored submission, and creates the state for checking the order of its events.
fn submitted(content: &[u8]) -> Result<(RunOrder, Submission), String> {
    let (length, rest) = content.split_first_chunk::<8>().ok_or("a submission cut short")?;
    let length = usize::try_from(u64::from_le_bytes(*length)).unwrap_or(usize::MAX);
    let json = rest.get(..length).ok_or("a submission cut short")?;
    let submission: Submission = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    let (metadata, finals) = match &submission.run {
        RunObject::PipelineRun(run) => {
            let finals = run.spec.pipeline_spec.iter().flat_map(|spec| &spec.finally);
            (&run.metadata, finals.map(|task| task.name.clone()).collect())
        }
        RunObject::TaskRun(run) => (&run.metadata, Vec::new()),
    };
    let body = metadata.labels.get("body").and_then(|body| body.parse().ok());
    let run = serde_json::to_string(&submission.run).map_err(|error| error.to_string())?;
    let mut order = RunOrder::new(metadata.name.clone(), body.unwrap_or(u64::MAX), finals);
    order.may_time_out = run.contains("\"timeout");
    Ok((order, submission))
}
