//! Reads and searches the output of steps by line number.
//!
//! An [`Index`] contains the positions of all lines in the stored events. It is derived from the
//! events, and can be created again at any time. Line numbers start at 1 for each step, attempt and
//! placement. If a long line was stored in several parts, it has a single number, which is assigned
//! when its end is read. Line numbers therefore never change.

mod index;
mod lines;
mod marks;
mod raw;
mod read;
mod search;

use std::borrow::Cow;
use std::ops::ControlFlow;

use serde::Deserialize;
use tenon_history::decode;

use crate::json::OutputHeader;

pub use index::{Index, RunFailure, Step, StepSelectionError, StepSelector};
pub use lines::{Line, LineReader};
pub use marks::{ErrorLine, Group, LogMarkers, is_marked_error};
pub use raw::RawOutput;
pub use read::{LineRange, read};
pub use search::{Hit, Pattern, Progress, Search};

/// Identifies the output of a step or sidecar.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepOutputId {
    pub task: String,
    pub task_run: String,
    pub step: String,
    /// Whether this is the output of a sidecar.
    pub sidecar: bool,
    /// The number of the attempt, starting at 1.
    pub attempt: u32,
    /// The number of the placement, starting at 1. An attempt gets a new placement if its agent is
    /// lost.
    pub placement: u32,
}

/// Gives access to the stored events of a run by their index.
pub trait Records {
    /// The error type for reading records.
    type Error;

    /// Calls `see` for each record, starting at index `from`. Stops early if `see` returns `Break`.
    /// The records may include events of other runs.
    fn visit(
        &mut self,
        from: u64,
        see: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Self::Error>;

    /// Creates the error for a damaged record.
    fn damaged(&self, index: u64, what: String) -> Self::Error;
}

/// Calls `see` for each record like [`Records::visit`]. If `see` reports a damaged record, returns
/// an error.
fn visit_records<R: Records>(
    records: &mut R,
    from: u64,
    mut see: impl FnMut(u64, &[u8]) -> Result<ControlFlow<()>, String>,
) -> Result<(), R::Error> {
    let mut damage = None;
    records.visit(from, &mut |index, record| match see(index, record) {
        Ok(flow) => flow,
        Err(what) => {
            damage = Some((index, what));
            ControlFlow::Break(())
        }
    })?;
    match damage {
        Some((index, what)) => Err(records.damaged(index, what)),
        None => Ok(()),
    }
}

/// The parts of an event that are needed for the index of the output.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EventHeader<'a> {
    #[serde(borrow)]
    kind: Cow<'a, str>,
    #[serde(default)]
    run_id: String,
    #[serde(default)]
    task: String,
    #[serde(default)]
    task_run: String,
    #[serde(default)]
    step: String,
    #[serde(default = "first")]
    attempt: u32,
    #[serde(default = "first")]
    placement: u32,
    #[serde(default)]
    status: String,
    #[serde(default)]
    reason: String,
    #[serde(default)]
    message: String,
    exit_code: Option<i32>,
}

fn first() -> u32 {
    1
}

impl EventHeader<'_> {
    fn place(self) -> StepOutputId {
        let sidecar = self.kind.starts_with("sidecar-");
        let EventHeader { task, task_run, step, attempt, placement, .. } = self;
        StepOutputId { task, task_run, step, sidecar, attempt, placement }
    }
}

/// Maps output records to the step that wrote them. Caches the previous header, so consecutive
/// records of the same step rarely need parsing.
#[derive(Default)]
struct OutputOwner {
    /// The cached previous record: (is from a sidecar, header without its numbers, step). The step
    /// is `None` if the record belongs to another run.
    last: Option<(bool, String, Option<StepOutputId>)>,
}

impl OutputOwner {
    /// Returns the step for a record with output, or `None` if it belongs to another run.
    fn find_step(&mut self, run: &str, header: &[u8]) -> Result<Option<&StepOutputId>, String> {
        let text = std::str::from_utf8(header).map_err(|error| error.to_string())?;
        let frame = text.strip_suffix('}').and_then(OutputHeader::parse);
        let frame = frame.ok_or("the header of the step output is invalid")?;
        let is_last =
            |last: &(bool, String, _)| (last.0, last.1.as_str()) == (frame.sidecar, frame.rest);
        if !self.last.as_ref().is_some_and(is_last) {
            let head: EventHeader<'_> =
                serde_json::from_str(text).map_err(|error| error.to_string())?;
            let place = (head.run_id == run).then(|| head.place());
            self.last = Some((frame.sidecar, frame.rest.to_owned(), place));
        }
        Ok(self.last.as_ref().and_then(|(_, _, place)| place.as_ref()))
    }
}

/// Returns the step that wrote a record and the record's compressed lines. Returns `None` if the
/// record is not output from this run.
fn find_output<'a, 'b>(
    owner: &'a mut OutputOwner,
    run: &str,
    record: &'b [u8],
) -> Result<Option<(&'a StepOutputId, &'b [u8])>, String> {
    let (header, chunk) = decode(record)?;
    if chunk.is_empty() {
        return Ok(None);
    }
    Ok(owner.find_step(run, header)?.map(|place| (place, chunk)))
}

#[cfg(test)]
mod tests;
