//! Storage for the events and documents of runs.
//!
//! A coordinator of a cluster has one event log for all runs ([`crate::event_log`]). `tenon run`
//! has a directory for each run, which other processes can read at the same time
//! ([`tenon_history`]).

use std::collections::BTreeMap;

use tenon_engine::event::Status;
use tenon_engine::task_cache::{CachedResult, TaskLimits};
use tenon_engine::{Event, Kind, RunId, RunOutcome, Submission, Time};
use tenon_history::{RunFile, RunWriter, Store, Summary};
use tenon_tekton::Object;

use crate::error::{Error, Result};
use crate::event_log::{DocumentKind, EventLog, EventLogSyncer};
use crate::history;

/// Stores the events and documents of runs. Methods that store a record return its index in the
/// event log, or 0 if there is no event log.
pub enum Recorder {
    /// One event log that contains all runs of a cluster.
    Log(EventLog),
    /// One directory for each run. This is for `tenon run`.
    Directories(RunDirectories),
}

impl Recorder {
    /// Stores the submission of a new run.
    pub(crate) fn begin(
        &mut self,
        submission: &Submission,
        time: Time,
        sealed: &[u8],
    ) -> Result<u64> {
        match self {
            Recorder::Log(log) => append_submission(log, submission, sealed),
            Recorder::Directories(runs) => runs.begin(submission, time).map(|()| 0),
        }
    }

    /// Stores the submission of a run again, after its remote references were fetched and added.
    pub(crate) fn resolved(&mut self, submission: &Submission, sealed: &[u8]) -> Result<u64> {
        match self {
            Recorder::Log(log) => append_submission(log, submission, sealed),
            Recorder::Directories(_) => Ok(0),
        }
    }

    /// Stores an event of a run. Returns the index of its record in the event log, and the size of
    /// that record in bytes. Both are 0 for local runs, which have no event log.
    pub(crate) fn event(&mut self, event: &Event) -> Result<(u64, u64)> {
        match self {
            Recorder::Log(log) => log.append_event(event),
            Recorder::Directories(runs) => runs.event(event).map(|()| (0, 0)),
        }
    }

    /// Stores the final objects of a run that has ended.
    pub(crate) fn finish(
        &mut self,
        run: RunId,
        outcome: &RunOutcome,
        objects: &[Object],
    ) -> Result<u64> {
        match self {
            Recorder::Log(log) => {
                log.append_document(DocumentKind::Objects, run, &history::objects_to_json(objects))
            }
            Recorder::Directories(runs) => {
                if outcome.status != Status::Succeeded {
                    let json = history::objects_to_json(objects);
                    runs.store.put(run, RunFile::Objects, &json)?;
                }
                let yaml = history::objects_to_yaml(&history::shown(objects.to_vec()));
                runs.finish(run, outcome, &yaml).map(|()| 0)
            }
        }
    }

    /// Saves new task cache entries for later `tenon run` invocations. A cluster keeps these
    /// entries in its replicated state instead.
    pub(crate) fn remember<'a>(
        &self,
        known: impl Iterator<Item = &'a CachedResult>,
        limits: impl FnOnce() -> TaskLimits,
        now: Time,
    ) {
        let Recorder::Directories(runs) = self else { return };
        let is_new = |known: &&CachedResult| runs.since.is_some_and(|since| known.used >= since);
        let new: Vec<CachedResult> = known.filter(is_new).cloned().collect();
        if !new.is_empty()
            && let Err(error) = runs.store.remember(new, limits(), now)
        {
            tracing::warn!(
                %error,
                "cannot store the results of cached tasks, so later runs cannot use them"
            );
        }
    }

    /// Makes the stored events visible to readers.
    pub(crate) fn publish(&mut self) -> Result<()> {
        match self {
            Recorder::Log(log) => {
                log.publish();
                Ok(())
            }
            Recorder::Directories(runs) => runs.publish(),
        }
    }

    /// Returns a handle that syncs the stored events to disk, or `None` if no sync is needed.
    pub(crate) fn syncer(&self) -> Option<EventLogSyncer> {
        match self {
            Recorder::Log(log) => Some(log.syncer()),
            // After a crash, the events are created again from the Raft log. The files of finished
            // runs are already synced.
            Recorder::Directories(_) => None,
        }
    }

    /// Returns the index that the next record in the event log will get, or 1 if there is no event
    /// log.
    pub(crate) fn next(&self) -> u64 {
        match self {
            Recorder::Log(log) => log.next(),
            Recorder::Directories(_) => 1,
        }
    }

    /// Returns the directories of the runs in `tenon run`, or `None` in a cluster.
    pub(crate) fn local_store(&self) -> Option<&Store> {
        match self {
            Recorder::Log(_) => None,
            Recorder::Directories(runs) => Some(&runs.store),
        }
    }

    /// Returns the event log of a cluster, or `None` in `tenon run`.
    pub fn log(&mut self) -> Option<&mut EventLog> {
        match self {
            Recorder::Log(log) => Some(log),
            Recorder::Directories(_) => None,
        }
    }
}

/// Appends an event of a recovered run, unless the run has it already. If another release has
/// started the run, its events can have other numbers, but it must get exactly one `run-end`.
fn continue_history(writer: &mut RunWriter, event: &Event) -> Result<()> {
    let is_new = event.kind == Kind::RunEnd || event.run_seq > Some(writer.last_run_seq());
    if is_new && writer.summary().ended.is_none() {
        let (seq, run_seq) = (event.seq.max(writer.last_seq() + 1), writer.last_run_seq() + 1);
        writer.append([&Event { seq, run_seq: Some(run_seq), ..event.clone() }])?;
    }
    Ok(())
}

fn append_submission(log: &mut EventLog, submission: &Submission, sealed: &[u8]) -> Result<u64> {
    const LENGTH: usize = size_of::<u64>();
    let mut content = vec![0; LENGTH];
    serde_json::to_writer(&mut content, submission)
        .map_err(|error| Error::Record(error.to_string()))?;
    let json = (content.len() - LENGTH) as u64;
    content[..LENGTH].copy_from_slice(&json.to_le_bytes());
    content.extend_from_slice(sealed);
    log.append_document(DocumentKind::Submission, submission.run_id, &content)
}

/// The storage for the events of runs in `tenon run`, with one directory for each run.
pub struct RunDirectories {
    store: Store,
    writers: BTreeMap<RunId, RunWriter>,
    touched: Vec<RunId>,
    /// Whether the runs of a crashed process are being recovered. If so, new events are appended to
    /// the existing ones, and events that are already stored are skipped.
    resume: bool,
    /// All runs for which this process has stored events.
    written: Vec<RunId>,
    /// The time at which the first run of this process started.
    since: Option<Time>,
}

impl RunDirectories {
    /// Creates the storage for events in `store`. If `resume` is true, runs of a crashed process
    /// are continued.
    pub fn new(store: Store, resume: bool) -> RunDirectories {
        RunDirectories {
            store,
            writers: BTreeMap::new(),
            touched: Vec::new(),
            resume,
            written: Vec::new(),
            since: None,
        }
    }

    /// Returns all runs for which this process has stored events.
    pub fn written(&self) -> &[RunId] {
        &self.written
    }

    fn begin(&mut self, submission: &Submission, time: Time) -> Result<()> {
        let run = submission.run_id;
        self.since.get_or_insert(time);
        let writer = if self.resume && self.store.run_dir(run).exists() {
            if self.store.objects(run)?.is_some() {
                // All events of this run are already stored.
                return Ok(());
            }
            self.store.resume(run)?
        } else {
            self.store.create(Summary {
                labels: history::labels_of(submission),
                rerun_of: submission.rerun.as_ref().map(|rerun| rerun.of),
                ..history::summary_of(submission, time)
            })?
        };
        self.writers.insert(run, writer);
        self.written.push(run);
        Ok(())
    }

    fn event(&mut self, event: &Event) -> Result<()> {
        let Some(run) = event.run_id else { return Ok(()) };
        if let Some(writer) = self.writers.get_mut(&run) {
            if self.resume {
                continue_history(writer, event)?;
            } else {
                writer.append([event])?;
            }
            if self.touched.last() != Some(&run) {
                self.touched.push(run);
            }
        }
        Ok(())
    }

    fn publish(&mut self) -> Result<()> {
        for run in self.touched.drain(..) {
            if let Some(writer) = self.writers.get_mut(&run) {
                writer.flush()?;
            }
        }
        Ok(())
    }

    fn finish(&mut self, run: RunId, outcome: &RunOutcome, yaml: &str) -> Result<()> {
        if let Some(writer) = self.writers.remove(&run) {
            writer.finish(yaml, outcome.rejected.then_some(4))?;
        }
        Ok(())
    }
}
