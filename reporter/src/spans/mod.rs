//! Converts the events of a run to OpenTelemetry spans.
//!
//! The span of a run contains those of its tasks, which contain those of the attempts and steps.
//! The time between them gets spans too, so that a trace explains the whole duration of a run.
//!
//! The spans depend only on the events of the run and their order. Every reader that passes all
//! events of a run to a [`RunTrace`] therefore creates the same spans with the same IDs.

mod attempt;
mod attributes;
mod gaps;
mod run;
mod span;
mod task;

pub use run::RunTrace;
pub use span::{Span, SpanKind, Value};
pub(crate) use task::SCHEDULE_TASKS;

/// The approximate maximum size of the spans in one export request, in bytes. Collectors accept at
/// most 4 MiB by default.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Splits spans into batches that each fit into one export request.
pub fn batches(spans: Vec<Span>) -> Vec<Vec<Span>> {
    let mut batches: Vec<Vec<Span>> = Vec::new();
    let mut bytes = 0;
    for span in spans {
        let size = span.estimate_bytes();
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes <= MAX_BATCH_BYTES => batch.push(span),
            _ => {
                batches.push(vec![span]);
                bytes = size;
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests;
