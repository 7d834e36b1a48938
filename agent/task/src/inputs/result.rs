//! The cached result of a task, as snapshots in a chunk store.
//!
//! The snapshot `description` contains the changes, the reports, and the lists of the inputs. The
//! content of new and changed files is in one snapshot for each workspace. The snapshots of artifacts
//! belong to the result too, so that they are kept as long as it is.

use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use tenon_blobs::{ChunkStore, ContentReader, Filter, Options, SnapshotFile, SnapshotId};
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{CachedInputs, InputsSnapshot, SavedArtifact, Tested};

use super::listing::{Change, Entry};
use super::view::View;
use super::workspace::Workspace;
use crate::directories::make_dir;

/// The maximum number of changed paths in a cached result.
const MAX_CHANGES: usize = 150_000;
/// The maximum total size of the new and changed files in a cached result, in bytes.
const MAX_CHANGED_BYTES: u64 = 10_000_000_000;
/// The maximum size of a file in the snapshot [`DESCRIPTION`], in bytes.
const MAX_DESCRIPTION_BYTES: u64 = 256 << 20;

const DESCRIPTION: &str = "description";
const EFFECTS_FILE: &str = "effects";
const INPUTS_FILE: &str = "inputs";

/// Everything that a task has done, apart from its results and logs.
#[derive(Clone, PartialEq, Message)]
pub struct Effects {
    #[prost(message, repeated, tag = "1")]
    pub workspaces: Vec<Changes>,
    #[prost(message, optional, tag = "2")]
    pub tested: Option<Tested>,
    #[prost(message, repeated, tag = "3")]
    pub artifacts: Vec<SavedArtifact>,
}

/// The changes of one workspace.
#[derive(Clone, PartialEq, Message)]
pub struct Changes {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
    /// The value of [`Workspace::outputs`] before the first step.
    #[prost(message, repeated, tag = "2")]
    pub earlier_outputs: Vec<Entry>,
}

impl Changes {
    /// Returns the entries that the task has created, and its earlier outputs.
    pub fn outputs(&self) -> impl Iterator<Item = &Entry> {
        let created = self.changes.iter().filter(|change| change.before.is_none());
        created.filter_map(|change| change.after.as_ref()).chain(&self.earlier_outputs)
    }

    /// Returns the paths of the outputs that are not directories.
    pub fn output_files(&self) -> impl Iterator<Item = &Path> {
        self.outputs().filter(|entry| !entry.is_directory()).map(Entry::path)
    }
}

/// The inputs from which a result was produced. They are only needed to explain a miss.
#[derive(Clone, PartialEq, Message)]
struct Inputs {
    /// Only the field `inputs` of each workspace is set.
    #[prost(message, repeated, tag = "1")]
    workspaces: Vec<Workspace>,
}

/// Saves the result of a task, except for its artifacts. `dir` contains the views. Returns the
/// snapshots by their names.
pub fn save(
    store: &dyn ChunkStore,
    dir: &Path,
    workspaces: &[Workspace],
    mut effects: Effects,
) -> io::Result<HashMap<String, InputsSnapshot>> {
    let all_changes = effects.workspaces.iter().flat_map(|it| &it.changes);
    let bytes: u64 = all_changes.clone().filter_map(Change::file).map(|file| file.size).sum();
    if all_changes.count() > MAX_CHANGES || bytes > MAX_CHANGED_BYTES {
        let gigabytes = MAX_CHANGED_BYTES / 1_000_000_000;
        let message = format!("the task has changed over {MAX_CHANGES} files or {gigabytes} GB");
        return Err(io::Error::other(message));
    }
    let mut snapshots = HashMap::new();
    for (index, Changes { changes, .. }) in effects.workspaces.iter().enumerate() {
        let files = changes.iter().filter_map(Change::file).map(Entry::path);
        let paths: HashSet<PathBuf> = files.flat_map(Path::ancestors).map(Path::to_owned).collect();
        if !paths.is_empty() {
            let filter = Filter::new(move |entry| paths.contains(entry.path));
            let files = View::new(dir, index).files();
            snapshots.insert(changes_name(index), save_directory(store, &files, filter)?);
        }
    }
    let only_inputs =
        |it: &Workspace| Workspace { inputs: it.inputs.clone(), ..Workspace::default() };
    let mut inputs = Inputs { workspaces: workspaces.iter().map(only_inputs).collect() };
    inputs.workspaces.iter_mut().flat_map(|it| &mut it.inputs).for_each(Entry::forget_inode);
    for Changes { changes, earlier_outputs } in &mut effects.workspaces {
        let changed = changes.iter_mut().flat_map(|it| it.before.iter_mut().chain(&mut it.after));
        changed.chain(earlier_outputs).for_each(Entry::forget_inode);
    }
    let description = dir.join(DESCRIPTION);
    make_dir(&description, 0o700)?;
    let files = ConfinedDir::open(&description)?;
    files.write(EFFECTS_FILE, &effects.encode_to_vec(), 0o600)?;
    files.write(INPUTS_FILE, &inputs.encode_to_vec(), 0o600)?;
    let saved = save_directory(store, &description, Filter::default())?;
    snapshots.insert(DESCRIPTION.to_owned(), saved);
    Ok(snapshots)
}

fn save_directory(
    store: &dyn ChunkStore,
    dir: &Path,
    filter: Filter,
) -> io::Result<InputsSnapshot> {
    let options = Options { filter, shared: true, unfinished: true, ..Options::default() };
    let saved = tenon_blobs::save(dir, store, None, &options).map_err(io::Error::other)?;
    Ok(InputsSnapshot { id: saved.id.to_string(), bytes: saved.bytes })
}

/// Returns the name of the snapshot with the new and changed files of a workspace.
pub fn changes_name(workspace: usize) -> String {
    format!("changes-{workspace}")
}

/// Reads a cached result.
pub struct CachedResult {
    pub store: Arc<dyn ChunkStore>,
    snapshots: HashMap<String, String>,
}

impl CachedResult {
    pub fn new(store: Arc<dyn ChunkStore>, candidate: &CachedInputs) -> CachedResult {
        CachedResult { store, snapshots: candidate.snapshots.clone() }
    }

    pub fn effects(&self) -> io::Result<Effects> {
        self.read_description(EFFECTS_FILE)
    }

    /// Returns the inputs of each workspace.
    pub fn inputs(&self) -> io::Result<Vec<Vec<Entry>>> {
        let inputs: Inputs = self.read_description(INPUTS_FILE)?;
        Ok(inputs.workspaces.into_iter().map(|workspace| workspace.inputs).collect())
    }

    pub fn snapshot(&self, name: &str) -> io::Result<SnapshotId> {
        let id = self.snapshots.get(name).and_then(|id| id.parse().ok());
        id.ok_or_else(|| io::Error::other(format!("the result has no snapshot {name:?}")))
    }

    fn read_description<T: Message + Default>(&self, name: &str) -> io::Result<T> {
        let file = SnapshotFile::open(self.snapshot(DESCRIPTION)?, &*self.store, Path::new(name));
        let file = file.map_err(io::Error::other)?.filter(|it| it.size <= MAX_DESCRIPTION_BYTES);
        let file = file.ok_or(ErrorKind::InvalidData)?;
        let mut bytes = Vec::new();
        ContentReader::new(&*self.store).read(&file).read_to_end(&mut bytes)?;
        T::decode(&bytes[..]).map_err(io::Error::other)
    }
}
