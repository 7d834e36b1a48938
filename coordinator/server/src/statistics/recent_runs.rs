//! A cache of the newest runs, from which statistics about pipelines and tests are computed. The
//! first request fills the cache, and each later request only reads the runs that have changed
//! since. The cache also keeps the newest runs of each main branch, so that other runs cannot hide
//! its failures.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};

use prost::Message;
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_node::Handle;
use tenon_proto::control::v1::Run;
use tenon_query::is_unrepresentative;
use tenon_query::test_reports::{FlakyTestSearch, TestHistory, TestsView};
use tenon_replica::replica::ChangedSubject;
use tenon_service::{blocking, with_thread};
use tokio::time::Instant;

use crate::api::{Api, RequestContext};

/// The number of newest runs in the cache. It keeps up to the same number for main branches.
const MAX_RUNS: usize = 10_000;
/// Maximum size in bytes of the cached test reports of a namespace, separately for main branches and
/// other runs. Older runs lose their reports.
const MAX_TEST_BYTES: usize = 16 << 20;
/// The memory in bytes that a task or a failed test needs in a report, besides its encoded size.
const TEST_ENTRY_BYTES: usize = 128;
/// Maximum number of tests in a response.
const MAX_LISTED_TESTS: usize = 10_000;

/// The cache of the newest runs, shared by all requests.
#[derive(Default)]
pub struct RecentRuns(Mutex<RunCache>);

#[derive(Default)]
struct RunCache {
    runs: BTreeMap<RunId, Run>,
    /// The Raft log index up to which the cache is current, or `None` if the cache is not fully
    /// loaded.
    version: Option<u64>,
    /// The size in bytes of the test reports that were added since the limit was last applied.
    added_test_bytes: usize,
}

/// Removes the fields that can be large, and that statistics do not use.
fn without_large_fields(run: Run) -> Run {
    Run { labels: BTreeMap::new(), message: String::new(), ..run }
}

fn test_bytes(run: &Run) -> usize {
    let tasks = run.tests.iter().flat_map(|tests| &tests.tasks);
    tasks.map(|task| task.encoded_len() + (task.failures.len() + 1) * TEST_ENTRY_BYTES).sum()
}

impl RunCache {
    fn insert(&mut self, id: RunId, run: Run) {
        self.added_test_bytes += test_bytes(&run);
        self.runs.insert(id, without_large_fields(run));
        if self.added_test_bytes <= MAX_TEST_BYTES {
            return;
        }
        self.added_test_bytes = 0;
        let mut totals: BTreeMap<(String, bool), usize> = BTreeMap::new();
        for run in self.runs.values_mut().rev().filter(|run| run.tests.is_some()) {
            // `main_branch` is also set for manual runs.
            let is_main =
                run.main_branch && !run.repository.is_empty() && !is_unrepresentative(run);
            let total = totals.entry((run.namespace.clone(), is_main)).or_default();
            *total += test_bytes(run);
            if *total > MAX_TEST_BYTES {
                run.tests = None;
            }
        }
    }

    /// Updates the cache with the runs that have changed. The first call loads the newest runs, and
    /// stops early at the deadline `until`. The runs in `kept` are cached regardless of their age.
    fn catch_up(&mut self, node: &Handle, kept: &BTreeSet<RunId>, until: Instant) -> Result<()> {
        let changes = node.changes();
        // The version is read first. Changes during the update are then read again by the next one.
        let version = changes.version();
        if let Some(changed) = self.version.and_then(|before| changes.since(before)) {
            for (_, changed) in changed {
                let (ChangedSubject::Run(run) | ChangedSubject::Removed { run, .. }) = changed
                else {
                    continue;
                };
                match node.get_run(run)? {
                    Some(found) => self.insert(run, found),
                    None => _ = self.runs.remove(&run),
                }
            }
        } else {
            *self = RunCache::default();
            let mut is_late = false;
            node.visit_runs(&|_| true, None, &mut |run| {
                if let Ok(id) = run.id.parse() {
                    self.insert(id, run);
                }
                is_late = Instant::now() >= until;
                match is_late || self.runs.len() == MAX_RUNS {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            })?;
            if is_late {
                return Ok(());
            }
        }
        self.version = Some(version);
        self.evict(kept);
        for id in kept.iter().rev().take_while(|_| Instant::now() < until) {
            if !self.runs.contains_key(id)
                && let Some(run) = node.get_run(*id)?
            {
                self.insert(*id, run);
            }
        }
        Ok(())
    }

    /// Removes the runs that are neither among the newest ones nor in `kept`.
    fn evict(&mut self, kept: &BTreeSet<RunId>) {
        if let Some(&oldest) = self.runs.keys().nth_back(MAX_RUNS - 1) {
            self.runs.retain(|id, _| *id >= oldest || kept.contains(id));
        }
    }
}

impl Api {
    /// Folds the newest runs that the caller may see into the accumulator `found`, and returns it.
    /// `add` is called for each run until it returns `Break`. The runs lack their labels and their
    /// message. An empty namespace means all namespaces.
    pub(crate) async fn visit_recent_runs<F: Send + 'static>(
        &self,
        namespace: String,
        context: &RequestContext,
        mut found: F,
        add: fn(&mut F, &Run) -> ControlFlow<()>,
    ) -> Result<F> {
        if !namespace.is_empty() {
            context.caller.check_namespace(&namespace)?;
        }
        self.barrier(context).await?;
        let (node, cache, caller) =
            (self.node.clone(), self.recent_runs.clone(), context.caller.clone());
        let index = self.search_index.clone();
        // A cluster with repositories creates this index soon after its start.
        if index.is_created() {
            self.before_deadline(context, index.catch_up(&node)).await?;
        }
        // The last quarter of the time is reserved for the response.
        let until = context.deadline - context.deadline.duration_since(Instant::now()) / 4;
        let work = blocking(move || {
            let kept = index.read(|index| index.newest_main_runs(MAX_RUNS));
            let mut cache = cache.0.lock().unwrap_or_else(PoisonError::into_inner);
            cache.catch_up(&node, &kept, until)?;
            for run in cache.runs.values().rev() {
                let is_wanted = namespace.is_empty() || run.namespace == namespace;
                if is_wanted && caller.can_access(&run.namespace) && add(&mut found, run).is_break()
                {
                    break;
                }
            }
            Ok(found)
        });
        self.before_deadline(context, work).await
    }

    /// Marks the failed tests of a run that the newest runs show to be flaky.
    pub(crate) async fn mark_flaky_tests(
        &self,
        run: &mut Run,
        context: &RequestContext,
    ) -> Result<()> {
        let Some(search) = FlakyTestSearch::new(run) else { return Ok(()) };
        let add = |search: &mut FlakyTestSearch, other: &Run| {
            search.add(other);
            ControlFlow::Continue(())
        };
        // Reading the run has already waited for all earlier writes.
        let context = RequestContext { stale: true, ..context.clone() };
        self.visit_recent_runs(run.namespace.clone(), &context, search, add).await?.mark(run);
        Ok(())
    }

    /// Returns the tests that have failed in the newest runs.
    pub async fn tests(&self, namespace: String, context: RequestContext) -> Result<TestsView> {
        let add = |found: &mut TestHistory, run: &Run| {
            found.add(run);
            ControlFlow::Continue(())
        };
        // A request that waits for a quorum must not hold a thread.
        self.barrier(&context).await?;
        let context = RequestContext { stale: true, ..context };
        let list = with_thread(async {
            let history = self.visit_recent_runs(namespace, &context, TestHistory::default(), add);
            let history = history.await?;
            blocking(move || Ok(history.summarize(MAX_LISTED_TESTS))).await
        });
        self.before_deadline(&context, list).await
    }
}

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::{RunOrigin, RunTests, TaskTests};

    use super::*;

    #[test]
    fn newer_runs_do_not_displace_the_kept_runs_of_a_main_branch() {
        let id = |number: usize| format!("{number:026}").parse::<RunId>().unwrap();
        let mut cache = RunCache::default();
        (0..MAX_RUNS + 3).for_each(|number| cache.insert(id(number), Run::default()));
        cache.evict(&[id(1)].into());
        assert_eq!(cache.runs.keys().take(2).collect::<Vec<_>>(), [&id(1), &id(3)]);
    }

    #[test]
    fn large_test_reports_displace_only_older_ones_of_the_same_kind_of_run() {
        let mut cache = RunCache::default();
        for number in 0..64 {
            let task = TaskTests { task: "x".repeat(1 << 20), ..TaskTests::default() };
            let tests = Some(RunTests { tasks: vec![task] });
            let main = Run { tests, main_branch: true, repository: "app".into(), ..Run::default() };
            let with_params = RunOrigin { submitter_params: true, ..RunOrigin::default() };
            let run = match number % 3 {
                _ if number == 0 => main,
                0 => Run { main_branch: false, ..main },
                1 => Run { repository: String::new(), ..main },
                _ => Run { origin: Some(with_params), ..main },
            };
            cache.insert(format!("{number:026}").parse().unwrap(), run);
        }
        let has_tests: Vec<bool> = cache.runs.values().map(|run| run.tests.is_some()).collect();
        assert!(has_tests[0] && has_tests[63] && !has_tests[1..32].contains(&true));
    }
}
