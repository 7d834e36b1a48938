//! The responses with which an executor tells the coordinator about an attempt to run a custom
//! task.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;
use tenon_proto::executor::v1::{self, Phase};

/// Maximum size in bytes of the state that an executor can store with an attempt.
const MAX_STATE_SIZE: usize = 64 << 10;

/// The result of starting or checking an attempt: its status, or an error of the executor itself.
pub type Outcome = Result<Answer, Trouble>;

/// The status of an attempt to run a custom task. The builder methods add details, such as results
/// and log lines.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Answer {
    phase: Phase,
    reason: String,
    message: String,
    state: Option<Vec<u8>>,
    check_after: Duration,
    results: BTreeMap<String, String>,
    lines: Vec<String>,
}

impl Answer {
    fn new(phase: Phase, reason: &str, message: impl Into<String>) -> Answer {
        Answer {
            phase,
            reason: reason.to_owned(),
            message: message.into(),
            state: None,
            check_after: Duration::ZERO,
            results: BTreeMap::new(),
            lines: Vec::new(),
        }
    }

    /// Reports that the attempt cannot start yet because a prerequisite is temporarily unavailable.
    /// The coordinator calls `start` again later. This does not count as a retry of the task.
    pub fn not_ready(message: impl Into<String>) -> Answer {
        Answer::new(Phase::NotReady, "NotReady", message)
    }

    /// Reports that the attempt is running. `message` tells users what it does or waits for.
    pub fn running(message: impl Into<String>) -> Answer {
        Answer::new(Phase::Running, "Running", message)
    }

    /// Reports that the attempt has succeeded.
    pub fn succeeded() -> Answer {
        Answer::new(Phase::Succeeded, "Succeeded", "")
    }

    /// Reports that the attempt has failed. If the task has retries left, the coordinator starts
    /// another attempt.
    pub fn failed(message: impl Into<String>) -> Answer {
        Answer::new(Phase::Failed, "Failed", message)
    }

    /// Reports that the attempt has failed, and that a retry cannot help. The task fails, even if
    /// it has retries left.
    pub fn failed_for_good(message: impl Into<String>) -> Answer {
        Answer::new(Phase::FailedForGood, "Failed", message)
    }

    /// Sets a machine-readable reason for the status, as a CamelCase word.
    pub fn reason(mut self, reason: impl Into<String>) -> Answer {
        self.reason = reason.into();
        self
    }

    /// Adds a result of the task. Results are ignored unless the attempt has succeeded.
    pub fn result(mut self, name: impl Into<String>, value: impl Into<String>) -> Answer {
        self.results.insert(name.into(), value.into());
        self
    }

    /// Stores up to 64 KiB of executor state with the attempt. The coordinator passes this state
    /// back in every later call. If this method is not called, the previous state is kept.
    pub fn state(mut self, state: impl Into<Vec<u8>>) -> Answer {
        self.state = Some(state.into());
        self
    }

    /// Stores a value with the attempt as JSON. In later calls, [`crate::Task::state_as`] returns
    /// the value.
    ///
    /// # Errors
    /// Fails if the value cannot be represented in JSON.
    pub fn json_state(self, state: &impl Serialize) -> Result<Answer, serde_json::Error> {
        Ok(self.state(serde_json::to_vec(state)?))
    }

    /// Sets the time until the coordinator asks for the status again. By default, the coordinator
    /// chooses this time.
    pub fn check_after(mut self, time: Duration) -> Answer {
        self.check_after = time;
        self
    }

    /// Appends lines to the attempt's log, after the [`crate::Task::lines`] lines that are already
    /// stored.
    pub fn lines(mut self, lines: impl IntoIterator<Item = String>) -> Answer {
        self.lines = lines.into_iter().collect();
        self
    }

    pub(crate) fn count_lines(&self) -> u64 {
        self.lines.len() as u64
    }

    /// Converts this answer to its protobuf message.
    ///
    /// The coordinator uses the message's version to recognise newer answers. The version increases
    /// by `newer_by`, and by at least 1 if the phase or state has changed.
    pub(crate) fn into_message(self, attempt: &v1::Attempt, newer_by: u64) -> v1::Answer {
        let state = self.state.unwrap_or_else(|| attempt.state.clone());
        if state.len() > MAX_STATE_SIZE {
            let message =
                format!("the state has {} bytes, but the maximum is {MAX_STATE_SIZE}", state.len());
            return Trouble::new(message).into_message();
        }
        let is_new = self.phase as i32 != attempt.phase || state != attempt.state;
        let output = (!self.lines.is_empty())
            .then_some(v1::Output { from: attempt.lines, lines: self.lines });
        v1::Answer {
            phase: self.phase as i32,
            version: attempt.version + newer_by.max(u64::from(is_new)),
            reason: self.reason,
            message: self.message,
            state,
            check_after_ms: millis(self.check_after),
            results: self.results.into_iter().collect(),
            output,
            ..v1::Answer::default()
        }
    }
}

fn millis(time: Duration) -> u64 {
    // In the message, 0 ms means that the coordinator chooses the time. Shorter times are therefore
    // rounded up to 1 ms.
    let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    millis.max(u64::from(!time.is_zero()))
}

/// The result of a request to stop an attempt or to clean up its resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The attempt is no longer running, and all its resources have been removed.
    Gone,
    /// Stopping or cleaning up is still in progress. The coordinator retries the call later.
    NotYet {
        /// A message for users about the work that still has to be done.
        message: String,
        /// The delay before the coordinator retries the call. Zero lets the coordinator choose.
        check_after: Duration,
    },
}

impl Ended {
    /// Reports that stopping or cleaning up is still in progress. The coordinator chooses when to
    /// retry the call.
    pub fn not_yet(message: impl Into<String>) -> Ended {
        Ended::NotYet { message: message.into(), check_after: Duration::ZERO }
    }

    pub(crate) fn into_message(self, attempt: &v1::Attempt) -> v1::Answer {
        match self {
            Ended::Gone => v1::Answer {
                phase: Phase::Gone as i32,
                version: attempt.version + 1,
                ..v1::Answer::default()
            },
            Ended::NotYet { message, check_after } => {
                let answer = Answer::running(message).reason("Ending").check_after(check_after);
                answer.into_message(attempt, 0)
            }
        }
    }
}

/// An error in the executor or in a system it depends on.
///
/// Such an error does not fail the task. Instead, the coordinator retries the call. The `?`
/// operator converts any error to this type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble(String);

impl Trouble {
    /// Creates an error with a message for users.
    pub fn new(message: impl Into<String>) -> Trouble {
        Trouble(message.into())
    }

    pub(crate) fn into_message(self) -> v1::Answer {
        v1::Answer {
            reason: "ExecutorFailed".to_owned(),
            message: self.0,
            system_failure: true,
            ..v1::Answer::default()
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

// This type does not implement `Error`, because the standard library would then already define the
// following conversion.
impl<E: std::error::Error> From<E> for Trouble {
    fn from(error: E) -> Trouble {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(inner) = cause {
            let inner_text = inner.to_string();
            if !text.contains(&inner_text) {
                text = format!("{text}: {inner_text}");
            }
            cause = inner.source();
        }
        Trouble(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt() -> v1::Attempt {
        v1::Attempt {
            phase: Phase::Running as i32,
            version: 7,
            state: b"old".to_vec(),
            ..v1::Attempt::default()
        }
    }

    #[test]
    fn the_version_only_increases_if_something_has_changed() {
        let version = |answer: Answer| answer.into_message(&attempt(), 0).version;
        assert_eq!(version(Answer::running("still")), 7);
        assert_eq!(version(Answer::running("still").state("old")), 7);
        assert_eq!(version(Answer::running("further").state("new")), 8);
        assert_eq!(version(Answer::succeeded()), 8);
        assert_eq!(Ended::Gone.into_message(&attempt()).version, 8);
    }

    #[test]
    fn the_state_does_not_change_unless_it_is_set() {
        assert_eq!(Answer::running("").into_message(&attempt(), 0).state, b"old");
        let large =
            Answer::running("").state(vec![0; MAX_STATE_SIZE + 1]).into_message(&attempt(), 0);
        assert!(large.system_failure && large.message.contains("65537 bytes"), "{large:?}");
    }

    #[test]
    fn errors_keep_their_message() {
        let error = "x".parse::<u8>().unwrap_err();
        assert_eq!(Trouble::from(error).to_string(), "invalid digit found in string");
    }
}
