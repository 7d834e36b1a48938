//! Applies committed commands to the replicated state.

use std::collections::BTreeMap;

use tenon_engine::claims::PARENT_CUSTOM_RUN;
use tenon_engine::event::Status;
use tenon_engine::origin::PARENT_RUN_LABEL;
use tenon_engine::work::Work;
use tenon_engine::{Claim, Event, Kind, Report, RunId, RunOutcome};
use tenon_journal::bugs;
use tenon_tekton::Object;

use super::command::{ApplyContext, Command};
use super::index::MAX_GAP_RECORDS;
use super::record::KeyRecord;
use super::{ApplyEffects, ChangedSubject, Configuration, Member, Replica, Reply, RetiredRun};
use super::{OutputSize, migration};
use crate::entry::RequestId;
use crate::error::{Error, Result};
use crate::run_metrics::FinishedRunResult;
use crate::{entry, masking};

impl Replica {
    /// Applies the commands of a log entry, and adds their effects to `effects`. After an error,
    /// this coordinator must stop.
    pub fn apply(
        &mut self,
        index: u64,
        term: u64,
        data: &[u8],
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        self.apply_with(index, term, data, |_| None, effects)
    }

    /// Applies a log entry, like [`Replica::apply`]. The `known` callback supplies commands that
    /// this coordinator proposed itself, which avoids decoding them again.
    pub(crate) fn apply_with(
        &mut self,
        index: u64,
        term: u64,
        data: &[u8],
        known: impl FnMut(RequestId) -> Option<Command>,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        if index <= self.meta.applied && !bugs::is_on(bugs::Bug::ApplyTwice) {
            return Ok(());
        }
        let commands = decode_commands(index, data, known)?;
        migration::refuse_runs(migration::find_outdated_submissions(&commands))?;
        self.apply_commands((index, term), data.len(), commands, effects)
    }

    /// Applies the commands of the log entry with this index, term and size.
    pub(super) fn apply_commands(
        &mut self,
        (index, term): (u64, u64),
        bytes: usize,
        mut commands: Vec<(RequestId, Command)>,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        if !commands.is_empty() {
            if bugs::is_on(bugs::Bug::ApplyTwice) && std::mem::take(&mut self.restarted) {
                commands.extend(commands.clone());
            }
            effects.entry_work = tenon_engine::CommandWork::default();
            for (id, command) in commands {
                let reply = self.apply_command(index, term, command, effects)?;
                effects.replies.push((id, reply));
            }
        }
        self.advance_applied_index(index, term, bytes);
        if !self.noted.is_empty() {
            self.meta.changed = index;
            let objects = &self.objects;
            self.changes
                .note(index, self.noted.drain(..), |key| matches!(objects.get(key), Ok(None)));
        }
        Ok(())
    }

    /// Applies a Raft membership change, and updates the cluster's member list to match.
    pub fn apply_membership(
        &mut self,
        index: u64,
        term: u64,
        configuration: Configuration,
        members: BTreeMap<u64, Member>,
    ) {
        if index <= self.meta.applied {
            return;
        }
        self.meta.members.extend(members);
        let known = |node: &u64| {
            let configuration = &configuration;
            [
                &configuration.voters,
                &configuration.learners,
                &configuration.voters_outgoing,
                &configuration.learners_next,
            ]
            .into_iter()
            .any(|ids| ids.contains(node))
        };
        self.meta.members.retain(|node, _| known(node));
        self.meta.full_disks.retain(|node| known(node));
        let names: Vec<&str> = self.meta.members.values().map(|it| it.name.as_str()).collect();
        tracing::info!("the coordinators of the cluster are {}", names.join(", "));
        let newest = self.meta.members.keys().next_back().map_or(0, |node| *node);
        self.meta.next_node = self.meta.next_node.max(newest + 1);
        self.meta.configuration = configuration;
        self.note_members();
        self.advance_applied_index(index, term, 64);
    }

    fn advance_applied_index(&mut self, index: u64, term: u64, bytes: usize) {
        self.meta.applied = index;
        self.meta.term = term;
        self.unpersisted += bytes as u64 + 32;
    }

    fn apply_command(
        &mut self,
        index: u64,
        term: u64,
        command: Command,
        effects: &mut ApplyEffects,
    ) -> Result<Reply> {
        self.meta.last_time = self.meta.last_time.max(command.time());
        let mut time = self.meta.last_time;
        if bugs::is_on(bugs::Bug::NondeterministicApply) {
            // This value differs between coordinators, so their results differ too.
            time = time.plus_millis(i64::try_from(self.persisted % 2).unwrap_or(0));
        }
        command.apply(ApplyContext { replica: self, index, term, time, effects })
    }

    /// Returns the reply to a command about a run. If the run does not exist or has ended, the
    /// reply says so.
    pub(super) fn reply_for_run(
        &self,
        run: RunId,
        index: u64,
        effects: &ApplyEffects,
    ) -> Result<Reply> {
        Ok(if self.engine.contains(run) || effects.changed.contains(&run) {
            Reply::Done { index }
        } else if self.index.get(run)?.is_some() {
            Reply::Over(run)
        } else {
            Reply::NoSuchRun(run)
        })
    }

    /// Checks the sequence number of an agent's report and schedules an acknowledgement. Returns
    /// true if the report is next in sequence and must be applied.
    ///
    /// Duplicates and reports from an earlier agent process are ignored. So are out-of-order
    /// reports, which the agent will resend.
    pub(super) fn accept_report_number(
        &mut self,
        agent: String,
        incarnation: String,
        number: u64,
        effects: &mut ApplyEffects,
    ) -> bool {
        let numbers = self.meta.agents.get_mut(&agent);
        let Some(numbers) = numbers.filter(|numbers| numbers.incarnation == incarnation) else {
            return false;
        };
        let next = number == numbers.last + 1;
        if next {
            numbers.last = number;
            numbers.seen = self.meta.last_time;
        }
        effects.reports.push((agent, incarnation, numbers.last));
        next
    }

    /// Simulates a bug in tests: the first snapshot of a storage claim is never replaced by a newer
    /// one.
    pub(super) fn keep_old_snapshots(&self, run: RunId, report: &mut Report) {
        let Report::Ended { workspaces, .. } = report else { return };
        for used in workspaces {
            let is_it = |name: &str| name.rsplit('/').next() == Some(used.claim.as_str());
            let claim = self.engine.claims(run).find(|(name, _)| is_it(name));
            let home = claim.filter(|(_, claim)| !claim.is_separate());
            let old = home.and_then(|(_, claim)| claim.snapshot());
            if let (Some(old), Some(saved)) = (old, &mut used.saved) {
                old.clone_into(&mut saved.snapshot);
            }
        }
    }

    pub(super) fn idempotency_record(&self, id: &[u8]) -> Result<Option<KeyRecord>> {
        let Some(bytes) = self.values.get(id)? else { return Ok(None) };
        let record: KeyRecord =
            serde_json::from_slice(&bytes).map_err(|error| Error::Record(error.to_string()))?;
        Ok(Some(record))
    }

    pub(super) fn apply_to_engine(
        &mut self,
        index: u64,
        command: tenon_engine::Command,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        // Runs that were removed from the engine after the previous command have changed too.
        let mut changed = self.engine.take_changed();
        let ending = self.find_ending_attempt(&command);
        // A tick has its own limit, because it must make progress with the delayed runs.
        let is_tick = matches!(command, tenon_engine::Command::Tick { .. });
        let events = match effects.entry_work.is_exhausted() && !is_tick {
            true => self.engine.apply_without_advancing(command),
            false => self.engine.apply(command),
        };
        effects.entry_work = effects.entry_work.plus(self.engine.last_command_work());
        effects.has_costly_tick |= is_tick && self.engine.last_command_work().is_costly();
        if let Some(ending) = ending {
            self.end_cache_grant(ending, &events)?;
        }
        // Step output does not change any object.
        let is_seen = events.is_empty() || events.iter().any(|event| event.output.is_none());
        self.record_events(events, effects)?;
        effects.moved.append(&mut self.engine.take_moved());
        self.collect_claim_changes(effects);
        let now = self.engine.take_changed();
        for run in now.iter().filter(|_| is_seen) {
            if let Some(recent) = self.index.recent().get_mut(run) {
                recent.record_mut().changed = index;
            }
            self.noted.push(ChangedSubject::Run(*run));
        }
        changed.extend(now);
        for run in &changed {
            self.dirty.insert(*run);
            if let Some(outcome) = self.engine.outcome(*run) {
                self.finish_run(*run, outcome, effects)?;
            }
        }
        effects.changed.extend(changed);
        Ok(())
    }

    /// Stores events in the event log, and updates the summaries of their runs.
    pub(super) fn record_events(
        &mut self,
        events: Vec<Event>,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        for mut event in events {
            masking::mask_event(&mut event);
            let (at, bytes) = self.recorder.event(&event)?;
            effects.events += 1;
            let ended = event.run_id.filter(|_| event.kind == tenon_engine::Kind::RunEnd);
            let origin = ended
                .and_then(|run| Some(self.index.recent().get(&run)?.record.origin().into_owned()));
            effects.fared.extend(FinishedRunResult::of(&event, origin.as_ref()));
            if event.run_id.is_none() {
                log_cluster_event(&event);
            }
            self.index_event(&event, at, bytes);
        }
        self.meta.next_seq = self.engine.next_seq();
        Ok(())
    }

    /// Adds an event to the record of its run. `at` and `bytes` are its index and size in the event log.
    pub(super) fn index_event(&self, event: &Event, at: u64, bytes: u64) {
        let mut runs = self.index.recent();
        let Some(recent) = event.run_id.and_then(|run| runs.get_mut(&run)) else { return };
        let record = recent.record_mut();
        record.summary.observe(event);
        record.last_seq = last_seq(event);
        let size = match &event.output {
            Some(output) => OutputSize::from_chunk(output.lines, &output.chunk),
            None => OutputSize { stored: bytes, streamed: 0 },
        };
        record.bytes += size.stored;
        record.output_bytes = record.output_bytes.saturating_add(size.streamed);
        recent.ranges.push(at);
        if event.output.is_none() {
            self.names.add_shortened(&recent.record, event);
            recent.milestones.push_with_gap(at, MAX_GAP_RECORDS);
        }
    }

    /// Removes a finished run from the engine, and stores its final objects.
    fn finish_run(
        &mut self,
        run: RunId,
        outcome: RunOutcome,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        let homes: BTreeMap<String, Claim> =
            self.engine.claims(run).map(|(name, claim)| (name.to_owned(), claim.clone())).collect();
        let agents = self.engine.pending_work_of(run).into_iter().find_map(|work| match work {
            Work::EndRun { agents, .. } => Some(agents),
            _ => None,
        });
        let mut keep_claims = outcome.status != Status::Succeeded && !homes.is_empty();
        let objects = self.engine.remove_with_objects(run);
        self.end_cache_grants_of_run(run)?;
        let at = self.recorder.finish(run, &outcome, &objects)?;
        let limits = || self.local_task_limits();
        self.recorder.remember(self.engine.cached_results(), limits, self.meta.last_time);
        if let Some(recent) = self.index.recent().get_mut(&run) {
            let record = recent.record_mut();
            record.set_objects(at, &objects);
            // The run may have received further labels from its Pipeline after the submission.
            if let Some(metadata) = objects.first().and_then(Object::metadata) {
                record.labels.clone_from(&metadata.labels);
                record.limit_labels();
            }
            record.homes = homes;
            if outcome.rejected {
                record.summary.exit_code = Some(4);
            }
            recent.over = true;
        }
        self.update_labels(run)?;
        let starter = objects.first().and_then(find_starter);
        let unwanted = self.index.get(run)?.filter(|record| record.unwanted.is_some());
        // A run that is pinned or whose files another run uses is kept. The leader removes it
        // later.
        if let Some(record) = unwanted
            && !self.owners_of_used_claims().contains(&run)
            && !self.meta.retention.pinned.contains_key(&run)
        {
            self.remove_run(&record, self.meta.last_time)?;
            keep_claims = false;
        }
        let agents = agents.unwrap_or_default();
        // Many large runs can end in one batch, and only `tenon run` uses their objects.
        let is_local = matches!(self.recorder, crate::recorder::Recorder::Directories(_));
        let objects = if is_local { objects } else { Vec::new() };
        effects.retired.push(RetiredRun { run, outcome, objects, starter, agents, keep_claims });
        Ok(())
    }
}

/// Decodes the commands of a log entry. Raft's own entries have none.
pub(super) fn decode_commands(
    index: u64,
    data: &[u8],
    known: impl FnMut(RequestId) -> Option<Command>,
) -> Result<Vec<(RequestId, Command)>> {
    if data.is_empty() {
        return Ok(Vec::new());
    }
    entry::decode_with_known(data, known).map_err(|reason| Error::Undecodable { index, reason })
}

/// Returns the value of [`RetiredRun::starter`] for the object of a run.
fn find_starter(run: &Object) -> Option<(RunId, String)> {
    let metadata = run.metadata()?;
    let parent = metadata.labels.get(PARENT_RUN_LABEL)?.parse().ok()?;
    Some((parent, metadata.annotations.get(PARENT_CUSTOM_RUN)?.clone()))
}

/// Writes an event about the cluster to the log of this process.
fn log_cluster_event(event: &Event) {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    match event.kind {
        Kind::LeaderChange => {
            tracing::info!(term = event.term, "{} is the new leader", text(&event.node));
        }
        Kind::AgentUp => tracing::info!("agent {} is up", text(&event.agent)),
        Kind::AgentDown => {
            tracing::warn!("agent {} is down: {}", text(&event.agent), text(&event.message));
        }
        _ => {}
    }
}

/// Returns the sequence number (`seq`) of the last line in an event.
pub(super) fn last_seq(event: &Event) -> u64 {
    event.seq + event.output.as_ref().map_or(0, |output| u64::from(output.lines.max(1)) - 1)
}
