//! Selects the files with which a rerun starts.
//!
//! Each claim starts as a copy of its last snapshot from before any repeated task began to use it.
//! Parallel tasks share a directory, so a later snapshot can contain the changes of a failed task.
//! A task or row is only kept if the selected snapshots contain its changes. With separate
//! workspaces, the rerun instead starts with the layers of the kept tasks.

mod layers;
mod start;

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::Object;
use tenon_tekton::v1::{TaskRun, WorkspaceBinding};

use super::{Rerun, run_starters_by_task, task_runs_by_task};
use crate::claims::{Claim, History};
use crate::task_cache::CacheStatus;
use crate::{Event, Kind, RunId};
use start::FirstUses;
pub use start::StartFiles;

/// How often the selection may add tasks to a rerun. After that, all tasks run again.
const MAX_ROUNDS: usize = 32;

/// The order in which the tasks of an ended run have used its claims.
pub struct FileHistory {
    /// The claims by name.
    claims: BTreeMap<String, ClaimHistory>,
    /// The TaskRuns by name.
    users: BTreeMap<String, ClaimUser>,
    /// The tasks that the ended run has itself kept. Its initial snapshots contain their changes.
    inherited: BTreeSet<String>,
    /// The rows of matrices that the ended run has itself kept, each with the run that executed it.
    inherited_rows: Vec<(RunId, String)>,
}

struct ClaimUser {
    task: String,
    /// The name of the task in events, which includes the names of its child PipelineRuns.
    task_in_events: String,
    /// Whether the TaskRun may write, by the name of the claim.
    claims: BTreeMap<String, bool>,
    /// Whether this is a CustomRun, whose nested run uses the claims.
    is_nested: bool,
}

#[derive(Default)]
struct ClaimHistory {
    /// The key of the claim, in the form `namespace/name`.
    key: String,
    /// The snapshot of the claim at the end of the run.
    last_snapshot: Option<String>,
    /// The task and the TaskRun of each attempt, with the number of versions at its start.
    starts: Vec<(String, String, usize)>,
    /// The number of versions at the start of each TaskRun that is using the claim.
    running: BTreeMap<String, usize>,
    versions: Vec<Version>,
    first_uses: FirstUses,
    /// Set if each task had its own copy. The other fields then have no meaning, except `key`.
    layers: Option<Box<History>>,
}

/// The files that an attempt has left in a claim.
struct Version {
    task: String,
    task_run: String,
    snapshot: Option<String>,
    is_from_cache: bool,
    /// Whether the attempt has reached an agent.
    has_run: bool,
}

impl FileHistory {
    /// Creates a history without events. `claims` are the run's own claims at its end, and `earlier`
    /// is set if the run was a rerun.
    pub fn new(
        objects: &[Object],
        claims: &BTreeMap<String, Claim>,
        earlier: Option<&Rerun>,
    ) -> FileHistory {
        let claims = claims.iter().map(|(key, claim)| {
            let name = key.split_once('/').map_or(&**key, |(_, name)| name);
            let last_snapshot = claim.snapshot().map(str::to_owned);
            (
                name.to_owned(),
                ClaimHistory {
                    key: key.clone(),
                    last_snapshot,
                    layers: claim.history.clone(),
                    ..Default::default()
                },
            )
        });
        let users = task_runs_by_task(objects).into_iter().map(|(task, task_run)| {
            let user = ClaimUser {
                task: task.to_owned(),
                task_in_events: String::new(),
                claims: find_claims(task_run),
                is_nested: false,
            };
            (task_run.metadata.name.clone(), user)
        });
        let users =
            users.chain(run_starters_by_task(objects).into_iter().map(|(task, starter)| {
                let user = ClaimUser {
                    task: task.to_owned(),
                    task_in_events: String::new(),
                    claims: find_bound_claims(&starter.spec.workspaces),
                    is_nested: true,
                };
                (starter.metadata.name.clone(), user)
            }));
        let inherited = earlier.iter().flat_map(|rerun| rerun.keep.keys().cloned()).collect();
        let rows = earlier.iter().flat_map(|rerun| rerun.rows.values()).flatten().flatten();
        let sources = rows.filter_map(|row| row.source.clone());
        let inherited_rows = sources.map(|source| (source.run, source.task_run)).collect();
        FileHistory { claims: claims.collect(), users: users.collect(), inherited, inherited_rows }
    }

    /// Adds the next event of the run.
    pub fn add(&mut self, event: &Event) {
        let Some(task_run) = &event.task_run else { return };
        let Some(user) = self.users.get_mut(task_run) else { return };
        if let Some(task) = event.task.as_ref().filter(|_| user.task_in_events.is_empty()) {
            user.task_in_events.clone_from(task);
        }
        for used in &event.workspaces {
            // If the TaskRun does not name the claim, assume that it has used it from the beginning.
            if let Some(claim) = self.claims.get_mut(&used.claim)
                && !user.claims.contains_key(&used.claim)
            {
                user.claims.insert(used.claim.clone(), true);
                claim.starts.insert(0, (user.task.clone(), task_run.clone(), 0));
            }
        }
        let has_run = event.agent.is_some() || user.is_nested;
        for (name, writes) in &user.claims {
            let Some(claim) = self.claims.get_mut(name) else { continue };
            match event.kind {
                Kind::TaskStart if has_run => {
                    claim.starts.push((user.task.clone(), task_run.clone(), claim.versions.len()));
                    claim.running.insert(task_run.clone(), claim.versions.len());
                    claim.first_uses.record_start(task_run, *writes, claim.versions.len());
                }
                Kind::TaskLost => {
                    claim.running.remove(task_run);
                    claim.first_uses.record_loss(task_run);
                }
                Kind::TaskRetry | Kind::TaskEnd => {
                    let used = event.workspaces.iter().find(|used| used.claim == *name);
                    let restored = used.and_then(|used| used.restored.as_ref());
                    let restored = restored.map(|restored| &*restored.snapshot);
                    claim.end_use(task_run, restored);
                    claim.first_uses.record_end(task_run, restored);
                    let snapshot =
                        used.and_then(|used| Some(used.saved.as_ref()?.snapshot.clone()));
                    let is_from_cache =
                        event.cache.as_ref().is_some_and(|cache| cache.status == CacheStatus::Hit);
                    if *writes || snapshot.is_some() {
                        let (task, task_run) = (user.task.clone(), task_run.clone());
                        claim.versions.push(Version {
                            task,
                            task_run,
                            snapshot,
                            is_from_cache,
                            has_run,
                        });
                    }
                }
                _ => {}
            }
        }
    }

    /// Completes the result of [`Rerun::from_failed`] with the snapshots of its claims, and repeats
    /// the tasks whose files they lack. `exists` returns whether a snapshot can still be restored.
    /// Ignored failures run again, unless this would repeat a successful task or row.
    pub fn select_files(
        &self,
        rerun: Rerun,
        objects: &[Object],
        exists: &dyn Fn(&str) -> bool,
    ) -> Rerun {
        let claims = rerun.claims.clone();
        let with_failures = self.select_snapshots(rerun, objects, exists);
        let mut without = Rerun { claims, ..with_failures.clone() };
        if !without.repeat_ignored_failures(objects) {
            return with_failures;
        }
        let without = self.select_snapshots(without, objects, exists);
        if without.count_successes() < with_failures.count_successes() {
            return with_failures;
        }
        without
    }

    fn select_snapshots(
        &self,
        mut rerun: Rerun,
        objects: &[Object],
        exists: &dyn Fn(&str) -> bool,
    ) -> Rerun {
        let Some(mut claims) = rerun.claims.take() else { return rerun };
        let mut initial = std::mem::take(&mut claims.homes);
        let keys: BTreeSet<&String> = self
            .claims
            .values()
            .filter(|claim| claim.layers.is_none())
            .map(|claim| &claim.key)
            .collect();
        initial.retain(|key, _| keys.contains(key));
        // The reruns of older releases continued in the directories that the failed tasks had left.
        if initial.values().any(|claim| claim.private_copy().as_ref() != Some(claim)) {
            return Rerun::whole(rerun.of);
        }
        for _ in 0..MAX_ROUNDS {
            let is_shared = |name: &str| !self.claims.contains_key(name);
            rerun.repeat_writers_of_shared_claims(objects, &is_shared, false);
            let mut repeated = BTreeMap::new();
            claims.homes.clear();
            for claim in self.claims.values() {
                if let Some(history) = &claim.layers {
                    let kept = layers::select(history, &rerun, exists, &mut repeated);
                    claims.homes.insert(claim.key.clone(), kept);
                    continue;
                }
                let first = initial.get(&claim.key).and_then(Claim::snapshot);
                if let Some(snapshot) = claim.select(&rerun, first, exists, &mut repeated) {
                    claims.homes.insert(claim.key.clone(), Claim::from_snapshot(snapshot));
                }
            }
            if !repeated.is_empty() {
                rerun.repeat_task_runs(&repeated, objects);
                continue;
            }
            let has_foreign_changes = !initial.is_empty() && self.repeats_inherited_work(&rerun);
            if has_foreign_changes || !claims.homes.values().filter_map(Claim::snapshot).all(exists)
            {
                break;
            }
            return Rerun { claims: Some(claims), ..rerun };
        }
        Rerun::whole(rerun.of)
    }

    /// Returns whether a rerun repeats a task or row that the ended run has kept.
    fn repeats_inherited_work(&self, rerun: &Rerun) -> bool {
        let kept: BTreeSet<(RunId, &str)> = rerun.sources().collect();
        self.inherited.iter().any(|task| !rerun.keep.contains_key(task))
            || self.inherited_rows.iter().any(|(run, name)| !kept.contains(&(*run, name.as_str())))
    }
}

impl ClaimHistory {
    /// Records the end of an attempt. The event of a cache hit names no snapshot, but the next
    /// attempt has `restored` it.
    fn end_use(&mut self, task_run: &str, restored: Option<&str>) {
        let previous = self.running.remove(task_run).and_then(|count| count.checked_sub(1));
        if let Some(version) = previous.and_then(|index| self.versions.get_mut(index))
            && version.is_from_cache
            && version.snapshot.is_none()
        {
            version.snapshot = restored.map(str::to_owned);
        }
    }

    /// Returns the snapshot with which the rerun starts, or `initial` if it can use no version. Adds
    /// the kept TaskRuns whose changes this snapshot lacks to `repeated`, by task.
    fn select<'a>(
        &'a self,
        rerun: &Rerun,
        initial: Option<&'a str>,
        exists: &dyn Fn(&str) -> bool,
        repeated: &mut BTreeMap<String, BTreeSet<String>>,
    ) -> Option<&'a str> {
        let kept: BTreeSet<(RunId, &str)> = rerun.sources().collect();
        let is_kept = |task: &str, task_run: &str| {
            rerun.keep.contains_key(task) || kept.contains(&(rerun.of, task_run))
        };
        let is_of_kept = |version: &Version| is_kept(&version.task, &version.task_run);
        let snapshot_of = |index: usize| {
            let last = self.last_snapshot.as_deref().filter(|_| index + 1 == self.versions.len());
            self.versions[index].snapshot.as_deref().or(last)
        };
        let of_kept = self.versions.iter().take_while(|version| is_of_kept(version)).count();
        let first_repeated =
            self.starts.iter().find(|(task, task_run, _)| !is_kept(task, task_run));
        let usable = first_repeated.map_or(of_kept, |(.., count)| of_kept.min(*count));
        let selected = (0..usable).rfind(|index| snapshot_of(*index).is_some_and(exists));
        let snapshot = selected.map_or(initial, snapshot_of);
        let later = self.versions.iter().enumerate().skip(selected.map_or(0, |index| index + 1));
        for (index, version) in later.filter(|(_, version)| is_of_kept(version)) {
            if snapshot.is_none() || snapshot_of(index) != snapshot {
                repeated.entry(version.task.clone()).or_default().insert(version.task_run.clone());
            }
        }
        snapshot
    }
}

/// Returns whether a TaskRun cannot write to any of its workspaces or claims.
pub fn is_read_only(task_run: &TaskRun) -> bool {
    let spec = task_run.status.as_ref().and_then(|status| status.task_spec.as_ref());
    let is_declared_read_only = |name: &str| {
        let mut declared = spec.iter().flat_map(|spec| &spec.workspaces);
        declared.any(|workspace| workspace.read_only && workspace.name == name)
    };
    let mut volumes = task_run
        .spec
        .workspaces
        .iter()
        .filter(|binding| binding.csi.is_some() || binding.volume_claim_template.is_some());
    volumes.all(|binding| is_declared_read_only(&binding.name))
        && find_claims(task_run).values().all(|writes| !writes)
}

/// Returns the names of the claims in the workspaces of a nested run, and whether it may write to each.
pub(super) fn find_bound_claims(bindings: &[WorkspaceBinding]) -> BTreeMap<String, bool> {
    let bound = bindings.iter().filter_map(|binding| binding.persistent_volume_claim.as_ref());
    bound.map(|claim| (claim.claim_name.clone(), !claim.read_only)).collect()
}

/// Returns the names of the claims of a TaskRun, and whether it may write to each.
pub(super) fn find_claims(task_run: &TaskRun) -> BTreeMap<String, bool> {
    let spec = task_run.status.as_ref().and_then(|status| status.task_spec.as_ref());
    let declared = spec.iter().flat_map(|spec| &spec.workspaces);
    let read_only: BTreeSet<&String> =
        declared.filter(|workspace| workspace.read_only).map(|workspace| &workspace.name).collect();
    let workspaces = task_run.spec.workspaces.iter().filter_map(|binding| {
        Some((binding.persistent_volume_claim.as_ref()?, !read_only.contains(&binding.name)))
    });
    let of_template = task_run.spec.pod_template.iter().flat_map(|template| &template.volumes);
    let volumes = spec.iter().flat_map(|spec| &spec.volumes).chain(of_template);
    let volumes =
        volumes.filter_map(|volume| Some((volume.persistent_volume_claim.as_ref()?, true)));
    let mut claims: BTreeMap<String, bool> = BTreeMap::new();
    for (claim, writes) in workspaces.chain(volumes) {
        *claims.entry(claim.claim_name.clone()).or_default() |= writes && !claim.read_only;
    }
    claims
}
