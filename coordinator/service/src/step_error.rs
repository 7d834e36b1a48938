//! The errors of work that depends on a Git server, which say whether a retry can help.

use std::fmt;

use tenon_fault::Fault;

/// An error that occurred while a webhook delivery was processed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepError {
    /// A temporary error. The delivery is processed again later.
    Temporary(String),
    /// The Git server is rate limiting requests. Contains the message and the requested delay in
    /// seconds.
    RateLimited(String, u64),
    /// The commit does not exist, or is not published yet.
    MissingCommit(String),
    /// A permanent error, which a user has to fix.
    Permanent(String),
}

impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (StepError::Temporary(why)
        | StepError::RateLimited(why, _)
        | StepError::MissingCommit(why)
        | StepError::Permanent(why)) = self;
        f.write_str(why)
    }
}

impl From<Fault> for StepError {
    fn from(fault: Fault) -> StepError {
        StepError::Temporary(fault.to_string())
    }
}
