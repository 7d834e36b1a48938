//! Updates the table of cached directories when attempts start and end, and stores it.

use std::ops::ControlFlow;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenon_engine::directory_cache::SavedDirectoryCache;
use tenon_engine::event::{Status, pipeline_name};
use tenon_engine::plan::quota::QuotaResource;
use tenon_engine::report::Outcome;
use tenon_engine::task_cache::CacheMode;
use tenon_engine::{
    AttemptId, Command as EngineCommand, Event, Kind, Report, RunId, Time, VerifiedOrigin,
};
use tenon_journal::bugs;
use tenon_store::prefix;
use tokio::sync::watch;

use super::Replica;
use crate::directory_caches::{
    CacheChanges, CacheTable, CachingTask, LocalCaches, LocalSaves, SecretUse, abridge, family_of,
    hash_list,
};
use crate::error::{Error, Result};

/// Prefix of the store keys for cached directories. Each value is a `CacheRecord` as JSON.
const RECORD_PREFIX: &str = "directory-cache/";
/// Prefix of the store keys for the attempts that use them. Each value is a `CacheGrant` as JSON.
const GRANT_PREFIX: &str = "directory-cache-grant/";
/// The store key of the limits. It only exists if they were changed.
const LIMITS_KEY: &str = "directory-cache-limits";

/// The access of a `tenon run` process to the cached directories of its machine.
pub(super) struct LocalAccess {
    caches: LocalCaches,
    project: String,
    saves: watch::Sender<LocalSaves>,
}

/// An attempt with cached directories whose end an agent has reported.
pub(super) struct EndingAttempt {
    attempt: AttemptId,
    has_run: bool,
    /// False if the backend of the agent has ignored the directories, and will not save them.
    has_directories: bool,
}

impl Replica {
    /// Returns the table of cached directories.
    pub fn directory_caches(&self) -> &CacheTable {
        &self.directory_caches
    }

    /// Makes the runs of `tenon run` use the cached directories of a project on this machine.
    /// Returns a channel with the state of their saves.
    pub fn use_local_caches(
        &mut self,
        caches: LocalCaches,
        project: String,
    ) -> watch::Receiver<LocalSaves> {
        let (saves, receiver) = watch::channel(LocalSaves::default());
        self.local_caches = Some(LocalAccess { caches, project, saves });
        receiver
    }

    /// Returns the cached directories of this machine in `tenon run`, or `None` in a cluster.
    pub(crate) fn local_caches(&self) -> Option<&LocalCaches> {
        self.local_caches.as_ref().map(|local| &local.caches)
    }

    /// Returns the storage quota of a namespace in bytes.
    pub(crate) fn storage_quota(&self, namespace: &str) -> Result<Option<u64>> {
        let limits = self.objects.quota_limits(Some(namespace))?.remove(namespace);
        Ok(limits.and_then(|limits| limits.hard.get(&QuotaResource::Storage).copied()))
    }

    /// Returns the agents on which a waiting attempt should run because of cached directories, the
    /// best one first.
    ///
    /// An attempt that creates a claim draws the later tasks of its run to its agent. It therefore
    /// prefers the agents that have the directories of these tasks.
    pub(crate) fn warm_agents(
        &self,
        attempt: &AttemptId,
        secrets: SecretUse,
        uses_claims: bool,
    ) -> Vec<String> {
        let table = &self.directory_caches;
        if table.records().next().is_none() && table.grants().next().is_none() {
            return Vec::new();
        }
        if let Some(task) = self.caching_task(attempt, secrets) {
            return self.directory_caches.agents_for_task(&task);
        }
        let recent = self.index.recent();
        let record = recent.get(&attempt.run).map(|recent| &*recent.record).filter(|_| uses_claims);
        let Some(record) = record else { return Vec::new() };
        let origin = record.stored_origin.as_deref().filter(|origin| !origin.from_fork);
        let Some(origin) = origin else { return Vec::new() };
        let own_name = pipeline_name(record.summary.pipeline.as_deref(), &record.summary.name);
        let pipeline = origin.pipeline_in_repository().unwrap_or(own_name);
        self.directory_caches.agents_for_pipeline(&family_of(origin, "", pipeline), pipeline)
    }

    fn caching_task(&self, attempt: &AttemptId, secrets: SecretUse) -> Option<CachingTask> {
        let plan = self.engine.directory_cache_plan(attempt)?;
        let is_shared = bugs::is_on(bugs::Bug::ShareCacheScope);
        Some(CachingTask {
            origin: VerifiedOrigin { namespace: plan.namespace.to_owned(), ..plan.origin.clone() },
            scope: if is_shared { plan.main_scope.clone() } else { plan.scope },
            main_scope: plan.main_scope,
            project: self.local_caches.as_ref().map(|it| it.project.clone()).unwrap_or_default(),
            pipeline: plan.origin.pipeline_in_repository().unwrap_or(plan.pipeline).to_owned(),
            task: abridge(plan.task),
            images: hash_list(plan.images),
            working_directories: hash_list(plan.working_directories),
            has_matrix: plan.has_matrix,
            paths: plan.paths,
            build: plan.build.cloned(),
            secrets,
            may_restore: plan.mode == CacheMode::Normal,
            may_save: plan.mode != CacheMode::Off,
        })
    }

    /// Chooses the cached directories for an attempt that was just placed on an agent.
    pub(super) fn grant_directory_caches(
        &mut self,
        time: Time,
        attempt: &AttemptId,
        secrets: SecretUse,
    ) -> Result<()> {
        let Some(task) = self.caching_task(attempt, secrets) else { return Ok(()) };
        let Some(agent) = self.engine.agent_of(attempt).map(str::to_owned) else { return Ok(()) };
        self.change_directory_caches(|table| table.begin(time, attempt, &agent, &task))
    }

    /// Returns the attempt that a command ends, if it is running and has cached directories.
    pub(super) fn find_ending_attempt(&self, command: &EngineCommand) -> Option<EndingAttempt> {
        let EngineCommand::Report { attempt, report, .. } = command else { return None };
        let Report::Ended { outcome, directory_caches, .. } = report else { return None };
        self.directory_caches.grant(attempt).and(self.engine.agent_of(attempt))?;
        Some(EndingAttempt {
            attempt: attempt.clone(),
            has_run: *outcome == Outcome::Ran,
            has_directories: !directory_caches.is_empty(),
        })
    }

    /// Expects the save of an attempt's directories if the events of its end say that it succeeded.
    pub(super) fn end_cache_grant(
        &mut self,
        ending: EndingAttempt,
        events: &[Event],
    ) -> Result<()> {
        let EndingAttempt { attempt, has_run, has_directories } = ending;
        let is_success = |event: &Event| {
            event.kind == Kind::TaskEnd
                && event.status == Some(Status::Succeeded)
                && event.run_id == Some(attempt.run)
                && event.task_run.as_ref() == Some(&attempt.task_run)
        };
        let success = events.iter().find(|event| is_success(event));
        let has_succeeded =
            has_run && (success.is_some() || bugs::is_on(bugs::Bug::CacheFailedTask));
        let (time, mut expects_save) = (self.meta.last_time, false);
        self.change_directory_caches(|table| {
            expects_save = table.end(time, &attempt, has_succeeded);
            if let Some(duration_ms) = success.and_then(Event::cold_task_ms) {
                table.record_cold_start(&attempt, duration_ms);
            }
        })?;
        if let Some(local) = self.local_caches.as_ref().filter(|_| expects_save && has_directories)
        {
            local.saves.send_modify(|saves| _ = saves.expected.insert(attempt));
        }
        Ok(())
    }

    /// Records the directories that an agent has saved after the end of an attempt.
    pub(super) fn save_directory_caches(
        &mut self,
        time: Time,
        (attempt, agent): (&AttemptId, &str),
        saved: &[SavedDirectoryCache],
    ) -> Result<()> {
        let first = self.directory_caches.grant(attempt).and_then(|it| it.directories.first());
        let Some(first) = first else { return Ok(()) };
        let quota = self.storage_quota(&first.identity.namespace)?;
        let local_saves = self.local_caches.as_ref().map(|local| local.saves.clone());
        self.change_directory_caches(|table| {
            let warnings = table.save(time, (attempt, agent), saved, quota);
            if let Some(saves) = local_saves {
                saves.send_modify(|saves| saves.warnings.extend(warnings));
            }
        })
    }

    pub(super) fn end_cache_grants_of_run(&mut self, run: RunId) -> Result<()> {
        if self.directory_caches.grants().all(|grant| grant.attempt.run != run) {
            return Ok(());
        }
        self.change_directory_caches(|table| table.end_run(run))
    }

    /// Changes the table, and stores the changed parts.
    pub(super) fn change_directory_caches(
        &mut self,
        change: impl FnOnce(&mut CacheTable),
    ) -> Result<()> {
        let Some(local) = &self.local_caches else {
            change(&mut self.directory_caches);
            let changes = self.directory_caches.take_changes();
            return self.store_cache_changes(changes);
        };
        let (copy, now) = (&mut self.directory_caches, self.meta.last_time);
        let stored = local.caches.change(|table| {
            table.expire(now);
            change(table);
            copy.clone_from(table);
        });
        local.saves.send_modify(|saves| {
            saves.expected.retain(|attempt| stored.is_ok() && copy.grant(attempt).is_some());
        });
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot update the list of cached directories");
        }
        Ok(())
    }

    fn store_cache_changes(&self, changes: CacheChanges) -> Result<()> {
        let table = &self.directory_caches;
        for key in changes.records {
            self.store_json(format!("{RECORD_PREFIX}{key}"), table.record(&key))?;
        }
        for attempt in changes.grants {
            self.store_json(format!("{GRANT_PREFIX}{attempt}"), table.grant(&attempt))?;
        }
        if changes.limits {
            self.store_json(LIMITS_KEY.to_owned(), Some(&table.limits()))?;
        }
        Ok(())
    }

    /// Stores a value, or removes the key if the value is `None`.
    fn store_json(&self, key: String, value: Option<&impl Serialize>) -> Result<()> {
        let json = value.map(serde_json::to_vec).transpose();
        match json.map_err(|error| Error::Record(error.to_string()))? {
            Some(json) => self.values.put(key.into_bytes(), json),
            None => self.values.remove(key.into_bytes()),
        }
        Ok(())
    }

    /// Loads the table from the store.
    pub(super) fn load_directory_caches(&mut self) -> Result<()> {
        let limits = self.load_json(LIMITS_KEY)?.pop().unwrap_or_default();
        let (records, grants) = (self.load_json(RECORD_PREFIX)?, self.load_json(GRANT_PREFIX)?);
        self.directory_caches = CacheTable::new(limits, records, grants);
        self.update_task_limits();
        Ok(())
    }

    pub(super) fn load_json<T: DeserializeOwned>(&self, key_prefix: &str) -> Result<Vec<T>> {
        let mut values = Vec::new();
        self.values.scan(prefix(key_prefix.as_bytes()), &mut |_, value| {
            values.push(serde_json::from_slice(value));
            ControlFlow::Continue(())
        })?;
        let values: serde_json::Result<Vec<T>> = values.into_iter().collect();
        values.map_err(|error| Error::Record(error.to_string()))
    }
}
