//! Decides when the search indexes for masking Secrets are built.
//!
//! Building one can take seconds, so the coordinator's caller does it on another thread. Until then,
//! the tasks of that run are not placed. Each namespace and origin class has one job at a time, so that
//! its runs cannot keep those of others waiting.
//!
//! A new leader can receive reports before it has their index. Reports must be stored in order, so it
//! *pauses* the session: it ignores all further reports, but answers heartbeats. When the indexes are
//! ready, it closes the session, and the agent repeats the reports in the next one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tenon_engine::RunId;
use tenon_engine::origin::RunPool;

use super::{LeaderDuties, SessionId};
use crate::masking::SecretValues;

/// The work of building the search indexes for the Secrets of one run.
#[derive(Clone)]
pub struct IndexJob(pub(super) Vec<Arc<SecretValues>>);

impl IndexJob {
    /// Builds the indexes. Blocks the thread.
    pub fn run(&self) {
        self.0.iter().for_each(|values| values.build_index());
    }

    fn is_done(&self) -> bool {
        self.0.iter().all(|values| values.has_index())
    }
}

/// The runs and sessions that wait for indexes, and the jobs in progress.
#[derive(Default)]
pub(super) struct IndexQueues {
    pub(super) waiting: BTreeMap<RunPool, VecDeque<RunId>>,
    running: BTreeMap<RunPool, (RunId, IndexJob)>,
    /// The paused sessions, each with the runs whose indexes its reports need.
    paused: BTreeMap<SessionId, BTreeSet<RunId>>,
}

impl LeaderDuties {
    /// Returns whether masking for this run would first have to build an index.
    pub(super) fn lacks_index(&self, run: RunId) -> bool {
        self.loaded.get(&run).is_some_and(|loaded| !loaded.index_job().is_done())
    }

    /// Pauses a session that has sent a report about this run, unless the run's indexes are ready.
    /// The run becomes the next one of its pool, because the agent's other runs now wait for it too.
    pub(crate) fn pause_until_indexed(&mut self, session: SessionId, run: RunId, pool: RunPool) {
        if self.lacks_index(run) && self.indexing.paused.entry(session).or_default().insert(run) {
            self.indexing.waiting.entry(pool).or_default().push_front(run);
        }
    }

    pub(crate) fn is_paused(&self, session: SessionId) -> bool {
        self.indexing.paused.contains_key(&session)
    }

    /// Returns the paused sessions whose indexes are ready. The caller must close them.
    pub(crate) fn take_indexed_sessions(&mut self) -> Vec<SessionId> {
        let open = std::mem::take(&mut self.indexing.paused)
            .into_iter()
            .filter(|(session, _)| self.agent(*session).is_some());
        let (paused, ready): (BTreeMap<_, _>, _) =
            open.partition(|(_, runs)| runs.iter().any(|run| self.lacks_index(*run)));
        self.indexing.paused = paused;
        ready.into_keys().collect()
    }

    /// Marks the runs whose indexes have become ready as changed. Returns the next jobs to start.
    pub(crate) fn take_index_jobs(&mut self) -> Vec<IndexJob> {
        let IndexQueues { waiting, running, .. } = &mut self.indexing;
        let finished = running.extract_if(.., |_, (_, job)| job.is_done());
        self.changed.extend(finished.map(|(_, (run, _))| run));
        let mut jobs = Vec::new();
        waiting.retain(|pool, runs| {
            while !running.contains_key(pool)
                && let Some(run) = runs.pop_front()
            {
                let Some(loaded) = self.loaded.get(&run) else { continue };
                let job = loaded.index_job();
                // Runs with equal Secrets share an index, so an earlier job may have built it.
                if job.is_done() {
                    self.changed.insert(run);
                } else {
                    running.insert(pool.clone(), (run, job.clone()));
                    jobs.push(job);
                }
            }
            !runs.is_empty()
        });
        jobs
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::replica::forget_tests::id;

    fn add_run(duties: &mut LeaderDuties, number: u64, namespace: &str, value: &str) {
        let secret = json!({"metadata": {"name": "key"}, "stringData": {"key": value}});
        let materials = json!({"config_maps": {}, "secrets": {"key": secret}});
        let pool = RunPool { namespace: namespace.into(), ..RunPool::default() };
        duties.store_materials(id(number), pool, serde_json::from_value(materials).unwrap(), 0);
    }

    #[test]
    fn the_runs_of_one_namespace_do_not_keep_another_namespace_waiting() {
        let mut duties = LeaderDuties::default();
        add_run(&mut duties, 1, "busy", "first-secret");
        add_run(&mut duties, 2, "busy", "first-secret");
        add_run(&mut duties, 3, "busy", "second-secret");
        add_run(&mut duties, 4, "other", "third-secret");
        let jobs = duties.take_index_jobs();
        assert!((1..=4).all(|number| duties.lacks_index(id(number))));
        assert!(duties.take_index_jobs().is_empty());

        jobs.iter().for_each(IndexJob::run);
        assert_eq!(duties.take_index_jobs().len(), 1);
        assert_eq!(duties.take_changed(), [id(1), id(2), id(4)].into());
        assert!(duties.lacks_index(id(3)));
    }

    #[test]
    fn a_run_that_pauses_a_session_is_indexed_before_other_runs() {
        let mut duties = LeaderDuties::default();
        (1..=3).for_each(|number| add_run(&mut duties, number, "", &format!("secret-{number}")));
        duties.pause_until_indexed(7, id(3), RunPool::default());
        assert!(duties.is_paused(7));
        duties.take_index_jobs().iter().for_each(IndexJob::run);
        assert_eq!([1, 2, 3].map(|number| duties.lacks_index(id(number))), [true, true, false]);
    }

    #[test]
    fn a_run_without_secrets_does_not_wait() {
        let mut duties = LeaderDuties::default();
        duties.store_materials(id(1), RunPool::default(), tenon_intake::RunMaterials::default(), 0);
        assert!(!duties.lacks_index(id(1)));
        assert!(duties.take_index_jobs().is_empty());
    }
}
