//! Searches the output of steps.
//!
//! The search processes the stored output in order and in parts, so that the first matches are
//! available early.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use regex::{Regex, RegexBuilder};
use tenon_cel::{CostBudget, LimitExceeded, MAX_COST, PatternError};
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
/// Maximum length, in bytes, of a search text for which a case-insensitive search needs no cost
/// limit. The cost grows with the length of the search text times the length of the log line.
const MAX_UNMETERED_TEXT: usize = 32;

/// A text or regular expression to search for.
#[derive(Clone, Debug)]
pub struct Pattern {
    regex: Regex,
    /// A second matcher for `regex` that counts its work, so that an expensive search can be stopped.
    /// `None` for a text that is always cheap to find.
    metered: Option<tenon_cel::Pattern>,
}

impl Pattern {
    /// Creates a pattern for a text. If it has no upper-case letters, the search ignores the case.
    pub fn text(text: &str) -> Result<Pattern, String> {
        let any_case = !text.chars().any(char::is_uppercase);
        if any_case && text.len() > MAX_UNMETERED_TEXT {
            // The cost limit would count each bracket as an expensive class of characters.
            let escaped = regex::escape(text).replace(r"\[", r"\x5B");
            return Pattern::regex(&format!("(?i){escaped}"));
        }
        Pattern::new(&regex::escape(text), any_case, None)
    }

    /// Creates a pattern for a regular expression.
    pub fn regex(text: &str) -> Result<Pattern, String> {
        match tenon_cel::Pattern::new(text, &CostBudget::default().meter()) {
            Ok(metered) => Pattern::new(text, false, Some(metered)),
            Err(PatternError::Invalid(why)) => Err(why),
            Err(PatternError::Limit(limit)) => Err(limit.to_string()),
        }
    }

    fn new(
        regex: &str,
        any_case: bool,
        metered: Option<tenon_cel::Pattern>,
    ) -> Result<Pattern, String> {
        #[expect(clippy::disallowed_methods, reason = "`metered` limits expensive patterns")]
        let mut builder = RegexBuilder::new(regex);
        let regex = builder.case_insensitive(any_case).size_limit(MAX_PATTERN_MEMORY).build();
        Ok(Pattern { regex: regex.map_err(|error| error.to_string())?, metered })
    }

    fn worst_cost(&self, line: &str) -> usize {
        self.metered.as_ref().map_or(0, |metered| metered.worst_cost(line))
    }

    /// Returns the position and the length of the first match in a line, in characters. Escape
    /// sequences are not counted. Both numbers are 0 if computing them could exceed the cost limit.
    fn find(&mut self, line: &str) -> Result<Option<(u64, u64)>, LimitExceeded> {
        let line = remove_escape_sequences(line);
        if let Some(metered) = &mut self.metered
            && metered.worst_cost(&line) > MAX_COST.as_usize()
        {
            return Ok(metered.is_match(&line, &CostBudget::default().meter())?.then_some((0, 0)));
        }
        let count = |text: &str| text.chars().count() as u64;
        let found = self.regex.find(&line);
        Ok(found.map(|found| (count(&line[..found.start()]), count(found.as_str()))))
    }

    /// Quickly checks whether any line in `text` might match. If this returns `false`, the per-line
    /// search can be skipped.
    fn may_be_in(&self, text: &str) -> bool {
        self.metered.is_some() || text.contains('\x1b') || self.regex.is_match(text)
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
    /// The search has ended, because one line would take too long to search.
    TooSlow,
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
    /// Lines that were read but not searched yet. The search can pause after each of them.
    postponed: VecDeque<(StepOutputId, Line<'static>)>,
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
            postponed: VecDeque::new(),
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

    /// Estimates the memory that the search keeps while it is paused, in bytes.
    pub fn kept_bytes(&self) -> usize {
        /// The size of an entry with its [`StepOutputId`], without the text of its lines.
        const ENTRY_BYTES: usize = 512;
        let readers = self.places.values().map(|(_, lines)| lines.incomplete_bytes());
        let lines = self.rest.iter().chain(&self.postponed).map(|(_, line)| line.text.len());
        // Besides the compiled pattern, its caches store each group for each state.
        (2 + self.pattern.regex.captures_len()) * MAX_PATTERN_MEMORY
            + readers.chain(lines).map(|bytes| ENTRY_BYTES + bytes).sum::<usize>()
    }

    /// Resumes the search and calls `see` for each match. The search stops if `see` returns
    /// `Break`. It pauses if the periodic `go_on` callback returns `false`.
    pub fn advance<R: Records>(
        &mut self,
        records: &mut R,
        see: &mut dyn FnMut(Hit) -> ControlFlow<()>,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Progress, R::Error> {
        let mut progress = self.search_postponed(see, go_on);
        if progress == Progress::Whole && self.next <= self.last {
            visit_records(records, self.next, |at, record| {
                if at > self.last {
                    return Ok(ControlFlow::Break(()));
                }
                self.next = at + 1;
                progress = self.search_record(at, record, see)?;
                if progress == Progress::Whole {
                    progress = self.search_postponed(see, go_on);
                }
                if progress == Progress::Whole && self.next <= self.last && !go_on() {
                    progress = Progress::More;
                }
                Ok(match progress {
                    Progress::Whole => ControlFlow::Continue(()),
                    _ => ControlFlow::Break(()),
                })
            })?;
        }
        if progress == Progress::Whole {
            self.seen += self.rest.len() as u64;
            self.postponed.extend(self.rest.drain(..));
            progress = self.search_postponed(see, go_on);
        }
        Ok(progress)
    }

    fn search_postponed(
        &mut self,
        see: &mut dyn FnMut(Hit) -> ControlFlow<()>,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Progress {
        while let Some((place, line)) = self.postponed.pop_front() {
            let progress = check_line(&mut self.pattern, self.from, self.width, &place, line, see);
            if progress != Progress::Whole {
                return progress;
            }
            if !self.postponed.is_empty() && !go_on() {
                return Progress::More;
            }
        }
        Progress::Whole
    }

    /// Searches the lines of a record. Postpones those that could exceed the cost limit.
    fn search_record(
        &mut self,
        at: u64,
        record: &[u8],
        see: &mut dyn FnMut(Hit) -> ControlFlow<()>,
    ) -> Result<Progress, String> {
        let Some((place, chunk)) = find_output(&mut self.owner, &self.run, record)? else {
            return Ok(Progress::Whole);
        };
        let lines = match self.places.get_mut(place) {
            Some((first, lines)) if at >= *first => lines,
            _ => return Ok(Progress::Whole),
        };
        let before = lines.complete;
        let mut progress = Progress::Whole;
        let is_old = |sum: ChunkSummary| before + u64::from(sum.lines) < self.from;
        if ChunkSummary::from_chunk(chunk).is_some_and(|sum| is_old(sum) && lines.skip(sum)) {
            return Ok(progress);
        }
        let chunk = unpack(chunk).map_err(|error| error.to_string())?;
        if self.pattern.may_be_in(chunk.text()) || !lines.skip(chunk.summary()) {
            let mut cost = 0_usize;
            for part in chunk.lines() {
                let Some(line) = lines.take(part) else { continue };
                cost = cost.saturating_add(self.pattern.worst_cost(&line.text));
                if cost > MAX_COST.as_usize() {
                    self.postponed.push_back((place.clone(), line.cut(MAX_LINE_SIZE)));
                    continue;
                }
                progress = check_line(&mut self.pattern, self.from, self.width, place, line, see);
                if progress != Progress::Whole {
                    break;
                }
            }
        }
        self.seen += lines.complete - before;
        Ok(progress)
    }
}

/// Searches one line. Returns [`Progress::Whole`] if the search continues with the next line.
fn check_line(
    pattern: &mut Pattern,
    from: u64,
    width: usize,
    place: &StepOutputId,
    line: Line<'_>,
    see: &mut dyn FnMut(Hit) -> ControlFlow<()>,
) -> Progress {
    if line.number < from {
        return Progress::Whole;
    }
    let Ok(found) = pattern.find(&line.text) else { return Progress::TooSlow };
    let Some((before, length)) = found else { return Progress::Whole };
    let hit = Hit { place: place.clone(), line: line.cut(width), before, length };
    if see(hit).is_break() { Progress::Enough } else { Progress::Whole }
}
