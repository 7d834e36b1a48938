//! Fetches only the events that the summary of a run needs.
//!
//! The summary contains the error of each failed step, which is searched in its last log lines. All
//! other log lines are not transferred, because there can be millions of them.

use serde::Deserialize;
use tenon_client::{Client, Error};
use tenon_excerpt::SEARCHED_LINES;
use tenon_proto::control::v1::{EventBatch, SubscribeRequest};

use super::event_position;
use super::event_stream::BatchSender;
use crate::event_kinds::EVENT_KINDS;

/// The fields of a `step-end` event that determine which of the step's log lines to fetch.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StepEnd {
    kind: String,
    seq: u64,
    #[serde(default)]
    status: String,
    #[serde(default)]
    task_run: String,
    #[serde(default)]
    step: String,
}

/// Fetches the events that the summary of a run needs, and sends them to `batches`. Returns when
/// the run has ended, or when the receiver is closed.
pub async fn send_summary_events(
    batches: &BatchSender,
    client: &Client,
    run: &str,
) -> Result<(), Error> {
    let kinds = EVENT_KINDS.split(' ').filter(|kind| !kind.ends_with("-log"));
    let mut events = client.events(SubscribeRequest {
        run: run.to_owned(),
        kinds: kinds.map(str::to_owned).collect(),
        follow: true,
        ..SubscribeRequest::default()
    });
    while let Some(batch) = events.next().await? {
        for line in batch.lines {
            let mut shown = match parse_failed_step(&line) {
                Some(end) => fetch_last_lines(client, run, &end).await?,
                None => EventBatch::default(),
            };
            shown.lines.push(line);
            if batches.send(Ok(shown)).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn parse_failed_step(line: &[u8]) -> Option<StepEnd> {
    let end: StepEnd = serde_json::from_slice(line).ok()?;
    let failed = matches!(end.status.as_str(), "failed" | "timeout");
    (end.kind == "step-end" && failed).then_some(end)
}

/// Fetches the last log lines of a failed step, in which the summary looks for the error.
async fn fetch_last_lines(client: &Client, run: &str, end: &StepEnd) -> Result<EventBatch, Error> {
    let mut request = SubscribeRequest {
        run: run.to_owned(),
        kinds: vec!["step-log".to_owned()],
        tasks: vec![end.task_run.clone()],
        steps: vec![end.step.clone()],
        ..SubscribeRequest::default()
    };
    request.since =
        event_position::find_last_lines(client, end.seq, &request, SEARCHED_LINES as u64).await?;
    let mut events = client.events(request);
    let mut last = EventBatch::default();
    while let Some(batch) = events.next().await? {
        last.lines.extend(batch.lines);
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_are_only_fetched_for_failed_steps() {
        let line = |kind: &str, status: &str| {
            format!(r#"{{"kind":"{kind}","seq":7,"taskRun":"r-t","step":"s","status":"{status}"}}"#)
        };
        let seen =
            |kind, status| parse_failed_step(line(kind, status).as_bytes()).map(|end| end.seq);
        assert_eq!(seen("step-end", "failed"), Some(7));
        assert_eq!(seen("step-end", "timeout"), Some(7));
        assert_eq!(seen("step-end", "succeeded"), None);
        assert_eq!(seen("task-end", "failed"), None);
    }
}
