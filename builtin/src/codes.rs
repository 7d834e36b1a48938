//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const VALIDATE_APPROVAL_IGNORED: &str = "validate/approval-ignored"; // Tasks run after an Approval task even if it is rejected.
pub const VALIDATE_APPROVAL_TIMEOUT: &str = "validate/approval-timeout"; // A timeout ends an Approval task before its deadline.
pub const VALIDATE_BUILTIN_TASK: &str = "validate/builtin-task"; // A built-in custom task is invalid.
