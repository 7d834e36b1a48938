//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const STEP_ARCHIVE: &str = "step/archive"; // The archive cannot be unpacked.
pub const STEP_CONFIG: &str = "step/config"; // The params of the native step are invalid.
pub const STEP_EXISTS: &str = "step/exists"; // The file already exists, or the directory is not empty.
pub const STEP_FAIL: &str = "step/fail"; // The native step `fail` has run.
pub const STEP_FILE: &str = "step/file"; // A file cannot be read or written.
pub const STEP_KEY: &str = "step/key"; // The key does not identify exactly one value.
pub const STEP_MISSING: &str = "step/missing"; // The file, repository or revision does not exist.
pub const STEP_NOT_TEXT: &str = "step/not-text"; // The file is not UTF-8 text.
pub const STEP_PATH: &str = "step/path"; // The path is outside of the task's directories, or is not allowed here.
pub const STEP_SYNTAX: &str = "step/syntax"; // The file is not valid JSON or YAML.
pub const STEP_TOO_LARGE: &str = "step/too-large"; // The file or response exceeds the size limit.
pub const VALIDATE_NATIVE_STEP: &str = "validate/native-step"; // A native step is invalid.
