//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const RESOLVE_DENIED: &str = "resolve/denied"; // Credentials are missing or rejected, or the server is not allowed.
pub const RESOLVE_NOT_FOUND: &str = "resolve/not-found"; // The remote object does not exist.
pub const RESOLVE_OFF: &str = "resolve/off"; // The resolver does not exist or is disabled.
pub const RESOLVE_OFFLINE: &str = "resolve/offline"; // The object is not in the cache, and `--offline` forbids requests.
pub const RESOLVE_PARAMS: &str = "resolve/params"; // The params of the reference or the settings of its resolver are invalid.
pub const RESOLVE_UNREACHABLE: &str = "resolve/unreachable"; // The server did not respond in time, or is overloaded.
pub const RESOLVE_UNUSABLE: &str = "resolve/unusable"; // The fetched content is invalid.
