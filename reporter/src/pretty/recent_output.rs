//! Stores the recent output of a running step, from which the summary selects the lines that show why
//! the step has failed.

use std::collections::VecDeque;

use tenon_excerpt::{
    Excerpt, ExcerptFinder, LINES_WITH_ERROR, LineKind, MAX_LINE_CHARS, SEARCHED_LINES,
};
use tenon_journal::output::{Chunk, unpack};

use crate::logs::{Line, LineReader, is_marked_error};

/// Limit for the memory that the stored output of a step uses, in bytes.
const MAX_BYTES: usize = 4 << 20;
/// Size limit for the stored beginning of a long line, in bytes.
const MAX_LINE_SIZE: usize = 64 << 10;

/// A step's recent output in compressed form, kept to show an excerpt if the step fails. Lines that
/// cannot appear in the excerpt are discarded.
#[derive(Clone, Debug, Default)]
pub struct RecentOutput {
    chunks: VecDeque<Vec<u8>>,
    /// The number of lines in each chunk.
    lines: VecDeque<usize>,
    /// The number of lines from the first error marker onwards, or `None` if the step has not
    /// marked any line as an error.
    since_error: Option<usize>,
    last_line: String,
}

impl RecentOutput {
    /// Adds output. `packed` is the compressed form of `chunk`.
    pub fn add(&mut self, packed: &[u8], chunk: &Chunk) {
        if let Some(last) = chunk.lines().last() {
            last.text[..last.text.floor_char_boundary(MAX_LINE_SIZE)]
                .clone_into(&mut self.last_line);
        }
        match &mut self.since_error {
            Some(lines) if *lines >= LINES_WITH_ERROR => return,
            Some(lines) => *lines += chunk.len(),
            None if chunk.summary().has_log_commands => {
                let position = chunk.lines().position(|line| is_marked_error(line.text));
                self.since_error = position.map(|position| chunk.len() - position);
            }
            None => {}
        }
        self.chunks.push_back(packed.to_vec());
        self.lines.push_back(chunk.len());
        while self.since_error.is_none() && self.has_surplus() {
            self.chunks.pop_front();
            self.lines.pop_front();
        }
    }

    /// Returns whether the oldest chunk can be removed, because no excerpt would contain its lines.
    fn has_surplus(&self) -> bool {
        let newer: usize = self.lines.iter().skip(1).sum();
        let bytes: usize = self.chunks.iter().map(Vec::len).sum();
        self.chunks.len() > 1 && (newer >= SEARCHED_LINES || bytes > MAX_BYTES)
    }

    /// Returns the last line of the output so far.
    pub fn last_line(&self) -> &str {
        &self.last_line
    }

    /// Returns advice for a failed step, if its stored output shows a known problem.
    pub fn hint(&self) -> Option<&'static str> {
        let mut chunks = self.chunks.iter().filter_map(|chunk| unpack(chunk).ok());
        chunks.find_map(|chunk| chunk.lines().find_map(|line| super::hints::find_hint(line.text)))
    }

    /// Returns the lines that most likely show why the step has failed.
    pub fn excerpt(&self) -> Excerpt<String> {
        let is_marked = self.since_error.is_some();
        let mut finder = ExcerptFinder::default();
        let mut add = |line: Line<'_>| {
            let kind = match is_marked {
                true => LineKind::from_mark(is_marked_error(&line.text)),
                false => LineKind::from_text(&line.text),
            };
            let line = line.shown(MAX_LINE_CHARS);
            let more = if line.more > 0 { "…" } else { "" };
            finder.add(kind, format!("{}{more}", line.text)).is_break()
        };
        let mut reader = LineReader::new(MAX_LINE_SIZE);
        let is_complete = self
            .chunks
            .iter()
            .filter_map(|chunk| unpack(chunk).ok())
            .any(|chunk| chunk.lines().filter_map(|part| reader.take(part)).any(&mut add));
        if !is_complete {
            reader.close().into_iter().any(add);
        }
        finder.finish()
    }
}

#[cfg(test)]
mod tests {
    use tenon_journal::output::Stream::Stdout;

    use super::*;
    use crate::fixture::chunk;

    fn excerpt(batches: &[&[String]]) -> Excerpt<String> {
        let mut output = RecentOutput::default();
        for batch in batches {
            let lines: Vec<_> =
                batch.iter().map(|line| (0, Stdout, false, line.as_str())).collect();
            let packed = chunk(&lines).chunk;
            output.add(&packed, &unpack(&packed).unwrap());
        }
        output.excerpt()
    }

    fn lines(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("line {number}")).collect()
    }

    #[test]
    fn error_is_found_in_earlier_output() {
        let error = ["compiling".to_owned(), "error: no such type".to_owned()];
        let found = excerpt(&[&lines(50), &error, &lines(100)]);
        assert_eq!(found.lines, ["compiling", "error: no such type", "line 0", "line 1", "line 2"]);
        assert_eq!(found.error, Some(1));
        let old = excerpt(&[&error, &lines(SEARCHED_LINES), &lines(SEARCHED_LINES)]);
        assert_eq!((old.lines.len(), old.error), (10, None));
    }

    #[test]
    fn line_that_the_step_has_marked_comes_first() {
        let marked = ["::error file=a.rs::broken".to_owned()];
        let error = ["error: another one".to_owned()];
        let batches: Vec<Vec<String>> = (0..9).map(|_| lines(1000)).collect();
        let mut all: Vec<&[String]> = vec![&error, &batches[0], &marked];
        all.extend(batches.iter().map(Vec::as_slice));
        let found = excerpt(&all);
        assert_eq!(
            found.lines,
            ["line 999", "::error file=a.rs::broken", "line 0", "line 1", "line 2"]
        );
    }
}
