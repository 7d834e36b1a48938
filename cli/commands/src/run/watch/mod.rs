//! The option `--watch` of `tenon run`: starts a new run whenever the user changes a file.
//!
//! This process only watches the files. For each run, it starts the same command line as a child
//! process, which reads the pipeline and the config files again. Therefore, all other options of
//! `tenon run` work as usual, and an error in a file only ends the child process.

mod change_classifier;
mod file_state;
mod file_watcher;
mod history_limit;
mod incremental;
mod pinned_config;
mod pinned_files;
mod resolver_commands;
mod run_process;
mod run_reports;
mod watched_paths;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use self::change_classifier::{ChangeClassifier, RunEnd};
use self::file_state::FileChange;
use self::file_watcher::FileWatcher;
use self::history_limit::HistoryLimit;
use self::pinned_config::PinnedConfig;
use self::pinned_files::PinnedFiles;
use self::run_process::RunProcess;
use self::run_reports::RunReport;
use self::watched_paths::{WatchedPaths, find_inputs};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::{ShutdownMode, Signals, listen};
use tenon_process::terminal;
use tenon_reporter::pretty::Paint;
use tokio::signal::unix::{Signal, SignalKind};
use tokio::sync::mpsc;

use crate::args::{OnFailureChoice, RunArgs};

pub use incremental::{INCREMENTAL_PARAM, enable_incremental_builds};
pub use resolver_commands::check_resolver_commands;
pub use run_reports::{is_watched, report_inputs, report_run};

/// The maximum number of files that a note lists by name.
const MAX_LISTED_FILES: usize = 3;

/// Executes `tenon run --watch` until the user presses Ctrl-C.
pub fn watch_files(
    args: &RunArgs,
    server: Option<&str>,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    check_options(args)?;
    if args.files.file.is_empty() && server.is_none() {
        tenon_input::default_paths()?;
    }
    tenon_process::runtime()?.block_on(async {
        let files = FileWatcher::start(WatchedPaths::new(find_inputs(args), state_dir))?;
        let count = files.count();
        terminal::note(&format!("watching {count} {}", if count == 1 { "file" } else { "files" }));
        let bound = tenon_input::bound_directories(&args.workspace);
        let mut session = WatchSession {
            pipeline_files: PinnedFiles::current(&args.files, &bound),
            bound,
            working_dir: std::env::current_dir().ok(),
            config: PinnedConfig::current(),
            files,
            classifier: ChangeClassifier::default(),
            history: HistoryLimit::new(state_dir),
            signals: Signals::listen()?,
            child_exits: listen(SignalKind::child())?,
            enter_key: listen_for_enter(),
        };
        session.repeat_runs().await.map(|()| Exit::Cancelled)
    })
}

/// Returns the message that a run prints when it receives a signal in `--watch` mode. There, the
/// first signal usually means that a file changed, not that the user pressed Ctrl-C.
pub fn signal_note(mode: ShutdownMode) -> &'static str {
    match mode {
        ShutdownMode::Cancel if is_watched() => "cancelling the run; its finally tasks still run",
        _ => mode.text(),
    }
}

/// Fails if another option cannot work together with `--watch`.
fn check_options(args: &RunArgs) -> Result<(), Failure> {
    let (option, hint) = if args.files.file.iter().any(|path| path.as_os_str() == "-") {
        ("-f -", "write the pipeline to a file, because stdin can only be read once")
    } else if args.detach {
        ("--detach", "omit --detach, so that Tenon can show and cancel the runs")
    } else if args.idempotency_key.is_some() {
        ("--idempotency-key", "omit the key, because each change starts a different run")
    } else if args.on_failure.on_failure == OnFailureChoice::Shell {
        ("--on-failure shell", "after a failed run, use `tenon shell` in another terminal")
    } else {
        return Ok(());
    };
    Err(Failure::new(Exit::Usage, format!("--watch cannot be combined with {option}")).hint(hint))
}

/// The reason for a new run.
enum Trigger {
    /// These files have changed.
    Files(BTreeSet<PathBuf>),
    /// The user has pressed Enter.
    EnterKey,
}

/// The state of `tenon run --watch` that lasts from one run to the next.
struct WatchSession {
    /// The real paths that the bound directories had when the user started the command.
    bound: Vec<PathBuf>,
    /// The path that the working directory had when the user started the command.
    working_dir: Option<PathBuf>,
    config: PinnedConfig,
    pipeline_files: PinnedFiles,
    files: FileWatcher,
    classifier: ChangeClassifier,
    history: HistoryLimit,
    signals: Signals,
    child_exits: Signal,
    /// Receives a message whenever the user presses Enter. Closed if there is no terminal.
    enter_key: mpsc::Receiver<()>,
}

impl WatchSession {
    /// Starts runs until a signal arrives, or until the reader of stdout has exited.
    async fn repeat_runs(&mut self) -> Result<(), Failure> {
        loop {
            let mut trigger = self.run_once().await?;
            self.history.remove_old_runs().await;
            if self.signals.any() || terminal::is_stdout_closed() {
                return Ok(());
            }
            if trigger.is_none() {
                trigger = self.wait_for_change().await?;
            }
            let text = match trigger {
                Some(Trigger::Files(paths)) => {
                    format!("changed: {}; running again", self.list(&paths))
                }
                Some(Trigger::EnterKey) => "running again".to_owned(),
                None => return Ok(()),
            };
            let text = terminal::stderr_style().paint(Paint::BOLD, &format!("tenon: {text}"));
            terminal::remark(&format!("\n{text}"));
        }
    }

    /// Executes one run, and cancels it if the user changes a file. Returns the reason for the next
    /// run if one must start immediately.
    async fn run_once(&mut self) -> Result<Option<Trigger>, Failure> {
        self.bound.iter().try_for_each(|path| tenon_protect::check_bound_directory(path))?;
        if !self.enter_working_directory()? {
            return Ok(None);
        }
        self.pipeline_files.check(&self.bound)?;
        if let Some(change) = self.config.check_next_run() {
            terminal::note(&format!(
                "no run starts: {change}; a step may have caused this, so check the files before you \
                 start the command again"
            ));
            return Ok(None);
        }
        let mut process = RunProcess::start()?;
        self.classifier.begin_run();
        self.files.reload_ignore_rules();
        let mut is_requested = false;
        let status = loop {
            tokio::select! {
                mode = self.signals.next() => process.shut_down(mode),
                Some(()) = self.enter_key.recv() => {
                    is_requested = true;
                    process.shut_down(ShutdownMode::Cancel);
                }
                changes = self.files.next_changes() => {
                    if self.classify(&mut process, changes?)? {
                        process.shut_down(ShutdownMode::Cancel);
                    }
                }
                _ = self.child_exits.recv() => {
                    if let Some(status) = process.exit_status()? {
                        break status;
                    }
                }
            }
        };
        // The kernel has already queued the events for all writes of the steps.
        let changes = self.files.take_changes()?;
        self.classify(&mut process, changes)?;
        let end = match status.code().and_then(Exit::from_code) {
            Some(Exit::Success) => RunEnd::Succeeded,
            Some(Exit::TaskFailed) => RunEnd::Failed,
            _ => RunEnd::Incomplete,
        };
        let summary = self.classifier.end_run(end, |path| self.files.is_ignored(path));
        if !summary.new_outputs.is_empty() {
            terminal::note(&format!(
                "the steps seem to write {}; from now on, changes of such files during a run start no new run; \
                 list them in .gitignore to avoid additional runs",
                self.list(&summary.new_outputs)
            ));
        }
        if is_requested {
            return Ok(Some(Trigger::EnterKey));
        }
        if summary.is_looping {
            terminal::note(&format!(
                "files have changed during many consecutive runs, most recently {}; no new run starts, \
                 because the steps may write these files; if so, list them in .gitignore",
                self.list(&summary.changed)
            ));
            return Ok(None);
        }
        Ok((!summary.changed.is_empty()).then_some(Trigger::Files(summary.changed)))
    }

    /// Enters the working directory again by its original path, because the user may have replaced
    /// the directory, for example with a new clone. Returns false if it cannot be entered.
    fn enter_working_directory(&self) -> Result<bool, Failure> {
        let Some(path) = &self.working_dir else { return Ok(true) };
        tenon_protect::check_bound_directory(path)?;
        let Err(error) = std::env::set_current_dir(path) else { return Ok(true) };
        // Entering by path fails if the user has no access to a parent directory. The failure is
        // harmless if the process is still in the directory with that path.
        let is_unchanged = std::env::current_dir().is_ok_and(|current| current == *path);
        if !is_unchanged {
            terminal::note(&format!("no run starts: cannot enter {}: {error}", path.display()));
        }
        Ok(is_unchanged)
    }

    /// Records the changes that happen during a run. Returns whether they make the run outdated.
    fn classify(
        &mut self,
        process: &mut RunProcess,
        changes: Vec<FileChange>,
    ) -> Result<bool, Failure> {
        // A run reports its directories before its steps start, so the reports are read first.
        for report in process.read_reports() {
            match report {
                RunReport::Inputs(paths) => self.files.add_paths(&paths)?,
                RunReport::LocalRun { id, writable } => {
                    self.history.add(id);
                    self.classifier.add_writable_directories(writable);
                }
            }
        }
        Ok(self.classifier.record(changes, process.elapsed()))
    }

    /// Formats the first few paths for a message to the user, relative to the working directory.
    fn list(&self, paths: &BTreeSet<PathBuf>) -> String {
        list(paths, self.working_dir.as_deref().unwrap_or(Path::new("")))
    }

    /// Waits until the user changes a file or presses Enter. Returns `None` after a signal.
    async fn wait_for_change(&mut self) -> Result<Option<Trigger>, Failure> {
        terminal::note(match self.enter_key.is_closed() {
            true => "waiting for changes",
            false => "waiting for changes; press Enter to run again, or Ctrl-C to exit",
        });
        tokio::select! {
            _ = self.signals.next() => {
                // The prompt of the shell would otherwise follow the echo of Ctrl-C.
                terminal::remark("");
                Ok(None)
            }
            Some(()) = self.enter_key.recv() => Ok(Some(Trigger::EnterKey)),
            changes = self.files.next_changes() => {
                let changes = changes?;
                changes.iter().for_each(|change| self.classifier.record_edit(change));
                Ok(Some(Trigger::Files(changes.into_iter().map(|it| it.path).collect())))
            }
        }
    }
}

/// Returns a channel that receives a message whenever the user presses Enter. The channel is closed
/// unless this process runs in the foreground of a terminal.
fn listen_for_enter() -> mpsc::Receiver<()> {
    let (sender, receiver) = mpsc::channel(1);
    if rustix::termios::tcgetpgrp(io::stdin())
        .is_ok_and(|group| group == rustix::process::getpgrp())
    {
        std::thread::spawn(move || {
            for _ in io::stdin().lines().map_while(Result::ok) {
                // If the channel is full, a new run is already requested.
                let _ = sender.try_send(());
            }
        });
    }
    receiver
}

/// Formats the first few paths for a message to the user, relative to the directory `here`.
fn list(paths: &BTreeSet<PathBuf>, here: &Path) -> String {
    let name = |path: &PathBuf| {
        let relative = here.ancestors().enumerate().find_map(|(level, parent)| {
            Some(Path::new(&"../".repeat(level)).join(path.strip_prefix(parent).ok()?))
        });
        relative.as_ref().unwrap_or(path).to_string_lossy().replace(char::is_control, "?")
    };
    let names = paths.iter().take(MAX_LISTED_FILES).map(name).collect::<Vec<_>>().join(", ");
    match paths.len().saturating_sub(MAX_LISTED_FILES) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}
