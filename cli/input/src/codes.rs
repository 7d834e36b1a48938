//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_fault::codes::*;

pub const PROJECT_LINK: &str = "project/link"; // The path is a symbolic link, which Tenon does not follow.
pub const PROJECT_OUTSIDE: &str = "project/outside"; // The path leads out of the project.
pub const REPRODUCE_CHANGES: &str = "reproduce/changes"; // The changes in the checkout cannot be applied to the task's workspace.
