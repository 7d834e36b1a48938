//! The command that cancels a run.

use serde::{Deserialize, Serialize};
use tenon_engine::cancellation::{CancelCause, Canceller, MAX_MESSAGE_BYTES};
use tenon_engine::command::CancelMode;
use tenon_engine::{RunId, Time};
use tenon_fault::Fault;
use tenon_proto::control::v1::CancelRunRequest;

use super::{ApplyContext, ReplicatedCommand};
use crate::codes;
use crate::error::Result;
use crate::replica::Reply;

/// Cancels a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The run to cancel.
    pub run: RunId,
    /// The Tekton cancellation mode to use.
    pub mode: CancelMode,
    /// Who or what cancels the run.
    #[serde(default, skip_serializing_if = "Canceller::is_default")]
    pub canceller: Canceller,
    /// The reason for cancelling the run, which users see.
    pub message: String,
    /// True if running steps are killed immediately instead of getting a grace period.
    pub now: bool,
    /// True if the run must be removed from the history, together with its storage claims, as soon
    /// as it has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forget: bool,
}

impl Cancel {
    /// Creates the command for a cancellation that Tenon decides, after which `finally` tasks run.
    pub fn with_finally(time: Time, run: RunId, canceller: Canceller) -> Cancel {
        let (mode, message) =
            (CancelMode::CancelledRunFinally, canceller.cause.explanation().to_owned());
        Cancel { time, run, mode, canceller, message, now: false, forget: false }
    }

    /// Creates the command from the request of the user `by`, whose name is empty if it is unknown.
    /// Returns an error if the request is invalid.
    pub fn from_request(
        time: Time,
        run: RunId,
        request: CancelRunRequest,
        by: &str,
    ) -> tenon_fault::Result<Cancel> {
        let CancelRunRequest { mode, now, message, .. } = request;
        let mode = match &*mode {
            "" | "Cancelled" => CancelMode::Cancelled,
            "CancelledRunFinally" => CancelMode::CancelledRunFinally,
            "StoppedRunFinally" => CancelMode::StoppedRunFinally,
            other => {
                let message = format!("unknown cancel mode {other:?}");
                return Err(Fault::new(codes::INVALID_MODE, message)
                    .hint("use Cancelled, CancelledRunFinally or StoppedRunFinally")
                    .field("mode"));
            }
        };
        if now && mode != CancelMode::Cancelled {
            let message = "`now` also kills `finally` tasks, so it requires the mode Cancelled";
            return Err(Fault::new(codes::INVALID_MODE, message).field("now"));
        }
        if message.len() > MAX_MESSAGE_BYTES {
            let text = format!("the message is longer than {MAX_MESSAGE_BYTES} bytes");
            return Err(Fault::new(codes::TOO_LARGE_MESSAGE, text).field("message"));
        }
        let canceller = Canceller::user(CancelCause::Request, by);
        Ok(Cancel { time, run, mode, canceller, message, now, forget: false })
    }
}

impl ReplicatedCommand for Cancel {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let Cancel { run, mode, canceller, message, now, forget, .. } = self;
        if now {
            effects.hurried.push(run);
        }
        // A run that has ended can still be in memory here, but not on another coordinator.
        if forget
            && let Some(recent) = replica.index.recent().get_mut(&run).filter(|recent| !recent.over)
        {
            recent.record_mut().unwanted.get_or_insert(time);
        }
        let cancel = tenon_engine::Command::Cancel { time, run, mode, canceller, message };
        replica.apply_to_engine(index, cancel, effects)?;
        replica.reply_for_run(run, index, effects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cancel_request(mode: &str, now: bool, message: &str) -> tenon_fault::Result<Cancel> {
        let (mode, message) = (mode.to_owned(), message.to_owned());
        let request = CancelRunRequest { mode, now, message, ..CancelRunRequest::default() };
        Cancel::from_request(Time(1), RunId::default(), request, "ann")
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let long = "x".repeat(MAX_MESSAGE_BYTES + 1);
        for (refused, code, field) in [
            (cancel_request("Paused", false, ""), "invalid/mode", "mode"),
            (cancel_request("StoppedRunFinally", true, ""), "invalid/mode", "now"),
            (cancel_request("", false, &long), "too-large/message", "message"),
        ] {
            let fault = refused.unwrap_err();
            assert_eq!((fault.code(), &*fault.0.details[0].field), (code, field));
        }
        assert_eq!(cancel_request("", true, "").unwrap().mode, CancelMode::Cancelled);
    }
}
