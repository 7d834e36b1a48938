//! Conversion between the protobuf messages of executors and the types of the engine.

use tenon_backoff::Backoff;
use tenon_engine::custom::{
    ExecutorCall, ExecutorRequest, ExecutorResponse, ExecutorState, MAX_STATE_BYTES, OutputChunk,
    Phase,
};
use tenon_engine::{AttemptId, Time};
use tenon_journal::bugs::{self, Bug};
use tenon_journal::output::{ChunkBuilder, Stream};
use tenon_proto::executor::v1 as proto;

/// Maximum size in bytes of all results that an executor returns for a custom task, including their
/// names.
const MAX_RESULTS_BYTES: usize = 64 << 10;
/// Maximum sizes in bytes of the reason and of the message that an executor returns for a custom
/// task.
const MAX_TEXT_BYTES: (usize, usize) = (128, 4 << 10);
/// Maximum size in bytes of a log line from an executor. Longer lines are split.
const MAX_LINE_BYTES: usize = 64 << 10;

/// Returns the delay in milliseconds before retrying an executor call that has failed `failures`
/// times.
pub(crate) fn retry_delay_ms(failures: u32) -> u64 {
    Backoff::from_millis(1_000, 300_000).delay_ms(failures).unsigned_abs()
}

/// Returns the ID of the attempt that a message refers to, or `None` if the run ID is invalid.
pub(crate) fn attempt_from_wire(attempt: &proto::Attempt) -> Option<AttemptId> {
    Some(AttemptId {
        run: attempt.run_id.parse().ok()?,
        task_run: attempt.custom_run.clone(),
        attempt: attempt.number,
        placement: 1,
    })
}

/// Converts the stored state of an attempt to the protobuf message that is sent to an executor.
pub(crate) fn attempt_to_wire(
    attempt: &AttemptId,
    brief: &ExecutorRequest<'_>,
    object_json: String,
) -> proto::Attempt {
    let phase = match brief.phase {
        Phase::NotReady => proto::Phase::NotReady,
        Phase::Running => proto::Phase::Running,
        Phase::Succeeded => proto::Phase::Succeeded,
        Phase::Failed => proto::Phase::Failed,
        Phase::FailedForGood => proto::Phase::FailedForGood,
        Phase::Gone => proto::Phase::Gone,
    };
    let decisions = brief.decisions.iter().map(|it| proto::Decision {
        by: it.by.clone(),
        roles: it.roles.clone(),
        time_ms: it.time.0,
        approved: it.approved,
        message: it.message.clone(),
    });
    proto::Attempt {
        run_id: attempt.run.to_string(),
        custom_run: attempt.task_run.clone(),
        number: attempt.attempt,
        key: brief.key.clone(),
        object_json,
        phase: phase.into(),
        version: brief.version,
        state: brief.state.to_vec(),
        started_ms: brief.started.0,
        deadline_ms: brief.deadline.map(|deadline| deadline.0),
        decisions: decisions.collect(),
        lines: brief.lines,
    }
}

/// Converts the answer of an executor to the type of the engine. An invalid answer, or one that
/// exceeds a limit, is treated as a failure of the executor.
pub(crate) fn answer_from_wire(
    answer: proto::Answer,
    to: Option<ExecutorCall>,
    executor: String,
    known_lines: u64,
    now: Time,
) -> ExecutorResponse {
    let answer = fail_if_results_are_too_large(answer);
    let phase = match answer.phase() {
        proto::Phase::Unspecified => None,
        proto::Phase::NotReady => Some(Phase::NotReady),
        proto::Phase::Running => Some(Phase::Running),
        proto::Phase::Succeeded => Some(Phase::Succeeded),
        proto::Phase::Failed => Some(Phase::Failed),
        proto::Phase::FailedForGood => Some(Phase::FailedForGood),
        proto::Phase::Gone => Some(Phase::Gone),
    };
    let wrong = if answer.system_failure {
        None
    } else if phase.is_none() {
        Some("the answer has no phase, or one that this release does not support".to_owned())
    } else if answer.state.len() > MAX_STATE_BYTES {
        Some(format!("the state in the answer has more than {MAX_STATE_BYTES} bytes"))
    } else if results_bytes(&answer) > MAX_RESULTS_BYTES {
        Some(format!("the results in the answer have more than {MAX_RESULTS_BYTES} bytes"))
    } else {
        None
    };
    if let Some(message) = wrong {
        let reason = "InvalidAnswer".to_owned();
        return ExecutorResponse {
            to,
            executor,
            reason,
            message,
            system_failure: true,
            ..ExecutorResponse::default()
        };
    }
    let (mut reason, mut message) = (answer.reason, answer.message);
    truncate_text(&mut reason, MAX_TEXT_BYTES.0);
    truncate_text(&mut message, MAX_TEXT_BYTES.1);
    if answer.system_failure {
        return ExecutorResponse {
            to,
            executor,
            reason,
            message,
            system_failure: true,
            ..ExecutorResponse::default()
        };
    }
    let is_killed = bugs::is_on(Bug::TrustKillResponse) && to == Some(ExecutorCall::Kill);
    ExecutorResponse {
        to,
        executor,
        phase: if is_killed { Phase::Gone } else { phase.unwrap_or_default() },
        version: answer.version,
        reason,
        message,
        state: ExecutorState(answer.state),
        results: answer.results.into_iter().collect(),
        output: answer.output.and_then(|output| pack_new_lines(&output, known_lines, now)),
        system_failure: false,
    }
}

/// Turns the final answer of a task into a permanent failure if its results exceed the limit. Asking
/// the executor again would return the same results.
fn fail_if_results_are_too_large(mut answer: proto::Answer) -> proto::Answer {
    use proto::Phase::{Failed, FailedForGood, Succeeded};
    let has_ended = matches!(answer.phase(), Succeeded | Failed | FailedForGood);
    if has_ended && results_bytes(&answer) > MAX_RESULTS_BYTES {
        answer.set_phase(FailedForGood);
        answer.results.clear();
        "LimitExceeded".clone_into(&mut answer.reason);
        answer.message = format!(
            "the results of this custom task exceed the limit of {} KiB; return fewer or smaller results",
            MAX_RESULTS_BYTES >> 10
        );
    }
    answer
}

fn results_bytes(answer: &proto::Answer) -> usize {
    answer.results.iter().map(|(name, value)| name.len() + value.len()).sum()
}

fn truncate_text(text: &mut String, most: usize) {
    let end = (0..=most.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    text.truncate(end.unwrap_or(0));
}

/// Compresses the new log lines in an executor's response. `known` is the number of lines that are
/// already stored, which are skipped.
fn pack_new_lines(output: &proto::Output, known: u64, now: Time) -> Option<OutputChunk> {
    let known_of_these = usize::try_from(known.saturating_sub(output.from)).unwrap_or(usize::MAX);
    let from = output.from.max(known);
    let (mut chunk, mut lines, mut until) = (ChunkBuilder::new(), 0, from);
    'lines: for line in output.lines.iter().skip(known_of_these) {
        let mut rest = line.trim_end_matches(['\n', '\r']);
        loop {
            let cut =
                (0..=MAX_LINE_BYTES.min(rest.len())).rev().find(|end| rest.is_char_boundary(*end));
            let (piece, after) = rest.split_at(cut.unwrap_or(0));
            // Lines that do not fit are sent again, because the next call contains the number of
            // stored lines.
            if chunk.push(now.0, Stream::Stdout, !after.is_empty(), piece).is_err() {
                break 'lines;
            }
            lines += 1;
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
        until += 1;
    }
    (lines > 0).then(|| OutputChunk { from, until, lines, chunk: chunk.finish().1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer_to_check(answer: proto::Answer) -> ExecutorResponse {
        answer_from_wire(answer, Some(ExecutorCall::Check), "e".to_owned(), 2, Time(7))
    }

    #[test]
    fn invalid_answers_are_failures_of_the_executor() {
        let running =
            || proto::Answer { phase: proto::Phase::Running.into(), ..proto::Answer::default() };
        assert!(!answer_to_check(running()).system_failure);
        assert!(answer_to_check(proto::Answer::default()).system_failure);
        assert!(answer_to_check(proto::Answer { phase: 99, ..running() }).system_failure);
        let state = vec![0; MAX_STATE_BYTES + 1];
        assert!(answer_to_check(proto::Answer { state, ..running() }).message.contains("65536"));
        let results = [("r".to_owned(), "x".repeat(MAX_RESULTS_BYTES))].into();
        assert!(answer_to_check(proto::Answer { results, ..running() }).system_failure);
        let message = "ü".repeat(MAX_TEXT_BYTES.1);
        assert_eq!(
            answer_to_check(proto::Answer { message, ..running() }).message.len(),
            MAX_TEXT_BYTES.1
        );
    }

    #[test]
    fn too_many_results_fail_a_task_without_a_retry() {
        let results = [("r".to_owned(), "x".repeat(MAX_RESULTS_BYTES))].into();
        let phase = proto::Phase::Succeeded.into();
        let response = answer_to_check(proto::Answer { phase, results, ..Default::default() });
        assert_eq!((response.phase, &*response.reason), (Phase::FailedForGood, "LimitExceeded"));
        assert!(!response.system_failure && response.results.is_empty());
    }

    #[test]
    fn known_lines_are_skipped() {
        let lines = |from, lines: &[&str]| {
            let lines = lines.iter().map(|line| (*line).to_owned()).collect();
            pack_new_lines(&proto::Output { from, lines }, 2, Time(7))
                .map(|it| (it.from, it.until, it.lines))
        };
        assert_eq!(lines(0, &["a", "b"]), None);
        assert_eq!(lines(1, &["b", "c", ""]), Some((2, 4, 2)));
        assert_eq!(lines(5, &["f"]), Some((5, 6, 1)));
        assert_eq!(lines(2, &[&"x".repeat(MAX_LINE_BYTES + 1)]), Some((2, 3, 2)));
    }
}
