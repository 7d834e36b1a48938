//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_tekton::codes::DECODE_UNKNOWN_FIELD;

pub const TRIGGERS_IGNORED: &str = "triggers/ignored"; // An object or a field of Tekton Triggers has no effect in Tenon.
pub const TRIGGERS_INVALID: &str = "triggers/invalid"; // An object of Tekton Triggers is invalid.
pub const TRIGGERS_UNSUPPORTED: &str = "triggers/unsupported"; // An object uses a feature of Tekton Triggers that Tenon lacks, such as a custom interceptor.
