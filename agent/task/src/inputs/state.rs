//! The workspaces of an attempt with their listings, and the digest under which its result is cached.

use std::io::{self, ErrorKind};
use std::path::Path;

use prost::Message;
use tenon_blobs::ChunkId;
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{CachedInputs, InputsRequest, TaskInvocation};
use tenon_tekton::pod::Pod;

use super::listing::{Entry, append_field, append_listing};
use super::removals::find_replaced_paths;
use super::workspace::{Workspace, find_workspaces};
use crate::pod::PodPlan;

/// The first input of each digest. It must change whenever stored results get another meaning.
const DIGEST_VERSION: &[u8] = b"tenon-inputs-3";
/// The name of the file that contains the [`State`] while the steps run.
const STATE_FILE: &str = "state";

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
    /// The patterns for the files that the steps must see although they may not be inputs.
    #[prost(string, repeated, tag = "9")]
    pub replaced: Vec<String>,
    /// The family of the project's files in the agent's pool.
    #[prost(string, tag = "10")]
    pub family: String,
}

impl State {
    /// Describes an attempt whose files are not listed yet. `attempt_dir` is deleted with the attempt.
    pub fn new(
        request: &InputsRequest,
        task: &TaskInvocation,
        pod: &Pod,
        plan: &PodPlan,
        attempt_dir: &Path,
    ) -> State {
        let mut workspaces = find_workspaces(request, task, pod, plan);
        for workspace in &mut workspaces {
            workspace.is_discarded = workspace.directory().starts_with(attempt_dir);
            workspace.has_user_data &= !workspace.is_discarded;
            workspace.outlives_runs &= !workspace.is_discarded;
        }
        State {
            workspaces,
            miss: String::new(),
            save: request.save,
            local_directory: request.local_directory.clone(),
            has_breakpoints: pod.breakpoints.is_some(),
            task: request.task.clone(),
            patterns: request.patterns.clone(),
            candidates: request.candidates.clone(),
            replaced: find_replaced_paths(task, pod, plan),
            family: crate::views::family(task, pod, "inputs"),
        }
    }

    /// Stores the state atomically, so that the changes in the views are applied after the steps.
    pub fn store(&self, dir: &Path) -> io::Result<()> {
        let (dir, draft) = (ConfinedDir::open(dir)?, format!("{STATE_FILE}.draft"));
        dir.write(&draft, &self.encode_to_vec(), 0o600)?;
        dir.rename(draft, STATE_FILE)
    }

    /// Removes the state, so that views which are being deleted are never compared with it.
    pub fn remove(dir: &Path) -> io::Result<()> {
        ConfinedDir::open(dir)?.remove_tree(STATE_FILE)
    }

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

    /// Returns the family of the views of the workspace with this index, which have mostly the same files.
    pub fn family_of(&self, index: usize) -> String {
        let workspace = &self.workspaces[index];
        let directory = workspace.has_user_data.then(|| workspace.directory());
        format!("{} {directory:?} {index} {:?}", self.family, self.patterns)
    }

    /// Returns the path that precedes the files of a workspace in messages.
    pub fn displayed_root<'a>(&self, workspace: &'a Workspace) -> &'a Path {
        let is_ambiguous = self.workspaces.len() > 1;
        let root = workspace.mounts.iter().find(|mount| is_ambiguous && mount.path.is_empty());
        Path::new(root.map_or("", |mount| mount.target.as_str()))
    }
}
