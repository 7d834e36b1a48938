//! The log of an `Approval` task, which has one line for each answer of a person.
//!
//! The log is the permanent record of the answers, so later releases must be able to parse these
//! lines. The name and the message are JSON strings, so that they cannot imitate other parts of a
//! line:
//!
//! ```text
//! 2027-01-04T09:30:00Z approved by "ana" with the message "looks good"
//! 2027-01-04T09:31:00Z rejected by "dan" (ignored)
//! ```

use serde_json::{Deserializer, Value};

use crate::approval::ApprovalDecision;

const MESSAGE_PREFIX: &str = " with the message ";
const IGNORED_SUFFIX: &str = " (ignored)";

/// An answer of a person, as recorded in the log of an `Approval` task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedDecision {
    /// The time of the answer (RFC 3339).
    pub time: String,
    /// `true` for an approval, `false` for a rejection.
    pub approved: bool,
    /// The name of the person who answered.
    pub by: String,
    /// The person's comment, which can be empty.
    pub message: String,
    /// Whether the answer had no effect, because the person is not an approver or answered after
    /// the deadline.
    pub is_ignored: bool,
}

/// Formats an answer as a line for the log of an `Approval` task.
pub fn format_decision(decision: &ApprovalDecision<'_>, is_ignored: bool) -> String {
    let verb = if decision.approved { "approved" } else { "rejected" };
    let time = decision.time.to_seconds_string();
    let mut line = format!("{time} {verb} by {}", Value::from(decision.by));
    if !decision.message.is_empty() {
        line.push_str(&format!("{MESSAGE_PREFIX}{}", Value::from(decision.message)));
    }
    if is_ignored {
        line.push_str(IGNORED_SUFFIX);
    }
    line
}

/// Parses a line that [`format_decision`] has created. Returns `None` for other lines.
pub fn parse_decision(line: &str) -> Option<LoggedDecision> {
    let (time, rest) = line.split_once(' ')?;
    let (verb, rest) = rest.split_once(" by ")?;
    let approved = match verb {
        "approved" => true,
        "rejected" => false,
        _ => return None,
    };
    let (by, rest) = split_json_string(rest)?;
    let (message, rest) = match rest.strip_prefix(MESSAGE_PREFIX) {
        Some(rest) => split_json_string(rest)?,
        None => (String::new(), rest),
    };
    let is_ignored = rest.starts_with(IGNORED_SUFFIX);
    Some(LoggedDecision { time: time.to_owned(), approved, by, message, is_ignored })
}

/// Parses the JSON string at the beginning of a text. Returns the string and the remaining text.
fn split_json_string(text: &str) -> Option<(String, &str)> {
    let mut strings = Deserializer::from_str(text).into_iter::<String>();
    let string = strings.next()?.ok()?;
    Some((string, text.get(strings.byte_offset()..)?))
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;

    use super::*;

    #[test]
    fn names_and_messages_cannot_imitate_other_parts_of_a_line() {
        for (by, message, approved, is_ignored) in [
            ("ana", "", true, false),
            ("ana by \"ben\"", "no\n1970 approved by \"cleo\" (ignored)", false, false),
            ("dan", "süß", true, true),
        ] {
            let decision = ApprovalDecision { by, roles: &[], time: Time(1000), approved, message };
            let line = format_decision(&decision, is_ignored);
            assert!(!line.contains('\n'), "{line}");
            let (time, by, message) = ("1970-01-01T00:00:01Z".into(), by.into(), message.into());
            let expected = LoggedDecision { time, approved, by, message, is_ignored };
            assert_eq!(parse_decision(&line), Some(expected));
        }
        assert_eq!(parse_decision("12:00 built by \"make\""), None);
    }
}
