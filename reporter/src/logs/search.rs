//! Searches the output of steps.
//!
//! The search processes the stored output in order and in parts, so that the first matches are
//! available early.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use regex::{Regex, RegexBuilder};
use tenon_excerpt::remove_escape_sequences;
use tenon_journal::output::{ChunkSummary, unpack};

use super::index::{Index, ReadPosition, StepSelector};
use super::lines::{Line, LineReader};
use super::read::LineRange;
use super::{OutputOwner, Records, StepOutputId, find_output, visit_records};

/// Maximum number of bytes searched per line. The rest of the line is ignored.
const MAX_LINE_SIZE: usize = 1 << 20;
/// Memory limit for a regular expression, in bytes.
const MAX_PATTERN_MEMORY: usize = 1 << 20;

/// A text or regular expression to search for.
#[derive(Clone, Debug)]
pub struct Pattern {
    regex: Regex,
    /// Whether the pattern is a literal string rather than a regex. A literal can be ruled out for
    /// many lines with a single search.
    plain: bool,
}

impl Pattern {
    /// Creates a pattern for a text. If it has no upper-case letters, the search ignores the case.
    pub fn text(text: &str) -> Result<Pattern, String> {
        let any_case = !text.chars().any(char::is_uppercase);
        Pattern::new(&regex::escape(text), any_case, true)
    }

    /// Creates a pattern for a regular expression.
    pub fn regex(text: &str) -> Result<Pattern, String> {
        Pattern::new(text, false, false)
    }

    fn new(regex: &str, any_case: bool, plain: bool) -> Result<Pattern, String> {
        let mut builder = RegexBuilder::new(regex);
        let regex = builder.case_insensitive(any_case).size_limit(MAX_PATTERN_MEMORY).build();
        Ok(Pattern { regex: regex.map_err(|error| error.to_string())?, plain })
    }

    /// Returns the position and the length of the first match in a line, in characters. Escape
    /// sequences are not counted.
    pub fn find(&self, line: &str) -> Option<(u64, u64)> {
        let line = remove_escape_sequences(line);
        let found = self.regex.find(&line)?;
        let count = |text: &str| text.chars().count() as u64;
        Some((count(&line[..found.start()]), count(found.as_str())))
    }

    /// Quickly checks whether any line in `text` might match. If this returns `false`, the per-line
    /// search can be skipped.
    fn may_be_in(&self, text: &str) -> bool {
        !self.plain || text.contains('\x1b') || self.regex.is_match(text)
    }
}

/// A line that matches a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hit {
    /// The step to which the line belongs.
    pub place: StepOutputId,
    pub line: Line<'static>,
    /// The number of visible characters before the first match.
    pub before: u64,
    /// The number of visible characters of the first match.
    pub length: u64,
}

/// The result of continuing a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The search is complete, because the whole output was searched.
    Whole,
    /// The caller has stopped the search, because it needs no more matches.
    Enough,
    /// The search was paused, and the next call continues it.
    More,
}

/// A search in the output of a run.
pub struct Search {
    run: String,
    pattern: Pattern,
    /// The number of the first line to search in each step.
    from: u64,
    /// The maximum number of characters to return from each matching line.
    width: usize,
    next: u64,
    last: u64,
    /// The read position for each selected step: the index of the event to start from, and the line
    /// reader's state.
    places: BTreeMap<StepOutputId, (u64, LineReader)>,
    owner: OutputOwner,
    /// The last lines of steps whose output does not end with a newline.
    rest: Vec<(StepOutputId, Line<'static>)>,
    /// The number of lines that were searched.
    pub seen: u64,
}

impl Search {
    /// Creates a search in the selected steps of an index. Each step is searched from the line
    /// `from` on.
    pub fn new(
        index: &Index,
        which: &StepSelector,
        pattern: Pattern,
        from: u64,
        width: usize,
    ) -> Search {
        let mut search = Search {
            run: index.run().to_owned(),
            pattern,
            from: from.max(1),
            width,
            next: u64::MAX,
            last: 0,
            places: BTreeMap::new(),
            owner: OutputOwner::default(),
            rest: Vec::new(),
            seen: 0,
        };
        for step in index.steps(which) {
            let LineRange { place, start, last, rest, .. } = step.reach(index.run(), search.from);
            let Some(ReadPosition { at, lines }) = start else { continue };
            search.next = search.next.min(at);
            search.last = search.last.max(last);
            search.rest.extend(rest.into_iter().map(|line| (place.clone(), line)));
            search.places.insert(place, (at, lines.with_limit(MAX_LINE_SIZE)));
        }
        search
    }

    /// Resumes the search and calls `see` for each match. The search stops if `see` returns
    /// `Break`. It pauses if the periodic `go_on` callback returns `false`.
    pub fn advance<R: Records>(
        &mut self,
        records: &mut R,
        see: &mut dyn FnMut(Hit) -> ControlFlow<()>,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Progress, R::Error> {
        let mut progress = Progress::Whole;
        if self.next <= self.last {
            visit_records(records, self.next, |at, record| {
                if at > self.last {
                    return Ok(ControlFlow::Break(()));
                }
                self.next = at + 1;
                if self.search_record(at, record, see)?.is_break() {
                    progress = Progress::Enough;
                } else if self.next <= self.last && !go_on() {
                    progress = Progress::More;
                }
                Ok(match progress {
                    Progress::Whole => ControlFlow::Continue(()),
                    _ => ControlFlow::Break(()),
                })
            })?;
        }
        while progress == Progress::Whole && !self.rest.is_empty() {
            let (place, line) = self.rest.remove(0);
            self.seen += 1;
            if check_line(&self.pattern, self.from, self.width, &place, line, see).is_break() {
                progress = Progress::Enough;
            }
        }
        Ok(progress)
    }

    fn search_record(
        &mut self,
        at: u64,
        record: &[u8],
        see: &mut dyn FnMut(Hit) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, String> {
        let Some((place, chunk)) = find_output(&mut self.owner, &self.run, record)? else {
            return Ok(ControlFlow::Continue(()));
        };
        let lines = match self.places.get_mut(place) {
            Some((first, lines)) if at >= *first => lines,
            _ => return Ok(ControlFlow::Continue(())),
        };
        let before = lines.complete;
        let mut flow = ControlFlow::Continue(());
        let is_old = |sum: ChunkSummary| before + u64::from(sum.lines) < self.from;
        if ChunkSummary::from_chunk(chunk).is_some_and(|sum| is_old(sum) && lines.skip(sum)) {
            return Ok(flow);
        }
        let chunk = unpack(chunk).map_err(|error| error.to_string())?;
        if self.pattern.may_be_in(chunk.text()) || !lines.skip(chunk.summary()) {
            for part in chunk.lines() {
                if let Some(line) = lines.take(part) {
                    flow = check_line(&self.pattern, self.from, self.width, place, line, see);
                }
                if flow.is_break() {
                    break;
                }
            }
        }
        self.seen += lines.complete - before;
        Ok(flow)
    }
}

fn check_line(
    pattern: &Pattern,
    from: u64,
    width: usize,
    place: &StepOutputId,
    line: Line<'_>,
    see: &mut dyn FnMut(Hit) -> ControlFlow<()>,
) -> ControlFlow<()> {
    match pattern.find(&line.text) {
        Some((before, length)) if line.number >= from => {
            see(Hit { place: place.clone(), line: line.cut(width), before, length })
        }
        _ => ControlFlow::Continue(()),
    }
}
