//! Finds the runs of one repository, without reading the rows of all others.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Bound;

use tenon_engine::{RunId, Time};

use super::columns::text_number;
use super::pipelines::to_ended_run;
use super::results::ReservedResults;
use super::{EndedRun, Index, IndexedPipeline, Row, RunResult};
use crate::run_facts::created;

/// Maximum number of a repository's newest runs that are searched for branches and pull requests.
const MAX_RECENT_RUNS: usize = 10_000;
/// Maximum number of runs that are searched for the latest result, or for the latest change.
const MAX_LATEST_RUNS: usize = 100;
/// Maximum number of recent results for each pipeline of a main branch.
const MAX_RECENT_RESULTS: usize = 20;

/// The runs of a repository.
#[derive(Debug, Default)]
pub(super) struct RepositoryRuns {
    /// All runs, including nested runs and those whose repository is only known from labels.
    all: BTreeSet<RunId>,
    /// The runs that have not ended.
    active: BTreeSet<RunId>,
    /// The runs of the main branch, including nested runs.
    /// The key is the interned namespace and name of their pipeline.
    main_branch: HashMap<(u32, u32), BTreeSet<RunId>>,
}

/// Selects the runs whose verified origin names a repository.
#[derive(Clone, Copy, Debug)]
pub struct RepositoryScope<'a> {
    pub name: &'a str,
    /// The namespace of the runs. Another namespace may have had a repository with the same name.
    pub namespace: &'a str,
    /// The time at which the oldest selected run was accepted.
    pub since: Time,
}

/// The current state of a repository.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RepositoryActivity {
    /// The number of runs that have not ended.
    pub running: usize,
    /// The time at which a run last started or ended.
    pub last_change: Option<Time>,
    /// The pipelines of the main branch. The one with the newest run comes first.
    pub pipelines: Vec<MainPipeline>,
}

/// A pipeline of a main branch.
#[derive(Debug, PartialEq, Eq)]
pub struct MainPipeline {
    pub name: String,
    pub newest_run: RunId,
    /// The newest runs that have succeeded or failed, newest first.
    pub recent_results: Vec<EndedRun>,
}

/// The pipelines of a repository's newest runs, on all branches, tags and pull requests.
#[derive(Debug, Default)]
pub struct RecentPipelines {
    /// Each pipeline with its newest run. The one with the newest run comes first.
    pub pipelines: Vec<(IndexedPipeline, RunId)>,
    /// Whether the repository has older runs that were not searched.
    pub has_older_runs: bool,
}

impl Index {
    /// Returns up to `limit` runs of a repository that are older than `before`, newest first. Like the
    /// list of runs, the result includes old runs whose repository is only known from labels.
    pub fn runs_of_repository(
        &self,
        name: &str,
        before: Option<RunId>,
        limit: usize,
    ) -> Vec<RunId> {
        let Some(runs) = self.find_repository(name) else { return Vec::new() };
        let end = before.map_or(Bound::Unbounded, Bound::Excluded);
        runs.all.range((Bound::Unbounded, end)).rev().take(limit).copied().collect()
    }

    /// Returns the state of a repository, with at most `max_pipelines` pipelines.
    pub fn repository_activity(
        &self,
        scope: RepositoryScope<'_>,
        max_pipelines: usize,
    ) -> RepositoryActivity {
        let Some(runs) = self.find_repository(scope.name) else {
            return RepositoryActivity::default();
        };
        let namespace = text_number(&self.texts, scope.namespace);
        let own = runs.main_branch.iter().filter(|((own, _), _)| *own == namespace);
        let mut pipelines: Vec<(&Row, &BTreeSet<RunId>)> = own
            .filter_map(|(_, runs)| Some((self.newest_in_scope(runs, scope).next()?, runs)))
            .collect();
        pipelines.sort_unstable_by_key(|(newest, _)| Reverse(newest.run));
        let describe = |(newest, runs): (&Row, &BTreeSet<RunId>)| MainPipeline {
            name: self.texts.get(newest.key.name).to_owned(),
            newest_run: newest.run,
            recent_results: self
                .newest_in_scope(runs, scope)
                .take(MAX_LATEST_RUNS)
                .filter(|row| row.ended != i64::MAX)
                .map(to_ended_run)
                .filter(|run| run.result != RunResult::Cancelled)
                .take(MAX_RECENT_RESULTS)
                .collect(),
        };
        let latest = self.newest_in_scope(&runs.all, scope).take(MAX_LATEST_RUNS);
        RepositoryActivity {
            running: self.newest_in_scope(&runs.active, scope).count(),
            last_change: latest.map(Row::updated).max(),
            pipelines: pipelines.into_iter().take(max_pipelines).map(describe).collect(),
        }
    }

    /// Returns the newest runs of the main branches of all repositories.
    ///
    /// `limit` is divided equally between the namespaces, and then between their pipelines.
    pub fn newest_main_runs(&self, limit: usize) -> BTreeSet<RunId> {
        let mut namespaces: HashMap<u32, Vec<&BTreeSet<RunId>>> = HashMap::new();
        let all = self.repositories.values().flat_map(|runs| &runs.main_branch);
        for ((namespace, _), runs) in all.filter(|(_, runs)| !runs.is_empty()) {
            namespaces.entry(*namespace).or_default().push(runs);
        }
        let limit = limit / namespaces.len().max(1);
        let select = |pipelines: Vec<&BTreeSet<RunId>>| {
            let share = (limit / pipelines.len()).clamp(1, MAX_LATEST_RUNS);
            let runs = pipelines.into_iter().flat_map(|runs| runs.iter().rev().take(share));
            runs.copied().collect::<BTreeSet<RunId>>().into_iter().rev().take(limit)
        };
        namespaces.into_values().flat_map(select).collect()
    }

    /// Returns the pipelines of a repository's newest runs, and those of its main branch.
    pub fn recent_pipelines(&self, scope: RepositoryScope<'_>) -> RecentPipelines {
        let Some(runs) = self.find_repository(scope.name) else {
            return RecentPipelines::default();
        };
        let mut seen = HashSet::new();
        let main = runs.main_branch.values();
        let mut main: Vec<&Row> =
            main.filter_map(|runs| self.newest_in_scope(runs, scope).next()).collect();
        main.sort_unstable_by_key(|row| Reverse(row.run));
        let newest = self
            .newest_in_scope(&runs.all, scope)
            .chain(main)
            .filter(|row| !row.is_unrepresentative && seen.insert(row.key));
        let describe = |row: &Row| {
            let key = row.key.to_key(row.namespace, &self.texts);
            (IndexedPipeline { key, is_main_branch: row.is_main_branch }, row.run)
        };
        RecentPipelines {
            pipelines: newest.map(describe).collect(),
            has_older_runs: runs.all.len() > MAX_RECENT_RUNS,
        }
    }

    /// Returns the newest later run of the same pipeline and branch. For a run of the main branch,
    /// also returns the newest one of the main branch, which can be another branch by now.
    /// Ignores outdated runs and runs with a submitter's params. Reruns count, because their
    /// original run may have been removed.
    pub fn newest_starts_after(&self, run: RunId) -> Vec<RunId> {
        let Some(earlier) = self.find(run).ok().and_then(|at| self.rows.get(at)) else {
            return Vec::new();
        };
        let Some(runs) = self.repositories.get(&earlier.key.repository) else { return Vec::new() };
        let find_newest = |runs: &BTreeSet<RunId>, is_wanted: &dyn Fn(&Row) -> bool| {
            runs.range((Bound::Excluded(run), Bound::Unbounded))
                .rev()
                .filter_map(|run| self.rows.get(self.find(*run).ok()?))
                // A nested run is only compared with other nested runs.
                .filter(|row| row.is_from_repository == earlier.is_from_repository)
                .filter(|row| !row.is_unrepresentative)
                .find(|row| row.namespace == earlier.namespace && is_wanted(row))
                .map(|row| row.run)
        };
        let main = runs.main_branch.get(&(earlier.namespace, earlier.key.name));
        let main = main.filter(|_| earlier.is_main_branch);
        let of_branch = find_newest(&runs.all, &|row| row.key == earlier.key);
        let of_main = main.and_then(|runs| find_newest(runs, &|_| true));
        of_branch.into_iter().chain(of_main.filter(|run| Some(*run) != of_branch)).collect()
    }

    /// Returns the rows of the newest of `runs` that are in the scope, newest first.
    fn newest_in_scope<'a>(
        &'a self,
        runs: &'a BTreeSet<RunId>,
        scope: RepositoryScope<'_>,
    ) -> impl Iterator<Item = &'a Row> + use<'a> {
        let (namespace, since) = (text_number(&self.texts, scope.namespace), scope.since);
        runs.iter()
            .rev()
            .take(MAX_RECENT_RUNS)
            .take_while(move |run| created(**run) >= since)
            .filter_map(|run| self.rows.get(self.find(*run).ok()?))
            .filter(move |row| row.is_from_repository && row.namespace == namespace)
    }

    fn find_repository(&self, name: &str) -> Option<&RepositoryRuns> {
        self.repositories.get(&self.texts.find(name)?)
    }

    /// Adds the row at the position `at` to the runs of its repository, if it has one.
    pub(super) fn add_to_repository(&mut self, at: usize) {
        let row = &self.rows[at];
        if row.is_removed || self.texts.get(row.key.repository).is_empty() {
            return;
        }
        self.reserved_results.add(row);
        let runs = self.repositories.entry(row.key.repository).or_default();
        runs.all.insert(row.run);
        if row.ended == i64::MAX {
            runs.active.insert(row.run);
        }
        if row.is_main_branch && !row.is_unrepresentative {
            runs.main_branch.entry((row.namespace, row.key.name)).or_default().insert(row.run);
        }
    }

    /// Removes the row at the position `at` from the runs of its repository. Sets that become empty
    /// stay until the index is compacted.
    pub(super) fn remove_from_repository(&mut self, at: usize) {
        let row = &self.rows[at];
        self.reserved_results.remove(row);
        let Some(runs) = self.repositories.get_mut(&row.key.repository) else { return };
        runs.all.remove(&row.run);
        runs.active.remove(&row.run);
        if let Some(pipeline) = runs.main_branch.get_mut(&(row.namespace, row.key.name)) {
            pipeline.remove(&row.run);
        }
    }

    pub(super) fn rebuild_repositories(&mut self) {
        self.repositories.clear();
        self.reserved_results = ReservedResults::default();
        (0..self.rows.len()).for_each(|at| self.add_to_repository(at));
    }
}

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::{Run, RunOrigin};

    use super::*;
    use crate::RunFacts;

    const SHOP: RepositoryScope<'static> =
        RepositoryScope { name: "shop", namespace: "team", since: Time(0) };

    fn id(number: u64) -> RunId {
        RunId(ulid::Ulid::from_parts(number, 0))
    }

    /// Returns a run of the pipeline `ci` that a push to the main branch of `shop` has started.
    fn push(number: u64, status: &str) -> Run {
        let origin =
            RunOrigin { kind: "push".into(), pipeline: "ci".into(), ..RunOrigin::default() };
        Run {
            id: id(number).to_string(),
            namespace: "team".to_owned(),
            repository: "shop".to_owned(),
            branch: "main".to_owned(),
            main_branch: true,
            status: status.to_owned(),
            ended_at: (status != "running").then(|| Time(number as i64 + 1).to_string()),
            origin: Some(origin),
            ..Run::default()
        }
    }

    fn put(index: &mut Index, run: &Run) {
        index.put(&RunFacts::of(run).unwrap());
    }

    fn state(index: &Index) -> (usize, RunId, Option<RunResult>) {
        let activity = index.repository_activity(SHOP, 10);
        let [ci] = &activity.pipelines[..] else { panic!("{activity:?}") };
        (activity.running, ci.newest_run, ci.recent_results.first().map(|run| run.result))
    }

    #[test]
    fn the_newest_start_is_of_the_same_kind_and_never_outdated() {
        let nested = |number, outdated| {
            let origin = RunOrigin { kind: "parent-run".into(), outdated, ..RunOrigin::default() };
            Run { origin: Some(origin), pipeline: "child".into(), ..push(number, "failed") }
        };
        let mut repeated = push(5, "succeeded");
        repeated.origin.as_mut().unwrap().outdated = true;
        let mut index = Index::default();
        for run in [push(1, "succeeded"), nested(2, false), push(3, "failed"), nested(4, false)] {
            put(&mut index, &run);
        }
        put(&mut index, &repeated);
        put(&mut index, &nested(6, true));
        assert_eq!(index.newest_starts_after(id(1)), [id(3)]);
        assert_eq!(index.newest_starts_after(id(2)), [id(4)]);
    }

    #[test]
    fn a_rerun_shows_a_newer_commit_whose_original_run_was_removed() {
        let mut rerun = push(3, "failed");
        rerun.origin.as_mut().unwrap().kind = "rerun".into();
        let mut index = Index::default();
        put(&mut index, &push(1, "succeeded"));
        put(&mut index, &rerun);
        assert_eq!(index.newest_starts_after(id(1)), [id(3)]);
    }

    #[test]
    fn later_runs_are_found_after_another_branch_has_become_the_main_branch() {
        let mut index = Index::default();
        put(&mut index, &push(1, "failed"));
        put(&mut index, &Run { main_branch: false, ..push(2, "succeeded") });
        assert_eq!(index.newest_starts_after(id(1)), [id(2)]);
        put(&mut index, &Run { branch: "trunk".into(), ..push(3, "running") });
        put(&mut index, &Run { main_branch: false, ..push(4, "succeeded") });
        assert_eq!(index.newest_starts_after(id(1)), [id(4), id(3)]);
    }

    #[test]
    fn nested_runs_of_a_main_branch_are_kept_beside_many_pipelines_of_another_namespace() {
        let mut index = Index::default();
        let origin = Some(RunOrigin { kind: "parent-run".into(), ..RunOrigin::default() });
        put(&mut index, &Run { origin, ..push(1, "failed") });
        for number in 2..20 {
            let (namespace, pipeline_name) = ("other".into(), number.to_string());
            put(&mut index, &Run { namespace, pipeline_name, ..push(number, "failed") });
        }
        assert_eq!(index.newest_main_runs(4), [id(1), id(18), id(19)].into());
    }

    #[test]
    fn many_runs_of_pull_requests_do_not_hide_the_main_branch() {
        let mut index = Index::default();
        (1..=2).for_each(|number| put(&mut index, &push(number, "failed")));
        for number in 3..MAX_RECENT_RUNS as u64 + 10 {
            let run = push(number, "succeeded");
            put(&mut index, &Run { pull_request: Some(7), main_branch: false, ..run });
        }
        assert_eq!(index.newest_main_runs(10), [id(1), id(2)].into());
        assert_eq!(index.newest_main_runs(1), [id(2)].into());
        assert_eq!(index.newest_starts_after(id(1)), [id(2)]);
        assert_eq!(index.recent_pipelines(SHOP).pipelines[1].1, id(2));
    }

    #[test]
    fn the_state_of_a_main_branch_follows_its_runs() {
        let mut index = Index::default();
        for run in [push(3, "running"), push(2, "cancelled"), push(1, "failed")] {
            index.load(&RunFacts::of(&run).unwrap());
        }
        index.sort();
        assert_eq!(state(&index), (1, id(3), Some(RunResult::Failed)));
        put(&mut index, &push(3, "succeeded"));
        assert_eq!(state(&index), (0, id(3), Some(RunResult::Succeeded)));
        assert_eq!(index.repository_activity(SHOP, 10).last_change, Some(Time(4)));
        index.remove(id(3));
        assert_eq!(state(&index), (0, id(2), Some(RunResult::Failed)));
        index.compact();
        assert_eq!(state(&index), (0, id(2), Some(RunResult::Failed)));
        assert_eq!(index.runs_of_repository("shop", None, 10), [id(2), id(1)]);
        assert_eq!(index.runs_of_repository("shop", Some(id(2)), 10), [id(1)]);
    }

    #[test]
    fn the_recent_results_are_the_newest_successes_and_failures() {
        let mut index = Index::default();
        (1..=30).for_each(|number| put(&mut index, &push(number, "succeeded")));
        for (number, status) in [(31, "timeout"), (32, "cancelled"), (33, "running")] {
            put(&mut index, &push(number, status));
        }
        let results = index.repository_activity(SHOP, 10).pipelines.remove(0).recent_results;
        let ids: Vec<RunId> = results.iter().map(|run| run.id).collect();
        assert_eq!(ids, (12..=31).rev().map(id).collect::<Vec<_>>());
        assert_eq!(results[0].result, RunResult::Failed);
    }

    #[test]
    fn only_verified_runs_of_the_repository_and_its_namespace_count() {
        let mut index = Index::default();
        let with_params = RunOrigin { submitter_params: true, ..push(7, "failed").origin.unwrap() };
        let labelled =
            RunOrigin { kind: "unknown".into(), pipeline: "ci".into(), ..RunOrigin::default() };
        let nested = RunOrigin { kind: "parent-run".into(), ..RunOrigin::default() };
        for run in [
            push(1, "succeeded"),
            Run { pull_request: Some(7), main_branch: false, ..push(2, "failed") },
            Run { origin: Some(labelled), ..push(3, "running") },
            Run { origin: Some(nested), ..push(4, "failed") },
            Run { namespace: "other".into(), ..push(5, "running") },
            Run { repository: "blog".into(), ..push(6, "running") },
            Run { origin: Some(with_params), ..push(7, "failed") },
        ] {
            put(&mut index, &run);
        }
        assert_eq!(state(&index), (0, id(1), Some(RunResult::Succeeded)));
        let recent = index.recent_pipelines(SHOP).pipelines;
        assert_eq!(recent.iter().map(|(_, run)| *run).collect::<Vec<_>>(), [id(2), id(1)]);
        let added_later = RepositoryScope { since: Time(8), ..SHOP };
        assert_eq!(index.repository_activity(added_later, 10), RepositoryActivity::default());
    }
}
