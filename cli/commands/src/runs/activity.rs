//! Formats who started a run and who approved it, for `tenon runs show`.

use tenon_proto::control::v1::{RunActivity, RunDecision};
use tenon_reporter::pretty::escape_controls;

/// Formats one line for the person who started a run, and one line for each decision.
pub fn format_activity(activity: &RunActivity) -> String {
    let RunActivity { started_by, started_with, decisions } = activity;
    let start = match &**started_with {
        "" if started_by.is_empty() => None,
        "" => Some(format!("started by {started_by}")),
        "rerun" => Some(format!("rerun started by {started_by}")),
        "comment" => Some(format!("started by {started_by} with a comment")),
        command => Some(format!("started by {started_by} with the comment {command}")),
    };
    let lines = start.into_iter().chain(decisions.iter().map(format_decision));
    lines.fold(String::new(), |text, line| text + &escape_controls(&line) + "\n")
}

fn format_decision(decision: &RunDecision) -> String {
    let RunDecision { subject, by, time, message, .. } = decision;
    let verb = if decision.approved { "approved" } else { "rejected" };
    let effect = if decision.ignored { " (this answer does not count)" } else { "" };
    let separator = if message.is_empty() { "" } else { ": " };
    format!("{by} {verb} {subject} at {time}{effect}{separator}{message}")
}
