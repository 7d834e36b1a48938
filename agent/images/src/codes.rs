//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const IMAGE_DENIED: &str = "image/denied"; // The registry requires other credentials.
pub const IMAGE_DISK_FULL: &str = "image/disk-full"; // The disk with the image store is full.
pub const IMAGE_IN_USE: &str = "image/in-use"; // The image cannot be removed, because a step uses it.
pub const IMAGE_INVALID: &str = "image/invalid"; // The image is damaged, or a layer contains an unsafe entry.
pub const IMAGE_INVALID_NAME: &str = "image/invalid-name"; // The name of the image is invalid.
pub const IMAGE_NOT_FOUND: &str = "image/not-found"; // The image or the archive does not exist.
pub const IMAGE_NOT_PRESENT: &str = "image/not-present"; // The image is not on this machine, and the pull policy forbids pulling it.
pub const IMAGE_PLATFORM: &str = "image/platform"; // The image is for another operating system or architecture.
pub const IMAGE_SETTINGS: &str = "image/settings"; // An option of the image store is invalid.
pub const IMAGE_STORE: &str = "image/store"; // A file in the image store cannot be read or written.
pub const IMAGE_TOO_LARGE: &str = "image/too-large"; // The image exceeds a limit for its size or its number of files.
pub const IMAGE_UNAVAILABLE: &str = "image/unavailable"; // The registry is unreachable or overloaded.
pub const IMAGE_USER_NAMESPACE: &str = "image/user-namespace"; // The user cannot create a user namespace with subordinate IDs.
