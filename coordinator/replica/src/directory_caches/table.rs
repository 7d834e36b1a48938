//! The table of cached directories: chooses the snapshot for an attempt, and accepts or refuses saves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::directory_cache::SavedDirectoryCache;
use tenon_engine::{AttemptId, RunId, Time};
use tenon_journal::output::format_size;

use super::identity::mask;
use super::{
    CacheFilter, CacheGrant, CacheIdentity, CacheLimitChanges, CacheLimits, CacheRecord,
    CacheSource, CachingTask, GrantedDirectory, Rank, SecretUse,
};

const DAY_MS: i64 = 24 * 3_600_000;
/// The time in milliseconds for which an agent can save directories after their attempt succeeded.
pub(super) const SAVE_TIMEOUT_MS: i64 = 3_600_000;
/// The maximum number of directories whose saves are expected. The oldest ones are dropped first.
pub(super) const MAX_EXPECTED_SAVES: usize = 10_000;
/// The number of the newest caches of other tasks that are considered in each scope.
const MAX_SIMILAR_CACHES: usize = 16;
/// The maximum number of automatic keys for which one build cache is kept.
pub(super) const MAX_VARIANTS: usize = 4;
/// The maximum number of agents that are recorded for one cache.
const MAX_AGENTS: usize = 8;
/// The maximum number of agents that an attempt prefers because of their caches.
const MAX_WARM_AGENTS: usize = 64;

/// All cached directories, and the attempts that use them.
#[derive(Clone, Debug, Default)]
pub struct CacheTable {
    limits: CacheLimits,
    records: BTreeMap<String, CacheRecord>,
    /// The family and the key of each record.
    families: BTreeSet<(String, String)>,
    /// The [`similar_entry`] of each record that has a snapshot.
    similar: BTreeSet<(String, Reverse<Time>, String)>,
    bytes: u128,
    grants: BTreeMap<AttemptId, CacheGrant>,
    changes: CacheChanges,
}

/// The parts of a table that have changed, and must be stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CacheChanges {
    pub records: BTreeSet<String>,
    pub grants: BTreeSet<AttemptId>,
    pub limits: bool,
}

impl CacheTable {
    /// Creates a table from its stored parts.
    pub(crate) fn new(
        limits: CacheLimits,
        records: Vec<CacheRecord>,
        grants: Vec<CacheGrant>,
    ) -> CacheTable {
        let grants = grants.into_iter().map(|grant| (grant.attempt.clone(), grant)).collect();
        let mut table = CacheTable { limits, grants, ..CacheTable::default() };
        records.into_iter().for_each(|record| table.insert(record));
        table.take_changes();
        table
    }

    pub fn limits(&self) -> CacheLimits {
        self.limits
    }

    /// Returns all caches, sorted by key.
    pub fn records(&self) -> impl Iterator<Item = &CacheRecord> {
        self.records.values()
    }

    /// Returns the caches that match a filter. The most recently used one comes first.
    pub fn list(&self, filter: &CacheFilter) -> Vec<CacheRecord> {
        let mut records: Vec<_> = self.records().filter(|it| filter.matches(it)).cloned().collect();
        records.sort_by_key(|record| Reverse(record.used));
        records
    }

    /// Returns the grants of running attempts, and of those whose saves are expected.
    pub fn grants(&self) -> impl Iterator<Item = &CacheGrant> {
        self.grants.values()
    }

    pub fn grant(&self, attempt: &AttemptId) -> Option<&CacheGrant> {
        self.grants.get(attempt)
    }

    pub(crate) fn record(&self, key: &str) -> Option<&CacheRecord> {
        self.records.get(key)
    }

    /// Returns the number of caches, and their total size in bytes.
    pub fn totals(&self) -> (u64, u64) {
        (self.records.len() as u64, u64::try_from(self.bytes).unwrap_or(u64::MAX))
    }

    /// Returns the namespace and the ID of each snapshot that a cache or an attempt needs.
    pub fn snapshots(&self) -> impl Iterator<Item = (&str, &str)> {
        let saved = self
            .records()
            .filter_map(|it| Some((it.identity.namespace.as_str(), it.snapshot.as_deref()?)));
        let granted = self.grants().flat_map(|grant| &grant.directories).filter_map(|it| {
            Some((it.identity.namespace.as_str(), it.source.as_ref()?.snapshot.as_str()))
        });
        saved.chain(granted)
    }

    /// Returns the maximum size in bytes of a cache, and a message that explains this limit.
    pub(crate) fn available(&self, identity: &CacheIdentity, quota: Option<u64>) -> (u64, String) {
        self.limits.within_quota(quota).available(identity, self.records())
    }

    /// Returns the agents that probably have a copy of the directories from which a task starts.
    /// The agent with the most recent copy comes first.
    pub(crate) fn agents_for_task(&self, task: &CachingTask) -> Vec<String> {
        let (mut saving, mut sources) = (Vec::new(), Vec::new());
        for path in task.paths.iter().filter(|_| task.may_restore) {
            let own = task.identity(path);
            let keys: Vec<_> = task.readable_scopes().iter().map(|it| task.key(it, path)).collect();
            saving.extend(self.expected_saves(|it| it.pool == own.pool && keys.contains(&it.key)));
            let mut candidates = self.find_candidates(task, &own).into_iter();
            let source = candidates.find(|it| own.find_obstacle(&it.identity).is_none());
            sources.extend(source.filter(|it| it.identity.pool == own.pool));
        }
        rank_agents(&saving, sources)
    }

    /// Returns the agents that probably have a copy of any directory of a pipeline. The agent with
    /// the most recent copy comes first.
    pub(crate) fn agents_for_pipeline(&self, family: &str, pipeline: &str) -> Vec<String> {
        let is_selected = |it: &CacheIdentity| {
            it.family == family && it.pipeline == pipeline && it.rank != Rank::Fork
        };
        let records = self.records_of_family(family).filter(|it| is_selected(&it.identity));
        rank_agents(&self.expected_saves(is_selected), records.collect())
    }

    /// Returns the latest successful attempts that are still saving one of the selected caches. The
    /// most recently placed one comes first.
    fn expected_saves(&self, is_selected: impl Fn(&CacheIdentity) -> bool) -> Vec<&CacheGrant> {
        let is_saving = |grant: &&CacheGrant| {
            grant.succeeded.is_some()
                && grant.directories.iter().any(|it| it.may_save && is_selected(&it.identity))
        };
        let mut grants: Vec<_> = self.grants().filter(is_saving).collect();
        grants.sort_by_key(|grant| Reverse(grant.started));
        grants.truncate(MAX_AGENTS);
        grants
    }

    fn records_of_family(&self, family: &str) -> impl Iterator<Item = &CacheRecord> + use<'_> {
        let family = family.to_owned();
        let entries = self.families.range((family.clone(), String::new())..);
        let entries = entries.take_while(move |(other, _)| *other == family);
        entries.filter_map(|(_, key)| self.records.get(key))
    }

    /// Returns the caches from which a directory could start, the best one first. The task's own
    /// caches are preferred to those of other tasks, and its own scope to that of the main branch.
    fn find_candidates(&self, task: &CachingTask, own: &CacheIdentity) -> Vec<&CacheRecord> {
        let scopes = if task.may_restore { task.readable_scopes() } else { Vec::new() };
        let keys: Vec<String> = scopes.iter().map(|scope| task.key(scope, &own.path)).collect();
        let similar = scopes.iter().flat_map(|scope| {
            let first = (own.similarity(scope), Reverse(Time(i64::MAX)), String::new());
            let entries = self.similar.range(first.clone()..);
            entries.take_while(move |entry| entry.0 == first.0).take(MAX_SIMILAR_CACHES)
        });
        let of_other_tasks = similar.map(|(_, _, key)| key).filter(|key| !keys.contains(key));
        let records = keys.iter().chain(of_other_tasks).filter_map(|key| self.records.get(key));
        records.filter(|record| record.snapshot.is_some()).collect()
    }

    /// Explains a miss of a build cache that exists with another automatic key.
    fn explain_other_variant(
        &self,
        task: &CachingTask,
        own: &CacheIdentity,
    ) -> Option<&'static str> {
        own.variant_of.as_ref().filter(|_| task.may_restore)?;
        let scopes = task.readable_scopes();
        let bases: Vec<_> =
            scopes.iter().map(|scope| Some(task.base_key(scope, &own.path))).collect();
        self.records_of_family(&own.family)
            .any(|record| record.snapshot.is_some() && bases.contains(&record.identity.variant_of))
            .then_some("the task's images, scripts, variables or params have changed")
    }

    /// Chooses the content of one directory.
    fn choose(&self, task: &CachingTask, path: &str) -> GrantedDirectory {
        let mut identity = task.identity(path);
        let candidates = self.find_candidates(task, &identity);
        let record = candidates.iter().find(|it| identity.find_obstacle(&it.identity).is_none());
        let obstacle = match candidates.first() {
            Some(_) if record.is_some() => None,
            Some(withheld) => identity.find_obstacle(&withheld.identity),
            None => self.explain_other_variant(task, &identity),
        };
        let problem = self.records.get(&identity.key).and_then(|own| own.problem.as_ref());
        let notice = problem.map(|problem| format!("the previous save failed: {problem}"));
        // An agent can also continue with the files of an attempt that it is still saving.
        let active = self.grants().flat_map(|grant| &grant.directories).map(|it| &it.identity);
        let earlier = active.filter(|it| it.key == identity.key && it.pool == identity.pool);
        let inherited = earlier.chain(record.map(|it| &it.identity)).map(|it| it.secrets);
        identity.secrets = inherited.fold(identity.secrets, SecretUse::max);
        let source = record.and_then(|record| {
            Some(CacheSource {
                key: record.identity.key.clone(),
                snapshot: record.snapshot.clone()?,
                description: describe_source(&record.identity, &identity),
                is_other_task: record.identity.key != task.key(&record.identity.scope, path),
            })
        });
        let notice = notice.or_else(|| obstacle.map(str::to_owned));
        let saving = self.expected_saves(|it| task.may_restore && it.key == identity.key);
        let name = |it: &CacheGrant| format!("{}/{}", it.attempt.run, it.attempt.task_run);
        let pending_saves = saving.into_iter().map(name).collect();
        let is_own_task = source.as_ref().is_some_and(|source| !source.is_other_task);
        let cold_task_ms = record.filter(|_| is_own_task).and_then(|record| record.cold_task_ms);
        let may_save = task.may_save;
        GrantedDirectory { identity, source, may_save, notice, cold_task_ms, pending_saves }
    }

    /// Chooses the content of the directories for an attempt that was placed on an agent.
    pub(crate) fn begin(
        &mut self,
        time: Time,
        attempt: &AttemptId,
        agent: &str,
        task: &CachingTask,
    ) {
        // Earlier placements of the task were lost, or have failed.
        self.remove_grants(|grant| {
            grant.attempt.run == attempt.run && grant.attempt.task_run == attempt.task_run
        });
        let mut directories = Vec::new();
        for path in &task.paths {
            let directory = self.choose(task, path);
            let source = directory.source.as_ref();
            if let Some(record) = source.and_then(|it| self.records.get_mut(&it.key)) {
                record.used = time;
                record.hits += 1;
                if record.identity.pool == directory.identity.pool {
                    add_agent(&mut record.agents, agent);
                }
                self.changes.records.insert(record.identity.key.clone());
            }
            directories.push(directory);
        }
        let (attempt, agent) = (attempt.clone(), agent.to_owned());
        self.changes.grants.insert(attempt.clone());
        let grant = CacheGrant { attempt, agent, started: time, succeeded: None, directories };
        self.grants.insert(grant.attempt.clone(), grant);
    }

    /// Records the duration of an attempt whose directories have all started empty.
    pub(crate) fn record_cold_start(&mut self, attempt: &AttemptId, duration_ms: i64) {
        let Some(grant) = self.grants.get_mut(attempt) else { return };
        grant.directories.iter_mut().for_each(|it| it.cold_task_ms = Some(duration_ms));
        self.changes.grants.insert(attempt.clone());
    }

    /// Records the end of an attempt. Returns whether its agent may now save directories.
    pub(crate) fn end(&mut self, time: Time, attempt: &AttemptId, has_succeeded: bool) -> bool {
        let grant = self.grants.get_mut(attempt).filter(|grant| grant.succeeded.is_none());
        let Some(grant) = grant else { return false };
        self.changes.grants.insert(attempt.clone());
        if !has_succeeded || !grant.directories.iter().any(|directory| directory.may_save) {
            self.grants.remove(attempt);
            return false;
        }
        grant.succeeded = Some(time);
        let expected = self.grants().filter(|grant| grant.succeeded.is_some());
        let mut expected: Vec<&CacheGrant> = expected.collect();
        let mut count: usize = expected.iter().map(|grant| grant.directories.len()).sum();
        if count > MAX_EXPECTED_SAVES {
            expected.sort_by_key(|grant| Reverse(grant.succeeded));
        }
        let mut dropped = BTreeSet::new();
        while count > MAX_EXPECTED_SAVES
            && let Some(oldest) = expected.pop()
        {
            count -= oldest.directories.len();
            dropped.insert(oldest.attempt.clone());
        }
        self.remove_grants(|grant| dropped.contains(&grant.attempt));
        true
    }

    /// Removes the grants of a finished run's attempts that have not succeeded.
    pub(crate) fn end_run(&mut self, run: RunId) {
        self.remove_grants(|grant| grant.attempt.run == run && grant.succeeded.is_none());
    }

    /// Stores the directories that an agent has saved for a successful attempt. `quota` is the
    /// storage quota of its namespace. Anything that the grant does not allow is ignored.
    ///
    /// Returns a warning for each save that has failed.
    pub(crate) fn save(
        &mut self,
        time: Time,
        (attempt, agent): (&AttemptId, &str),
        saved: &[SavedDirectoryCache],
        quota: Option<u64>,
    ) -> Vec<String> {
        let is_expected = |grant: &CacheGrant| grant.agent == agent && grant.succeeded.is_some();
        if !self.grants.get(attempt).is_some_and(is_expected) {
            return Vec::new();
        }
        self.changes.grants.insert(attempt.clone());
        let grant = self.grants.remove(attempt).filter(|grant| !is_overdue(grant, time));
        let Some(grant) = grant else { return Vec::new() };
        let mut warnings = Vec::new();
        for directory in grant.directories.into_iter().filter(|directory| directory.may_save) {
            let identity = directory.identity;
            let Some(saved) = saved.iter().find(|it| it.key == identity.key) else { continue };
            let previous = self.records.get(&identity.key).cloned();
            // A start in the future comes from a wrong clock, and must not block all later saves.
            let is_newer = |it: &CacheRecord| it.started > grant.started && it.started <= time;
            if previous.as_ref().is_some_and(is_newer) {
                continue;
            }
            let mut record = CacheRecord {
                identity: identity.clone(),
                snapshot: saved.snapshot.clone(),
                problem: None,
                bytes: saved.bytes,
                files: saved.files,
                run: attempt.run,
                started: grant.started,
                saved: time,
                used: time,
                hits: previous.as_ref().map_or(0, |it| it.hits),
                agents: previous.as_ref().map(|it| it.agents.clone()).unwrap_or_default(),
                cold_task_ms: directory.cold_task_ms,
            };
            // Only the reason is recorded if the first save of a cache fails.
            let (started, agents) = (Time::default(), Vec::new());
            let empty = CacheRecord {
                snapshot: None,
                bytes: 0,
                files: 0,
                started,
                agents,
                ..record.clone()
            };
            add_agent(&mut record.agents, agent);
            let problem = if saved.snapshot.is_none() {
                saved.problem.clone()
            } else if self.insert_within_limits(record, quota) {
                None
            } else {
                let (_, limit) = self.available(&identity, quota);
                Some(format!("its files have {}, but {limit}", format_size(saved.bytes)))
            };
            let Some(problem) = problem else { continue };
            let (path, task) = (mask(identity.path), identity.task);
            warnings.push(format!("the cache {path} of task {task} was not saved: {problem}"));
            match previous {
                Some(previous) => self.insert(CacheRecord { problem: Some(problem), ..previous }),
                None => {
                    self.insert_within_limits(
                        CacheRecord { problem: Some(problem), ..empty },
                        quota,
                    );
                }
            }
        }
        warnings
    }

    /// Stores a record, and evicts others to make room. Returns false if it does not fit.
    fn insert_within_limits(&mut self, record: CacheRecord, quota: Option<u64>) -> bool {
        let limits = self.limits.within_quota(quota);
        let Some(victims) = limits.find_victims(&record, self.records()) else { return false };
        for key in victims {
            self.remove(&key);
        }
        self.evict_old_variants(&record.identity);
        self.insert(record);
        true
    }

    /// Keeps a task whose automatic key changes in each run from displacing all other caches.
    fn evict_old_variants(&mut self, new: &CacheIdentity) {
        if new.variant_of.is_none() {
            return;
        }
        let mut variants: Vec<_> = self
            .records_of_family(&new.family)
            .filter(|old| old.identity.variant_of == new.variant_of && old.identity.key != new.key)
            .map(|old| (Reverse(old.used), old.identity.key.clone()))
            .collect();
        variants.sort_unstable();
        for (_, key) in variants.iter().skip(MAX_VARIANTS - 1) {
            self.remove(key);
        }
    }

    /// Deletes the caches that match a filter, and returns them. Attempts that use them, or that
    /// would create them, can no longer save these directories.
    pub fn clear(&mut self, filter: &CacheFilter) -> Vec<CacheRecord> {
        let removed = self.remove_records(|record| filter.matches(record));
        let keys: BTreeSet<&String> = removed.iter().map(|record| &record.identity.key).collect();
        for grant in self.grants.values_mut() {
            for directory in &mut grant.directories {
                let is_cleared = filter.matches_active(&directory.identity)
                    || directory.source.as_ref().is_some_and(|source| keys.contains(&source.key));
                if is_cleared && std::mem::take(&mut directory.may_save) {
                    self.changes.grants.insert(grant.attempt.clone());
                }
            }
        }
        removed
    }

    /// Returns whether [`CacheTable::expire`] would change anything.
    pub fn has_expired(&self, now: Time) -> bool {
        let oldest = self.oldest_use(now);
        self.records().any(|record| record.used < oldest)
            || self.grants().any(|grant| is_overdue(grant, now))
    }

    /// Deletes the caches that have been unused for too long, and stops waiting for overdue saves.
    pub fn expire(&mut self, now: Time) {
        let oldest = self.oldest_use(now);
        self.remove_records(|record| record.used < oldest);
        self.remove_grants(|grant| is_overdue(grant, now));
    }

    fn oldest_use(&self, now: Time) -> Time {
        now.plus_millis(-i64::from(self.limits.unused_days) * DAY_MS)
    }

    pub fn change_limits(&mut self, changes: CacheLimitChanges) {
        self.limits = self.limits.with_changes(changes);
        self.changes.limits = true;
    }

    /// Deletes the selected caches, and returns them.
    pub fn remove_records(
        &mut self,
        is_selected: impl Fn(&CacheRecord) -> bool,
    ) -> Vec<CacheRecord> {
        let selected = self.records().filter(|record| is_selected(record));
        let keys: Vec<String> = selected.map(|record| record.identity.key.clone()).collect();
        keys.iter().filter_map(|key| self.remove(key)).collect()
    }

    pub fn remove_grants(&mut self, is_selected: impl Fn(&CacheGrant) -> bool) {
        let changed = &mut self.changes.grants;
        self.grants.retain(|attempt, grant| {
            let is_removed = is_selected(grant);
            changed.extend(is_removed.then(|| attempt.clone()));
            !is_removed
        });
    }

    pub(crate) fn take_changes(&mut self) -> CacheChanges {
        std::mem::take(&mut self.changes)
    }

    fn insert(&mut self, record: CacheRecord) {
        let key = record.identity.key.clone();
        self.remove(&key);
        self.bytes += u128::from(record.bytes);
        self.families.insert((record.identity.family.clone(), key.clone()));
        self.similar.extend(record.snapshot.is_some().then(|| similar_entry(&record)));
        self.changes.records.insert(key.clone());
        self.records.insert(key, record);
    }

    fn remove(&mut self, key: &str) -> Option<CacheRecord> {
        let record = self.records.remove(key)?;
        self.bytes -= u128::from(record.bytes);
        self.families.remove(&(record.identity.family.clone(), key.to_owned()));
        self.similar.remove(&similar_entry(&record));
        self.changes.records.insert(key.to_owned());
        Some(record)
    }
}

/// Returns the entry of a record in the index of similar caches, in which the newest comes first.
fn similar_entry(record: &CacheRecord) -> (String, Reverse<Time>, String) {
    let identity = &record.identity;
    (identity.similarity(&identity.scope), Reverse(record.saved), identity.key.clone())
}

fn is_overdue(grant: &CacheGrant, now: Time) -> bool {
    grant.succeeded.is_some_and(|succeeded| succeeded.plus_millis(SAVE_TIMEOUT_MS) < now)
}

/// Lists the agents that are saving a cache, followed by those of the most recently used records.
fn rank_agents(saving: &[&CacheGrant], mut records: Vec<&CacheRecord>) -> Vec<String> {
    records.sort_by_key(|record| Reverse(record.used));
    let recorded = records.into_iter().flat_map(|record| &record.agents);
    let mut seen = BTreeSet::new();
    let agents = saving.iter().map(|grant| &grant.agent).chain(recorded);
    agents.filter(|agent| seen.insert(*agent)).take(MAX_WARM_AGENTS).cloned().collect()
}

fn add_agent(agents: &mut Vec<String>, agent: &str) {
    agents.retain(|other| other != agent);
    agents.insert(0, agent.to_owned());
    agents.truncate(MAX_AGENTS);
}

/// Describes the cache `source` for a user of the cache `own`.
fn describe_source(source: &CacheIdentity, own: &CacheIdentity) -> String {
    let runs = match source.branch.as_str() {
        _ if source.rank == Rank::MainBranch => "the main branch",
        "" => "an earlier run",
        branch => branch,
    };
    if source.task == own.task && source.pipeline == own.pipeline {
        return runs.to_owned();
    }
    format!("task {} of {runs}", source.task)
}
