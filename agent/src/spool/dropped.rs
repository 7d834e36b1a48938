//! Counts output that the agent drops because a coordinator has ordered it. As soon as possible, a
//! note in the container's log mentions the number of dropped lines.

use tenon_journal::output::Dropped;
use tenon_proto::agent::v1::{AttemptId, Output, report};
use tenon_task::record::PendingMark;

/// A count of the output dropped from one container that has not been announced in its log yet.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct DroppedOutput {
    #[prost(message, optional, tag = "1")]
    attempt: Option<AttemptId>,
    /// The name of the step or sidecar whose output was dropped.
    #[prost(string, tag = "2")]
    container: String,
    #[prost(bool, tag = "3")]
    sidecar: bool,
    #[prost(uint64, tag = "4")]
    lines: u64,
    #[prost(uint64, tag = "5")]
    bytes: u64,
    /// The reason why the output was dropped, as a message for the user.
    #[prost(string, tag = "6")]
    reason: String,
}

impl DroppedOutput {
    fn is_of(&self, attempt: &AttemptId, container: &str, sidecar: bool) -> bool {
        self.attempt.as_ref() == Some(attempt)
            && self.container == container
            && self.sidecar == sidecar
    }

    fn add(&mut self, Output { lines, chunk, .. }: &Output) {
        let mut sum = Dropped { lines: self.lines, bytes: self.bytes };
        sum += Dropped::from_chunk(*lines, chunk);
        (self.lines, self.bytes) = (sum.lines, sum.bytes);
    }

    /// Creates the log line that tells the user how much output was dropped.
    fn to_report(&self, time_ms: i64) -> report::What {
        let dropped = Dropped { lines: self.lines, bytes: self.bytes };
        report::What::Output(Output {
            container: self.container.clone(),
            sidecar: self.sidecar,
            lines: 1,
            chunk: dropped.to_note(time_ms, &self.reason),
        })
    }
}

/// The counts of dropped output that have not been announced in the containers' logs yet. Each
/// count is paired with the read position just past the dropped output.
#[derive(Debug, Default)]
pub(super) struct DroppedOutputs(Vec<(DroppedOutput, Option<PendingMark>)>);

impl DroppedOutputs {
    /// Restores the counts of dropped output from a checkpoint. The matching read positions are
    /// stored separately.
    pub(super) fn from_checkpoint(counts: Vec<DroppedOutput>) -> DroppedOutputs {
        DroppedOutputs(counts.into_iter().map(|count| (count, None)).collect())
    }

    pub(super) fn to_checkpoint(&self) -> Vec<DroppedOutput> {
        self.0.iter().map(|(count, _)| count.clone()).collect()
    }

    /// Counts output of an attempt as dropped.
    pub(super) fn add(
        &mut self,
        attempt: &AttemptId,
        output: &Output,
        reason: &str,
        marked: Option<PendingMark>,
    ) {
        let Output { container, sidecar, .. } = output;
        let known = self.0.iter().position(|(it, _)| it.is_of(attempt, container, *sidecar));
        let at = known.unwrap_or_else(|| {
            let count = DroppedOutput {
                attempt: Some(attempt.clone()),
                container: container.clone(),
                sidecar: *sidecar,
                ..DroppedOutput::default()
            };
            self.0.push((count, None));
            self.0.len() - 1
        });
        let (count, position) = &mut self.0[at];
        count.add(output);
        reason.clone_into(&mut count.reason);
        *position = marked.or(position.take());
    }

    /// Returns the "output was dropped" log lines that must be sent before the given report, and
    /// clears their counts.
    pub(super) fn take_before(
        &mut self,
        attempt: &AttemptId,
        time_ms: i64,
        report: &report::What,
    ) -> Vec<(report::What, Option<PendingMark>)> {
        use report::What;
        let is_due = |(it, _): &mut (DroppedOutput, Option<PendingMark>)| match report {
            What::Output(output) => it.is_of(attempt, &output.container, output.sidecar),
            What::StepEnded(ended) => it.is_of(attempt, &ended.step, false),
            What::SidecarEnded(ended) => it.is_of(attempt, &ended.sidecar, true),
            What::Ended(_) => it.attempt.as_ref() == Some(attempt),
            _ => false,
        };
        let due = self.0.extract_if(.., is_due);
        due.map(|(count, marked)| (count.to_report(time_ms), marked)).collect()
    }
}
