//! Creates, opens and lists the stored runs.
//!
//! The store only consists of directories and keeps nothing in memory. Therefore, any number of
//! processes can use it at the same time. Only the writer of a run writes to its directory.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use tenon_engine::RunId;

use crate::writer::summarize_events;
use crate::{Error, Result, RunReader, RunStatus, RunWriter, Summary, log};

/// Returns the state directory: `$TENON_STATE_DIR`, `$XDG_STATE_HOME/tenon` or
/// `~/.local/state/tenon`, whichever is set first. If the home directory is unknown too, returns a
/// path in the working directory.
pub fn default_state_dir() -> PathBuf {
    let dir = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    dir("TENON_STATE_DIR")
        .or_else(|| dir("XDG_STATE_HOME").map(|state| state.join("tenon")))
        .or_else(|| dir("HOME").map(|home| home.join(".local/state/tenon")))
        .unwrap_or_else(|| PathBuf::from(".tenon-state"))
}

/// The kinds of internal files that are stored for a run in addition to its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunFile {
    /// The original request to start the run. It is needed to rerun the run.
    Request,
    /// The final Tekton objects of a failed run, in the engine's format. They are needed to rerun
    /// only the failed tasks.
    Objects,
    /// A request to cancel the run. The process that executes the run reads this file.
    Ending,
    /// Answers for waiting tasks, such as approvals, one per line. The process that executes the
    /// run reads them.
    Words,
    /// The responses of waiting tasks to the answers in the `Words` file, such as approvals.
    /// Contains one response per line.
    Heard,
    /// The list of the artifacts that the tasks of the run have saved.
    Artifacts,
    /// The reason why the run is protected from removal when old runs are pruned.
    Pin,
}

impl RunFile {
    fn file(self) -> &'static str {
        match self {
            RunFile::Request => "request.json",
            RunFile::Objects => "objects.json",
            RunFile::Ending => "ending.json",
            RunFile::Words => "words.jsonl",
            RunFile::Heard => "heard.jsonl",
            RunFile::Artifacts => "artifacts.json",
            RunFile::Pin => "pin.txt",
        }
    }
}

/// The stored runs in a state directory.
#[derive(Clone, Debug)]
pub struct Store {
    root: PathBuf,
    /// The project directory that is recorded for each new run.
    project: Option<String>,
}

impl Store {
    /// Creates a store for the runs in `state_dir`. Does not access the disk yet.
    pub fn new(state_dir: &Path) -> Store {
        Store { root: state_dir.join("runs"), project: None }
    }

    /// Sets the project directory that is recorded for each new run.
    pub fn for_project(self, project: Option<String>) -> Store {
        Store { project, ..self }
    }

    /// Returns the directory that contains all runs.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory of a run.
    pub fn run_dir(&self, run: RunId) -> PathBuf {
        self.root.join(run.to_string())
    }

    /// Creates the directory of a new run, and returns its writer.
    pub fn create(&self, summary: Summary) -> Result<RunWriter> {
        let project = summary.project.or_else(|| self.project.clone());
        RunWriter::create(self.run_dir(summary.id), Summary { project, ..summary })
    }

    /// Opens an interrupted run, so that its final events can be written. Returns [`Error::Busy`]
    /// if another process still writes the run.
    pub fn resume(&self, run: RunId) -> Result<RunWriter> {
        RunWriter::resume(self.run_dir(run), self.summary(run)?)
    }

    /// Returns a reader for the events of a run, starting with the first one. The reader waits for
    /// new events while the run is in progress.
    pub fn reader(&self, run: RunId) -> Result<RunReader> {
        RunReader::open(self.run_dir(run), run)
    }

    /// Calls `see` for each stored record of a run, starting at index `from`. Stops early if `see`
    /// returns `Break`. Record indexes start at 1.
    pub fn visit(
        &self,
        run: RunId,
        from: u64,
        see: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<()> {
        log::visit(&self.run_dir(run), &run.to_string(), from, see)
    }

    /// Returns the current summary of a run, even if it is still in progress. The status is
    /// `interrupted` if the writing process exited without a `run-end` event.
    pub fn summary(&self, run: RunId) -> Result<Summary> {
        let dir = self.run_dir(run);
        let path = dir.join("run.json");
        let text = fs::read(&path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => Error::NotFound(run.to_string()),
            _ => Error::io("read", &path)(source),
        })?;
        let summary: Summary =
            serde_json::from_slice(&text).map_err(|source| Error::Summary { path, source })?;
        if summary.status != RunStatus::Running {
            return Ok(summary);
        }
        // The writer is checked before the events are read. Otherwise, its last events could be
        // missed.
        let live = is_being_written(&dir);
        let (mut summary, _) = summarize_events(&dir, summary)?;
        if summary.ended.is_none() && !live {
            summary.status = RunStatus::Interrupted;
        }
        Ok(summary)
    }

    /// Returns the final Tekton objects of a run as YAML, or `None` if the run has not finished
    /// normally.
    pub fn objects(&self, run: RunId) -> Result<Option<String>> {
        let path = self.run_dir(run).join("objects.yaml");
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read", &path)(error)),
        }
    }

    /// Writes one of the run's auxiliary files, replacing any existing content.
    pub fn put(&self, run: RunId, part: RunFile, content: &[u8]) -> Result<()> {
        write_atomically(&self.run_dir(run).join(part.file()), content)
    }

    /// Appends a line to one of the run's auxiliary files. Safe to call from several processes
    /// concurrently.
    pub fn add(&self, run: RunId, part: RunFile, line: &[u8]) -> Result<()> {
        let path = self.run_dir(run).join(part.file());
        let file = File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(line)).map_err(Error::io("write", &path))
    }

    /// Reads one of the run's auxiliary files. Returns `None` if the file does not exist.
    pub fn get(&self, run: RunId, part: RunFile) -> Result<Option<Vec<u8>>> {
        let path = self.run_dir(run).join(part.file());
        match fs::read(&path) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read", &path)(error)),
        }
    }

    /// Removes one of the run's auxiliary files, if it exists.
    pub fn take(&self, run: RunId, part: RunFile) -> Result<()> {
        let path = self.run_dir(run).join(part.file());
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::io("remove", &path)(error))
            }
            _ => Ok(()),
        }
    }

    /// Returns the PID of the process that executes a run. Returns `None` if there is no such
    /// process or if it runs in another container.
    pub fn process(&self, run: RunId) -> Option<u32> {
        let path = self.run_dir(run).join("lock").canonicalize().ok()?;
        let process = fs::read_to_string(&path).ok()?.trim().parse().ok()?;
        // In another container, the same number belongs to a different process, which has not
        // opened the lock file.
        let mut open = fs::read_dir(format!("/proc/{process}/fd")).ok()?.flatten();
        open.any(|file| fs::read_link(file.path()).is_ok_and(|file| file == path))
            .then_some(process)
    }

    /// Returns the IDs of all runs, with the newest one first.
    pub fn ids(&self) -> Result<Vec<RunId>> {
        let entries = match fs::read_dir(&self.root) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(Error::io("read", &self.root)(error)),
        };
        let mut ids: Vec<RunId> = Vec::new();
        for entry in entries {
            let entry = entry.map_err(Error::io("read", &self.root))?;
            if let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                ids.push(id);
            }
        }
        ids.sort_unstable_by(|a, b| b.cmp(a));
        Ok(ids)
    }

    /// Returns the summaries of all runs, with the newest one first. The second list contains an
    /// error for each run that cannot be read.
    pub fn list(&self) -> Result<(Vec<Summary>, Vec<Error>)> {
        let mut summaries = Vec::new();
        let mut errors = Vec::new();
        for id in self.ids()? {
            match self.summary(id) {
                Ok(summary) => summaries.push(summary),
                Err(error) => errors.push(error),
            }
        }
        Ok((summaries, errors))
    }
}

/// Returns whether a process is currently writing to the run directory `dir`.
pub(crate) fn is_being_written(dir: &Path) -> bool {
    match File::open(dir.join("lock")) {
        Ok(file) => matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)),
        Err(_) => false,
    }
}

/// Replaces the content of a file atomically.
pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let write = || -> io::Result<()> {
        let mut file = File::create(&temporary)?;
        file.write_all(content)?;
        drop(file);
        fs::rename(&temporary, path)
    };
    write().map_err(Error::io("write", path))
}
