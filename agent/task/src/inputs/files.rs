//! The file work for the inputs of one attempt. All functions block, and none needs containers.

use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tenon_blobs::{ChunkId, ChunkStore, LocalStore, SnapshotId, copy_snapshot};
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{ArtifactRequest, CachedInputs, InputsSnapshot};
use tokio_util::sync::CancellationToken;

use super::apply::{Applier, Conflicts, find_missing_files};
use super::links::find_hidden_targets;
use super::listing::{Entry, append_field, append_listing, describe_differences};
use super::messages::{describe_hidden_target, describe_unseen};
use super::node::Tree;
use super::outputs::{OutputHash, OutputList, find_replaced, hash_output, hash_outputs};
use super::owners::Owners;
use super::patterns::Selection;
use super::result::{self, CachedResult, Changes, Effects, open_download};
use super::scan::{Scan, hash_files};
use super::view::View;
use super::workspace::Workspace;
use crate::directories::make_dir;
use crate::transfers::{MIN_FREE_BYTES, open_store};

/// The first input of each digest. It must change whenever stored results get another meaning.
const DIGEST_VERSION: &[u8] = b"tenon-inputs-2";
/// The name of the file that contains the [`State`] while the steps run.
const STATE_FILE: &str = "state";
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

    /// Returns the hash of the inputs. It is the same on all machines.
    pub fn digest(&self) -> String {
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

    /// Fails if [`InputFiles::select`] has found nothing, because a check that sees no files would
    /// succeed. Returns warnings about links whose targets the steps cannot see.
    pub fn check_selection(&self, matched: &[bool]) -> io::Result<Vec<String>> {
        let State { patterns, workspaces, .. } = &self.state;
        let including = patterns.iter().zip(matched).filter(|(text, _)| !text.starts_with('!'));
        let has_match = including.map(|(_, is_matched)| *is_matched).max().unwrap_or(true);
        if !has_match || !workspaces.iter().any(Workspace::has_inputs) {
            return Err(io::Error::other(
                "its patterns select no file (separate them with commas, and write `**/` to match \
                 in all directories)",
            ));
        }
        let mut warnings = Vec::new();
        for workspace in workspaces {
            let selection = Selection::new(patterns, workspace).map_err(io::Error::other)?;
            let root = self.displayed_root(workspace);
            for (link, target) in find_hidden_targets(workspace, &selection, &self.cancel)? {
                warnings.push(describe_hidden_target(&root.join(link), &root.join(target)));
            }
        }
        Ok(warnings)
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
            workspace.inputs = View::new(&self.dir, index).create(workspace, &self.cancel)?;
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
    pub fn download(&self, candidate: &CachedInputs) -> io::Result<Effects> {
        let result = CachedResult::new(self.open_store()?, candidate);
        let mut effects = result.effects()?;
        if effects.workspaces.len() != self.state.workspaces.len() {
            return Err(ErrorKind::InvalidData.into());
        }
        self.owners.translate_to_machine(&mut effects);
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
        Ok(effects)
    }

    /// Applies the changes of a result that [`InputFiles::download`] has fetched.
    pub fn apply_cached(
        &self,
        candidate: &CachedInputs,
        effects: &Effects,
    ) -> io::Result<Vec<Conflicts>> {
        let earlier = self.find_earlier_outputs(effects)?;
        let files = self.state.inputs().filter(|entry| !entry.is_directory());
        let newest_ns = files.map(|entry| entry.modified_ns).max().unwrap_or(0);
        let (dir, mut applied) = (self.downloads(), Vec::new());
        for (index, changes) in effects.workspaces.iter().enumerate() {
            let mut open = |file: &Entry| match open_download(&dir, file) {
                // The workspace had this file during the download.
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    let result = CachedResult::new(self.open_store()?, candidate);
                    result.download(index, &[file], &dir)?;
                    open_download(&dir, file)
                }
                opened => opened,
            };
            applied.push(self.apply(
                index,
                changes,
                &earlier[index],
                &mut open,
                Some(newest_ns),
            )?);
        }
        Ok(applied)
    }

    /// Applies the changes that the steps have made in the views.
    pub fn apply_views(&self, effects: &Effects) -> io::Result<Vec<Conflicts>> {
        let earlier = self.find_earlier_outputs(effects)?;
        let apply_view = |(index, changes): (usize, &Changes)| {
            let mut view = Tree::open(&self.view(index).files())?;
            let mut open = |file: &Entry| view.read(file.path());
            self.apply(index, changes, &earlier[index], &mut open, None)
        };
        effects.workspaces.iter().enumerate().map(apply_view).collect()
    }

    /// Returns the earlier outputs of the task that its changes replace in each workspace. Fails if
    /// they would replace any other file that is not an input.
    fn find_earlier_outputs(&self, effects: &Effects) -> io::Result<Vec<Vec<Entry>>> {
        let (mut outputs, mut unseen) = (Vec::new(), Vec::new());
        for (index, Changes { changes }) in effects.workspaces.iter().enumerate() {
            let workspace = &self.state.workspaces[index];
            let replaced = find_replaced(workspace, changes)?;
            let known = self.recognise_outputs(index, &replaced)?;
            let (own, others): (Vec<Entry>, Vec<Entry>) =
                replaced.into_iter().partition(|entry| known.contains(&hash_output(entry)));
            outputs.push(own);
            // An input that the task has not seen was created while it was running. This is a conflict.
            let selection =
                Selection::new(&self.state.patterns, workspace).map_err(io::Error::other)?;
            for path in others.iter().map(Entry::path) {
                if !selection.includes_file(path)? {
                    unseen.push(self.displayed_root(workspace).join(path));
                }
            }
        }
        describe_unseen(&unseen).map_or(Ok(outputs), |message| Err(io::Error::other(message)))
    }

    /// Returns hashes of the task's earlier outputs in a workspace, as far as they are needed to
    /// recognise `entries`.
    fn recognise_outputs(
        &self,
        index: usize,
        entries: &[Entry],
    ) -> io::Result<HashSet<OutputHash>> {
        if entries.is_empty() {
            return Ok(HashSet::new());
        }
        let workspace = &self.state.workspaces[index];
        let mut known = OutputList::new(&self.data_dir, &self.state.task, workspace).read()?;
        // The workspace can come from another agent or directory.
        for candidate in self.state.candidates.iter().filter(|_| workspace.outlives_runs) {
            if entries.iter().all(|entry| known.contains(&hash_output(entry))) {
                break;
            }
            let effects =
                self.open_store().and_then(|it| CachedResult::new(it, candidate).effects());
            if let Some(earlier) = effects.as_ref().ok().and_then(|it| it.workspaces.get(index)) {
                known.extend(hash_outputs(&earlier.changes));
            }
        }
        Ok(known)
    }

    fn apply(
        &self,
        index: usize,
        changes: &Changes,
        earlier_outputs: &[Entry],
        open: &mut dyn FnMut(&Entry) -> io::Result<std::fs::File>,
        newest_input_ns: Option<i64>,
    ) -> io::Result<Conflicts> {
        let workspace = &self.state.workspaces[index];
        let list = OutputList::new(&self.data_dir, &self.state.task, workspace);
        let outdated = list.find_outdated(workspace, &changes.changes)?;
        // The outputs are recorded before they are written, so that a killed agent still recognises
        // them.
        list.add(&changes.changes)?;
        let id = ChunkId::of(format!("{}-{index}", self.key).as_bytes()).to_string();
        let applier = Applier::new(workspace, open, earlier_outputs, &id[..16], newest_input_ns);
        Ok(Conflicts { outdated, ..applier.apply(&changes.changes)? })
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

fn copy_artifact(snapshot: &str, from: &dyn ChunkStore, to: &dyn ChunkStore) -> io::Result<()> {
    let id: SnapshotId = snapshot.parse().map_err(|_| ErrorKind::InvalidData)?;
    copy_snapshot(id, from, to).map_err(io::Error::other)
}
