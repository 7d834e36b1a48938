//! The cache of task results. If an identical task has already succeeded, a cached task takes over
//! its results and does not run.
//!
//! The engine searches the cache when a task leaves the queue of its run, before an agent is chosen
//! ([`recipe`]). Of several identical tasks, only one runs at a time, even if they belong to
//! different runs. The others wait until it has ended, and then search the cache again, one after
//! the other.
//!
//! Only agents can resolve an image that is specified without a digest. If there is a cached result
//! for such an image, the attempt is sent to an agent, which compares the image before it creates a
//! container ([`Engine::cached_images`]).
//!
//! A result with artifacts takes the same way. They are then recorded like those of any attempt, and
//! count towards the same limits ([`Engine::cached_artifacts`]).
//!
//! Tasks that declare their inputs never wait for each other, and are always looked up by an agent
//! ([`InputsRequest`]). If their workspaces are snapshots, this needs no slot
//! ([`Engine::can_compare`]).
//!
//! The cache is part of the replicated state. A cached result is independent of the run that
//! produced it, which can therefore be removed.

pub(crate) mod attempt_state;
mod cached_result;
mod check;
mod inputs;
mod limits;
mod miss;
pub mod recipe;
mod table;
mod usage;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::artifacts::SavedArtifact;
use crate::event_buffer::EventBuffer;
use crate::run::Run;
use crate::{AttemptId, Engine, RunId, Time};
use attempt_state::{AttemptCacheState, LookupState};
pub use cached_result::{CachedResult, Snapshot};
pub(crate) use cached_result::{MAX_RESULT_BYTES, SnapshotBase, image_digest, image_identities};
pub use check::check;
pub(crate) use inputs::has_files;
pub use inputs::{InputsKey, InputsRequest, InputsUse};
pub use limits::{TaskLimitChanges, TaskLimits};
pub use miss::TaskTraits;
use recipe::TaskFingerprint;
use table::ResultTable;
pub use table::merge;

/// The placeholder character for masked parts of Secrets. Results that contain it must not be
/// cached, because only the run that wrote them can restore the masked text.
pub const HIDDEN_SECRET_MARK: char = '\u{F7E0}';

/// Identifies a TaskRun by the ID of its run and its index in the run.
type TaskRunIndex = (RunId, usize);

/// A change in a run that affects the cache of task results, or tasks that wait for an identical
/// one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum CacheChange {
    /// The TaskRun with this index has left the queue of its run, so the cache has to be searched
    /// for its result.
    Asks(usize),
    /// An attempt has ended or stopped waiting. Contains the TaskRun's index and its cache key,
    /// which other TaskRuns may be waiting on.
    Leaves(usize, String),
    /// A new result has to be added to the cache.
    Remembers(Box<CachedResult>),
    /// A task has used the cached result with this key and did not run.
    Takes(String),
}

/// The cache of task results, and the tasks that wait for an identical task.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskCache {
    known: ResultTable,
    /// For each cache key, the TaskRun that is currently running, and its name. Other TaskRuns with
    /// the same key wait until it has ended.
    holders: BTreeMap<String, (TaskRunIndex, String)>,
    /// The TaskRuns that wait for an identical task, by cache key. TaskRuns of the oldest run come
    /// first.
    waiting: BTreeMap<String, BTreeSet<TaskRunIndex>>,
    /// The TaskRuns for which the engine still has to search the cache.
    asking: VecDeque<TaskRunIndex>,
}

/// Compares the data that is the same on all coordinators. Pending cache lookups are ignored.
impl PartialEq for TaskCache {
    fn eq(&self, other: &TaskCache) -> bool {
        (&self.known, &self.holders, &self.waiting)
            == (&other.known, &other.holders, &other.waiting)
    }
}

/// What happens to a TaskRun after the cache was searched for its result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LookupResult {
    /// The task runs, and its result will not be cached. Contains the reason, which is shown to
    /// users.
    Apart(String),
    /// The task waits until an identical task has ended. Contains a description of the other task.
    Waits(TaskFingerprint, String),
    /// The task runs, and identical tasks wait for its result. May contain a cached result, which
    /// is usable only if the agent has the same images.
    Runs(TaskFingerprint, Option<Box<CachedResult>>),
    /// The task declares its inputs, so its agent decides whether it uses a cached result.
    Compares(TaskFingerprint),
    /// The task uses this cached result instead of running.
    Takes(TaskFingerprint, Box<CachedResult>),
}

impl TaskCache {
    /// Updates the cache after a command has changed a run.
    pub(crate) fn apply_changes(&mut self, run: &mut Run) {
        let id = run.id();
        for act in std::mem::take(&mut run.memo_acts) {
            match act {
                CacheChange::Asks(index) => self.asking.push_back((id, index)),
                CacheChange::Remembers(outcome) => self.known.add(*outcome),
                CacheChange::Takes(key) => {
                    self.known.change(&key, |known| known.record_use(run.latest()));
                }
                CacheChange::Leaves(index, key) => {
                    let asker = (id, index);
                    if self.holders.get(&key).is_some_and(|(holder, _)| *holder == asker) {
                        self.holders.remove(&key);
                    }
                    self.stop_waiting(&key, asker);
                    self.schedule_next_lookup(&key);
                }
            }
        }
    }

    fn stop_waiting(&mut self, key: &str, asker: TaskRunIndex) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.remove(&asker);
            if waiting.is_empty() {
                self.waiting.remove(key);
            }
        }
    }

    /// Schedules a cache lookup for the next task that waits for the result of this cache key. Does
    /// nothing if an identical task is still running.
    fn schedule_next_lookup(&mut self, key: &str) {
        if self.holders.contains_key(key) {
            return;
        }
        let next = self.waiting.get(key).and_then(|waiting| waiting.first().copied());
        if let Some(next) = next {
            self.stop_waiting(key, next);
            self.asking.push_back(next);
        }
    }

    /// Schedules the lookups for which the tasks of a delayed run are waiting.
    pub(crate) fn resume_lookups(&mut self, run: &Run) {
        for (index, task_run) in run.task_runs.iter().enumerate() {
            let Some(ticket) = &task_run.memo else { continue };
            match ticket.lookup {
                LookupState::Asks => self.asking.push_back((run.id(), index)),
                LookupState::Waits => self.schedule_next_lookup(&ticket.fingerprint.key),
                _ => {}
            }
        }
    }

    /// Marks the files of these snapshots as lost or as available in all cached results.
    pub(crate) fn set_lost(&mut self, snapshots: &BTreeSet<String>, is_lost: bool) {
        let must_change = |result: &CachedResult| {
            let mut ids = result.snapshots().map(|snapshot| &snapshot.id);
            ids.any(|id| snapshots.contains(id) && result.lost.contains(id) != is_lost)
        };
        for key in self.find_keys(must_change) {
            self.known.change(&key, |result| {
                let ids = result.workspaces.values().map(|snapshot| &snapshot.id);
                for id in ids.filter(|id| snapshots.contains(*id)) {
                    if is_lost {
                        result.lost.insert(id.clone());
                    } else {
                        result.lost.remove(id);
                    }
                }
            });
        }
    }

    fn find_keys(&self, is_selected: impl Fn(&CachedResult) -> bool) -> Vec<String> {
        let selected = self.known.values().filter(|result| is_selected(result));
        selected.map(|result| result.key.clone()).collect()
    }

    /// Registers the running and waiting tasks of a deserialized run with the cache.
    pub(crate) fn import(&mut self, run: &Run) {
        for (index, task_run) in run.task_runs.iter().enumerate() {
            let Some(ticket) = &task_run.memo else { continue };
            let (key, asker) = (ticket.fingerprint.key.clone(), (run.id(), index));
            match ticket.lookup {
                LookupState::Runs => {
                    drop(self.holders.insert(key, (asker, task_run.name().to_owned())));
                }
                LookupState::Waits => drop(self.waiting.entry(key).or_default().insert(asker)),
                _ => {}
            }
        }
    }

    /// Returns whether there are TaskRuns for which the engine still has to search the cache.
    pub(crate) fn has_pending_lookups(&self) -> bool {
        !self.asking.is_empty()
    }

    /// Describes the running task for which other tasks with the same cache key are waiting.
    pub(crate) fn describe_awaited(&self, key: &str) -> String {
        match self.holders.get(key) {
            Some(((run, _), name)) => {
                format!("waits for the result of an identical task: {name} of run {run}")
            }
            None => "waits for the result of an identical task".to_owned(),
        }
    }

    /// Returns the key under which a task looks for a result: its own key if it has a result, and
    /// otherwise that of the main branch.
    fn find_result_key<'a>(&self, fingerprint: &'a TaskFingerprint, now: Time) -> &'a str {
        let own_result = self.known.get(&fingerprint.key).filter(|known| known.is_usable(now));
        fingerprint.main_key.as_ref().filter(|_| own_result.is_none()).unwrap_or(&fingerprint.key)
    }

    /// Decides whether a TaskRun uses a cached result, waits for an identical task, or runs.
    fn decide_lookup(
        &mut self,
        (asker, name): (TaskRunIndex, &str),
        ticket: &AttemptCacheState,
        found: Result<TaskFingerprint, String>,
        now: Time,
    ) -> LookupResult {
        // Two identical tasks can share a workspace. The first task then changes the files, and
        // with them the cache key of the second task. If the files are still as before, or as the
        // first task left them, the second task can use the result under its old key.
        let earlier = (ticket.lookup == LookupState::Waits).then_some(&ticket.fingerprint);
        let earlier = earlier.filter(|fingerprint| {
            let known = self.known.get(&fingerprint.key);
            known.is_some_and(|known| fingerprint.matches_current_files(found.as_ref().ok(), known))
        });
        let fingerprint = match (earlier.cloned(), found) {
            (Some(fingerprint), _) | (None, Ok(fingerprint)) => fingerprint,
            (None, Err(why)) => return LookupResult::Apart(why),
        };
        if fingerprint.has_inputs {
            return LookupResult::Compares(fingerprint);
        }
        if self.holders.contains_key(&fingerprint.key) {
            self.waiting.entry(fingerprint.key.clone()).or_default().insert(asker);
            let awaited = self.describe_awaited(&fingerprint.key);
            return LookupResult::Waits(fingerprint, awaited);
        }
        if let Some(why) = &fingerprint.disturbed {
            return LookupResult::Apart(why.clone());
        }
        let key = self.find_result_key(&fingerprint, now).to_owned();
        let known = self.known.get(&key).filter(|known| known.is_usable(now));
        // If the result was produced after this task left the queue, it is not older than a result
        // of the task itself. It is therefore accepted even if the run refreshes the cache.
        let is_fresh = known.as_ref().is_some_and(|known| known.placed > ticket.asked);
        let known = known.filter(|_| is_fresh || !ticket.refreshes);
        let needs_no_agent =
            |known: &&CachedResult| (is_fresh || known.has_digests()) && known.artifacts.is_empty();
        if let Some(known) = known.filter(needs_no_agent) {
            let mut taken = Box::new(known.clone());
            taken.record_use(now);
            self.known.change(&key, |known| known.record_use(now));
            return LookupResult::Takes(fingerprint, taken);
        }
        self.holders.insert(fingerprint.key.clone(), (asker, name.to_owned()));
        let known = self.known.get(&key);
        let known = known.filter(|known| (is_fresh || !ticket.refreshes) && known.is_usable(now));
        let known = known.cloned().map(Box::new);
        LookupResult::Runs(fingerprint, known)
    }
}

impl Engine {
    /// Performs the pending cache lookups. Each task then starts, waits for an identical task, or
    /// ends with a cached result.
    ///
    /// `searched` collects the runs that had a lookup during the current command. All lookups of a run
    /// share one limit for their operations.
    pub(crate) fn run_lookups(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        searched: &mut BTreeSet<RunId>,
    ) {
        while let Some((id, index)) = self.memo.asking.pop_front() {
            let Some(run) = self.runs.get(&id) else { continue };
            let task_run = &run.task_runs[index];
            let Some(ticket) = task_run.memo.as_ref().filter(|ticket| ticket.needs_lookup()) else {
                continue;
            };
            let before = ticket.fingerprint.key.clone();
            let is_woken = ticket.lookup == LookupState::Waits;
            let is_busy = log.delays_runs || self.work.is_exhausted();
            if is_busy && !searched.contains(&id) {
                if is_woken {
                    self.memo.waiting.entry(before).or_default().insert((id, index));
                }
                self.change(id, now, |run, _| run.is_delayed = true);
                continue;
            }
            let budget = run.materials.budget.clone();
            let found = run.task_fingerprint(index, &self.shared);
            self.work.add(run, &budget);
            let asker = ((id, index), task_run.name());
            let advice = self.memo.decide_lookup(asker, ticket, found, now.max(run.latest()));
            let continues = !searched.insert(id);
            let spent = if continues { run.materials.budget.operations() } else { 0 };
            self.change(id, now, |run, now| {
                // This only fails if the budget was exceeded before.
                let _ = run.materials.budget.charge_operations(spent);
                run.apply_lookup_result(now, log, index, advice);
            });
            // The cache key of this task may have changed while it waited. The next task that waits
            // for the old key can then continue.
            self.memo.schedule_next_lookup(&before);
        }
    }

    /// Selects the candidates of an attempt that was just assigned to an agent, and records the
    /// reason for a miss.
    pub(crate) fn offer_cached_results(&mut self, attempt: &AttemptId) {
        let Some(run) = self.runs.get(&attempt.run) else { return };
        let Some(&index) = run.by_name.get(&attempt.task_run) else { return };
        let task_run = &run.task_runs[index];
        let Some(ticket) = task_run.memo.as_ref().filter(|ticket| {
            ticket.fingerprint.traits.is_some() && task_run.accepts_reports_of(attempt)
        }) else {
            return;
        };
        let now = run.latest();
        let candidates = self.memo.find_candidates(ticket, now);
        let miss = self.memo.explain_miss(ticket, now);
        self.change(attempt.run, now, |run, _| {
            if let Some(ticket) = &mut run.task_runs[index].memo {
                ticket.candidates = candidates;
                ticket.miss = miss;
                ticket.artifacts.clear();
            }
        });
    }

    /// Returns whether the definition of a run comes from a fork.
    pub fn is_from_fork(&self, run: RunId) -> bool {
        let origin = self.runs.get(&run).and_then(|run| run.materials.origin.as_ref());
        origin.is_some_and(|origin| origin.from_fork)
    }

    /// Returns the image IDs, by image name, that produced the cached result for an attempt. An
    /// agent with the same images must report [`Outcome::Known`](crate::report::Outcome::Known)
    /// instead of running the attempt.
    ///
    /// The map is empty if there is no cached result. Returns `None` if the attempt's result will
    /// not be cached.
    pub fn cached_images(&self, attempt: &AttemptId) -> Option<BTreeMap<String, String>> {
        let ticket = self.runs.get(&attempt.run)?.task_run(&attempt.task_run)?.memo.as_ref()?;
        let known = ticket.known.as_ref().map(|known| known.image_identities());
        matches!(ticket.lookup, LookupState::Runs | LookupState::Compares)
            .then(|| known.unwrap_or_default())
    }

    /// Returns the artifacts that an attempt gets if its agent reports
    /// [`Outcome::Known`](crate::report::Outcome::Known). The caller must report them as saved first.
    pub fn cached_artifacts(&self, attempt: &AttemptId) -> &[SavedArtifact] {
        let known = self.runs.get(&attempt.run).and_then(|run| run.confirmable_result(attempt));
        known.map_or(&[][..], |known| &known.artifacts)
    }

    /// Returns all cached results, sorted by key.
    pub fn cached_results(&self) -> impl Iterator<Item = &CachedResult> + '_ {
        self.memo.known.values()
    }

    /// Like [`Engine::cached_results`], so that another thread can read them without delaying commands.
    pub fn share_cached_results(&self) -> Vec<std::sync::Arc<CachedResult>> {
        self.memo.known.share_values()
    }

    /// Removes all cached results for which `which` returns true. Returns the number of removed
    /// results.
    pub fn remove_cached_results(&mut self, which: impl Fn(&CachedResult) -> bool) -> usize {
        let keys = self.memo.find_keys(which);
        keys.iter().filter_map(|key| self.memo.known.remove(key)).count()
    }

    /// Sets the limits for cached results. They take effect when the next result is added.
    pub fn set_task_limits(&mut self, limits: TaskLimits) {
        self.memo.known.limits = limits;
    }

    /// Replaces all cached results in the engine with these.
    pub fn remember(&mut self, known: impl IntoIterator<Item = CachedResult>) {
        self.memo.known = ResultTable::new(self.memo.known.limits, known);
    }

    /// Returns the key and the serialized value of each result that has changed since
    /// the last call. The value is `None` if the result was removed.
    pub fn export_changed_results(&mut self) -> Vec<(String, Option<Vec<u8>>)> {
        let keys = std::mem::take(&mut self.memo.known.changed_keys);
        let export = |key: String| {
            let json = self.memo.known.get(&key).and_then(|result| serde_json::to_vec(result).ok());
            (key, json)
        };
        keys.into_iter().map(export).collect()
    }
}

/// How the cache of task results was used for a task. It is the value of the key `cache` in events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheUse {
    /// Whether the task used a cached result, or its own result was added to the cache.
    pub status: CacheStatus,
    /// The cache key. Identical tasks have the same key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The run that produced the cached result. `None` if the task did not use one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_run: Option<RunId>,
    /// The reason why the result of the task was not added to the cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The reason why no cached result was used, such as `src/main.rs has changed`. Its wording can
    /// change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub miss: Option<String>,
    /// The time that the hit has saved, in milliseconds: the duration of the original attempt minus
    /// that of this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_ms: Option<i64>,
}

impl CacheUse {
    pub(crate) fn new(status: CacheStatus, key: Option<String>) -> CacheUse {
        CacheUse { status, key, source_run: None, message: None, miss: None, saved_ms: None }
    }

    /// Returns the reasons for a miss and for an uncached result, to be appended to the explanation
    /// of a task. Each one starts with a semicolon.
    pub fn explain(&self) -> String {
        let miss = self.miss.iter().map(|why| format!("; cache miss: {why}"));
        miss.chain(self.message.iter().map(|why| format!("; not cached: {why}"))).collect()
    }
}

/// How a run uses the caches, according to the annotation [`recipe::MODE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheMode {
    /// The run reads and writes the caches.
    Normal,
    /// The run ignores the contents of the caches, and replaces them.
    Refresh,
    /// The run neither reads nor writes the caches.
    Off,
}

/// How the cache of task results was used for a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CacheStatus {
    /// The task used a cached result and did not run.
    Hit,
    /// The task ran, and its result was added to the cache.
    Stored,
    /// The task runs or has run, and its result is not cached.
    NotCached,
}

impl CacheStatus {
    /// Returns the status as it appears in events, such as `not-cached`.
    pub fn as_str(self) -> &'static str {
        match self {
            CacheStatus::Hit => "hit",
            CacheStatus::Stored => "stored",
            CacheStatus::NotCached => "not-cached",
        }
    }
}
