//! Decides whether a file that changes during a run was saved by the user or written by a step.
//!
//! The kernel does not report who has written a file. If no step can write the file, the user has
//! changed it. Otherwise, the change also starts a new run, until the same file has changed at about
//! the same point of several consecutive runs. Tenon then treats the file as an output of the steps.
//! This module does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::file_state::FileChange;

/// The maximum number of consecutive runs triggered by file changes that may have come from the
/// steps rather than the user.
const MAX_CONSECUTIVE_RUNS: u32 = 50;
/// The maximum number of consecutive runs cancelled by changes to [`FileOrigin::Unknown`] files.
/// This is limited because a build may write many such files in sequence.
const MAX_UNKNOWN_CANCELS: u32 = 2;
/// The fixed tolerance for deciding that a file changed at the same point in two runs. One third of
/// the longer elapsed time is added to it.
const TIME_TOLERANCE: Duration = Duration::from_millis(500);

/// The best guess at whether the user or a step writes a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileOrigin {
    /// The user has saved the file while no step could write it.
    Edited,
    /// A probable source file: Git tracks it, or a run has completed without writing it.
    Source,
    /// The file existed before the first run, and no run has completed yet.
    Unknown,
    /// The file has appeared during a run, or is a binary file that Git does not track.
    Generated,
}

impl FileOrigin {
    /// Returns how many runs in a row a file with this origin may cancel by changing.
    ///
    /// The next change waits for the run to finish before starting a new one. After that, the file
    /// is treated as build output.
    fn cancel_limit(self) -> u32 {
        match self {
            FileOrigin::Edited => 8,
            FileOrigin::Source => 3,
            FileOrigin::Unknown => 1,
            FileOrigin::Generated => 0,
        }
    }
}

/// The changes of one file during the recent runs.
struct ChangeHistory {
    origin: FileOrigin,
    /// The number of consecutive runs in which the file changed at about the same time after the
    /// start.
    repeats: u32,
    /// The number of the latest run during which the file has changed.
    last_run: u64,
    /// How long after the start of run `last_run` the file first changed.
    elapsed: Duration,
    is_binary: bool,
    /// Whether the file is treated as build output, so that its changes during a run are ignored.
    is_output: bool,
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunEnd {
    /// All steps have run.
    Succeeded,
    /// A step has failed, so that later steps may not have run.
    Failed,
    /// The run was cancelled, or could not start.
    Incomplete,
}

/// The changes of files during one run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChangeSummary {
    /// The files whose changes require a new run.
    pub changed: BTreeSet<PathBuf>,
    /// The files newly classified as build output.
    pub new_outputs: BTreeSet<PathBuf>,
    /// Whether the runs appear to be triggering each other in a loop, so that no new run should
    /// start.
    pub is_looping: bool,
}

/// Learns which files the steps write, and decides which changes start a new run.
#[derive(Default)]
pub struct ChangeClassifier {
    /// The number of the current run.
    run: u64,
    /// The number of consecutive runs triggered by changes that may have come from the steps rather
    /// than the user.
    consecutive_runs: u32,
    has_completed_run: bool,
    /// The directories in which the steps of the current run can write.
    writable: Vec<PathBuf>,
    edited: HashSet<PathBuf>,
    /// The files that have appeared during a run.
    created: HashSet<PathBuf>,
    /// The change history of each file, keyed by [`ChangeClassifier::history_key`].
    histories: HashMap<PathBuf, ChangeHistory>,
    /// The changes that will trigger a new run once the current one ends, unless they are reverted
    /// first.
    deferred: BTreeMap<PathBuf, FileChange>,
    summary: ChangeSummary,
}

impl ChangeClassifier {
    /// Starts to record the changes during a new run.
    pub fn begin_run(&mut self) {
        self.run += 1;
        self.writable.clear();
    }

    /// Adds directories in which the steps of the current run can write.
    pub fn add_writable_directories(&mut self, directories: Vec<PathBuf>) {
        self.writable.extend(directories);
    }

    /// Records a file change that was certainly made by the user and not by a step.
    pub fn record_edit(&mut self, change: &FileChange) {
        self.consecutive_runs = 0;
        // Users also delete outputs, or create them by running a build themselves.
        if change.after.is_none() || change.is_untracked_binary() {
            return;
        }
        let history = self.histories.remove(&self.history_key(&change.path));
        if !history.is_some_and(|history| history.is_output) {
            self.created.remove(&change.path);
            self.edited.insert(change.path.clone());
        }
    }

    /// Records changes during a run. `elapsed` is the time since its start. Returns whether the run
    /// must be cancelled.
    pub fn record(&mut self, changes: Vec<FileChange>, elapsed: Duration) -> bool {
        for change in changes {
            if self.writable.iter().any(|directory| change.path.starts_with(directory)) {
                self.record_uncertain(change, elapsed);
            } else if change.is_modified() {
                self.record_edit(&change);
                self.summary.changed.insert(change.path);
            }
        }
        !self.summary.changed.is_empty()
    }

    /// Records a file change that could have been made by either the user or a step.
    fn record_uncertain(&mut self, change: FileChange, elapsed: Duration) {
        let origin = self.find_origin(&change);
        if change.before.is_none() && origin == FileOrigin::Generated {
            self.created.insert(change.path.clone());
        }
        let key = self.history_key(&change.path);
        // Formatters write source files again without changing them. This says nothing about them.
        let is_suspected = self.histories.get(&key).is_some_and(|it| it.origin.cancel_limit() <= 1);
        if !change.is_modified() && !is_suspected {
            return;
        }
        let history = self.histories.entry(key).or_insert(ChangeHistory {
            origin,
            repeats: 1,
            last_run: self.run,
            elapsed,
            is_binary: change.is_untracked_binary(),
            is_output: false,
        });
        if history.last_run != self.run {
            let tolerance = history.elapsed.max(elapsed) / 3 + TIME_TOLERANCE;
            let is_repeated = history.is_binary || history.elapsed.abs_diff(elapsed) <= tolerance;
            history.repeats = if is_repeated { history.repeats + 1 } else { 1 };
            (history.last_run, history.elapsed) = (self.run, elapsed);
        }
        let limit = history.origin.cancel_limit();
        if !history.is_output && history.repeats > limit + 1 {
            history.is_output = true;
            self.summary.new_outputs.extend(change.after.map(|_| change.path.clone()));
        }
        if history.is_output || !change.is_modified() {
            return;
        }
        let max_runs = match history.origin {
            FileOrigin::Unknown => MAX_UNKNOWN_CANCELS,
            _ => MAX_CONSECUTIVE_RUNS,
        };
        if history.repeats <= limit && self.consecutive_runs < max_runs {
            self.summary.changed.insert(change.path);
        } else {
            let after = change.after;
            self.deferred.entry(change.path.clone()).or_insert(change).after = after;
        }
    }

    fn find_origin(&self, change: &FileChange) -> FileOrigin {
        if self.edited.contains(&change.path) {
            FileOrigin::Edited
        } else if change.is_tracked {
            FileOrigin::Source
        } else if change.before.is_none() || change.is_untracked_binary() {
            FileOrigin::Generated
        } else if self.has_completed_run {
            FileOrigin::Source
        } else {
            FileOrigin::Unknown
        }
    }

    /// Returns the key under which a file's change history is stored.
    ///
    /// For files created during a run, each word with a digit becomes `*`, because steps often put
    /// timestamps or random numbers in file names.
    fn history_key(&self, path: &Path) -> PathBuf {
        if self.created.contains(path) { mask_numbers(path) } else { path.to_owned() }
    }

    /// Ends the current run, and returns its changes. `is_ignored` tells whether a file has become
    /// ignored since its change, for example by a new `.gitignore` file.
    pub fn end_run(&mut self, end: RunEnd, is_ignored: impl Fn(&Path) -> bool) -> ChangeSummary {
        let mut summary = std::mem::take(&mut self.summary);
        let deferred = std::mem::take(&mut self.deferred).into_values();
        let deferred = deferred.filter(|it| it.is_modified() && !is_ignored(&it.path));
        summary.changed.extend(deferred.map(|change| change.path));
        if end != RunEnd::Incomplete {
            self.has_completed_run = true;
            // A compiler only writes its output if a source has changed, and a failed run skips steps.
            self.histories.retain(|_, it| {
                it.last_run == self.run || it.is_binary || it.is_output && end == RunEnd::Failed
            });
            self.created.retain(|path| self.histories.contains_key(&mask_numbers(path)));
        }
        summary.is_looping =
            !summary.changed.is_empty() && self.consecutive_runs >= MAX_CONSECUTIVE_RUNS;
        self.consecutive_runs = match summary.changed.is_empty() || summary.is_looping {
            true => 0,
            false => self.consecutive_runs + 1,
        };
        summary
    }
}

/// Replaces every word that contains a digit with `*` in a path.
fn mask_numbers(path: &Path) -> PathBuf {
    let text = path.to_string_lossy();
    let words = text.split_inclusive(|c: char| !c.is_alphanumeric());
    let masked = words.map(|word| match word.contains(|c: char| c.is_ascii_digit()) {
        true => format!("*{}", word.trim_start_matches(char::is_alphanumeric)),
        false => word.to_owned(),
    });
    masked.collect::<String>().into()
}

#[cfg(test)]
mod tests {
    use super::super::file_state::FileState;
    use super::*;

    /// A simulated project in which steps and the user write files. Every write has different
    /// content.
    #[derive(Default)]
    struct Project {
        classifier: ChangeClassifier,
        files: HashMap<PathBuf, FileState>,
        writes: u64,
    }

    impl Project {
        fn write(&mut self, name: &str) -> FileChange {
            self.writes += 1;
            let path = Path::new("/p").join(name);
            let is_binary = name.ends_with(".o");
            let after = FileState { size: self.writes, is_binary, ..FileState::default() };
            let before = self.files.insert(path.clone(), after);
            FileChange { path, before, after: Some(after), is_tracked: name.starts_with("src/") }
        }

        /// Executes a run during which a file changes after some seconds. Returns whether the run
        /// was cancelled, and whether another run follows.
        fn run(&mut self, change: Option<(&str, u64)>) -> (bool, bool) {
            self.classifier.begin_run();
            self.classifier.add_writable_directories(vec!["/p".into()]);
            let is_cancelled = change.is_some_and(|(name, seconds)| {
                let change = self.write(name);
                self.classifier.record(vec![change], Duration::from_secs(seconds))
            });
            let end = if is_cancelled { RunEnd::Incomplete } else { RunEnd::Succeeded };
            let summary = self.classifier.end_run(end, |_| false);
            (is_cancelled, !summary.changed.is_empty() && !summary.is_looping)
        }

        /// Returns the number of consecutive runs if each run writes the file `name(number)`.
        fn count_runs(&mut self, name: impl Fn(usize) -> String) -> usize {
            (1..100).find(|number| !self.run(Some((&name(*number), 1))).1).unwrap()
        }
    }

    #[test]
    fn outputs_cause_additional_runs_only_once() {
        for (name, exists, runs) in
            [("report.xml", false, 2), ("report.xml", true, 3), ("src/version.h", true, 5)]
        {
            let mut project = Project::default();
            if exists {
                project.write(name);
            }
            assert_eq!(project.count_runs(|_| name.to_owned()), runs, "{name}");
            assert_eq!(project.count_runs(|_| name.to_owned()), 1, "{name}");
        }
    }

    #[test]
    fn outputs_with_changing_names_cause_no_endless_loop() {
        let mut project = Project::default();
        assert_eq!(project.count_runs(|number| format!("logs/run-{number}a/out.txt")), 2);
        assert_eq!(project.count_runs(|number| "x".repeat(number)), 51);
    }

    #[test]
    fn a_compiler_output_stays_known_while_it_is_up_to_date() {
        let mut project = Project::default();
        assert_eq!(project.run(Some(("main.o", 1))), (false, true));
        assert_eq!(project.run(None), (false, false));
        assert_eq!(project.run(Some(("main.o", 9))), (false, false));
    }

    #[test]
    fn saves_at_different_points_cancel_every_run() {
        let mut project = Project::default();
        project.write("src/main.c");
        for seconds in [2, 30, 8, 9, 60, 1].repeat(5) {
            assert_eq!(project.run(Some(("src/main.c", seconds))), (true, true));
        }
    }

    #[test]
    fn a_new_file_lets_the_run_finish_and_becomes_a_source_file() {
        let mut project = Project::default();
        assert_eq!(project.run(Some(("new.py", 1))), (false, true));
        assert_eq!(project.run(None), (false, false));
        assert_eq!(project.run(Some(("new.py", 1))), (true, true));
    }

    #[test]
    fn a_file_that_steps_cannot_write_always_cancels_the_run() {
        let mut project = Project::default();
        for _ in 0..100 {
            project.classifier.begin_run();
            let change = project.write("report.xml");
            assert!(project.classifier.record(vec![change], Duration::ZERO));
            assert!(!project.classifier.end_run(RunEnd::Incomplete, |_| false).is_looping);
        }
    }

    #[test]
    fn a_temporary_file_starts_no_run() {
        let mut project = Project::default();
        project.classifier.begin_run();
        project.classifier.add_writable_directories(vec!["/p".into()]);
        let created = project.write("scratch");
        let deleted = FileChange { before: created.after, after: None, ..created.clone() };
        assert!(!project.classifier.record(vec![created, deleted], Duration::ZERO));
        let summary = project.classifier.end_run(RunEnd::Succeeded, |_| false);
        assert_eq!(summary, ChangeSummary::default());
    }
}
