//! Reads the output of a step, starting at any line.

use std::ops::ControlFlow;

use tenon_journal::output::{ChunkSummary, unpack};

use super::index::ReadPosition;
use super::lines::{Line, LineReader};
use super::{OutputOwner, Records, StepOutputId, find_output, visit_records};

/// Maximum number of bytes returned per line. Longer lines are truncated.
const MAX_LINE_SIZE: usize = 1 << 20;

/// The location of a step's output in the stored events. With it, the output can be read without
/// the index.
#[derive(Clone, Debug)]
pub struct LineRange {
    pub(super) run: String,
    pub(super) place: StepOutputId,
    /// The index of the first event with output of the step.
    pub(super) first: u64,
    /// The position at which reading starts, or `None` if there is no output.
    pub(super) start: Option<ReadPosition>,
    /// The index of the last event with output of the step.
    pub(super) last: u64,
    /// The trailing output lines that have no terminating newline.
    pub(super) rest: Vec<Line<'static>>,
}

/// Calls `see` for each output line, starting at line number `from`. Stops early if `see` returns
/// `Break`.
pub fn read<R: Records>(
    reach: LineRange,
    records: &mut R,
    from: u64,
    see: &mut dyn FnMut(Line<'_>) -> ControlFlow<()>,
) -> Result<(), R::Error> {
    let LineRange { run, place, start, last, rest, .. } = reach;
    let Some(ReadPosition { at, lines }) = start else { return Ok(()) };
    let mut lines: LineReader = lines.with_limit(MAX_LINE_SIZE);
    let mut owner = OutputOwner::default();
    let mut enough = false;
    visit_records(records, at, |at, record| {
        let over = if at >= last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        if at > last {
            return Ok(over);
        }
        let chunk = match find_output(&mut owner, &run, record)? {
            Some((of, chunk)) if *of == place => chunk,
            _ => return Ok(over),
        };
        if let Some(sum) = ChunkSummary::from_chunk(chunk)
            && lines.complete + u64::from(sum.lines) < from
            && lines.skip(sum)
        {
            return Ok(over);
        }
        for part in unpack(chunk).map_err(|error| error.to_string())?.lines() {
            if let Some(line) = lines.take(part)
                && line.number >= from
                && see(line).is_break()
            {
                enough = true;
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(over)
    })?;
    for line in rest.into_iter().filter(|line| line.number >= from) {
        if enough || see(line).is_break() {
            break;
        }
    }
    Ok(())
}
