//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const HISTORY_AMBIGUOUS: &str = "history/ambiguous"; // Several runs match.
pub const HISTORY_BUSY: &str = "history/busy"; // The run is in progress in another process.
pub const HISTORY_ELSEWHERE: &str = "history/elsewhere"; // A remote source of events, such as a coordinator, returned an error.
pub const HISTORY_EMPTY: &str = "history/empty"; // No runs are stored.
pub const HISTORY_IO: &str = "history/io"; // A file of a stored run cannot be accessed.
pub const HISTORY_NOT_FOUND: &str = "history/not-found"; // No run matches.
pub const HISTORY_RECORD: &str = "history/record"; // A stored event is damaged.
pub const HISTORY_SUMMARY: &str = "history/summary"; // The summary of a stored run cannot be read.
