//! Makes the times of source files fit the restored caches, so that tools such as Cargo and make
//! rebuild exactly what has changed.
//!
//! A source with the content that a cache has recorded gets the recorded time back. Every other
//! source must be newer than all files in the cache. If the agent may not change the source, or if
//! the cache comes from a clock that is ahead, the files in the cache become older instead.
//! A source never becomes older than a possible output in its workspace: see [`super::file_order`].

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::{CacheAction, TimeShift};
use tenon_task::cache_mounts::{CACHES_DIR, caches_dir};
use tenon_task::directories::{entries, remove_tree};
use tenon_task::pod::PodDir;
use tenon_worktree::{TimeChange, read_index_times, update_index_times};

use super::file_order::{PlannedTime, keep_order};
use super::sources::{self, Record, Records, Source, Workspace};

/// The name of the file with the earliest modification time that a running attempt allows for each
/// source file. Other attempts on the same claim must not set older times.
const FLOORS_FILE: &str = "floors";
const MAX_FLOORS_BYTES: u64 = 256 << 20;
/// If the source files cannot be listed, all cached files are dated before this time, which is one
/// day after the Unix epoch.
const OLDEST_LIMIT_NS: i64 = 86_400_000_000_000;

/// The sources from which a restored cache was built.
pub struct Baseline {
    pub records: Records,
    /// The change of the cached files' times. [`adjust`] lowers its field `limit`.
    pub shift: TimeShift,
}

/// The changes of times in the workspaces of an attempt.
pub struct Adjustment {
    pub actions: Vec<(PathBuf, CacheAction)>,
    /// Keeps other attempts of the run from examining the times until they have been changed.
    _lock: File,
}

pub fn now_ns() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// Scans the workspaces, and plans modification times so that only changed source files look newer
/// than the cached files. The caller applies the returned actions and each baseline's shift.
pub fn adjust(
    dir: &PodDir,
    run_dir: &Path,
    workspaces: &mut [Workspace],
    baselines: &mut [Baseline],
) -> io::Result<Adjustment> {
    #[expect(clippy::disallowed_methods, reason = "no container mounts the directory of a run")]
    let lock = File::open(run_dir)?;
    lock.lock()?;
    let mut is_complete = true;
    for workspace in workspaces.iter_mut() {
        let sources = workspace.scan();
        is_complete &= sources.is_some();
        workspace.sources = sources.unwrap_or_default();
    }
    let now = now_ns();
    for baseline in baselines.iter_mut() {
        let limit = if is_complete { now } else { OLDEST_LIMIT_NS };
        baseline.shift.limit = baseline.shift.limit.min(limit);
    }
    let mut times = plan_times(workspaces, baselines, now);
    for floor in floors_of_others(dir).into_iter().flat_map(Records::into_values) {
        if let Some(time) = times.get_mut(&floor.path) {
            *time = floor.modified_ns.max(*time);
        }
    }
    for workspace in workspaces.iter().filter(|workspace| workspace.is_own) {
        restore_order(workspace, &mut times);
    }
    let actions = workspaces.iter_mut().filter_map(|it| set_times(it, &times)).collect();
    if !baselines.is_empty() {
        let floor = |(path, modified_ns)| Record { path, modified_ns, ..Record::default() };
        let floors = sources::encode(times.into_iter().map(floor).collect());
        ConfinedDir::open(&caches_dir(dir))?.write(FLOORS_FILE, &floors, 0o600)?;
    }
    Ok(Adjustment { actions, _lock: lock })
}

/// Allows other attempts to make the sources of an attempt older, because its steps have ended.
pub fn release(dir: &PodDir) {
    // The file is also removed with the attempt's directory.
    let _ = remove_tree(&caches_dir(dir).join(FLOORS_FILE));
}

/// Returns the times that the other running attempts need, by the paths on this machine.
fn floors_of_others(dir: &PodDir) -> Vec<Records> {
    let attempts = dir.root().parent().and_then(|parent| entries(parent).ok()).unwrap_or_default();
    let read = |attempt: &std::fs::DirEntry| {
        let caches = ConfinedDir::open(&attempt.path().join(CACHES_DIR)).ok()?;
        Some(sources::decode(&caches.read(FLOORS_FILE, MAX_FLOORS_BYTES).ok()?))
    };
    attempts.iter().filter_map(read).collect()
}

fn machine_path(workspace: &Workspace, source: &Source) -> Vec<u8> {
    let path: PathBuf = workspace.bind.source.iter().chain(&source.path).collect();
    path.as_os_str().as_bytes().to_vec()
}

/// Returns the new modification times of the source files that the agent may change, by their paths
/// on this machine. For other changed source files, it makes the caches older instead.
fn plan_times(
    workspaces: &[Workspace],
    baselines: &mut [Baseline],
    now: i64,
) -> BTreeMap<Vec<u8>, i64> {
    let mut times = BTreeMap::new();
    for baseline in baselines.iter_mut() {
        for workspace in workspaces {
            let recorded = recorded_times(workspace, baseline);
            let fixed = workspace.sources.iter().filter(|it| has_order(it) && !it.is_movable);
            let newest_fixed = fixed.map(|it| it.record.modified_ns).max().unwrap_or(i64::MIN);
            for (source, recorded) in workspace.sources.iter().zip(recorded) {
                let time = source.record.modified_ns;
                let has_changed = if source.is_directory {
                    // A deleted file only changes the record of its parent directory.
                    recorded.is_none() && baseline.records.contains_key(&source.record.path)
                } else {
                    recorded.is_none_or(|it| time < it)
                };
                // A file must not overtake one that cannot follow it.
                let is_fixed = !source.is_movable || has_order(source) && time < newest_fixed;
                if is_fixed && has_changed && time <= baseline.shift.saved {
                    baseline.shift.limit = baseline.shift.limit.min(time);
                }
            }
        }
    }
    for workspace in workspaces {
        let recorded: Vec<_> = baselines.iter().map(|it| recorded_times(workspace, it)).collect();
        for (index, source) in workspace.sources.iter().enumerate().filter(|it| it.1.is_movable) {
            let current = source.record.modified_ns.min(now);
            let needed = baselines.iter().zip(&recorded).map(|(baseline, recorded)| {
                let shift = baseline.shift;
                match recorded[index] {
                    Some(time) => shift.apply(time),
                    None if current > shift.saved || current >= shift.limit => current,
                    None => now,
                }
            });
            let time = needed.max().unwrap_or(current);
            let known = times.entry(machine_path(workspace, source)).or_insert(time);
            *known = time.max(*known);
        }
    }
    times
}

/// Returns whether a build tool may compare the time of a source with those of other sources.
fn has_order(source: &Source) -> bool {
    !source.is_directory
        && source.leads_to.is_none()
        && !source.path.iter().any(|name| name == ".git")
}

fn git_paths(workspace: &Workspace) -> impl Iterator<Item = &Path> {
    let paths = workspace.sources.iter().map(|source| source.path.as_path());
    paths.filter(|path| path.ends_with(".git"))
}

/// Raises the new times of files that would make an outdated output in the workspace look fresh.
fn restore_order(workspace: &Workspace, times: &mut BTreeMap<Vec<u8>, i64>) {
    let root = workspace.bind.open_directory();
    let in_git = root.map(|root| read_index_times(&root, git_paths(workspace))).unwrap_or_default();
    let files = || workspace.sources.iter().filter(|source| has_order(source));
    let plan = |source: &Source| {
        let old_ns = source.record.modified_ns;
        let new_ns = times.get(&machine_path(workspace, source)).copied().unwrap_or(old_ns);
        PlannedTime { old_ns, new_ns, is_checked_out: in_git.get(&source.path) == Some(&old_ns) }
    };
    let mut planned: Vec<PlannedTime> = files().map(plan).collect();
    keep_order(&mut planned);
    for (source, planned) in files().zip(planned) {
        if let Some(time) = times.get_mut(&machine_path(workspace, source)) {
            *time = planned.new_ns;
        }
    }
}

/// Returns the recorded time of each source, or `None` if the source has changed.
fn recorded_times(workspace: &Workspace, baseline: &Baseline) -> Vec<Option<i64>> {
    let recorded = |source: &Source| {
        let record = baseline.records.get(&source.record.path)?;
        (record.fingerprint == source.record.fingerprint).then_some(record.modified_ns)
    };
    // Tools follow links, so a changed link must lead to files that look new.
    let links = workspace.sources.iter().filter(|source| recorded(source).is_none());
    let linked: HashSet<&Path> = links.filter_map(|link| link.leads_to.as_deref()).collect();
    let is_linked = |source: &Source| {
        !linked.is_empty() && source.path.ancestors().any(|it| linked.contains(it))
    };
    workspace.sources.iter().map(|source| recorded(source).filter(|_| !is_linked(source))).collect()
}

/// Enters the new times in the sources of a workspace, and returns the action that sets them.
fn set_times(
    workspace: &mut Workspace,
    times: &BTreeMap<Vec<u8>, i64>,
) -> Option<(PathBuf, CacheAction)> {
    update_git_indexes(workspace, times);
    let mut sources = std::mem::take(&mut workspace.sources);
    let (root, sub_path) = workspace.bind.split_source();
    let mut changes = Vec::new();
    for source in sources.iter_mut().filter(|source| source.is_movable) {
        if let Some(&time) = times.get(&machine_path(workspace, source))
            && std::mem::replace(&mut source.record.modified_ns, time) != time
        {
            changes.push((sub_path.join(&source.path), time));
        }
    }
    let action = (!changes.is_empty()).then(|| (root.to_owned(), CacheAction::SetTimes(changes)));
    workspace.sources = sources;
    action
}

/// Enters the new times in the indexes of Git, which would otherwise take the files for modified.
fn update_git_indexes(workspace: &Workspace, times: &BTreeMap<Vec<u8>, i64>) {
    let mut changes = HashMap::new();
    for source in workspace.sources.iter().filter(|source| source.is_movable) {
        let old_ns = source.record.modified_ns;
        if let Some(&new_ns) = times.get(&machine_path(workspace, source))
            && new_ns != old_ns
        {
            changes.insert(source.path.as_path(), TimeChange { old_ns, new_ns });
        }
    }
    if !changes.is_empty()
        && let Ok(root) = workspace.bind.open_directory()
    {
        update_index_times(&root, git_paths(workspace), &changes);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use tenon_task::owner::Owner;
    use tenon_task::pod::Bind;

    use super::*;
    use crate::directory_caches::step_changes::SourceState;

    const SECOND: i64 = 1_000_000_000;

    /// A workspace with the files `same` and `edited`, and a cache that was built from them.
    struct Project(tempfile::TempDir);

    impl Project {
        fn write(&self, name: &str, content: &str, time_ns: i64) {
            let path = self.0.path().join("claim").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, content).unwrap();
            let time = UNIX_EPOCH + Duration::from_nanos(time_ns as u64);
            File::open(path).unwrap().set_modified(time).unwrap();
        }

        fn workspace(&self, is_own: bool) -> Workspace {
            let bind = Bind::new(self.0.path().join("claim"), "/source", false);
            let data_dir = self.0.path().to_owned();
            Workspace { bind, data_dir, is_own, hidden: HashSet::new(), sources: Vec::new() }
        }

        /// Returns the baseline of a cache that is saved at the given time.
        fn save(&self, saved: i64) -> Baseline {
            let mut workspace = self.workspace(true);
            workspace.sources = workspace.scan().unwrap();
            let records =
                sources::decode(&SourceState::after_steps(&[workspace], now_ns()).records);
            Baseline { records, shift: TimeShift { saved, limit: i64::MAX } }
        }

        /// Starts an attempt. Returns the times of `edited` and `same`, and the shift of the cache.
        fn start(&self, name: &str, is_own: bool, baseline: Baseline) -> (i64, i64, TimeShift) {
            let dir = PodDir::of(self.0.path(), name).unwrap();
            tenon_task::owner::own_directory(&caches_dir(&dir), &Owner::Process).unwrap();
            let (mut workspaces, mut baselines) = ([self.workspace(is_own)], [baseline]);
            let adjusted = adjust(&dir, self.0.path(), &mut workspaces, &mut baselines).unwrap();
            assert!(is_own || adjusted.actions.is_empty());
            let time = |name: &str| {
                let source = workspaces[0].sources.iter().find(|it| it.path == Path::new(name));
                source.unwrap().record.modified_ns
            };
            (time("edited"), time("same"), baselines[0].shift)
        }

        /// Makes Git record the files, as after a checkout.
        fn add_to_git(&self) {
            let mut shell = std::process::Command::new("sh");
            shell.args(["-ec", "git init -q; git add -A"]).env("HOME", self.0.path());
            assert!(shell.current_dir(self.0.path().join("claim")).status().unwrap().success());
        }
    }

    fn project(time_ns: i64) -> Project {
        let project = Project(tempfile::tempdir().unwrap());
        project.write("same", "same", time_ns);
        project.write("edited", "one", time_ns);
        project
    }

    #[test]
    fn only_changed_sources_are_newer_than_a_cache_from_any_clock() {
        for skew in [-3600, 3600] {
            let checkout = now_ns() + skew * SECOND;
            let (built, project) = (checkout + SECOND, project(checkout));
            let baseline = project.save(built + SECOND);
            project.write("same", "same", now_ns());
            project.write("edited", "two", 1000 * SECOND);
            project.add_to_git();
            let (edited, same, shift) = project.start("a", true, baseline);
            let built = shift.apply(built);
            assert!(same < built && built < edited && edited <= now_ns(), "skew {skew}");
        }
    }

    #[test]
    fn an_unchanged_source_stays_newer_than_an_outdated_output_in_the_workspace() {
        for is_in_git in [false, true] {
            let project = project(1000 * SECOND);
            let baseline = project.save(2000 * SECOND);
            project.write("edited", "an output", 3000 * SECOND);
            if is_in_git {
                project.add_to_git();
            }
            project.write("same", "same", 4000 * SECOND);
            let (output, source, _) = project.start("a", true, baseline);
            assert!(output < source, "in Git: {is_in_git}");
        }
    }

    #[test]
    fn an_outdated_output_stays_older_than_a_source_with_several_names() {
        let project = project(1500 * SECOND);
        let (baseline, claim) = (project.save(2000 * SECOND), project.0.path().join("claim"));
        fs::hard_link(claim.join("same"), claim.join("second-name")).unwrap();
        project.write("edited", "an output", 1000 * SECOND);
        let (output, source, shift) = project.start("a", true, baseline);
        assert!(shift.apply(2000 * SECOND) < output && output < source);
    }

    #[test]
    fn the_cache_becomes_older_than_an_old_changed_file_of_the_user() {
        let project = project(1000 * SECOND);
        let baseline = project.save(3000 * SECOND);
        project.write("edited", "two", 2000 * SECOND);
        let (edited, same, shift) = project.start("a", false, baseline);
        assert_eq!((edited, same), (2000 * SECOND, 1000 * SECOND));
        assert!((same..edited).contains(&shift.apply(2500 * SECOND)));
    }

    #[test]
    fn the_cache_becomes_older_than_an_old_directory_from_which_the_user_has_deleted_a_file() {
        let project = project(1000 * SECOND);
        project.write("third", "deleted", 1000 * SECOND);
        let (baseline, claim) = (project.save(3000 * SECOND), project.0.path().join("claim"));
        fs::remove_file(claim.join("third")).unwrap();
        File::open(claim).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(2000)).unwrap();
        let (_, _, shift) = project.start("a", false, baseline);
        assert!(shift.apply(2500 * SECOND) < 2000 * SECOND);
    }

    #[test]
    fn an_edit_of_the_user_during_the_steps_is_newer_than_the_cache() {
        let project = project(1000 * SECOND);
        let mut workspace = project.workspace(false);
        workspace.sources = workspace.scan().unwrap();
        // The steps have read the file, and write their output later.
        project.write("edited", "the second version", 2000 * SECOND);
        // Both writes can happen within one tick of the file system's clock.
        let edited = workspace.sources.iter_mut().find(|it| it.path == Path::new("edited"));
        edited.unwrap().record.changed_ns -= 1;
        let records = sources::decode(&SourceState::after_steps(&[workspace], 0).records);
        let baseline =
            Baseline { records, shift: TimeShift { saved: 3000 * SECOND, limit: i64::MAX } };
        let (edited, _, shift) = project.start("a", false, baseline);
        assert!(shift.apply(2500 * SECOND) < edited);
    }

    #[test]
    fn a_workspace_with_too_many_long_paths_is_not_listed() {
        let project = project(1000 * SECOND);
        let mut directory = ConfinedDir::open(&project.0.path().join("claim")).unwrap();
        for _ in 0..120 {
            directory =
                directory.find_or_create("d".repeat(250)).unwrap().into_directory().unwrap();
        }
        (0..1200).for_each(|name| directory.write(name.to_string(), b"", 0o644).unwrap());
        assert!(project.workspace(true).scan().is_none());
    }

    #[test]
    fn a_source_stays_new_while_a_running_attempt_needs_it() {
        let project = project(1000 * SECOND);
        let outdated = project.save(2000 * SECOND);
        project.write("edited", "two", 3000 * SECOND);
        let (current, later) = (project.save(4000 * SECOND), project.save(4000 * SECOND));
        project.write("edited", "two", 5000 * SECOND);
        assert_eq!(project.start("a", true, outdated).0, 5000 * SECOND);
        assert_eq!(project.start("b", true, current).0, 5000 * SECOND);
        for name in ["a", "b"] {
            release(&PodDir::of(project.0.path(), name).unwrap());
        }
        assert_eq!(project.start("c", true, later).0, 3000 * SECOND);
    }
}
