//! Collects the results of a webhook delivery, and limits the work that one delivery can cause.

use std::fmt::Display;

use tenon_checks::Selection;
use tenon_forge::{CommentCommand, Event, TriggerResult};
use tenon_service::StepError;

/// The maximum number of runs that one delivery starts.
const MAX_RUNS: usize = 500;
/// A delivery stops starting runs after this many of them have exceeded their budget.
const MAX_OVERSIZED_RUNS: usize = 2;
/// The maximum total size in bytes of the files in `.tekton/` and the listed paths of one delivery.
const MAX_FILE_BYTES: usize = 128 << 20;
/// A delivery evaluates no further events after their annotations have taken this many operations.
const MAX_OPERATIONS: usize = 300_000_000;
/// The maximum number of commit statuses about errors that one event causes.
pub const MAX_ERROR_STATUSES: usize = 50;
/// The maximum number of stored reasons why runs have not started.
pub const MAX_REASONS: usize = 300;
/// The maximum number of characters of a stored name or message that comes from a repository.
const MAX_TEXT_CHARS: usize = 1_000;

/// The results collected so far while processing the events of a webhook delivery.
#[derive(Default)]
pub struct DeliveryOutcome {
    pub findings: Vec<TriggerResult>,
    /// The checks of the current event.
    pub selection: Selection,
    /// The errors of the current event that concern its files as a whole, or their triggers.
    pub file_errors: Vec<String>,
    /// Whether the errors of the current event stay without effect on its commit, because the text
    /// of a comment can have caused them.
    pub hides_errors: bool,
    pub message: String,
    /// The number of a pull request, and the reason why a command in its comment had no effect.
    pub reply: Option<(u64, String)>,
    /// The reason why at least one run could not start yet. The delivery is processed again later.
    pub waiting_reason: Option<String>,
    /// The number of runs that have exceeded their budget at their start.
    pub oversized_runs: usize,
    /// The error message of a submission that has timed out. That run may be oversized, so the
    /// remaining runs wait until the delivery is processed again.
    pub timeout_error: Option<String>,
    /// The number of operations spent so far on evaluating annotations and placeholders.
    pub operations: usize,
    runs: usize,
    file_bytes: usize,
}

impl DeliveryOutcome {
    /// Records a message about the event as a whole, rather than about a specific run.
    pub fn add_message(&mut self, event: &Event, why: impl Display) {
        if !self.message.is_empty() {
            self.message.push_str("; ");
        }
        self.message.push_str(&shorten(&format!("{}: {why}", event.what())));
    }

    /// Records why a trusted user's comment had no effect. Only commands in pull requests get a reply.
    pub fn add_reply(&mut self, event: &Event, why: &str) {
        if CommentCommand::parse(&event.comment).is_some() {
            self.reply = event.number.map(|number| (number, why.to_owned()));
        }
    }

    /// Counts the files of an event. Fails if the delivery has read too much.
    pub fn count_file_bytes(&mut self, bytes: usize) -> Result<(), StepError> {
        self.file_bytes += bytes;
        self.check_file_bytes()
    }

    /// Counts the paths that Git has listed for an event.
    pub fn add_listed_bytes(&mut self, bytes: usize) {
        self.file_bytes += bytes;
    }

    /// Fails if the delivery has read too much.
    pub fn check_file_bytes(&self) -> Result<(), StepError> {
        if self.file_bytes > MAX_FILE_BYTES {
            return Err(StepError::Permanent(format!(
                "the files in .tekton and the changed paths of all pushed commits exceed the limit \
                 of {} MiB for one delivery; push fewer branches at once",
                MAX_FILE_BYTES >> 20
            )));
        }
        Ok(())
    }

    /// Fails if the earlier events have taken too many operations.
    pub fn check_operations(&self) -> Result<(), StepError> {
        if self.operations > MAX_OPERATIONS {
            return Err(StepError::Permanent(format!(
                "the annotations and placeholders of all pushed commits exceed the limit of {} \
                 million operations for one delivery; push fewer branches at once",
                MAX_OPERATIONS / 1_000_000
            )));
        }
        Ok(())
    }

    /// Counts the files that each run parses again. Fails if the delivery would parse too much.
    pub fn count_parsed_bytes(&mut self, bytes: usize) -> Result<(), StepError> {
        self.count_file_bytes(bytes).map_err(|_| {
            StepError::Permanent(format!(
                "each run reads the Tasks and Pipelines in .tekton and in its annotations, which \
                 exceeds the limit of {} MiB for one delivery; let fewer PipelineRuns match, or \
                 store the Tasks in the namespace",
                MAX_FILE_BYTES >> 20
            ))
        })
    }

    /// Fails if too many runs of the delivery have exceeded their budget.
    pub fn check_oversized_runs(&self) -> Result<(), StepError> {
        if self.oversized_runs >= MAX_OVERSIZED_RUNS {
            return Err(StepError::Permanent(format!(
                "{MAX_OVERSIZED_RUNS} runs have exceeded their size limits, so the delivery starts \
                 no further ones; make these runs smaller, and push again"
            )));
        }
        Ok(())
    }

    /// Counts the runs of an event. Fails if the delivery would start too many.
    pub fn count_runs(&mut self, runs: usize) -> Result<(), StepError> {
        let total = self.runs + runs;
        if total > MAX_RUNS {
            return Err(StepError::Permanent(format!(
                "this would start {total} runs, but the limit is {MAX_RUNS} runs for one delivery; \
                 let fewer PipelineRuns match, or push fewer branches at once"
            )));
        }
        self.runs = total;
        Ok(())
    }

    /// Shortens the results, so that they fit into a stored delivery. Started runs are always kept,
    /// and errors take precedence over other reasons.
    pub fn truncate(&mut self) {
        let errors = self.findings.iter().filter(|finding| finding.failed).count().min(MAX_REASONS);
        let (mut errors_left, mut others_left) = (errors, MAX_REASONS - errors);
        self.findings.retain(|finding| {
            let left = if finding.failed { &mut errors_left } else { &mut others_left };
            finding.run.is_some() || take_one(left)
        });
        for finding in &mut self.findings {
            (finding.name, finding.why) = (shorten(&finding.name), shorten(&finding.why));
        }
    }
}

/// Decrements a counter. Returns `false` if it was already zero.
fn take_one(left: &mut usize) -> bool {
    let was_left = *left > 0;
    *left = left.saturating_sub(1);
    was_left
}

/// Cuts a text from a repository to the length that is stored.
pub fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_events_of_a_delivery_share_a_limit_for_operations() {
        let mut outcome = DeliveryOutcome::default();
        let evaluate = |_: &usize| {
            let is_allowed = outcome.check_operations().is_ok();
            outcome.operations += 90_000_000;
            is_allowed
        };
        assert_eq!((0..1_000).take_while(evaluate).count(), 4);
    }
}
