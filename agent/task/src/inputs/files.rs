//! The file work for the inputs of one attempt. All functions block, and none needs containers.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tenon_blobs::{ChunkId, ChunkStore, LocalStore, SnapshotId, copy_snapshot};
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{ArtifactRequest, CachedInputs, InputsSnapshot};
use tokio_util::sync::CancellationToken;

use super::apply::{Applier, find_missing_files};
use super::conflicts::{Conflict, Obstacles, find_obstacles, lock_workspaces};
use super::links::find_hidden_target;
use super::listing::{Change, Entry, append_field, append_listing, describe_differences};
use super::messages::{
    describe_conflict, describe_hidden_target, describe_unmatched, describe_unseen,
};
use super::node::Tree;
use super::outputs::{OutputList, add_outputs};
use super::owners::Owners;
use super::patterns::Selection;
use super::result::{self, CachedResult, Changes, Effects, open_download};
use super::reuse::{find_mismatches, rebase};
use super::scan::{Scan, hash_files};
use super::times::renew_times;
use super::view::View;
use super::workspace::Workspace;
use crate::directories::make_dir;
use crate::transfers::{MIN_FREE_BYTES, open_store};

/// The first input of each digest. It must change whenever stored results get another meaning.
const DIGEST_VERSION: &[u8] = b"tenon-inputs-2";
/// The name of the file that contains the [`State`] while the steps run.
const STATE_FILE: &str = "state";
/// The name of the file that exists once the agent has begun to apply the changes in the views.
const APPLYING_FILE: &str = "applying";
/// The maximum time to wait while another local run uses the chunk store.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// The data that is needed after the steps, also by a restarted agent.
#[derive(Clone, PartialEq, Message)]
pub struct State {
    #[prost(message, repeated, tag = "1")]
    pub workspaces: Vec<Workspace>,
    /// The value of `InputsUse.miss`.
    #[prost(string, tag = "2")]
    pub miss: String,
    /// The value of `InputsRequest.save`.
    #[prost(bool, tag = "3")]
    pub save: bool,
    /// The value of `InputsRequest.local_directory`.
    #[prost(string, tag = "4")]
    pub local_directory: String,
    #[prost(bool, tag = "5")]
    pub has_breakpoints: bool,
    /// The value of `InputsRequest.task`.
    #[prost(string, tag = "6")]
    pub task: String,
    #[prost(string, repeated, tag = "7")]
    pub patterns: Vec<String>,
    #[prost(message, repeated, tag = "8")]
    pub candidates: Vec<CachedInputs>,
}

impl State {
    /// Reads the state from the directory for the inputs of an attempt. Returns `None` if the
    /// attempt has no views.
    pub fn load(dir: &Path) -> io::Result<Option<State>> {
        match ConfinedDir::open(dir).and_then(|dir| dir.read(STATE_FILE, u64::MAX)) {
            Ok(bytes) => State::decode(&bytes[..]).map(Some).map_err(io::Error::other),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the hash of the views. It starts with [`State::inputs_digest`], and is equal to it if
    /// the views have no earlier outputs.
    pub fn digest(&self) -> String {
        let mut digest = self.inputs_digest();
        if self.workspaces.iter().any(|workspace| !workspace.outputs.is_empty()) {
            let mut fields = Vec::new();
            self.workspaces.iter().for_each(|each| append_listing(&mut fields, &each.outputs));
            digest.push_str(&ChunkId::of(&fields).to_string()[..32]);
        }
        digest
    }

    /// Returns the hash of the inputs. It is the same on all machines.
    pub fn inputs_digest(&self) -> String {
        let mut fields = DIGEST_VERSION.to_vec();
        for workspace in &self.workspaces {
            fields.extend((workspace.mounts.len() as u64).to_le_bytes());
            for mount in &workspace.mounts {
                append_field(&mut fields, mount.target.as_bytes());
                append_field(&mut fields, &mount.path);
            }
            append_listing(&mut fields, &workspace.inputs);
            if workspace.is_discarded {
                append_field(&mut fields, b"discarded");
            }
        }
        ChunkId::of(&fields).to_string()
    }

    pub fn inputs(&self) -> impl Iterator<Item = &Entry> {
        self.workspaces.iter().flat_map(|workspace| &workspace.inputs)
    }
}

/// The outcome of an attempt to use a cached result with the right inputs.
pub enum Download {
    Usable(Box<Effects>),
    /// The steps must run, because this path differs from the one that the result has started from.
    Mismatch(PathBuf),
}

/// The inputs of one attempt.
pub struct InputFiles {
    pub state: State,
    /// The directory for the views and for downloaded files.
    pub dir: PathBuf,
    pub data_dir: PathBuf,
    /// The name of the attempt on this machine.
    pub key: String,
    /// The chunk store of the cluster, or `None` in a local run.
    pub cluster_store: Option<Arc<dyn ChunkStore>>,
    pub artifacts: Vec<ArtifactRequest>,
    pub owners: Owners,
    pub cancel: CancellationToken,
}

impl InputFiles {
    /// Lists the inputs in the real workspaces. Returns whether each pattern has matched a path.
    pub fn select(&mut self) -> io::Result<Vec<bool>> {
        let patterns = &self.state.patterns;
        let mut matched = vec![false; patterns.len()];
        for workspace in &mut self.state.workspaces {
            let selection = Selection::new(patterns, workspace).map_err(io::Error::other)?;
            let scan = Scan::inputs(&selection, &mut matched, &self.cancel);
            let inputs = scan.run(&workspace.open()?.root)?;
            workspace.inputs = inputs;
        }
        Ok(matched)
    }

    /// Fails if [`InputFiles::select`] has probably missed files, because a check that does not see
    /// them would succeed.
    pub fn check_selection(&self, matched: &[bool]) -> io::Result<()> {
        let State { patterns, workspaces, .. } = &self.state;
        if let Some(problem) = describe_unmatched(patterns, matched) {
            return Err(io::Error::other(problem));
        }
        if !workspaces.iter().any(Workspace::has_inputs) {
            return Err(io::Error::other("its patterns select no file"));
        }
        for workspace in workspaces {
            let selection = Selection::new(patterns, workspace).map_err(io::Error::other)?;
            if let Some((link, target)) = find_hidden_target(workspace, &selection, &self.cancel)? {
                let root = self.displayed_root(workspace);
                let problem = describe_hidden_target(&root.join(link), &root.join(target));
                return Err(io::Error::other(problem));
            }
        }
        Ok(())
    }

    /// Lists the earlier outputs in the real workspaces, and the files that match `patterns`.
    pub fn select_outputs(&mut self, patterns: &[String]) -> io::Result<()> {
        for index in 0..self.state.workspaces.len() {
            let workspace = &self.state.workspaces[index];
            let selection = Selection::new(patterns, workspace).map_err(io::Error::other)?;
            let named =
                Scan::inputs(&selection, &mut [], &self.cancel).run(&workspace.open()?.root)?;
            let mut paths: Vec<PathBuf> = named.iter().map(|it| it.path().to_owned()).collect();
            let mut needs_results = false;
            if workspace.outlives_runs {
                let listed = OutputList::new(&self.data_dir, &self.state.task, workspace).read()?;
                // The task can have run on another agent, or in another directory.
                needs_results = listed.is_empty() || !workspace.has_user_data;
                paths.extend(listed);
            }
            add_outputs(&mut self.state.workspaces[index], paths, &self.cancel)?;
            for position in (0..self.state.candidates.len()).filter(|_| needs_results) {
                if let Some(result) = self.read_changes(&self.state.candidates[position], index) {
                    self.add_outputs_of(&result, index)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the changes of a cached result in one workspace, or `None` if they are unreadable.
    fn read_changes(&self, candidate: &CachedInputs, index: usize) -> Option<Changes> {
        let effects = CachedResult::new(self.open_store().ok()?, candidate).effects().ok()?;
        effects.workspaces.into_iter().nth(index)
    }

    /// Lists the entries of a workspace that are at the paths of the output files of a result.
    fn add_outputs_of(&mut self, result: &Changes, index: usize) -> io::Result<()> {
        let files = result.outputs().filter(|entry| !entry.is_directory());
        let paths = files.map(|entry| entry.path().to_owned()).collect();
        add_outputs(&mut self.state.workspaces[index], paths, &self.cancel)
    }

    /// Reads the selected files in the real workspaces. This is enough to find a cached result.
    pub fn hash(&mut self) -> io::Result<()> {
        for workspace in &mut self.state.workspaces {
            let inputs = std::mem::take(&mut workspace.inputs);
            workspace.inputs = hash_files(&mut workspace.open()?, inputs, &self.cancel)?;
        }
        Ok(())
    }

    /// Creates the views. Afterwards, the digest is that of the files that the steps will see.
    pub fn create_views(&mut self) -> io::Result<()> {
        make_dir(&self.dir, 0o700)?;
        for (index, workspace) in self.state.workspaces.iter_mut().enumerate() {
            let copies = View::new(&self.dir, index).create(workspace, &self.cancel)?;
            let (outputs, inputs) =
                copies.into_iter().partition(|it| workspace.is_output(it.path()));
            (workspace.outputs, workspace.inputs) = (outputs, inputs);
        }
        Ok(())
    }

    /// Stores the state atomically, so that the changes in the views are applied after the steps.
    pub fn store_state(&self) -> io::Result<()> {
        let (dir, draft) = (ConfinedDir::open(&self.dir)?, format!("{STATE_FILE}.draft"));
        dir.write(&draft, &self.state.encode_to_vec(), 0o600)?;
        dir.rename(draft, STATE_FILE)
    }

    /// Removes the state, so that views which are being deleted are never compared with it.
    pub fn remove_state(&self) -> io::Result<()> {
        ConfinedDir::open(&self.dir)?.remove_tree(STATE_FILE)
    }

    /// Returns how the inputs differ from those of a cached result, such as `a.rs has changed`.
    pub fn explain_miss(&self, candidate: &CachedInputs) -> io::Result<String> {
        let earlier = CachedResult::new(self.open_store()?, candidate).inputs()?;
        let mut differences = Vec::new();
        for (workspace, earlier) in self.state.workspaces.iter().zip(&earlier) {
            let root = self.displayed_root(workspace);
            let found = describe_differences(earlier, &workspace.inputs).into_iter();
            differences.extend(found.map(|(entry, what)| (entry, root, what)));
        }
        if differences.iter().any(|(entry, ..)| !entry.is_directory()) {
            differences.retain(|(entry, ..)| !entry.is_directory());
        }
        let Some((entry, root, what)) = differences.first() else {
            return Ok("the mounts of the workspaces have changed".to_owned());
        };
        let path = root.join(entry.path());
        Ok(match differences.len() - 1 {
            0 => format!("{} {what}", path.display()),
            1 => format!("{} {what}, and 1 more input differs", path.display()),
            more => format!("{} {what}, and {more} more inputs differ", path.display()),
        })
    }

    /// Fetches and checks everything that is needed to use a cached result, and makes its artifacts
    /// available to the current run. Does not change the workspaces.
    pub fn download(&mut self, candidate: &CachedInputs) -> io::Result<Download> {
        let result = CachedResult::new(self.open_store()?, candidate);
        let mut effects = result.effects()?;
        if effects.workspaces.len() != self.state.workspaces.len() {
            return Err(ErrorKind::InvalidData.into());
        }
        self.owners.translate_to_machine(&mut effects);
        for (index, changes) in effects.workspaces.iter_mut().enumerate() {
            if let Some(path) = self.adapt_result(changes, index)? {
                let root = self.displayed_root(&self.state.workspaces[index]);
                return Ok(Download::Mismatch(root.join(path)));
            }
        }
        for (index, workspace) in self.state.workspaces.iter().enumerate() {
            let missing = find_missing_files(workspace, &effects.workspaces[index].changes)?;
            result.download(index, &missing, &self.downloads())?;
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
        Ok(Download::Usable(Box::new(effects)))
    }

    /// Makes the changes of a cached result start from the outputs in a workspace. Returns a path if
    /// this is impossible. The view then gets the files that the result would replace or remove.
    fn adapt_result(&mut self, result: &mut Changes, index: usize) -> io::Result<Option<PathBuf>> {
        self.add_outputs_of(result, index)?;
        let workspace = &mut self.state.workspaces[index];
        let outputs = workspace.outputs.clone();
        workspace.outputs = hash_files(&mut workspace.open()?, outputs, &self.cancel)?;
        if let Some(path) = self.find_mismatch(result, index) {
            return Ok(Some(path));
        }
        rebase(result, &self.state.workspaces[index].outputs);
        let Obstacles { changed, unseen } = self.find_obstacles(index, &result.changes, false)?;
        let first = changed.first().or(unseen.first()).cloned();
        add_outputs(&mut self.state.workspaces[index], unseen, &self.cancel)?;
        Ok(first)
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

    /// Applies the changes of a result that [`InputFiles::download`] has fetched.
    pub fn apply_cached(&self, candidate: &CachedInputs, effects: &Effects) -> io::Result<()> {
        let _locks = self.lock_and_check(effects, false)?;
        let mut results = effects.workspaces.clone();
        renew_times(&self.state.workspaces, &mut results)?;
        let dir = self.downloads();
        for (index, changes) in results.iter().enumerate() {
            let mut open = |file: &Entry| match open_download(&dir, file) {
                // The workspace had this file during the download.
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    let result = CachedResult::new(self.open_store()?, candidate);
                    result.download(index, &[file], &dir)?;
                    open_download(&dir, file)
                }
                opened => opened,
            };
            self.apply(index, changes, &mut open)?;
        }
        Ok(())
    }

    /// Applies the changes that the steps have made in the views.
    pub fn apply_views(&self, effects: &Effects) -> io::Result<()> {
        let dir = ConfinedDir::open(&self.dir)?;
        let _locks = self.lock_and_check(effects, dir.metadata(APPLYING_FILE).is_ok())?;
        dir.write(APPLYING_FILE, &[], 0o600)?;
        for (index, changes) in effects.workspaces.iter().enumerate() {
            let mut view = Tree::open(&self.view(index).files())?;
            self.apply(index, changes, &mut |file: &Entry| view.read(file.path()))?;
        }
        Ok(())
    }

    /// Locks the changed workspaces, and records the outputs for the next attempt. Fails if the
    /// changes would replace anything but the files that the steps have seen.
    fn lock_and_check(&self, effects: &Effects, is_resumed: bool) -> io::Result<Vec<File>> {
        let all = self.state.workspaces.iter().zip(&effects.workspaces);
        let written = all.clone().filter(|(_, result)| !result.changes.is_empty());
        let locks = lock_workspaces(&self.data_dir, written.map(|(workspace, _)| workspace))?;
        let (mut changed, mut unseen) = (Vec::new(), Vec::new());
        for (index, (workspace, result)) in all.enumerate() {
            let obstacles = self.find_obstacles(index, &result.changes, is_resumed)?;
            if workspace.outlives_runs {
                let outputs = result.outputs().chain(&workspace.outputs).map(Entry::path);
                let paths: Vec<&Path> =
                    outputs.chain(obstacles.unseen.iter().map(PathBuf::as_path)).collect();
                OutputList::new(&self.data_dir, &self.state.task, workspace).add(&paths)?;
            }
            let root = self.displayed_root(workspace);
            changed.extend(obstacles.changed.iter().map(|path| root.join(path)));
            unseen.extend(obstacles.unseen.iter().map(|path| root.join(path)));
        }
        refuse_conflicts(&changed)?;
        describe_unseen(&unseen).map_or(Ok(locks), |message| Err(io::Error::other(message)))
    }

    fn find_obstacles(
        &self,
        index: usize,
        changes: &[Change],
        is_resumed: bool,
    ) -> io::Result<Obstacles> {
        let workspace = &self.state.workspaces[index];
        let selection =
            Selection::new(&self.state.patterns, workspace).map_err(io::Error::other)?;
        find_obstacles(workspace, &selection, changes, is_resumed, &self.cancel)
    }

    fn apply(
        &self,
        index: usize,
        changes: &Changes,
        open: &mut dyn FnMut(&Entry) -> io::Result<File>,
    ) -> io::Result<()> {
        let workspace = &self.state.workspaces[index];
        let id = ChunkId::of(format!("{}-{index}", self.key).as_bytes()).to_string();
        let applier = Applier::new(workspace, open, &id[..16]);
        // Users and tasks without declared inputs do not take the lock.
        let (skipped, root) = (applier.apply(&changes.changes)?, self.displayed_root(workspace));
        refuse_conflicts(&Vec::from_iter(skipped.iter().map(|path| root.join(path))))
    }

    /// Returns the path that precedes the files of a workspace in messages.
    fn displayed_root<'a>(&self, workspace: &'a Workspace) -> &'a Path {
        let is_ambiguous = self.state.workspaces.len() > 1;
        let root = workspace.mounts.iter().find(|mount| is_ambiguous && mount.path.is_empty());
        Path::new(root.map_or("", |mount| mount.target.as_str()))
    }

    /// Saves the effects of the steps for the cache. Returns the snapshots by their names.
    pub fn save(&self, effects: &Effects) -> io::Result<HashMap<String, InputsSnapshot>> {
        let store = self.open_store()?;
        let mut stored = effects.clone();
        self.owners.translate_to_steps(&mut stored);
        let mut snapshots = result::save(&*store, &self.dir, &self.state.workspaces, &stored)?;
        for (index, artifact) in effects.artifacts.iter().enumerate() {
            if self.cluster_store.is_none() {
                let of_run = open_store(None, self.artifact_request(&artifact.name)?);
                copy_artifact(&artifact.snapshot, &*of_run.map_err(io::Error::other)?, &*store)?;
            }
            let snapshot = InputsSnapshot { id: artifact.snapshot.clone(), bytes: artifact.bytes };
            snapshots.insert(format!("artifact-{index}"), snapshot);
        }
        Ok(snapshots)
    }

    pub fn view(&self, index: usize) -> View {
        View::new(&self.dir, index)
    }

    fn downloads(&self) -> PathBuf {
        self.dir.join("downloads")
    }

    fn artifact_request(&self, name: &str) -> io::Result<&ArtifactRequest> {
        let request = self.artifacts.iter().find(|request| request.name == name);
        request.ok_or_else(|| io::Error::other(format!("the task has no artifact {name}")))
    }

    fn open_store(&self) -> io::Result<Arc<dyn ChunkStore>> {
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

fn refuse_conflicts(paths: &[PathBuf]) -> io::Result<()> {
    describe_conflict(paths).map_or(Ok(()), |message| Err(io::Error::other(Conflict(message))))
}

fn copy_artifact(snapshot: &str, from: &dyn ChunkStore, to: &dyn ChunkStore) -> io::Result<()> {
    let id: SnapshotId = snapshot.parse().map_err(|_| ErrorKind::InvalidData)?;
    copy_snapshot(id, from, to).map_err(io::Error::other)
}
