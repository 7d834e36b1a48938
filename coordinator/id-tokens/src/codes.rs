//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_proto::codes::*;

pub const INTERNAL_CRYPTOGRAPHY: &str = "internal/cryptography"; // A key or signature for ID tokens cannot be generated.
pub const INVALID_ISSUER: &str = "invalid/issuer"; // The URL of the issuer of ID tokens is invalid.
pub const INVALID_KEY: &str = "invalid/key"; // The key for signing ID tokens is missing or unsuitable.
