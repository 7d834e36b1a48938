//! Packs the objects of a repository that its references, `HEAD` and index reach.
//!
//! Other objects can contain ignored files, for example after `git stash --all`. Git runs in a
//! temporary directory with harmless settings. The packs are deleted after the upload, and later uploads
//! refer to their chunks. While the history only grows, only its new objects are packed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tenon_blobs::{ChunkId, Meta, Scan, ScanEntry, ScanKind, ScanLimits, SnapshotIndex};
use tenon_confined::{SelectedContent, SelectedEntry, Selection};
use tenon_input::pipelines_as_code::git_copy::create_temporary_directory;
use tenon_input::pipelines_as_code::git_process::git_command;
use tenon_worktree::write_selection;

/// The number of files in packs after which the whole history is packed again.
const MAX_HISTORY_FILES: usize = 60;

/// The `.git` of an upload.
pub struct PackedRepository {
    /// Its path in the upload.
    pub path: PathBuf,
    record: PackRecord,
    /// The directory with the new packs.
    temporary: Option<TempDir>,
}

/// What the index of an upload remembers about the files that Git has written for a repository.
#[derive(Default, Serialize, Deserialize)]
struct PackRecord {
    /// The hash of the references, the settings and Git's index.
    version: String,
    /// The hash of the files that decide which objects of a commit exist.
    extent: String,
    /// The objects that the references named.
    tips: Vec<String>,
    /// The packs with exactly the objects that the tips reach: the hash of each file by its path.
    history: BTreeMap<PathBuf, String>,
    /// The pack with staged files, and the reference tables.
    others: BTreeMap<PathBuf, String>,
}

/// A cleaned `.git` without its objects. All paths are relative to it.
struct Skeleton {
    entries: Vec<SelectedEntry>,
    /// The directory with `objects`. A linked worktree with reference tables has a separate one.
    common: &'static Path,
    object_directories: BTreeSet<PathBuf>,
    /// The packs of a partial clone.
    promised: Vec<PathBuf>,
}

impl PackedRepository {
    /// Returns the entries of the repository that `select_repository` has selected for `path`. Refers to
    /// the packs that `index` remembers, as far as they are still right.
    pub fn create(
        selection: Selection,
        path: &Path,
        index: &SnapshotIndex,
    ) -> io::Result<(PackedRepository, Vec<ScanEntry>)> {
        let skeleton = Skeleton::new(selection, path);
        let earlier: PackRecord =
            serde_json::from_slice(index.note(path.as_os_str().as_bytes())).unwrap_or_default();
        let recall = |files: &BTreeMap<PathBuf, String>| {
            let files = files.iter().map(|(file, hash)| (path.join(file), hash.parse::<ChunkId>()));
            files.map(|(file, hash)| index.recall(&file, hash.ok()?, file_meta())).collect()
        };
        let history: Option<Vec<ScanEntry>> = recall(&earlier.history);
        let others: Option<Vec<ScanEntry>> = recall(&earlier.others);
        let record = PackRecord {
            version: skeleton.hash(|_| true),
            extent: skeleton.hash(|file| file.ends_with("shallow")),
            ..PackRecord::default()
        };
        let mut packed = PackedRepository { path: path.to_owned(), record, temporary: None };
        let mut entries = match (history, others) {
            (Some(mut history), Some(others)) if earlier.version == packed.record.version => {
                packed.record = earlier;
                history.extend(others);
                history
            }
            (history, _) => packed.pack(&skeleton, earlier, history)?,
        };
        entries.extend(skeleton.into_entries(path));
        Ok((packed, entries))
    }

    /// Returns whether the entries refer to files of an earlier upload.
    pub fn is_recalled(&self) -> bool {
        self.record.history.values().chain(self.record.others.values()).any(|it| !it.is_empty())
    }

    /// Returns the name and the content of the note for the index, after `scan` has been saved.
    pub fn into_note(mut self, scan: &Scan) -> (Vec<u8>, Vec<u8>) {
        for (file, hash) in self.record.history.iter_mut().chain(&mut self.record.others) {
            let saved = scan.get(&self.path.join(file)).and_then(ScanEntry::hash);
            *hash = saved.map(|hash| hash.to_string()).unwrap_or_default();
        }
        let name = self.path.as_os_str().as_bytes().to_vec();
        (name, serde_json::to_vec(&self.record).unwrap_or_default())
    }

    /// Runs Git, and returns the files that it has written, with those of `history` that stay.
    fn pack(
        &mut self,
        skeleton: &Skeleton,
        earlier: PackRecord,
        history: Option<Vec<ScanEntry>>,
    ) -> io::Result<Vec<ScanEntry>> {
        let temporary = self.temporary.insert(create_temporary_directory()?);
        let git = Git::create(temporary.path(), skeleton)?;
        let may_extend = !earlier.tips.is_empty()
            && earlier.extent == self.record.extent
            && earlier.history.len() < MAX_HISTORY_FILES
            && skeleton.promised.is_empty();
        let (mut entries, mut packed_tips) = (Vec::new(), String::new());
        if let Some(history) = history.filter(|_| may_extend && git.reaches(&earlier.tips)) {
            (entries, self.record.history) = (history, earlier.history);
            packed_tips.extend(earlier.tips.iter().map(|tip| format!("^{tip}\n")));
        }
        // Git fails if there are no references.
        let tips = git.read("show-ref --head --hash", "").unwrap_or_default();
        self.record.tips = tips.lines().map(str::to_owned).collect();
        git.pack("--all --stdin", &packed_tips)?;
        let packs = skeleton.common.join("objects/pack");
        let is_pack = |file: &Path| file.parent() == Some(packs.as_path());
        // Separate scans share no chunks, so that the history can stay when the other files change.
        let new_history = git.list(&is_pack)?;
        self.record.history.extend(new_history.iter().map(|it| (it.path.clone(), String::new())));
        git.pack("--indexed-objects --ignore-missing --not HEAD^{tree}", "")?;
        let others = git.list(&|file| {
            skeleton.is_table(file) || is_pack(file) && !self.record.history.contains_key(file)
        })?;
        self.record.others.extend(others.iter().map(|it| (it.path.clone(), String::new())));
        for mut entry in new_history.into_iter().chain(others) {
            entry.path = self.path.join(&entry.path);
            entry.meta = Meta { mtime: entry.meta.mtime, ..file_meta() };
            entries.push(entry);
        }
        Ok(entries)
    }
}

fn file_meta() -> Meta {
    Meta { mode: 0o644, ..Meta::default() }
}

impl Skeleton {
    fn new(selection: Selection, git_path: &Path) -> Skeleton {
        let has_common = selection.entries.iter().any(|it| it.path == git_path.join("commondir"));
        let common = Path::new(if has_common { "common" } else { "" });
        let objects = common.join("objects");
        let (mut entries, mut object_directories, mut promised) =
            (Vec::new(), BTreeSet::new(), Vec::new());
        for entry in selection.entries {
            let Ok(path) = entry.path.strip_prefix(git_path).map(Path::to_owned) else { continue };
            let depth = path.strip_prefix(&objects).map_or(0, |inner| inner.iter().count());
            if let SelectedContent::File(file) = &entry.content {
                let original = selection.root.join(file.origin.as_ref().unwrap_or(&entry.path));
                object_directories.extend(original.ancestors().nth(depth).map(Path::to_owned));
                promised
                    .extend(path.extension().is_some_and(|it| it == "promisor").then_some(path));
            } else if depth == 0 {
                entries.push(SelectedEntry { path, ..entry });
            }
        }
        entries.extend(["info", "pack"].map(|name| SelectedEntry::directory(objects.join(name))));
        Skeleton { entries, common, object_directories, promised }
    }

    /// Hashes the selected files, and the names of the packs of a partial clone.
    fn hash(&self, is_selected: impl Fn(&Path) -> bool) -> String {
        let mut parts = Vec::new();
        for entry in self.entries.iter().filter(|entry| is_selected(&entry.path)) {
            if let SelectedContent::Generated(content) = &entry.content {
                parts.extend([entry.path.as_os_str().as_bytes(), content].map(ChunkId::of));
            }
        }
        parts.extend(self.promised.iter().map(|path| ChunkId::of(path.as_os_str().as_bytes())));
        ChunkId::of(&Vec::from_iter(parts.iter().flat_map(|part| part.0))).to_string()
    }

    /// Returns whether a file is a reference table. Git rewrites them to remove the stash.
    fn is_table(&self, file: &Path) -> bool {
        let parent = file.parent().unwrap_or(file);
        parent == Path::new("reftable") || parent == self.common.join("reftable")
    }

    /// Returns the entries that Git does not write. The directories get the time of `HEAD`.
    fn into_entries(mut self, git_path: &Path) -> Vec<ScanEntry> {
        let head = self.entries.iter().find(|entry| entry.path == Path::new("HEAD"));
        let head_time = head.map_or(0, |head| head.modified_ns);
        let entries = std::mem::take(&mut self.entries).into_iter();
        let convert = |entry: SelectedEntry| {
            let time = if entry.modified_ns == 0 { head_time } else { entry.modified_ns };
            let mtime = (time.div_euclid(1_000_000_000), time.rem_euclid(1_000_000_000) as u32);
            let meta = Meta { mode: entry.mode as u16, mtime, ..Meta::default() };
            let path = git_path.iter().chain(&entry.path).collect();
            match entry.content {
                SelectedContent::Generated(content) => ScanEntry::generated(path, content, meta),
                _ => ScanEntry::new(path, ScanKind::Directory, meta),
            }
        };
        entries.filter(|entry| !self.is_table(&entry.path)).map(convert).collect()
    }
}

/// A temporary repository that reads the objects of the original.
struct Git {
    directory: PathBuf,
    packs: PathBuf,
    input: PathBuf,
    is_partial: bool,
}

impl Git {
    fn create(temporary: &Path, skeleton: &Skeleton) -> io::Result<Git> {
        let directory = temporary.join("git");
        let common = directory.join(skeleton.common);
        fs::create_dir(&directory)?;
        let entries = skeleton.entries.iter().filter(|it| !it.path.as_os_str().is_empty());
        let selection = Selection { root: PathBuf::new(), entries: entries.cloned().collect() };
        write_selection(&selection, &directory)?;
        let alternates: Vec<u8> = skeleton.object_directories.iter().flat_map(quote).collect();
        fs::write(common.join("objects/info/alternates"), alternates)?;
        let (packs, input) = (common.join("objects/pack"), temporary.join("input"));
        let git = Git { directory, packs, input, is_partial: !skeleton.promised.is_empty() };
        if common.join("reftable").is_dir() {
            git.read("update-ref -d refs/stash", "")?;
            git.read("reflog expire --expire=all --all", "")?;
        }
        Ok(git)
    }

    /// Returns whether the references reach all these objects.
    fn reaches(&self, objects: &[String]) -> bool {
        let unreached = self.read("rev-list --objects --stdin --not --all", &objects.join("\n"));
        unreached.is_ok_and(|list| list.is_empty())
    }

    /// Packs the objects that `git rev-list` lists for these arguments and this input.
    ///
    /// `git repack` and `git prune` would spare packs with a `.keep` file, and fail in a clone without trees.
    fn pack(&self, revisions: &str, input: &str) -> io::Result<()> {
        let list = self.input.with_file_name("list");
        let arguments = format!("rev-list --objects --missing=allow-any {revisions}");
        run(self.command(&arguments, input)?.stdout(File::create(&list)?))?;
        if list.metadata()?.len() == 0 {
            return Ok(());
        }
        // Without a search for new deltas, this is fast, and equal objects give an equal pack.
        let mut pack = self.command("pack-objects --quiet --window=0 --delta-base-offset", "")?;
        let names = run(pack.arg(self.packs.join("pack")).stdin(File::open(&list)?))?;
        // This file lets Git fetch the missing objects of a partial clone.
        for name in names.lines().filter(|_| self.is_partial) {
            File::create(self.packs.join(format!("pack-{name}.promisor")))?;
        }
        Ok(())
    }

    /// Returns the selected files, once an index can record them.
    fn list(&self, is_selected: &(dyn Fn(&Path) -> bool + Sync)) -> io::Result<Vec<ScanEntry>> {
        let selector = |entry: &ScanEntry| entry.is_directory() || is_selected(&entry.path);
        let top = File::open(&self.directory)?;
        let scan = Scan::of(top, &self.directory, &selector, (), ScanLimits::default());
        let mut scan = scan.map_err(io::Error::other)?;
        scan.entries.retain(ScanEntry::is_file);
        scan.settle();
        Ok(scan.entries)
    }

    fn read(&self, arguments: &str, input: &str) -> io::Result<String> {
        run(&mut self.command(arguments, input)?)
    }

    /// Creates a command that ignores the user's settings, and neither runs hooks nor fetches objects.
    fn command(&self, arguments: &str, input: &str) -> io::Result<Command> {
        let mut command = git_command(&self.directory, &["--no-replace-objects"]);
        for setting in [
            "core.hooksPath=/dev/null",
            "core.fsmonitor=",
            "core.commitGraph=false",
            "core.multiPackIndex=false",
            "pack.useBitmaps=false",
            "protocol.allow=never",
        ] {
            command.args(["-c", setting]);
        }
        fs::write(&self.input, input)?;
        command.args(arguments.split(' ')).stdin(File::open(&self.input)?).stderr(Stdio::piped());
        command.env("GIT_DIR", &self.directory).env("GIT_NO_LAZY_FETCH", "1");
        command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
        Ok(command)
    }
}

/// Returns the line for a directory in Git's list of alternates.
fn quote(directory: impl AsRef<Path>) -> Vec<u8> {
    let escape = |byte: &u8| format!("\\{byte:03o}");
    let escaped: String = directory.as_ref().as_os_str().as_bytes().iter().map(escape).collect();
    format!("\"{escaped}\"\n").into_bytes()
}

fn run(command: &mut Command) -> io::Result<String> {
    let reason = match command.output() {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Ok(output) => {
            let message = String::from_utf8_lossy(&output.stderr);
            format!("git failed: {}", message.lines().last().unwrap_or("no message"))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => "git is missing; install it".into(),
        Err(error) => format!("cannot start git: {error}"),
    };
    Err(io::Error::other(format!(
        "cannot remove stashed and unreachable files from .git: {reason}"
    )))
}
