//! Reads and searches log lines by their numbers. A cluster and the local machine use the same
//! code.
//!
//! [`tenon_reporter::logs`] finds the lines of a step. This module validates the requests and
//! limits the size of the responses.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::ControlFlow;

use tenon_engine::event::Status;
use tenon_engine::{Event, Kind, Time, wording};
use tenon_excerpt::{
    Excerpt, ExcerptFinder, FailureCause, LineKind, MAX_LINE_CHARS, SEARCHED_LINES,
};
use tenon_fault::{Fault, Result, codes};
use tenon_journal::output::Stream;
use tenon_proto::control::v1::{
    LogError, LogGroup, LogHit, LogLine, LogMarks, LogMarksRequest, LogPage, LogPlace,
    ReadLogRequest, SearchEnd, SearchLogsRequest, SearchLogsResponse,
};
use tenon_reporter::logs::{
    Hit, Index, Line, LineRange, Pattern, Progress, Records, Search, Step, StepOutputId,
    StepSelectionError, StepSelector, read,
};
use tenon_reporter::pretty::remove_control_characters;

/// Maximum length of a search text in bytes, which limits the cost of compiling it.
const MAX_SEARCH_BYTES: usize = 1 << 10;
/// Default number of lines in a response.
const DEFAULT_LINES: u32 = 200;
/// Maximum number of lines in a response.
const MAX_LINES: u32 = 10_000;
/// Default maximum number of hits of a search.
const DEFAULT_HITS: u32 = 1000;
/// Default maximum length of a line in characters.
const DEFAULT_WIDTH: u32 = 2000;
/// The highest line length limit that a request may specify, in characters.
const MAX_WIDTH: u32 = 1 << 20;
/// Maximum size of the text in a response in bytes.
const MAX_RESPONSE_BYTES: usize = 2 << 20;
/// Maximum number of lines that are reported as errors.
const MAX_ERRORS: usize = 100;

/// A page of log lines that has been located in the index but not read yet.
pub struct LinePage {
    reach: LineRange,
    /// The number of the first line on the page.
    first: u64,
    last: u64,
    /// The number of the line that must be kept if the page is truncated to fit the response.
    needed: u64,
    width: usize,
    page: LogPage,
}

impl LinePage {
    /// Uses the index to find the lines that a request selects.
    pub fn find(index: &Index, request: &ReadLogRequest) -> Result<LinePage> {
        let ReadLogRequest { from, tail, around, .. } = *request;
        if around > 0 && from.max(tail) > 0 {
            let message = "around cannot be combined with from or tail";
            return Err(Fault::new(codes::INVALID_PARAMETER, message).hint("omit one of them"));
        }
        let lines = u64::from(check_limit("lines", request.lines, DEFAULT_LINES, MAX_LINES)?);
        let width = check_limit("width", request.width, DEFAULT_WIDTH, MAX_WIDTH)? as usize;
        let which = StepSelector {
            task: request.task.clone(),
            step: request.step.clone(),
            attempt: request.attempt,
            placement: request.placement,
        };
        let step = index.step(&which).map_err(missing)?;
        let total = step.total();
        let (first, last, needed) = if from > 0 && tail > 0 {
            let first = (total + 1).saturating_sub(tail.min(MAX_LINES.into())).max(from);
            (first, total.max(first), total)
        } else if from > 0 {
            (from, from.saturating_add(lines - 1), from)
        } else if around > 0 {
            let last = around.saturating_add(lines / 2).min(total);
            (last.saturating_sub(lines - 1).max(1), last, around)
        } else {
            let lines = if tail > 0 { tail.min(MAX_LINES.into()) } else { lines };
            ((total + 1).saturating_sub(lines).max(1), total, total)
        };
        let (place, live) = (Some(to_log_place(&step.place)), step.failed.is_none());
        let page = LogPage { place, total, live, lines: Vec::new() };
        let reach = step.reach(index.run(), first);
        Ok(LinePage { reach, first, last, needed, width, page })
    }

    /// Returns true if the page is still empty and the step may yet print more lines.
    pub fn waits(&self) -> bool {
        self.page.live && self.first > self.page.total
    }

    /// Reads the lines of the page.
    pub fn read<R: Records>(self, records: &mut R) -> Result<LogPage, R::Error> {
        let LinePage { reach, first, last, needed, width, mut page } = self;
        let last = last.min(page.total);
        if first > last {
            return Ok(page);
        }
        let mut lines: VecDeque<LogLine> = VecDeque::new();
        let mut bytes = 0;
        read(reach, records, first, &mut |line| {
            let is_last = line.number >= last;
            let line = to_log_line(line.shown(width));
            bytes += line.text.len();
            lines.push_back(line);
            while bytes > MAX_RESPONSE_BYTES && lines.len() > 1 {
                let (front, back) = (lines[0].number, lines[lines.len() - 1].number);
                // Remove the line that is farther away from the needed line.
                if needed.saturating_sub(front) < back.saturating_sub(needed) || front >= needed {
                    lines.pop_back();
                    return ControlFlow::Break(());
                }
                bytes -= lines.pop_front().map_or(0, |line| line.text.len());
            }
            if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        page.lines = lines.into();
        Ok(page)
    }
}

/// The section of a failed step's log that is searched for an error excerpt.
struct ExcerptSource {
    reach: LineRange,
    /// The number of the first line in this part of the log.
    from: u64,
    /// The number of the first line that the step has marked as an error. `None` if there is none.
    marked: Option<u64>,
}

impl ExcerptSource {
    fn new(index: &Index, step: &Step) -> ExcerptSource {
        let marked = step.marks.errors.first().map(|error| error.number);
        let from = match marked {
            Some(number) => number - 1,
            None => (step.total() + 1).saturating_sub(SEARCHED_LINES as u64),
        };
        ExcerptSource { reach: step.reach(index.run(), from), from: from.max(1), marked }
    }

    /// Returns the log lines that most likely explain the step's failure. If the step marked no
    /// line as an error, lines that look like errors are added to `errors`.
    fn read<R: Records>(
        self,
        records: &mut R,
        errors: &mut Vec<LogError>,
    ) -> Result<Excerpt<LogLine>, R::Error> {
        let ExcerptSource { reach, from, marked } = self;
        let mut finder = ExcerptFinder::default();
        let mut is_complete = false;
        read(reach, records, from, &mut |line| {
            let kind = match marked {
                Some(number) => LineKind::from_mark(line.number == number),
                None => LineKind::from_text(&line.text),
            };
            let number = line.number;
            if kind.is_error() && marked.is_none() && errors.len() < MAX_ERRORS {
                let text = line.clone().cut(DEFAULT_WIDTH as usize).text.into_owned();
                errors.push(LogError { number, text, said: false });
            }
            if !is_complete {
                let line = to_log_line(line.shown(MAX_LINE_CHARS));
                is_complete = finder.add(kind, line).is_break();
            }
            match is_complete && (marked.is_some() || errors.len() >= MAX_ERRORS) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        Ok(finder.finish())
    }
}

/// The group and error markers of a step's log, as recorded in the log index.
pub struct StepMarkers {
    marks: LogMarks,
    /// The section of the log to search for an error excerpt, or `None` if the step did not fail.
    excerpt: Option<ExcerptSource>,
}

impl StepMarkers {
    /// Uses the index to find the groups and errors of the step that a request selects.
    pub fn find(index: &Index, request: &LogMarksRequest) -> Result<StepMarkers> {
        let which = StepSelector {
            task: request.task.clone(),
            step: request.step.clone(),
            attempt: request.attempt,
            placement: request.placement,
        };
        let step: &Step = index.step(&which).map_err(missing)?;
        let groups = step.marks.groups.iter().map(|group| LogGroup {
            title: group.title.clone(),
            first: group.first,
            last: group.last,
        });
        let errors = step.marks.errors.iter();
        let errors =
            errors.map(|it| LogError { number: it.number, text: it.text.clone(), said: true });
        let marks = LogMarks {
            place: Some(to_log_place(&step.place)),
            total: step.total(),
            live: step.failed.is_none(),
            groups: groups.collect(),
            errors: errors.collect(),
            cut: step.marks.cut,
            excerpt: Vec::new(),
        };
        let has_failed = step.failed == Some(true);
        Ok(StepMarkers { marks, excerpt: has_failed.then(|| ExcerptSource::new(index, step)) })
    }

    /// Returns the groups and errors in the step's log. If a step failed without marking any line
    /// as an error, the last lines are searched for texts that look like errors.
    pub fn read<R: Records>(self, records: &mut R) -> Result<LogMarks, R::Error> {
        let StepMarkers { mut marks, excerpt } = self;
        if let Some(excerpt) = excerpt {
            marks.excerpt = excerpt.read(records, &mut marks.errors)?.lines;
        }
        Ok(marks)
    }
}

/// Describes why a run has failed. Returns `None` if none of its tasks has failed.
pub fn find_failure_cause<R: Records>(
    index: &Index,
    records: &mut R,
) -> Result<Option<FailureCause>, R::Error> {
    let Some((failure, step)) = index.failure() else { return Ok(None) };
    let Some(step) = step else {
        let message = wording::describe("", &failure.message);
        let message = message.lines().next().unwrap_or_default();
        let title = format!("{}: {}", failure.task, remove_control_characters(message, false));
        return Ok(Some(FailureCause { title, excerpt: Vec::new() }));
    };
    let excerpt = ExcerptSource::new(index, step).read(records, &mut Vec::new())?;
    let text = |line: &LogLine| remove_control_characters(&line.text, false).into_owned();
    let why = match (excerpt.error_line(), step.exit_code) {
        _ if step.has_timed_out => " timed out".to_owned(),
        (Some(line), _) => format!(": {}", text(line).trim()),
        (None, Some(code)) => format!(" ended with exit code {code}"),
        (None, None) => " failed".to_owned(),
    };
    Ok(Some(FailureCause {
        title: format!("{} : {}{why}", failure.task, step.place.step),
        excerpt: excerpt.lines.iter().map(text).collect(),
    }))
}

/// Returns whether an event ends a step that has failed.
pub fn ends_failed_step(event: &Event) -> bool {
    event.kind == Kind::StepEnd && event.status == Some(Status::Failed)
}

/// Adds the exit code and the error line of the log to the message of a failed step's `step-end`,
/// for the status of its span. `index` must include this event.
pub fn add_error_line<R: Records>(
    index: &Index,
    records: &mut R,
    end: &mut Event,
) -> Result<(), R::Error> {
    let which = StepSelector {
        task: end.task_run.clone().unwrap_or_default(),
        step: end.step.clone().unwrap_or_default(),
        attempt: end.attempt.unwrap_or_default(),
        placement: end.placement.unwrap_or_default(),
    };
    let Some(step) = index.steps(&which).find(|step| !step.place.sidecar) else { return Ok(()) };
    let excerpt = ExcerptSource::new(index, step).read(records, &mut Vec::new())?;
    let text = |line: &LogLine| remove_control_characters(&line.text, false).trim().to_owned();
    let cause = end.message.take().or_else(|| Some(format!("exit code {}", end.exit_code?)));
    let parts: Vec<String> = cause.into_iter().chain(excerpt.error_line().map(text)).collect();
    end.message = (!parts.is_empty()).then(|| parts.join(": "));
    Ok(())
}

/// A search for log lines that is in progress.
pub struct LineSearch {
    search: Search,
    /// The number of hits remaining before the search reaches its limit.
    left: u64,
    /// The number of hits so far.
    hits: u64,
}

impl LineSearch {
    /// See [`Search::kept_bytes`].
    pub fn kept_bytes(&self) -> usize {
        self.search.kept_bytes()
    }

    /// Continues the search until it completes, reaches its hit limit, or `go_on` returns false.
    ///
    /// Returns the new hits and a flag that is true if there is more to search. When the flag is
    /// false, the last response marks the end of the search.
    pub fn advance<R: Records>(
        &mut self,
        records: &mut R,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<(Vec<SearchLogsResponse>, bool), R::Error> {
        let mut found = Vec::new();
        let LineSearch { search, left, hits } = self;
        // The first hit is returned immediately, later hits are returned in batches.
        let (is_first, has_hit) = (*hits == 0, Cell::new(false));
        let mut go_on = || go_on() && !(is_first && has_hit.get());
        let mut add_hit = |one: Hit| {
            has_hit.set(true);
            (*left, *hits) = (*left - 1, *hits + 1);
            found.push(SearchLogsResponse { hit: Some(to_log_hit(one)), end: None });
            if *left > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        match search.advance(records, &mut add_hit, &mut go_on)? {
            Progress::More => return Ok((found, true)),
            Progress::Whole => found.push(self.end("")),
            Progress::Enough => found.push(self.end("limit")),
            Progress::TooSlow => found.push(self.end("deadline")),
        }
        Ok((found, false))
    }

    /// Creates the last response of the search. `reason` says why the search is incomplete; it is
    /// empty if all lines were searched.
    pub fn end(&self, reason: &str) -> SearchLogsResponse {
        let end = SearchEnd {
            complete: reason.is_empty(),
            reason: reason.to_owned(),
            hits: self.hits,
            lines: self.search.seen,
        };
        SearchLogsResponse { hit: None, end: Some(end) }
    }
}

/// Starts a search. `pattern` is the result of [`compile_pattern`] for the request.
pub fn search(index: &Index, request: &SearchLogsRequest, pattern: Pattern) -> Result<LineSearch> {
    let left = if request.limit == 0 { DEFAULT_HITS } else { request.limit };
    let width = check_limit("width", request.width, DEFAULT_WIDTH, MAX_WIDTH)? as usize;
    let which = StepSelector {
        task: request.task.clone(),
        step: request.step.clone(),
        attempt: request.attempt,
        placement: request.placement,
    };
    if let Some(missing) = missing_selection(index, &which) {
        return Err(missing);
    }
    let search = Search::new(index, &which, pattern, request.from, width);
    Ok(LineSearch { search, left: left.into(), hits: 0 })
}

/// Compiles the search text of a request. A regular expression can take up to a second.
pub fn compile_pattern(request: &SearchLogsRequest) -> Result<Pattern> {
    if request.q.len() > MAX_SEARCH_BYTES {
        let message = format!("the search text exceeds the limit of {MAX_SEARCH_BYTES} bytes");
        return Err(Fault::new(codes::INVALID_SEARCH, message)
            .hint("search for a part of the text")
            .field("q"));
    }
    if request.q.is_empty() {
        let message = "the search text is empty";
        return Err(Fault::new(codes::INVALID_SEARCH, message)
            .hint("set the parameter q to the text to search for")
            .field("q"));
    }
    let pattern =
        if request.regex { Pattern::regex(&request.q) } else { Pattern::text(&request.q) };
    pattern.map_err(|error| {
        // The error message of the library contains a drawing. Its last line is the description.
        let what = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        let message = format!("{:?} is not a valid regular expression: {what}", request.q);
        Fault::new(codes::INVALID_SEARCH, message)
            .hint("omit regex to search for the text itself")
            .field("q")
    })
}

/// Returns an error if a search request names a task or step that does not exist.
fn missing_selection(index: &Index, which: &StepSelector) -> Option<Fault> {
    if which.task.is_empty() && which.step.is_empty() {
        return None;
    }
    match index.step(which) {
        Err(StepSelectionError::Tasks(_) | StepSelectionError::Steps(_)) | Ok(_) => None,
        Err(other) => Some(missing(other)),
    }
}

/// Creates the error for a step that cannot be found.
pub fn missing(missing: StepSelectionError) -> Fault {
    let among = |what: &str, names: Vec<String>| match names.is_empty() {
        true => format!("no {what} has started yet"),
        false => format!("available: {}", names.join(", ")),
    };
    match missing {
        StepSelectionError::Task(names) => Fault::new(
            codes::NOT_FOUND_TASK,
            "the run has no such task, or the task has not started yet",
        )
        .hint(among("task", names))
        .field("task"),
        StepSelectionError::Step(names) => Fault::new(
            codes::NOT_FOUND_STEP,
            "the task has no such step, or the step has not started yet",
        )
        .hint(among("step", names))
        .field("step"),
        StepSelectionError::Attempt => Fault::new(
            codes::NOT_FOUND_ATTEMPT,
            "the step has not started in this attempt and placement",
        )
        .hint("omit the number to select the latest")
        .field("attempt"),
        StepSelectionError::Tasks(names) => Fault::new(codes::INVALID_TASK, "several tasks match")
            .hint(format!("select one TaskRun: {}", names.join(", ")))
            .field("task"),
        StepSelectionError::Steps(names) => Fault::new(codes::INVALID_STEP, "several steps match")
            .hint(format!("select one: {}", names.join(", ")))
            .field("step"),
    }
}

fn check_limit(name: &str, value: u32, default: u32, max: u32) -> Result<u32> {
    match value {
        0 => Ok(default),
        value if value <= max => Ok(value),
        _ => {
            let message = format!("{name} must be at most {max}, not {value}");
            Err(Fault::new(codes::INVALID_PARAMETER, message).field(name))
        }
    }
}

fn to_log_place(place: &StepOutputId) -> LogPlace {
    LogPlace {
        task: place.task.clone(),
        task_run: place.task_run.clone(),
        step: place.step.clone(),
        sidecar: place.sidecar,
        attempt: place.attempt,
        placement: place.placement,
    }
}

fn to_log_line(line: Line<'_>) -> LogLine {
    LogLine {
        number: line.number,
        time: Time(line.time_ms).to_string(),
        stream: match line.stream {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        }
        .to_owned(),
        text: line.text.into_owned(),
        more: line.more,
    }
}

fn to_log_hit(hit: Hit) -> LogHit {
    let Hit { place: of, line: found, before, length } = hit;
    LogHit { place: Some(to_log_place(&of)), line: Some(to_log_line(found)), before, length }
}
