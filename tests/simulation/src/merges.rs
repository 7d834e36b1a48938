//! Simulates the driver that merges the layers of separate workspaces on the leader.
//!
//! Like the real driver, it only looks for pending merges after the coordinator's signal, and repeats
//! each outcome until it is stored. Merges can take long, fail, or be reported twice.

use std::collections::BTreeMap;
use std::pin::pin;

use tenon_engine::claims::{Conflicts, MergeId, MergeJob, MergeOutcome, MergedFiles};
use tenon_replica::Token;
use tenon_replica::command::Command;
use tenon_replica::coordinator::{Input, RequestResult};

use crate::files::{FilePath, Files, SnapshotStore, apply_changes};
use crate::machine::RunningProcesses;
use crate::oracle::Violation;
use crate::queue::{MS, Micros, SECOND};
use crate::settings::pick;
use crate::world::{Event, Life, Phase, World};

/// The reason of a merge that fails because of an injected fault.
pub const INJECTED_FAILURE: &str = "the bucket is unavailable";
/// The interval between attempts to store the outcome of a merge.
const RETRY_INTERVAL: Micros = 500 * MS;

/// The state of the driver of one node, which is lost in a crash.
#[derive(Default)]
pub struct MergeDriver {
    /// The outcomes of the merges that were pending when the driver last looked.
    started: BTreeMap<MergeId, MergeOutcome>,
    /// The merges whose outcomes are being stored, by the token of the request.
    requests: BTreeMap<Token, MergeId>,
}

/// An event of the driver of a node.
pub enum MergeEvent {
    /// Starts the new pending merges, and aborts those that are no longer pending.
    Poll,
    /// Stores the outcome of a merge, unless it was aborted.
    Complete(MergeId),
    /// Stores an outcome that can be outdated, like a delayed request of an earlier leader.
    Duplicate(MergeId, MergeOutcome),
}

impl World {
    fn processes_of(&mut self, life: Life) -> Option<&mut RunningProcesses> {
        let machine = self.machines.get_mut(&life.0).filter(|machine| machine.life == life.1)?;
        machine.running.as_mut()
    }

    /// Wakes the driver of a node if its coordinator has given the signal.
    pub fn check_merge_signal(&mut self, life: Life) {
        let Some(running) = self.processes_of(life) else { return };
        let signal = running.coordinator.merge_signal();
        if pin!(signal.notified()).enable() {
            let delay = self.random.below(self.settings.turn);
            self.queue.after(delay, Event::Merge(life, MergeEvent::Poll));
        }
    }

    /// Processes an event of the driver of a node.
    pub fn merge_event(&mut self, life: Life, event: MergeEvent) -> Result<(), Violation> {
        match event {
            MergeEvent::Poll => return self.start_merges(life),
            MergeEvent::Complete(id) => self.complete_merge(life, id),
            MergeEvent::Duplicate(id, outcome) => _ = self.send_outcome(life, id, outcome),
        }
        Ok(())
    }

    /// Repeats the outcome of a merge if this is the response to its request, and an error.
    pub fn merge_answered(&mut self, life: Life, token: Token, answer: &RequestResult) {
        let running = self.processes_of(life);
        let id = running.and_then(|running| running.merges.requests.remove(&token));
        if let Some(id) = id.filter(|_| answer.is_err()) {
            self.queue.after(RETRY_INTERVAL, Event::Merge(life, MergeEvent::Complete(id)));
        }
    }

    fn start_merges(&mut self, life: Life) -> Result<(), Violation> {
        let Some(running) = self.processes_of(life) else { return Ok(()) };
        let pending = running.coordinator.pending_merges();
        running.merges.started.retain(|id, _| pending.contains(id));
        let engine = running.coordinator.replica().engine();
        let new = pending.iter().filter(|id| !running.merges.started.contains_key(id));
        let jobs: Vec<MergeJob> = new.filter_map(|id| engine.merge_job(id)).collect();
        let in_chaos = self.phase == Phase::Chaos;
        for job in jobs {
            self.say(|| format!("node {} starts {job:?}", life.0));
            self.oracle.file_counts.merges += 1;
            let outcome = if in_chaos && self.random.one_in(30) {
                MergeOutcome::Failed(INJECTED_FAILURE.to_owned())
            } else {
                let unknown = || Violation::new("snapshots are kept", format!("{job:?}"));
                MergeOutcome::Merged(merge(&job, &mut self.snapshots).ok_or_else(unknown)?)
            };
            let limit =
                if in_chaos { pick(&mut self.random, &[MS, 100 * MS, 3 * SECOND]) } else { MS };
            let delay = self.random.below(limit);
            self.queue.after(delay, Event::Merge(life, MergeEvent::Complete(job.id.clone())));
            if in_chaos && self.random.one_in(4) {
                let duplicate = MergeEvent::Duplicate(job.id.clone(), outcome.clone());
                let delay = delay + self.random.below(2 * SECOND);
                self.queue.after(delay, Event::Merge(life, duplicate));
            }
            if let Some(running) = self.processes_of(life) {
                running.merges.started.insert(job.id, outcome);
            }
        }
        Ok(())
    }

    fn complete_merge(&mut self, life: Life, id: MergeId) {
        let running = self.processes_of(life);
        let outcome = running.and_then(|running| running.merges.started.get(&id).cloned());
        let Some(outcome) = outcome else { return };
        match (self.send_outcome(life, id.clone(), outcome), self.processes_of(life)) {
            (Some(token), Some(running)) => _ = running.merges.requests.insert(token, id),
            _ => self.queue.after(RETRY_INTERVAL, Event::Merge(life, MergeEvent::Complete(id))),
        }
    }

    /// Sends the outcome of a merge to a node. Returns the token of the request, or `None` if the node
    /// cannot create one.
    fn send_outcome(&mut self, life: Life, id: MergeId, outcome: MergeOutcome) -> Option<Token> {
        let deadline = self.clock(life.0).plus_millis(200 + self.random.below(3000) as i64);
        let running = self.processes_of(life)?;
        let request = Command::from(running.coordinator.complete_merge(id, outcome)?).into();
        running.next_number += 1;
        let token = running.next_number;
        self.tell_user(life, Input::Request { token, request, deadline });
        Some(token)
    }
}

/// Applies the layers of a job in their order, like `tenon_blobs::merge`. Returns `None` if a snapshot
/// is unknown.
fn merge(job: &MergeJob, store: &mut SnapshotStore) -> Option<MergedFiles> {
    let mut files = job.base.as_ref().map_or(Some(Files::new()), |base| store.restore(base))?;
    let mut versions: BTreeMap<FilePath, Vec<(usize, Option<u64>)>> = BTreeMap::new();
    for (layer, id) in job.layers.iter().enumerate() {
        for (path, content) in store.layer(id)? {
            let current = versions.entry(path.clone()).or_default();
            current.retain(|(earlier, _)| !job.follows(layer, *earlier));
            current.push((layer, *content));
        }
    }
    let mut conflicts: Option<Conflicts> = None;
    for (path, current) in versions {
        let (first, mut content) = current[0];
        if let Some(&(second, _)) = current.iter().find(|(_, other)| *other != content) {
            let writers = [first, second].map(|layer| job.writers[layer].clone());
            let new = Conflicts { path: path.to_string(), writers, count: 0 };
            conflicts.get_or_insert(new).count += 1;
            content = None;
        }
        apply_changes(&mut files, [(path, content)].into());
    }
    let snapshot = Some(store.save(&Files::new(), &files));
    Some(MergedFiles { snapshot, conflicts, ..MergedFiles::default() })
}
