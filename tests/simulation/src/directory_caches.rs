//! Gives tasks a cached directory, and checks that an attempt only starts from the files of a
//! successful task of its own origin or of the main branch.
//!
//! Half of the simulations with origins have cached directories. Their agents also save the
//! directories of failed and stopped attempts, and delay some saves.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tenon_engine::declared_paths::CACHE_PATHS;
use tenon_engine::{AttemptId, RunId, RunObject, Submission};
use tenon_proto::agent::v1::{DirectoryCacheRequest, DirectoryCachesSaved, SavedDirectoryCache};

use crate::oracle::{Oracle, Violation};
use crate::origins::Source;
use crate::trace::hash_of;
use crate::world::World;

const INVARIANT: &str = "a cached directory comes from a successful task of a trusted origin";

/// The saved directories, and the attempts that have used them.
#[derive(Default)]
pub struct DirectoryWatch {
    /// The keys of the directories of each running attempt.
    keys: BTreeMap<AttemptId, Vec<String>>,
    /// The attempt that has saved each snapshot.
    producers: BTreeMap<String, AttemptId>,
    /// For each run and TaskRun, the attempts whose directories it has started from.
    consumed: BTreeMap<(RunId, String), BTreeSet<AttemptId>>,
    succeeded: BTreeSet<AttemptId>,
    /// For each agent, a save that it sends after its next attempt.
    delayed: BTreeMap<usize, (AttemptId, DirectoryCachesSaved)>,
}

impl World {
    /// Adds a cached directory to the tasks of a run that has an origin.
    pub fn add_cached_directory(&self, submission: &mut Submission) {
        if !hash_of((self.seed, "directories")).is_multiple_of(2) {
            return;
        }
        let RunObject::PipelineRun(run) = &mut submission.run else { return };
        let Some(spec) = &mut run.spec.pipeline_spec else { return };
        let tasks = spec.tasks.iter_mut().chain(&mut spec.finally);
        for embedded in tasks.filter_map(|task| task.task_spec.as_mut()) {
            if !embedded.task_spec.steps.is_empty() {
                embedded.metadata.annotations.insert(CACHE_PATHS.to_owned(), "/cache".to_owned());
            }
        }
    }
}

impl Oracle {
    /// Checks the origin of the directories with which an attempt starts.
    pub fn starts_from_directories(
        &mut self,
        attempt: &AttemptId,
        requests: &[DirectoryCacheRequest],
    ) -> Result<(), Violation> {
        let watch = &mut self.directories;
        for request in requests {
            watch.keys.entry(attempt.clone()).or_default().push(request.key.clone());
            if request.snapshot.is_empty() {
                continue;
            }
            let Some(producer) = watch.producers.get(&request.snapshot) else {
                let what =
                    format!("{attempt} starts from {}, which nobody saved", request.snapshot);
                return Err(Violation::new(INVARIANT, what));
            };
            let [own, other] = [attempt, producer].map(|it| self.origins.source_of(it.run));
            if other != own && (other != Some(Source::MainBranch) || own == Some(Source::Manual)) {
                let what = format!("{attempt} ({own:?}) starts from {producer} ({other:?})");
                return Err(Violation::new(INVARIANT, what));
            }
            let task = (attempt.run, attempt.task_run.clone());
            watch.consumed.entry(task).or_default().insert(producer.clone());
        }
        Ok(())
    }
}

impl DirectoryWatch {
    /// Returns the saves that an agent reports after the end of an attempt.
    pub fn save(
        &mut self,
        agent: usize,
        attempt: &AttemptId,
    ) -> Vec<(AttemptId, DirectoryCachesSaved)> {
        let Some(keys) = self.keys.remove(attempt) else { return Vec::new() };
        let snapshot = format!("{:064x}", self.producers.len());
        self.producers.insert(snapshot.clone(), attempt.clone());
        let to_saved = |key| SavedDirectoryCache {
            key,
            snapshot: snapshot.clone(),
            // A few of these directories fill a namespace, so that saves also evict caches.
            bytes: 9_000_000_000,
            ..SavedDirectoryCache::default()
        };
        let saved = DirectoryCachesSaved { caches: keys.into_iter().map(to_saved).collect() };
        let earlier = self.delayed.remove(&agent);
        if hash_of(attempt).is_multiple_of(3) {
            self.delayed.insert(agent, (attempt.clone(), saved));
            return earlier.into_iter().collect();
        }
        [(attempt.clone(), saved)].into_iter().chain(earlier).collect()
    }

    /// Records successful attempts. At the end of a task, checks that it has only started from the
    /// directories of such attempts.
    pub fn check_event(&mut self, event: &Value) -> Result<(), Violation> {
        let run = event["runId"].as_str().and_then(|run| run.parse().ok());
        let Some(run) = run.filter(|_| event["kind"] == "task-end") else { return Ok(()) };
        let task_run = event["taskRun"].as_str().unwrap_or_default().to_owned();
        let producers = self.consumed.remove(&(run, task_run.clone())).unwrap_or_default();
        if let Some(producer) = producers.difference(&self.succeeded).next() {
            let what = format!("{run}/{task_run} started from {producer}, which did not succeed");
            return Err(Violation::new(INVARIANT, what));
        }
        if event["status"] == "succeeded" {
            let number = |key: &str| event[key].as_u64().unwrap_or_default() as u32;
            let (attempt, placement) = (number("attempt"), number("placement"));
            self.succeeded.insert(AttemptId { run, task_run, attempt, placement });
        }
        Ok(())
    }
}
