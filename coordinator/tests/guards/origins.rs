//! Decisions about trust use the verified origin of a run, and never its labels.
