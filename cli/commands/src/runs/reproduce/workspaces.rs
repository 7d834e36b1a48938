//! The temporary directories with the workspaces of a reproduced task.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use tenon_blobs::{ChunkStore, Options, SnapshotId, restore};
use tenon_confined::ConfinedDir;
use tenon_engine::RunId;
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_protect::{ProtectionStore, copies_directory};
use tenon_proto::control::v1::Reproduction;
use tenon_reporter::pretty::format_size;
use tenon_tekton::k8s::{CsiVolumeSource, EmptyDirVolumeSource};
use tenon_tekton::pod::DIRECTORY_DRIVER;
use tenon_tekton::v1::TaskRun;

use super::note;
use crate::codes;
use crate::remote::{Remote, TransferError, transfer};

/// The number of times that a download starts again after a change of the coordinator.
const MAX_DOWNLOAD_RETRIES: usize = 3;
/// The maximum depth of a checkout in a workspace, and the number of directories that are searched.
const MAX_CHECKOUT_DEPTH: usize = 4;
const MAX_SEARCHED_DIRECTORIES: usize = 10_000;
const MAX_REFERENCE_BYTES: u64 = 4 << 10;

/// The directories of the task's claims. They are deleted when this value is dropped.
pub struct Workspaces {
    root: PathBuf,
    /// The snapshot of each directory in `root`, which is named after its first workspace.
    snapshots: BTreeMap<String, Option<SnapshotId>>,
    /// The path of each workspace, relative to `root`.
    paths: BTreeMap<String, PathBuf>,
    _lock: File,
}

fn refusal(message: String) -> Failure {
    Failure::new(Exit::Usage, message).code(codes::REPRODUCE_WORKSPACE)
}

impl Workspaces {
    /// Creates an empty directory for each claim, and makes the TaskRun use it instead of the claim.
    pub fn create(
        state_dir: &Path,
        run: RunId,
        reproduction: &Reproduction,
        task_run: &mut TaskRun,
    ) -> Result<Workspaces, Failure> {
        let lock = ProtectionStore::new(state_dir).reserve_copies(run)?;
        let (root, snapshots, paths) =
            (copies_directory(state_dir, run), BTreeMap::new(), BTreeMap::new());
        let mut workspaces = Workspaces { root, snapshots, paths, _lock: lock };
        let mut directories: BTreeMap<String, String> = BTreeMap::new();
        for binding in &mut task_run.spec.workspaces {
            let name = &binding.name;
            if binding.csi.is_some() || Path::new(name).file_name() != Some(name.as_ref()) {
                return Err(refusal(format!(
                    "the workspace {name:?} cannot exist on this machine"
                )));
            }
            let Some(claim) = binding.persistent_volume_claim.take() else { continue };
            let directory = directories.entry(claim.claim_name).or_insert_with(|| name.clone());
            binding.csi = Some(workspaces.to_volume(directory, claim.read_only));
            workspaces.paths.insert(name.clone(), Path::new(directory).join(&binding.sub_path));
        }
        let spec = &mut task_run.spec;
        let of_task = spec.task_spec.iter_mut().flat_map(|task| &mut task.volumes);
        for volume in of_task.chain(spec.pod_template.iter_mut().flat_map(|it| &mut it.volumes)) {
            // The name could otherwise select a claim of this machine.
            let Some(claim) = volume.persistent_volume_claim.take() else { continue };
            match directories.get(&claim.claim_name) {
                Some(name) => volume.csi = Some(workspaces.to_volume(name, claim.read_only)),
                None => volume.empty_dir = Some(EmptyDirVolumeSource::default()),
            }
        }
        for (claim, name) in directories {
            let described = reproduction.claims.iter().find(|described| described.name == claim);
            let invalid = || refusal(format!("the cluster has no snapshot of workspace {name}"));
            let snapshot = match described.ok_or_else(invalid)?.snapshot.as_str() {
                "" => None,
                id => Some(id.parse().map_err(|_| invalid())?),
            };
            fs::create_dir(workspaces.root.join(&name))
                .map_err(|error| refusal(format!("cannot create workspace {name}: {error}")))?;
            workspaces.snapshots.insert(name, snapshot);
        }
        Ok(workspaces)
    }

    fn to_volume(&self, directory: &str, is_read_only: bool) -> CsiVolumeSource {
        let path = self.root.join(directory).to_string_lossy().into_owned();
        CsiVolumeSource {
            driver: DIRECTORY_DRIVER.to_owned(),
            read_only: is_read_only.then_some(true),
            volume_attributes: [("path".to_owned(), path)].into(),
            ..CsiVolumeSource::default()
        }
    }

    /// Fills the directories with the files of their snapshots.
    pub async fn download(&self, remote: &Remote, quiet: bool) -> Result<(), Failure> {
        let mut signals = Signals::listen()?;
        for (name, snapshot) in &self.snapshots {
            let Some(snapshot) = *snapshot else { continue };
            let mut retries = 0;
            let restored = loop {
                let path = self.root.join(name);
                let fetch = move |store: &dyn ChunkStore, options: &Options| {
                    restore(snapshot, &path, store, None, options)
                };
                // The files keep their permissions, but get no set-ID bits and no other owners.
                let options = Options { umask: Some(0), sync: false, ..Options::default() };
                let text = |bytes| format!("workspace {name}: {} fetched", format_size(bytes));
                match transfer(remote, quiet, &mut signals, options, fetch, text).await {
                    // Another coordinator only grants access to a download from its beginning.
                    Err(TransferError::Cluster(error))
                        if matches!(error.code(), codes::DENIED_CHUNK | codes::NOT_FOUND_CHUNK)
                            && retries < MAX_DOWNLOAD_RETRIES =>
                    {
                        retries += 1;
                    }
                    restored => break restored,
                }
            };
            let what = format!("workspace {name}");
            let restored = restored.map_err(|why| why.into_failure(&what))?;
            if !quiet {
                let noun = if restored.files == 1 { "file" } else { "files" };
                note(&format!(
                    "{what}: {} {noun}, {}",
                    restored.files,
                    format_size(restored.bytes)
                ));
            }
        }
        Ok(())
    }

    /// Opens the directory that contains the files of the run's commit. `named` is the value of
    /// `--changes-in`.
    pub fn find_checkout(&self, named: Option<&str>, commit: &str) -> Result<ConfinedDir, Failure> {
        let names: Vec<&str> = self.paths.keys().map(String::as_str).collect();
        let fail = |why: &str| {
            let hint = match &names[..] {
                [] => "the task has no workspace with files; push your changes instead".to_owned(),
                names => format!(
                    "select the directory with --changes-in WORKSPACE[/SUBPATH]; workspaces: {}",
                    names.join(", ")
                ),
            };
            Failure::new(Exit::Usage, format!("cannot apply your changes: {why}"))
                .code(codes::REPRODUCE_CHANGES)
                .hint(hint)
        };
        let root = ConfinedDir::open(&self.root).map_err(|error| fail(&error.to_string()))?;
        let path = if let Some(named) = named {
            let (workspace, rest) = named.split_once('/').unwrap_or((named, ""));
            let path = self.paths.get(workspace).ok_or_else(|| fail("no such workspace"))?;
            path.join(rest.trim_start_matches('/'))
        } else {
            let mut found = find_repositories(&root);
            if found.len() > 1 {
                found.retain(|path| read_head(&root, path).as_deref() == Some(commit));
            }
            match <[PathBuf; 1]>::try_from(found) {
                Ok([only]) => only,
                Err(_) => return Err(fail("the workspaces have no unique checkout of the commit")),
            }
        };
        root.subdirectory(&path).map_err(|error| fail(&format!("{}: {error}", path.display())))
    }
}

impl Drop for Workspaces {
    fn drop(&mut self) {
        let removed =
            ConfinedDir::containing(&self.root).and_then(|(parent, name)| parent.remove_tree(name));
        if let Err(error) = removed {
            note(&format!("cannot remove {}: {error}", self.root.display()));
        }
    }
}

/// Returns the outermost directories that contain `.git`.
fn find_repositories(root: &ConfinedDir) -> Vec<PathBuf> {
    let (mut found, mut queue) = (Vec::new(), VecDeque::from([PathBuf::new()]));
    for _ in 0..MAX_SEARCHED_DIRECTORIES {
        let Some(path) = queue.pop_front() else { break };
        if path.iter().count() > 0 && root.metadata(path.join(".git")).is_ok() {
            found.push(path);
        } else if path.iter().count() <= MAX_CHECKOUT_DEPTH {
            // An unreadable directory cannot be changed either.
            let entries = root.subdirectory(&path).and_then(|directory| directory.entries());
            let directories = entries.into_iter().flatten().filter(|(_, it)| it.is_dir());
            queue.extend(directories.map(|(name, _)| path.join(name)));
        }
    }
    found
}

/// Returns the commit of a repository. Git must not read it, because steps control its settings.
fn read_head(root: &ConfinedDir, repository: &Path) -> Option<String> {
    let read = |name: &str| {
        let bytes = root.read(repository.join(".git").join(name), MAX_REFERENCE_BYTES).ok()?;
        Some(String::from_utf8(bytes).ok()?.trim().to_owned())
    };
    let head = read("HEAD")?;
    match head.strip_prefix("ref: ") {
        Some(branch) => read(branch),
        None => Some(head),
    }
}
