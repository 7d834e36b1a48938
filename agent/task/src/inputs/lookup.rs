//! Finds the inputs of an attempt, and decides whether a cached result fits its workspaces. It never
//! changes a workspace. All functions block, and none needs containers.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenon_blobs::{ChunkStore, LocalStore, SnapshotId, copy_snapshot};
use tenon_proto::agent::v1::{ArtifactRequest, CachedInputs};
use tokio_util::sync::CancellationToken;

use super::conflicts::{Obstacles, find_obstacles};
use super::links::find_hidden_target;
use super::listing::{Change, Entry, describe_differences};
use super::messages::{describe_hidden_target, describe_unmatched};
use super::outputs::{OutputList, add_outputs, find_outputs};
use super::owners::Owners;
use super::patterns::Selection;
use super::result::{CachedResult, Changes, Effects};
use super::reuse::{drop_applied_changes, find_mismatches, rebase};
use super::source::Source;
use super::state::State;
use super::times::renew_times;
use super::workspace::Workspace;
use crate::transfers::{MIN_FREE_BYTES, open_store};

/// The maximum time to wait while another local run uses the chunk store.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// The outcome of an attempt to use a cached result with the right inputs.
pub enum Fit {
    /// The effects that remain to be applied to the workspaces.
    Usable(Box<Effects>),
    /// The steps must run, because this path differs from the one that the result has started from.
    Mismatch(PathBuf),
}

/// The search of one attempt for a cached result.
pub struct Lookup {
    pub state: State,
    /// The files of each workspace.
    pub sources: Vec<Source>,
    pub data_dir: PathBuf,
    /// The chunk store of the cluster, or `None` in a local run.
    pub cluster_store: Option<Arc<dyn ChunkStore>>,
    pub artifacts: Vec<ArtifactRequest>,
    pub owners: Owners,
    pub cancel: CancellationToken,
}

impl Lookup {
    /// Lists and hashes the inputs and earlier outputs. Fails if the task must see all files.
    pub fn select(&mut self) -> io::Result<()> {
        let matched = self.select_inputs()?;
        self.check_selection(&matched)?;
        self.select_outputs()
    }

    /// Lists the inputs. Returns whether each pattern has matched a path.
    pub(super) fn select_inputs(&mut self) -> io::Result<Vec<bool>> {
        let patterns = &self.state.patterns;
        let mut matched = vec![false; patterns.len()];
        for (workspace, source) in self.state.workspaces.iter_mut().zip(&mut self.sources) {
            let selection = Selection::new(patterns, workspace).map_err(io::Error::other)?;
            let inputs = source.select(workspace, &selection, &self.cancel)?;
            matched.iter_mut().zip(selection.matched()).for_each(|(flag, other)| *flag |= other);
            workspace.inputs = inputs;
        }
        Ok(matched)
    }

    /// Fails if the patterns have probably missed files, because a check that does not see them
    /// would succeed.
    pub(super) fn check_selection(&self, matched: &[bool]) -> io::Result<()> {
        let State { patterns, workspaces, .. } = &self.state;
        if let Some(problem) = describe_unmatched(patterns, matched) {
            return Err(io::Error::other(problem));
        }
        if !workspaces.iter().any(Workspace::has_inputs) {
            return Err(io::Error::other("its patterns select no file"));
        }
        for (workspace, source) in workspaces.iter().zip(&self.sources) {
            let selection = Selection::new(patterns, workspace).map_err(io::Error::other)?;
            let hidden = find_hidden_target(workspace, source, &selection, &self.cancel)?;
            if let Some((link, target)) = hidden {
                let root = self.state.displayed_root(workspace);
                let problem = describe_hidden_target(&root.join(link), &root.join(target));
                return Err(io::Error::other(problem));
            }
        }
        Ok(())
    }

    /// Lists the earlier outputs, and the files that the steps are known to replace.
    pub(super) fn select_outputs(&mut self) -> io::Result<()> {
        for index in 0..self.state.workspaces.len() {
            let State { workspaces, replaced, task, .. } = &mut self.state;
            let workspace = &mut workspaces[index];
            if !replaced.is_empty() {
                let selection = Selection::new(replaced, workspace).map_err(io::Error::other)?;
                let named = self.sources[index].select(workspace, &selection, &self.cancel)?;
                add_outputs(workspace, named)?;
            }
            if !workspace.outlives_runs {
                continue;
            }
            let mut paths = OutputList::new(&self.data_dir, task, workspace).read()?;
            // The task can have run on another agent, or in another directory.
            if paths.is_empty() || !workspace.has_user_data {
                // A local store reads its newest pack whenever it is opened anew.
                let _store = self.state.candidates.first().map(|_| self.open_store());
                for candidate in &self.state.candidates {
                    let result = self.read_changes(candidate, index).unwrap_or_default();
                    paths.extend(result.output_files().map(Path::to_owned));
                    paths.sort_unstable_by(|one, other| one.as_os_str().cmp(other.as_os_str()));
                    paths.dedup();
                }
            }
            self.add_outputs_at(index, paths.iter().map(PathBuf::as_path))?;
        }
        Ok(())
    }

    /// Returns the changes of a cached result in one workspace, or `None` if they are unreadable.
    fn read_changes(&self, candidate: &CachedInputs, index: usize) -> Option<Changes> {
        let effects = CachedResult::new(self.open_store().ok()?, candidate).effects().ok()?;
        effects.workspaces.into_iter().nth(index)
    }

    fn add_outputs_at<'a>(
        &mut self,
        index: usize,
        paths: impl Iterator<Item = &'a Path>,
    ) -> io::Result<()> {
        let workspace = &mut self.state.workspaces[index];
        let found = find_outputs(workspace, &mut self.sources[index], paths, &self.cancel)?;
        add_outputs(workspace, found)
    }

    /// Returns how the inputs differ from those of a cached result, such as `a.rs has changed`.
    pub fn explain_miss(&self, candidate: &CachedInputs) -> io::Result<String> {
        let earlier = CachedResult::new(self.open_store()?, candidate).inputs()?;
        let mut differences = Vec::new();
        for (workspace, earlier) in self.state.workspaces.iter().zip(&earlier) {
            let root = self.state.displayed_root(workspace);
            let found = describe_differences(earlier, &workspace.inputs).into_iter();
            differences.extend(found.map(|(entry, what)| (entry, root, what)));
        }
        if differences.iter().any(|(entry, ..)| !entry.is_directory()) {
            differences.retain(|(entry, ..)| !entry.is_directory());
        }
        let Some((entry, root, what)) = differences.first() else {
            return Ok("the mounts or hard links of the inputs have changed".to_owned());
        };
        let path = root.join(entry.path());
        Ok(match differences.len() - 1 {
            0 => format!("{} {what}", path.display()),
            1 => format!("{} {what}, and 1 more input differs", path.display()),
            more => format!("{} {what}, and {more} more inputs differ", path.display()),
        })
    }

    /// Adapts a cached result to the workspaces, and makes its artifacts available to the current run.
    /// Does not fetch the content of its changes.
    pub fn fit(&mut self, candidate: &CachedInputs) -> io::Result<Fit> {
        let result = CachedResult::new(self.open_store()?, candidate);
        let mut effects = result.effects()?;
        if effects.workspaces.len() != self.state.workspaces.len() {
            return Err(ErrorKind::InvalidData.into());
        }
        self.owners.translate_to_machine(&mut effects);
        for (index, changes) in effects.workspaces.iter_mut().enumerate() {
            self.add_outputs_at(index, changes.output_files())?;
            if let Some(path) = self.find_mismatch(changes, index) {
                return Ok(self.mismatch(index, &path));
            }
            rebase(changes, &self.state.workspaces[index].outputs);
        }
        renew_times(&self.state.workspaces, &mut effects.workspaces);
        for (index, result) in effects.workspaces.iter_mut().enumerate() {
            let Obstacles { changed, unseen } =
                self.find_obstacles(index, &result.changes, false)?;
            if let Some(path) = changed.first().or(unseen.first()) {
                // The view gets the files that the result would replace or remove.
                self.add_outputs_at(index, unseen.iter().map(PathBuf::as_path))?;
                return Ok(self.mismatch(index, path));
            }
            drop_applied_changes(result, &self.state.workspaces[index]);
        }
        for artifact in &mut effects.artifacts {
            let request = self.artifact_request(&artifact.name)?;
            if artifact.bytes > request.max_bytes {
                let (name, limit) = (&artifact.name, &request.limit_message);
                return Err(io::Error::other(format!("artifact {name} is too large: {limit}")));
            }
            artifact.retention_days = request.retention_days;
            let store =
                open_store(self.cluster_store.clone(), request).map_err(io::Error::other)?;
            copy_artifact(&artifact.snapshot, &*result.store, &*store)?;
        }
        Ok(Fit::Usable(Box::new(effects)))
    }

    fn mismatch(&self, index: usize, path: &Path) -> Fit {
        Fit::Mismatch(self.state.displayed_root(&self.state.workspaces[index]).join(path))
    }

    /// Returns an output that prevents the use of a result. In a directory of the user, a result
    /// may replace the unchanged files of other results, because a fresh clone does not have them.
    fn find_mismatch(&self, result: &Changes, index: usize) -> Option<PathBuf> {
        let workspace = &self.state.workspaces[index];
        let mut mismatches = find_mismatches(result, &workspace.outputs);
        let may_replace =
            workspace.has_user_data && mismatches.iter().all(|each| each.replaced.is_some());
        for candidate in self.state.candidates.iter().filter(|_| may_replace) {
            if mismatches.is_empty() {
                break;
            }
            let Some(other) = self.read_changes(candidate, index) else { continue };
            let written = other.changes.iter().filter(|change| !change.is_append);
            let written: HashMap<&Path, &Entry> = written
                .filter_map(|change| Some((change.path(), change.after.as_ref()?)))
                .collect();
            mismatches.retain(|mismatch| {
                let pair = mismatch.replaced.zip(written.get(mismatch.path));
                !pair.is_some_and(|(current, written)| current.has_content_of(written))
            });
        }
        mismatches.first().map(|mismatch| mismatch.path.to_owned())
    }

    pub(super) fn find_obstacles(
        &self,
        index: usize,
        changes: &[Change],
        is_resumed: bool,
    ) -> io::Result<Obstacles> {
        let (workspace, source) = (&self.state.workspaces[index], &self.sources[index]);
        let selection =
            Selection::new(&self.state.patterns, workspace).map_err(io::Error::other)?;
        find_obstacles(workspace, source, &selection, changes, is_resumed, &self.cancel)
    }

    pub(super) fn artifact_request(&self, name: &str) -> io::Result<&ArtifactRequest> {
        let request = self.artifacts.iter().find(|request| request.name == name);
        request.ok_or_else(|| io::Error::other(format!("the task has no artifact {name}")))
    }

    /// Opens the chunk store with the cached results.
    pub fn open_store(&self) -> io::Result<Arc<dyn ChunkStore>> {
        match (&self.cluster_store, self.state.local_directory.as_str()) {
            (Some(store), _) => Ok(store.clone()),
            (None, "") => Err(io::Error::other("this agent has no storage for cached results")),
            (None, directory) => {
                match LocalStore::open_shared(Path::new(directory), MIN_FREE_BYTES, STORE_TIMEOUT) {
                    Ok(store) => Ok(store),
                    Err(error) => Err(io::Error::other(error)),
                }
            }
        }
    }
}

pub(super) fn copy_artifact(
    snapshot: &str,
    from: &dyn ChunkStore,
    to: &dyn ChunkStore,
) -> io::Result<()> {
    let id: SnapshotId = snapshot.parse().map_err(|_| ErrorKind::InvalidData)?;
    copy_snapshot(id, from, to).map_err(io::Error::other)
}
