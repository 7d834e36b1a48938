//! Combines the parts of long lines, and counts lines.

use std::borrow::Cow;
use std::sync::Arc;

use tenon_journal::output::{self, ChunkSummary, Stream};

/// A line of output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// The number of the line, starting at 1.
    pub number: u64,
    /// The time at which the line started, as Unix time in milliseconds.
    pub time_ms: i64,
    /// The stream to which the line was written.
    pub stream: Stream,
    /// The text without its newline character.
    pub text: Cow<'a, str>,
    /// The number of characters truncated from the end of `text`.
    pub more: u64,
}

impl Line<'_> {
    /// Returns the text that a terminal would show, with at most `width` characters. If a long line
    /// was overwritten with carriage returns, like a progress bar, only its last state remains.
    pub fn shown(mut self, width: usize) -> Line<'static> {
        if self.text.len() > width
            && let Some((_, last)) = self.text.trim_end_matches('\r').rsplit_once('\r')
        {
            self.text = Cow::Owned(last.to_owned());
        }
        self.cut(width)
    }

    /// Shortens the line to at most `width` characters.
    pub fn cut(self, width: usize) -> Line<'static> {
        let Line { number, time_ms, stream, text, more } = self;
        let end = text.char_indices().nth(width).map(|(end, _)| end);
        let (text, left_out) = match end {
            Some(end) => (text[..end].to_owned(), text[end..].chars().count() as u64),
            None => (text.into_owned(), 0),
        };
        Line { number, time_ms, stream, text: Cow::Owned(text), more: more + left_out }
    }
}

/// The beginning of an output line whose end was not read yet.
#[derive(Clone, Debug)]
struct IncompleteLine {
    time_ms: i64,
    text: String,
    more: u64,
}

impl IncompleteLine {
    fn add(&mut self, text: &str, keep: usize) {
        let room = if self.more > 0 { 0 } else { keep.saturating_sub(self.text.len()) };
        let end = (0..=room.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
        let (kept, rest) = text.split_at(end.unwrap_or(0));
        self.text.push_str(kept);
        self.more += rest.chars().count() as u64;
    }

    fn end(self, number: u64, stream: Stream) -> Line<'static> {
        let IncompleteLine { time_ms, text, more } = self;
        Line { number, time_ms, stream, text: Cow::Owned(text), more }
    }
}

/// Reassembles a step's output fragments into complete lines and counts them.
#[derive(Clone, Debug)]
pub struct LineReader {
    /// The number of complete lines that were read so far.
    pub complete: u64,
    /// The incomplete lines of stdout and stderr, if any. Seek points within the same line share
    /// this value.
    open: Option<Arc<[Option<IncompleteLine>; 2]>>,
    /// Maximum number of bytes kept from the start of a long line.
    keep: usize,
}

const STREAMS: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

impl LineReader {
    /// Creates a reader positioned at the first line of the output. Long lines are truncated to
    /// `keep` bytes.
    pub fn new(keep: usize) -> LineReader {
        LineReader { complete: 0, open: None, keep }
    }

    /// Returns a copy of the reader with a different size limit for long lines.
    pub fn with_limit(&self, keep: usize) -> LineReader {
        LineReader { keep, ..self.clone() }
    }

    /// Returns whether all lines that were read so far are complete.
    pub fn is_clear(&self) -> bool {
        self.open.is_none()
    }

    /// Returns whether both readers share the same buffer of incomplete lines, or neither has one.
    pub fn has_same_incomplete_lines(&self, other: &LineReader) -> bool {
        match (&self.open, &other.open) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        }
    }

    /// Returns the memory use of the incomplete lines in bytes.
    pub fn incomplete_bytes(&self) -> usize {
        let texts = self.open.iter().flat_map(|open| open.iter().flatten());
        texts.map(|open| open.text.len()).sum()
    }

    /// Processes the next line or part of a line. Returns the line if it is now complete.
    pub fn take<'a>(&mut self, part: output::Line<'a>) -> Option<Line<'a>> {
        let output::Line { time_ms, stream, partial, text } = part;
        let at = usize::from(stream == Stream::Stderr);
        let is_open = self.open.as_ref().is_some_and(|open| open[at].is_some());
        if !partial && !is_open {
            self.complete += 1;
            let text = Cow::Borrowed(text);
            return Some(Line { number: self.complete, time_ms, stream, text, more: 0 });
        }
        let open = Arc::make_mut(self.open.get_or_insert_default());
        let begun = open[at].get_or_insert_with(|| IncompleteLine {
            time_ms,
            text: String::new(),
            more: 0,
        });
        begun.add(text, self.keep);
        if partial {
            return None;
        }
        let ended = open[at].take()?;
        if open.iter().all(Option::is_none) {
            self.open = None;
        }
        self.complete += 1;
        Some(ended.end(self.complete, stream))
    }

    /// Skips a chunk of output, adding its lines to the line count. Returns `false` and does
    /// nothing if incomplete lines require the chunk to be read line by line.
    pub fn skip(&mut self, sum: ChunkSummary) -> bool {
        let has = [sum.stderr < sum.lines, sum.stderr > 0];
        let ends_one = self
            .open
            .as_ref()
            .is_some_and(|open| open.iter().zip(has).any(|(open, has)| open.is_some() && has));
        if sum.partial > 0 || ends_one {
            return false;
        }
        self.complete += u64::from(sum.lines);
        true
    }

    /// Removes and returns the stored text of an incomplete line if it is longer than `longest`
    /// bytes.
    pub fn take_long_text(&mut self, longest: usize) -> Option<(Stream, String)> {
        if self.incomplete_bytes() <= longest {
            return None;
        }
        let open = Arc::make_mut(self.open.as_mut()?);
        let mut all = open.iter_mut().zip(STREAMS);
        all.find_map(|(open, stream)| {
            let open = open.as_mut().filter(|open| open.text.len() > longest / 2)?;
            Some((stream, std::mem::take(&mut open.text)))
        })
    }

    /// Completes all incomplete lines at the end of the output, and returns them.
    pub fn close(&mut self) -> Vec<Line<'static>> {
        let Some(open) = self.open.take() else { return Vec::new() };
        let mut lines = Vec::new();
        for (open, stream) in Arc::unwrap_or_clone(open).into_iter().zip(STREAMS) {
            if let Some(open) = open {
                self.complete += 1;
                lines.push(open.end(self.complete, stream));
            }
        }
        lines
    }
}
