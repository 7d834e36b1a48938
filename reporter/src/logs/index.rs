//! An index of the output lines of each step in the stored events of a run.
//!
//! The index is created from the events in their order, and can be extended when there are new
//! ones. Large records contain their number of lines ([`tenon_journal::output::ChunkSummary`]), and
//! therefore do not need to be decompressed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use tenon_history::decode;
use tenon_journal::output::{ChunkSummary, is_log_command, unpack};

use super::lines::{Line, LineReader};
use super::marks::{LogMarkers, MAX_RUN_MARKER_BYTES};
use super::read::LineRange;
use super::{EventHeader, OutputOwner, Records, StepOutputId, visit_records};

/// Minimum number of lines between two read positions. A read position is a seek point in a step's
/// output.
const MIN_LINES_BETWEEN_POSITIONS: u64 = 256;
/// Minimum number of stored bytes between two seek points in a step's output.
const MIN_BYTES_BETWEEN_POSITIONS: u64 = 64 << 10;
/// Minimum number of stored bytes between two seek points within one long line. The value is large
/// because each seek point holds a copy of the start of the line.
const MIN_BYTES_WITHIN_LINE: u64 = 4 << 20;
/// Maximum number of bytes kept from the start of a long line.
const MAX_STORED_LINE: usize = 16 << 10;
/// Maximum number of seek points per step. When the limit is reached, every other seek point is
/// dropped.
const MAX_POSITIONS: usize = 1 << 16;
/// Number of bytes that `update` processes between checks of its cancellation callback.
const UPDATE_CHECK_BYTES: usize = 64 << 10;
/// Estimated memory use of the index for each step, without its read positions, in bytes.
const STEP_MEMORY: usize = 512;

/// A seek point in the stored events, from which a step's output can be read.
#[derive(Clone, Debug)]
pub(super) struct ReadPosition {
    /// The index of the event at which reading starts.
    pub at: u64,
    /// The state of the line reader at this position: the number of lines read so far, and any
    /// incomplete lines.
    pub lines: LineReader,
}

/// The output of a step or sidecar.
#[derive(Debug)]
pub struct Step {
    /// Identifies the step or sidecar that has written the output.
    pub place: StepOutputId,
    /// The line groups and errors that the step has marked in its output with commands such as
    /// `::group::`.
    pub marks: LogMarkers,
    /// Whether the step has failed, or `None` if it has not ended.
    pub failed: Option<bool>,
    /// The exit code of the step, or `None` if it is unknown.
    pub exit_code: Option<i32>,
    /// Whether the step was stopped because of a timeout.
    pub has_timed_out: bool,
    /// Whether `onError: continue` ignores the failure of the step.
    is_failure_ignored: bool,
    lines: LineReader,
    positions: Vec<ReadPosition>,
    /// The number of lines and bytes of output since the last read position.
    since: (u64, u64),
    /// The multiplier for the minimum distance between seek points. It grows to keep their number
    /// bounded.
    apart: u64,
    /// The index of the last event with output of this step.
    last: u64,
    /// The trailing output lines that have no terminating newline.
    rest: Vec<Line<'static>>,
}

impl Step {
    fn new(place: StepOutputId) -> Step {
        Step {
            place,
            marks: LogMarkers::default(),
            failed: None,
            exit_code: None,
            has_timed_out: false,
            is_failure_ignored: false,
            lines: LineReader::new(MAX_STORED_LINE),
            positions: Vec::new(),
            since: (0, 0),
            apart: 1,
            last: 0,
            rest: Vec::new(),
        }
    }

    /// Returns the number of lines that the step has written so far.
    pub fn total(&self) -> u64 {
        self.lines.complete
    }

    /// Returns the range of stored events needed to read this step's output from line number `line`
    /// onwards.
    pub fn reach(&self, run: &str, line: u64) -> LineRange {
        let after = self.positions.partition_point(|point| point.lines.complete < line.max(1));
        let latest = after.saturating_sub(1);
        // If possible, reading starts at the beginning of a line, so that the whole line can be
        // read.
        let near = latest.saturating_sub(64)..=latest;
        let clear = near
            .rev()
            .find(|at| self.positions.get(*at).is_some_and(|point| point.lines.is_clear()));
        LineRange {
            run: run.to_owned(),
            place: self.place.clone(),
            first: self.positions.first().map_or(u64::MAX, |point| point.at),
            start: self.positions.get(clear.unwrap_or(latest)).cloned(),
            last: self.last,
            rest: self.rest.clone(),
        }
    }

    fn add_output(
        &mut self,
        at: u64,
        chunk: &[u8],
        free_marker_bytes: &mut usize,
    ) -> Result<(), String> {
        let (lines, bytes) = self.since;
        let far = match self.positions.last() {
            None => true,
            Some(last)
                if self.lines.is_clear() || last.lines.has_same_incomplete_lines(&self.lines) =>
            {
                lines >= MIN_LINES_BETWEEN_POSITIONS * self.apart
                    || bytes >= MIN_BYTES_BETWEEN_POSITIONS * self.apart
            }
            Some(_) => bytes >= MIN_BYTES_WITHIN_LINE * self.apart,
        };
        if far {
            if self.positions.len() >= MAX_POSITIONS {
                let mut number = 0;
                self.positions.retain(|_| {
                    number += 1;
                    number % 2 == 1
                });
                self.apart *= 2;
            }
            self.positions.push(ReadPosition { at, lines: self.lines.clone() });
            self.since = (0, 0);
        }
        let before = self.lines.complete;
        let can_skip =
            |sum: ChunkSummary, lines: &mut LineReader| !sum.has_log_commands && lines.skip(sum);
        if !ChunkSummary::from_chunk(chunk).is_some_and(|sum| can_skip(sum, &mut self.lines)) {
            let chunk = unpack(chunk).map_err(|error| error.to_string())?;
            if !can_skip(chunk.summary(), &mut self.lines) {
                for part in chunk.lines() {
                    if let Some(line) = self.lines.take(part)
                        && is_log_command(&line.text)
                    {
                        self.marks.process_line(&line, free_marker_bytes);
                    }
                }
            }
        }
        self.since.0 += self.lines.complete - before;
        self.since.1 += chunk.len() as u64;
        self.last = at;
        Ok(())
    }

    /// Returns whether this step has caused the failure of the given attempt.
    fn has_broken(&self, attempt: &StepOutputId) -> bool {
        let StepOutputId { task_run, sidecar, attempt: number, .. } = &self.place;
        let is_of_attempt = (task_run, number) == (&attempt.task_run, &attempt.attempt);
        is_of_attempt && !sidecar && self.failed == Some(true) && !self.is_failure_ignored
    }

    fn end(&mut self, failed: bool) {
        if self.failed.is_none() {
            self.failed = Some(failed);
            self.rest = self.lines.close();
        }
    }

    fn size(&self) -> usize {
        let open: usize = self.positions.iter().map(|point| point.lines.incomplete_bytes()).sum();
        STEP_MEMORY + self.positions.len() * size_of::<ReadPosition>() + open + self.marks.size()
    }
}

/// A filter that selects steps by task, name, attempt and placement. An empty string or 0 matches
/// everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepSelector {
    /// The name of the PipelineTask or TaskRun, or an empty text for all.
    pub task: String,
    /// The name of the step or sidecar, or an empty text for all.
    pub step: String,
    /// The number of the attempt, or 0 for all.
    pub attempt: u32,
    /// The number of the placement, or 0 for all. An attempt gets a new placement if its agent is
    /// lost.
    pub placement: u32,
}

impl StepSelector {
    /// Returns whether the output of this step is selected.
    pub fn admits(&self, place: &StepOutputId) -> bool {
        self.is_task(place)
            && (self.step.is_empty() || self.step == place.step)
            && (self.attempt == 0 || self.attempt == place.attempt)
            && (self.placement == 0 || self.placement == place.placement)
    }

    fn is_task(&self, place: &StepOutputId) -> bool {
        self.task.is_empty() || self.task == place.task || self.task == place.task_run
    }
}

/// The reason why a selection does not match exactly one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepSelectionError {
    /// No task matches, or none of its steps has started. Contains the names of the existing tasks.
    Task(Vec<String>),
    /// No step matches, or it has not started. Contains the names of the existing steps.
    Step(Vec<String>),
    /// No attempt or placement matches.
    Attempt,
    /// Several TaskRuns match. Contains their names.
    Tasks(Vec<String>),
    /// Several steps match. Contains their names.
    Steps(Vec<String>),
}

/// The first task of a run that has failed, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunFailure {
    /// The name of the failed task.
    pub task: String,
    /// The message about the end of the task.
    pub message: String,
    /// The index of the step that caused the failure, or `None` if the task failed for another
    /// reason.
    step: Option<usize>,
}

/// An index of the output lines of a run.
pub struct Index {
    run: String,
    next: u64,
    steps: Vec<Step>,
    places: BTreeMap<StepOutputId, usize>,
    /// The indexes in `steps` of the steps that are still running.
    live: Vec<usize>,
    failure: Option<RunFailure>,
    owner: OutputOwner,
    /// The memory, in bytes, that remains for the groups and errors of all steps.
    free_marker_bytes: usize,
}

impl Index {
    /// Creates an empty index for the output of a run. The events of the run start at the record
    /// `first`.
    pub fn new(run: &str, first: u64) -> Index {
        Index {
            run: run.to_owned(),
            next: first,
            steps: Vec::new(),
            places: BTreeMap::new(),
            live: Vec::new(),
            failure: None,
            owner: OutputOwner::default(),
            free_marker_bytes: MAX_RUN_MARKER_BYTES,
        }
    }

    /// Returns the ID of the run.
    pub fn run(&self) -> &str {
        &self.run
    }

    /// Indexes all events stored since the last call.
    ///
    /// Calls `go_on` periodically and returns `false` early if it returns `false`. The next call
    /// resumes where this one stopped.
    pub fn update<R: Records>(
        &mut self,
        records: &mut R,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<bool, R::Error> {
        let mut complete = true;
        let mut bytes = 0;
        visit_records(records, self.next, |at, record| {
            self.process_record(at, record)?;
            self.next = at + 1;
            bytes += record.len();
            if bytes >= UPDATE_CHECK_BYTES {
                bytes = 0;
                complete = go_on();
            }
            Ok(if complete { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(complete)
    }

    fn process_record(&mut self, at: u64, record: &[u8]) -> Result<(), String> {
        let (header, chunk) = decode(record)?;
        if !chunk.is_empty() {
            let Some(place) = self.owner.find_step(&self.run, header)? else { return Ok(()) };
            let step = match self.places.get(place) {
                Some(step) => *step,
                None => {
                    let place = place.clone();
                    self.add(place)
                }
            };
            return self.steps[step].add_output(at, chunk, &mut self.free_marker_bytes);
        }
        let mut head: EventHeader<'_> =
            serde_json::from_slice(header).map_err(|error| error.to_string())?;
        if head.run_id != self.run {
            return Ok(());
        }
        let failed = ["failed", "infrafailed", "timeout"].contains(&head.status.as_str());
        match &*head.kind {
            "step-start" | "sidecar-start" => {
                self.add(head.place());
            }
            "step-end" | "sidecar-end" => {
                let (exit_code, has_timed_out) = (head.exit_code, head.status == "timeout");
                let is_ignored = head.reason == "Continued";
                let at = self.add(head.place());
                let step = &mut self.steps[at];
                (step.exit_code, step.has_timed_out) = (exit_code, has_timed_out);
                step.is_failure_ignored = is_ignored;
                self.end(failed, |it, _| it == at);
            }
            "task-end" | "task-retry" | "task-lost" => {
                // An attempt that is lost or retried has not succeeded.
                let is_final = &*head.kind == "task-end";
                let message = std::mem::take(&mut head.message);
                let ended = head.place();
                self.end(failed || !is_final, |_, place| {
                    place.task_run == ended.task_run && place.attempt <= ended.attempt
                });
                if failed && is_final && self.failure.is_none() {
                    let step = self.steps.iter().position(|step| step.has_broken(&ended));
                    self.failure = Some(RunFailure { task: ended.task, message, step });
                }
            }
            "run-end" => self.end(failed, |_, _| true),
            _ => {}
        }
        Ok(())
    }

    fn add(&mut self, place: StepOutputId) -> usize {
        if let Some(step) = self.places.get(&place) {
            return *step;
        }
        let step = self.steps.len();
        self.steps.push(Step::new(place.clone()));
        self.places.insert(place, step);
        self.live.push(step);
        step
    }

    fn end(&mut self, failed: bool, is_one: impl Fn(usize, &StepOutputId) -> bool) {
        let steps = &mut self.steps;
        self.live.retain(|at| {
            let step = &mut steps[*at];
            let ends = is_one(*at, &step.place);
            if ends {
                step.end(failed);
            }
            !ends
        });
    }

    /// Returns the first failed task and the step that caused the failure. The step is `None` if
    /// the task failed for another reason.
    pub fn failure(&self) -> Option<(&RunFailure, Option<&Step>)> {
        let failure = self.failure.as_ref()?;
        Some((failure, failure.step.map(|step| &self.steps[step])))
    }

    /// Returns the selected steps in the order in which they have started.
    pub fn steps(&self, which: &StepSelector) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(move |step| which.admits(&step.place))
    }

    /// Returns the only step that the selector matches. If it specifies no attempt or placement,
    /// the latest one is used.
    pub fn step(&self, which: &StepSelector) -> Result<&Step, StepSelectionError> {
        let names = |name: fn(&StepOutputId) -> &String, steps: &[&Step]| {
            let names: BTreeSet<&String> = steps.iter().map(|step| name(&step.place)).collect();
            names.into_iter().cloned().collect::<Vec<String>>()
        };
        let all: Vec<&Step> = self.steps.iter().collect();
        let of_task: Vec<&Step> =
            all.iter().copied().filter(|step| which.is_task(&step.place)).collect();
        if of_task.is_empty() {
            return Err(StepSelectionError::Task(names(|place| &place.task, &all)));
        }
        let is_step = |step: &&Step| which.step.is_empty() || which.step == step.place.step;
        let mut meant: Vec<&Step> = of_task.iter().copied().filter(is_step).collect();
        if meant.is_empty() {
            return Err(StepSelectionError::Step(names(|place| &place.step, &of_task)));
        }
        let task_runs = names(|place| &place.task_run, &meant);
        if task_runs.len() > 1 {
            return Err(StepSelectionError::Tasks(task_runs));
        }
        // Sidecars only count if no step matches.
        if meant.iter().any(|step| !step.place.sidecar) {
            meant.retain(|step| !step.place.sidecar);
        }
        let steps = names(|place| &place.step, &meant);
        if steps.len() > 1 {
            return Err(StepSelectionError::Steps(steps));
        }
        let latest = meant.into_iter().filter(|step| which.admits(&step.place));
        latest
            .max_by_key(|step| (step.place.attempt, step.place.placement))
            .ok_or(StepSelectionError::Attempt)
    }

    /// Returns the approximate memory use of the index in bytes.
    pub fn size(&self) -> usize {
        STEP_MEMORY + self.steps.iter().map(Step::size).sum::<usize>()
    }
}
