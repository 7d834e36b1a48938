//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const BLOBS_ADDRESS: &str = "blobs/address"; // The address of the object store is invalid.
pub const BLOBS_BAD_MANIFEST: &str = "blobs/bad-manifest"; // The manifest of a snapshot is invalid.
pub const BLOBS_CANCELLED: &str = "blobs/cancelled"; // Saving or restoring a directory was cancelled.
pub const BLOBS_DAMAGED_CHUNK: &str = "blobs/damaged-chunk"; // A chunk of a snapshot is damaged.
pub const BLOBS_FAILED: &str = "blobs/failed"; // The chunk store accepts no more data after a failed write.
pub const BLOBS_IO: &str = "blobs/io"; // A file of the chunk store or of the directory cannot be accessed.
pub const BLOBS_LOCKED: &str = "blobs/locked"; // Another process uses the chunk store.
pub const BLOBS_MISSING_CHUNK: &str = "blobs/missing-chunk"; // A chunk of a snapshot is missing.
pub const BLOBS_NO_SPACE: &str = "blobs/no-space"; // The disk filled up while chunks or files were written.
pub const BLOBS_NO_SUCH_PATH: &str = "blobs/no-such-path"; // The snapshot does not contain the path.
pub const BLOBS_REMOTE: &str = "blobs/remote"; // A request to the remote chunk store failed.
pub const BLOBS_TOO_DEEP: &str = "blobs/too-deep"; // The directory has too many levels to be saved.
pub const BLOBS_TOO_LARGE: &str = "blobs/too-large"; // The snapshot has too many files, or their names are too long.
pub const BLOBS_UNFINISHED_RESTORE: &str = "blobs/unfinished-restore"; // The directory is incomplete after an interrupted restore.
