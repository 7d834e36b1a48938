//! The directory of one attempt, which contains the files that its containers see in `/tekton`.
//!
//! It consists of two trees: one on the disk (`<data>/pods/<key>`), and a private one in memory for
//! files that can contain Secrets. The root of each tree has mode 0700. The mounted directories
//! below it are writable for all users, because steps can run as any user. [`PodDir::remove`]
//! removes the tree on the disk last, because it records that the attempt was started here.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::AttemptId;

use crate::codes;
use crate::directories::{
    OWNER_FILE, entries, is_executable, join_name, make_dir, private_base, remove_tree,
};
use crate::error::BackendError;
use crate::owner::{CREATOR_FILE, Owner, directories_of, reap_directories};

/// The name of the directory that contains one subdirectory for each attempt.
const ATTEMPTS_DIR: &str = "pods";
/// The name of the marker file that shows that a task attempt has started. It contains the
/// attempt's ID.
const STARTED_FILE: &str = "begun";
/// The text that the agent writes to the ready file, which signals the first step to start.
pub const READY_CONTENT: &[u8] = b"READY";
/// The extension of the files that [`PodDir::mark_as_exited`] creates.
pub(super) const EXIT_MARKER_EXTENSION: &str = "exited";
/// The name of the file that stores the state for resuming a task attempt after an agent restart.
/// The file is private because it contains Secrets.
const RESUME_FILE: &str = "adopt";

/// Returns a name for an attempt that is unique on this machine, and valid in names of files and
/// containers.
pub fn attempt_key(attempt: &AttemptId) -> String {
    format!(
        "{}-{}-{}-{}",
        attempt.run_id.to_lowercase(),
        attempt.task_run,
        attempt.attempt,
        attempt.placement
    )
}

/// Returns the directory that contains one subdirectory for each run.
pub fn runs_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("runs")
}

/// The directories of one task attempt. Regular files are stored on disk. Secrets go into a
/// separate private directory, which is in memory if possible.
#[derive(Clone, Debug)]
pub struct PodDir {
    root: PathBuf,
    private: PathBuf,
    private_in_memory: bool,
    private_is_executable: bool,
}

impl PodDir {
    /// Returns the paths of an attempt's directories without creating the directories.
    pub fn of(data_dir: &Path, key: &str) -> io::Result<PodDir> {
        let root = join_name(&data_dir.join(ATTEMPTS_DIR), key)?;
        let (private_base, private_in_memory) = private_base(data_dir);
        let private = join_name(&private_base, key)?;
        let private_is_executable = is_executable(&private_base)?;
        Ok(PodDir { root, private, private_in_memory, private_is_executable })
    }

    /// Creates the directories of an attempt. If an earlier process has left directories of the
    /// same attempt, they are removed first.
    pub fn create(data_dir: &Path, key: &str, owner: &Owner) -> io::Result<PodDir> {
        let dir = PodDir::of(data_dir, key)?;
        dir.remove()?;
        if let Err(error) = dir.make(owner) {
            // A directory without an owner file would never be removed automatically. If the
            // removal fails, the first error is still more important.
            let _ = dir.remove();
            return Err(error);
        }
        Ok(dir)
    }

    /// Creates both trees in `directory`, for an attempt that gets no secret values and never starts.
    pub(super) fn create_in(directory: &Path) -> io::Result<PodDir> {
        let [root, private] = ["pod", "private"].map(|name| directory.join(name));
        make_dir(&root, 0o700)?;
        make_dir(&private, 0o700)?;
        Ok(PodDir { root, private, private_in_memory: true, private_is_executable: true })
    }

    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    fn make(&self, owner: &Owner) -> io::Result<()> {
        for tree in [&self.root, &self.private] {
            make_dir(tree, 0o700)?;
            fs::write(tree.join(OWNER_FILE), owner.name())?;
        }
        fs::write(self.private.join(CREATOR_FILE), crate::owner::owner())
    }

    /// Records on the disk that the attempt is about to start, so that a restarted agent does not
    /// start it a second time.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    pub fn begin(&self, attempt: &AttemptId) -> io::Result<()> {
        let path = self.root.join(STARTED_FILE);
        fs::write(&path, attempt.encode_to_vec())?;
        let parent = self.root.parent().unwrap_or(&self.root);
        for durable in [&path, &self.root, parent] {
            fs::File::open(durable)?.sync_all()?;
        }
        Ok(())
    }

    /// Saves the state needed to resume the task attempt after an agent restart.
    ///
    /// The state contains Secrets, so it is only stored on an in-memory file system. Without one,
    /// nothing is saved and the attempt cannot be resumed.
    pub fn save(&self, what: &impl Serialize) -> io::Result<()> {
        if self.private_in_memory {
            let content = serde_json::to_vec(what)?;
            ConfinedDir::open(&self.private)?.write(RESUME_FILE, &content, 0o600)?;
        }
        Ok(())
    }

    /// Reads the data that [`PodDir::save`] has stored for a restarted agent. Returns `None` if
    /// there is none.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    pub fn saved<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&fs::read(self.private.join(RESUME_FILE)).ok()?).ok()
    }

    /// Finds the task attempts and runs left behind by a previous process of the same owner.
    ///
    /// Attempts that were prepared but never started are deleted, because they can simply start
    /// over.
    pub fn left(data_dir: &Path, me: &Owner) -> Result<RecoveredWork, BackendError> {
        let left = || {
            Ok(RecoveredWork {
                attempts: PodDir::started_attempts(data_dir, me)?,
                runs: PodDir::runs_of(data_dir, me)?,
            })
        };
        left().map_err(|error: io::Error| BackendError {
            code: codes::AGENT_DATA_DIR,
            message: format!("cannot read {}: {error}", data_dir.display()),
        })
    }

    fn runs_of(data_dir: &Path, me: &Owner) -> io::Result<Vec<String>> {
        let mine = directories_of(&runs_dir(data_dir), |owner| owner == me.name())?;
        Ok(mine.iter().map(|run| name_of(run)).collect())
    }

    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    fn started_attempts(data_dir: &Path, me: &Owner) -> io::Result<Vec<AttemptId>> {
        let mut begun = Vec::new();
        for pod in directories_of(&data_dir.join(ATTEMPTS_DIR), |owner| owner == me.name())? {
            match fs::read(pod.join(STARTED_FILE)) {
                Ok(bytes) if !bytes.is_empty() => {
                    begun.push(AttemptId::decode(&bytes[..]).map_err(io::Error::other)?);
                }
                _ => {
                    // The files of a step must not prevent the start of the agent. The backend's
                    // cleanup tries again, and can also remove the files of other users.
                    if let Err(error) = PodDir::of(data_dir, &name_of(&pod))?.remove() {
                        tracing::warn!(path = %pod.display(), %error, "cannot remove the files of an attempt yet");
                    }
                }
            }
        }
        Ok(begun)
    }

    /// Returns the keys of the task attempts that belong to `me` and still have a directory on
    /// disk.
    pub fn keys(data_dir: &Path, me: &Owner) -> BTreeSet<String> {
        let bases = [data_dir.join(ATTEMPTS_DIR), private_base(data_dir).0];
        let mine = |base: &PathBuf| directories_of(base, |owner| owner == me.name());
        bases.iter().flat_map(mine).flatten().map(|pod| name_of(&pod)).collect()
    }

    /// Returns the directories of attempts whose agent process has died without removing them.
    pub fn abandoned(data_dir: &Path, me: &Owner) -> Vec<PathBuf> {
        directories_of(&data_dir.join(ATTEMPTS_DIR), |owner| me.outlives(owner)).unwrap_or_default()
    }

    /// Removes the directories of attempts and runs whose owner is dead. Returns the number of
    /// removed directories.
    pub fn reap(data_dir: &Path, me: &Owner) -> usize {
        PodDir::reap_with(data_dir, me, &remove_tree)
    }

    /// Like [`PodDir::reap`], but uses the given function to remove each directory tree.
    pub fn reap_with(
        data_dir: &Path,
        me: &Owner,
        remove: &dyn Fn(&Path) -> io::Result<()>,
    ) -> usize {
        let on_disk = [data_dir.join(ATTEMPTS_DIR), runs_dir(data_dir)];
        if me.is_agent() {
            on_disk.iter().for_each(|base| remove_empty(base));
        }
        let private = private_base(data_dir).0;
        on_disk.iter().chain([&private]).map(|base| reap_directories(base, me, remove)).sum()
    }

    /// Creates the directories that Tekton provides in `/tekton`, with one entry for each step.
    #[expect(clippy::disallowed_methods, reason = "no container has started yet")]
    pub fn make_tekton(&self, step_names: &[&str]) -> io::Result<()> {
        for shared in ["workspace", "home", "results", "artifacts"] {
            make_dir(&self.root.join(shared), 0o777)?;
        }
        for plain in ["steps", "run", "volumes", "record"] {
            make_dir(&self.root.join(plain), 0o755)?;
        }
        make_dir(&self.scripts(), 0o755)?;
        for (index, name) in step_names.iter().enumerate() {
            make_dir(&self.run(index), 0o777)?;
            make_dir(&self.run(index).join("status"), 0o777)?;
            let target = format!("/tekton/run/{index}/status");
            symlink(&target, self.steps().join(index.to_string()))?;
            symlink(&target, join_name(&self.steps(), &format!("step-{name}"))?)?;
        }
        Ok(())
    }

    /// Returns the directory on the disk that contains the files of the attempt, except for the
    /// private ones.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the root of the attempt's private directory tree, which can contain Secrets. It is
    /// in memory if the machine has a memory file system.
    pub fn private(&self) -> &Path {
        &self.private
    }

    /// Returns the directory that contains the private trees of all attempts.
    pub fn private_parent(&self) -> &Path {
        self.private.parent().unwrap_or(&self.private)
    }

    /// Returns whether the attempt's private files are in memory, so that Secrets are not written
    /// to the disk.
    pub fn private_in_memory(&self) -> bool {
        self.private_in_memory
    }

    /// Returns the directory that is mounted at `/workspace`.
    pub fn workspace(&self) -> PathBuf {
        self.root.join("workspace")
    }

    /// Returns the directory that is mounted at `/tekton/home`.
    pub fn home(&self) -> PathBuf {
        self.root.join("home")
    }

    /// Returns the directory that is mounted at `/tekton/results`.
    pub fn results(&self) -> PathBuf {
        self.root.join("results")
    }

    /// Returns the directory that is mounted at `/tekton/artifacts`.
    pub fn artifacts(&self) -> PathBuf {
        self.root.join("artifacts")
    }

    /// Returns the directory that is mounted at `/tekton/steps`. It contains symbolic links to
    /// `/tekton/run`.
    pub fn steps(&self) -> PathBuf {
        self.root.join("steps")
    }

    /// Returns the directory that is mounted at `/tekton/run`.
    pub fn runs(&self) -> PathBuf {
        self.root.join("run")
    }

    /// Returns the directory of one step, which is mounted at `/tekton/run/<index>`.
    pub fn run(&self, index: usize) -> PathBuf {
        self.runs().join(index.to_string())
    }

    /// Returns the directory that is mounted at `/tekton/debug`.
    pub fn debug(&self) -> PathBuf {
        self.root.join("debug")
    }

    /// Returns the directory that is mounted at `/tekton/downward`. It is only mounted in the first
    /// step, and only if the Pod has sidecars.
    pub fn downward(&self) -> PathBuf {
        self.root.join("downward")
    }

    /// Returns the file that the first step waits for. The step starts as soon as the file is not
    /// empty.
    pub fn ready_file(&self) -> PathBuf {
        self.downward().join("ready")
    }

    /// Creates the empty file that the first step waits for.
    #[expect(clippy::disallowed_methods, reason = "containers mount the file read-only")]
    pub fn close_gate(&self) -> io::Result<()> {
        make_dir(&self.downward(), 0o755)?;
        fs::write(self.ready_file(), b"")
    }

    /// Returns whether the first step was already allowed to start.
    #[expect(clippy::disallowed_methods, reason = "containers mount the file read-only")]
    pub fn is_gate_open(&self) -> bool {
        fs::metadata(self.ready_file()).is_ok_and(|file| file.len() > 0)
    }

    /// Allows the first step to start, by writing to the file that it waits for.
    #[expect(clippy::disallowed_methods, reason = "containers mount the file read-only")]
    pub fn open_gate(&self) -> io::Result<()> {
        fs::write(self.ready_file(), READY_CONTENT)
    }

    /// Returns the path of the file that the agent creates after a step's container has exited.
    /// Its directory is read-only in containers, so steps cannot forge it.
    pub fn exit_marker(&self, step: usize) -> PathBuf {
        self.run(step).with_extension(EXIT_MARKER_EXTENSION)
    }

    /// Creates the [`PodDir::exit_marker`] of a step.
    #[expect(clippy::disallowed_methods, reason = "containers mount the directory read-only")]
    pub fn mark_as_exited(&self, step: usize) -> io::Result<()> {
        fs::write(self.exit_marker(step), b"")
    }

    /// Marks `step` as failed, which unblocks the next step. Does nothing if `step` has already
    /// reported its result.
    pub fn unblock_after(&self, step: usize) -> io::Result<()> {
        tenon_entrypoint::post_file::mark_as_failed(&self.run(step))
    }

    /// Returns the directory mounted at `/tekton/scripts`.
    ///
    /// Scripts can contain secret results, so they are kept in the private directory if its file
    /// system allows executing programs.
    pub fn scripts(&self) -> PathBuf {
        let tree = if self.private_is_executable { &self.private } else { &self.root };
        tree.join("scripts")
    }

    /// Returns the directory on the disk for the files of a volume.
    pub fn volume(&self, name: &str) -> PathBuf {
        self.root.join("volumes").join(name)
    }

    /// Returns the private directory for the files of a volume that contains Secrets or must be in
    /// memory.
    pub fn private_volume(&self, name: &str) -> PathBuf {
        self.private.join("volumes").join(name)
    }

    /// Creates the file in which a container records its output, and returns its path. Any user can
    /// write to it. If `in_memory` is true, the file is in memory if possible.
    pub fn make_record(&self, container: &str, in_memory: bool) -> io::Result<PathBuf> {
        let in_memory = in_memory && self.private_in_memory;
        let tree = if in_memory { &self.private } else { &self.root };
        let dir = join_name(&tree.join("record"), container)?;
        make_dir(&dir, 0o777)?;
        let files = ConfinedDir::open(&dir)?;
        files.write("record", b"", 0o666)?;
        // The agent creates the mask file, so that it can read the file regardless of the user and
        // the umask of the container.
        files.write(crate::record::MASK_FILE, b"", 0o666)?;
        Ok(dir.join("record"))
    }

    /// Creates the private directory for a container's spec file, and returns its path. Any user
    /// can write to it, because the container can run as any user.
    pub fn make_spec_dir(&self, container: &str) -> io::Result<PathBuf> {
        let dir = join_name(&self.private.join("spec"), container)?;
        make_dir(&dir, 0o777)?;
        Ok(dir)
    }

    /// Removes all directories of the attempt. Fails if they contain files of other users that the
    /// agent cannot remove, because it is not root. The caller must then remove them with a helper
    /// container.
    pub fn remove(&self) -> io::Result<()> {
        remove_tree(&self.private)?;
        remove_tree(&self.root)
    }
}

/// The attempts and runs that an earlier process of this agent has left behind.
#[derive(Clone, Debug, Default)]
pub struct RecoveredWork {
    /// The attempts that the earlier process had started.
    pub attempts: Vec<AttemptId>,
    /// The IDs of the runs that still have files or other resources on the backend.
    pub runs: Vec<String>,
}

fn name_of(dir: &Path) -> String {
    dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Removes the empty subdirectories of `parent`. They are left over when a process is killed while
/// creating or removing a directory.
///
/// No other process may create directories in `parent` during this call.
#[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
fn remove_empty(parent: &Path) {
    for entry in entries(parent).unwrap_or_default() {
        // Fails for directories that are not empty, as intended.
        let _ = fs::remove_dir(entry.path());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::owner::own_directory;

    fn tree_of(owner: &Owner) -> tempfile::TempDir {
        let base = tempfile::tempdir().unwrap();
        let tree = base.path().join("tree");
        make_dir(&tree.join("a/b"), 0o700).unwrap();
        fs::write(tree.join("a/b/file"), "1").unwrap();
        fs::write(tree.join("z"), "2").unwrap();
        symlink("/etc", tree.join("link")).unwrap();
        fs::write(tree.join(OWNER_FILE), owner.name()).unwrap();
        base
    }

    #[test]
    fn names_cannot_select_other_directories() {
        let data_dir = tempfile::tempdir().unwrap();
        let dir = PodDir::of(data_dir.path(), "key").unwrap();
        for name in ["", "..", "a/../b"] {
            assert!(PodDir::of(data_dir.path(), name).is_err(), "{name}");
            assert!(dir.make_record(name, false).is_err(), "{name}");
            assert!(dir.make_spec_dir(name).is_err(), "{name}");
        }
    }

    #[test]
    fn files_that_cannot_be_removed_do_not_prevent_the_start() {
        let (data_dir, me) = (tempfile::tempdir().unwrap(), Owner::Process);
        let attempt = data_dir.path().join(ATTEMPTS_DIR).join("stuck");
        own_directory(&attempt, &me).unwrap();
        // Only root can make a directory immutable.
        let chattr = |flag| std::process::Command::new("chattr").arg(flag).arg(&attempt).status();
        let is_immutable = chattr("+i").is_ok_and(|status| status.success());
        let left = PodDir::left(data_dir.path(), &me);
        let _ = chattr("-i");
        assert!(left.unwrap().attempts.is_empty());
        assert_eq!(PodDir::keys(data_dir.path(), &me).contains("stuck"), is_immutable);
    }

    #[test]
    fn owner_file_is_removed_last() {
        let me = Owner::Process;
        let base = tree_of(&me);
        let tree = base.path().join("tree");
        // An immutable file stops the removal like a killed process. Only root can set this
        // attribute.
        let attribute = |flag: &str, what: &str| {
            let mut chattr = std::process::Command::new("chattr");
            chattr.arg(flag).arg(tree.join(what)).status().is_ok_and(|status| status.success())
        };
        for stuck in ["z", "a/b"] {
            if attribute("+i", stuck) {
                let stopped = remove_tree(&tree);
                let mine = directories_of(base.path(), |owner| owner == me.name());
                assert!(attribute("-i", stuck));
                assert!(stopped.is_err());
                assert_eq!(mine.unwrap(), std::slice::from_ref(&tree), "it is found again");
                fs::create_dir_all(tree.join("a/b")).unwrap();
            }
        }
        remove_tree(&tree).unwrap();
        assert!(!tree.exists() && Path::new("/etc/passwd").exists());
        remove_tree(&tree).unwrap();
    }

    #[test]
    fn empty_directories_are_removed_only_by_cluster_agents() {
        let data_dir = tempfile::tempdir().unwrap();
        let agent = Owner::Agent { incarnation: "life".into(), data_dir: "/data".into() };
        let [empty, full] = ["runs/1", "runs/2"].map(|name| data_dir.path().join(name));
        make_dir(&empty, 0o700).unwrap();
        own_directory(&full, &agent).unwrap();
        PodDir::reap(data_dir.path(), &Owner::Process);
        assert!(empty.exists(), "another process may be making it");
        PodDir::reap(data_dir.path(), &agent);
        assert!(!empty.exists() && full.exists());
    }
}
