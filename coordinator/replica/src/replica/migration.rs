//! Converts the state of releases before the previous one, whose rules the engine lacks.
//!
//! Finished runs need no rules. The others are active in the stored state, or are submitted in the
//! tail of the Raft log, which a killed coordinator must apply again. Applying their commands with
//! other rules would make replicas diverge, so only a coordinator without peers migrates them.
//!
//! It applies the tail for its effects on the state, such as tokens, claims and artifacts, and then
//! ends the old runs. The events of this pass go to a scratch log. The events that the old release
//! has stored remain the history, and the scratch log only adds what they lack.

mod history_merge;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use tenon_consensus::Position;
use tenon_engine::task_cache::CachedResult;
use tenon_engine::{PREVIOUS_GENERATION, RunId};
use tenon_journal::disk;

use super::apply::decode_commands;
use super::command::{Command, SubmitNumbered};
use super::record::keys;
use super::{ApplyEffects, Replica};
use crate::entry::RequestId;
use crate::error::{Error, Result};
use crate::event_log::EventLog;
use crate::recorder::Recorder;
use crate::wall_clock;
use history_merge::HistoryMerge;

/// The message with which the active runs of an old release end.
const ENDED_MESSAGE: &str = "the run was started by a release before the previous one, and cannot \
    continue after the upgrade; start it again with `tenon runs rerun`";
/// The store key under which early releases have stored all cached results as one list.
const CACHED_RESULTS_KEY: &[u8] = b"remembered";

/// The entries of the Raft log that follow the stored state.
pub type LogTail = [(Position, Bytes)];

fn is_outdated(generation: Option<u32>) -> bool {
    generation < Some(PREVIOUS_GENERATION)
}

/// Returns the runs that these commands submit with the rules of an old release.
pub(super) fn find_outdated_submissions(commands: &[(RequestId, Command)]) -> BTreeSet<RunId> {
    let submissions = commands.iter().filter_map(|(_, command)| match command {
        Command::Submit(submit) | Command::SubmitNumbered(SubmitNumbered { submit, .. }) => {
            Some(&submit.submission)
        }
        _ => None,
    });
    submissions.filter(|run| is_outdated(run.generation())).map(|run| run.run_id).collect()
}

/// Fails with an error that names these runs, if there are any.
pub(super) fn refuse_runs(runs: BTreeSet<RunId>) -> Result<()> {
    if runs.is_empty() {
        return Ok(());
    }
    let ids: Vec<String> = runs.into_iter().map(|run| run.to_string()).collect();
    Err(Error::OutdatedRuns(ids.join(", ")))
}

impl Replica {
    /// Fails if the state or the tail has runs that need [`Replica::migrate`].
    pub fn refuse_outdated_runs(&self, tail: &LogTail) -> Result<()> {
        refuse_runs(self.find_outdated_runs(tail)?)
    }

    fn find_outdated_runs(&self, tail: &LogTail) -> Result<BTreeSet<RunId>> {
        let engine = &self.engine;
        let mut runs: BTreeSet<RunId> =
            engine.runs().filter(|run| is_outdated(engine.generation_of(*run))).collect();
        for (position, data) in tail {
            // Applying an entry reports the errors of decoding it.
            let commands = decode_commands(position.index, data, |_| None).unwrap_or_default();
            runs.extend(find_outdated_submissions(&commands));
        }
        Ok(runs)
    }

    /// Applies a log entry of any release. The events can differ from those of that release.
    pub fn apply_from_any_release(&mut self, position: Position, data: &[u8]) -> Result<()> {
        let Position { index, term } = position;
        if index <= self.meta.applied {
            return Ok(());
        }
        let commands = decode_commands(index, data, |_| None)?;
        self.apply_commands((index, term), data.len(), commands, &mut ApplyEffects::default())
    }

    /// If the state or the tail has runs of an old release, applies the tail, ends these runs, and
    /// stores the state. The cluster must have no other coordinator. `scratch_dir` is deleted.
    ///
    /// After an error, the replica is unusable. The migration can be repeated after a crash.
    pub fn migrate(&mut self, tail: &LogTail, scratch_dir: &Path) -> Result<()> {
        let outdated = self.find_outdated_runs(tail)?;
        let Some(log) = self.recorder.log().filter(|_| !outdated.is_empty()) else { return Ok(()) };
        let first = log.keep_unapplied();
        let stored = log.reader();
        let merge = HistoryMerge::begin(self, first);

        remove_scratch_log(scratch_dir)?;
        let mut scratch = EventLog::open(disk::real(), scratch_dir, 1)?;
        scratch.reach(first)?;
        scratch.installed(first);
        let own = std::mem::replace(&mut self.recorder, Recorder::Log(scratch));
        for (position, data) in tail {
            self.apply_from_any_release(*position, data)?;
        }
        self.end_runs(&outdated)?;
        if let Recorder::Log(mut scratch) = std::mem::replace(&mut self.recorder, own) {
            // Commands that remove runs have hidden the records before them.
            scratch.hide_before(first);
            scratch.publish();
            merge.finish(self, &stored, &scratch.reader())?;
        }
        self.meta.forgotten_to = self.meta.forgotten_to.min(self.recorder.next());
        self.update_visible_events();
        self.publish()?;
        // The state has changed even if the tail was empty.
        self.persisted = 0;
        self.persist()?;
        self.reset_changes();
        self.load_runs()?;
        remove_scratch_log(scratch_dir)
    }

    fn end_runs(&mut self, runs: &BTreeSet<RunId>) -> Result<()> {
        let time = self.meta.last_time.max(wall_clock::now());
        for &run in runs {
            if self.engine.contains(run) {
                let message = ENDED_MESSAGE.to_owned();
                let abandon = tenon_engine::Command::Abandon { time, run, message };
                self.apply_to_engine(self.meta.applied, abandon, &mut ApplyEffects::default())?;
            }
        }
        self.meta.last_time = time;
        Ok(())
    }

    /// Gives the values that early releases have stored in common lists their own keys. This changes
    /// no result, so each coordinator does it by itself.
    pub(super) fn convert_old_values(&mut self) -> Result<()> {
        for (run, removed) in std::mem::take(&mut self.meta.forgotten) {
            self.write_json(keys::tombstone(run), &removed)?;
        }
        let Some(list) = self.values.get(CACHED_RESULTS_KEY)? else { return Ok(()) };
        let results: Vec<CachedResult> =
            serde_json::from_slice(&list).map_err(|error| Error::Record(error.to_string()))?;
        for mut result in results {
            result.has_namespace_limits = true;
            self.write_json(keys::cached_task(&result.key), &result)?;
        }
        self.values.remove(CACHED_RESULTS_KEY.to_vec());
        Ok(())
    }
}

fn remove_scratch_log(dir: &Path) -> Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(Error::io("remove", dir)),
    }
}
