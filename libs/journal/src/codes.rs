//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const JOURNAL_DAMAGED: &str = "journal/damaged"; // A journal is damaged.
pub const JOURNAL_FAILED: &str = "journal/failed"; // A journal accepts no more records after a failed write.
pub const JOURNAL_GONE: &str = "journal/gone"; // The record was deleted from the journal.
pub const JOURNAL_IO: &str = "journal/io"; // A file of a journal cannot be accessed.
pub const JOURNAL_LOCKED: &str = "journal/locked"; // Another process uses the journal.
pub const JOURNAL_NO_SPACE: &str = "journal/no-space"; // The disk with a journal is full.
pub const JOURNAL_TOO_LARGE: &str = "journal/too-large"; // A record exceeds the size limit.
pub const OUTPUT_DAMAGED: &str = "output/damaged"; // A chunk of a step's output is damaged.
pub const OUTPUT_TOO_LARGE: &str = "output/too-large"; // A chunk of a step's output exceeds the size limit.
