//! The warnings that a user gets when starting a run, such as those about its files. The event
//! `run-start` keeps them, so that the stored log has them too.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Submission;
use crate::taskrun::warnings::{MAX_WARNING_BYTES, MAX_WARNINGS};

/// A warning that the starter of a run has got.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunWarning {
    /// The stable code of the warning.
    pub code: String,
    /// A text for people, which begins with the position in a file if there is one.
    pub message: String,
}

impl Submission {
    /// Keeps a warning for the event `run-start`, unless the run already has the same one.
    pub fn add_warning(&mut self, code: &str, mut message: String) {
        let warnings = &mut self.context.get_or_insert_default().warnings;
        let limit = MAX_WARNINGS as usize;
        if warnings.len() == limit {
            message = format!("this run has more than {limit} warnings");
        } else if message.len() > MAX_WARNING_BYTES {
            // A text is never shortened, because a part of a secret could not be masked.
            message = format!("a warning with the code {code} is too long to be stored");
        }
        let warning = RunWarning { code: code.to_owned(), message };
        if warnings.len() <= limit && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
}
