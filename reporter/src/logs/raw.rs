//! Reads the whole output of a step as a file. Long lines are not shortened.

use std::ops::ControlFlow;

use tenon_journal::output::{Stream, unpack};

use super::lines::LineReader;
use super::read::LineRange;
use super::{OutputOwner, Records, StepOutputId, find_output, visit_records};

/// Maximum number of bytes buffered for one line. Longer lines are returned in pieces.
const MAX_BUFFERED_LINE: usize = 1 << 20;

/// Reads the output of a step as plain text, in parts of limited size.
pub struct RawOutput {
    run: String,
    place: StepOutputId,
    /// The index of the next event to read.
    next: u64,
    lines: LineReader,
    /// The stream (stdout or stderr) of a long line that has only been partly returned.
    within: Option<Stream>,
    owner: OutputOwner,
}

impl RawOutput {
    /// Returns the size of the incomplete lines that were not returned yet, in bytes.
    pub fn kept_bytes(&self) -> usize {
        self.lines.incomplete_bytes()
    }

    /// Creates a reader that starts with the first line of the output.
    pub fn new(reach: &LineRange) -> RawOutput {
        RawOutput {
            run: reach.run.clone(),
            place: reach.place.clone(),
            next: 1,
            lines: LineReader::new(usize::MAX),
            within: None,
            owner: OutputOwner::default(),
        }
    }

    /// Appends roughly `bytes` bytes of the step's output to `out`, stopping at the end of the
    /// range `reach`. Returns `true` if there is no more output.
    pub fn advance<R: Records>(
        &mut self,
        records: &mut R,
        reach: &LineRange,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, R::Error> {
        self.next = self.next.max(reach.first);
        if self.next > reach.last {
            return Ok(true);
        }
        visit_records(records, self.next, |at, record| {
            if at > reach.last {
                return Ok(ControlFlow::Break(()));
            }
            self.next = at + 1;
            if let Some((place, chunk)) = find_output(&mut self.owner, &self.run, record)?
                && *place == self.place
            {
                for part in unpack(chunk).map_err(|error| error.to_string())?.lines() {
                    if let Some(line) = self.lines.take(part) {
                        self.end(line.stream, &line.text, out);
                    }
                }
                if let Some((stream, text)) = self.lines.take_long_text(MAX_BUFFERED_LINE) {
                    self.begin(stream, &text, out);
                }
            }
            let over = self.next > reach.last || out.len() >= bytes;
            Ok(if over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(self.next > reach.last)
    }

    /// Appends any trailing output that has no terminating newline.
    pub fn close(&mut self, out: &mut Vec<u8>) {
        for line in self.lines.close() {
            self.end(line.stream, &line.text, out);
        }
    }

    fn begin(&mut self, stream: Stream, text: &str, out: &mut Vec<u8>) {
        if self.within.is_some_and(|within| within != stream) {
            out.push(b'\n');
        }
        out.extend_from_slice(text.as_bytes());
        self.within = Some(stream);
    }

    fn end(&mut self, stream: Stream, text: &str, out: &mut Vec<u8>) {
        self.begin(stream, text, out);
        out.push(b'\n');
        self.within = None;
    }
}
