//! Warnings that are reported when a run is submitted, for example about a field that Tenon ignores.
//! They are stored in the `run-start` event, so that `tenon logs` can show them later.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Submission;
use crate::taskrun::warnings::{MAX_WARNING_BYTES, MAX_WARNINGS};

/// A warning that was reported when the run was submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunWarning {
    /// The stable code of the warning.
    pub code: String,
    /// The text of the warning. A warning about a file begins with `FILE:LINE:COLUMN`.
    pub message: String,
}

impl Submission {
    /// Adds a warning to the run's `run-start` event. Duplicates are ignored. A note replaces a
    /// warning that is too long, and all warnings beyond the maximum number.
    pub fn add_warning(&mut self, code: &str, mut message: String) {
        if message.len() > MAX_WARNING_BYTES {
            // Truncating could cut a secret in two, and the remaining part would not be masked.
            message = format!("a warning with the code {code} is too long to be stored");
        }
        let mut warning = RunWarning { code: code.to_owned(), message };
        let warnings = &mut self.context.get_or_insert_default().warnings;
        let limit = MAX_WARNINGS as usize;
        if warnings.len() > limit || warnings.contains(&warning) {
            return;
        }
        if warnings.len() == limit {
            warning.message = format!("this run has more than {limit} warnings");
        }
        warnings.push(warning);
    }

    /// Removes the warnings, so that the caller can move them into a new context.
    pub fn take_warnings(&mut self) -> Vec<RunWarning> {
        self.context
            .as_mut()
            .map(|context| std::mem::take(&mut context.warnings))
            .unwrap_or_default()
    }

    /// Prepares the warnings for storage. `mask` removes secrets from a text.
    pub fn finish_warnings(&mut self, mask: impl Fn(&mut String)) {
        let Some(context) = &mut self.context else { return };
        context.warnings.iter_mut().for_each(|warning| mask(&mut warning.message));
    }
}
