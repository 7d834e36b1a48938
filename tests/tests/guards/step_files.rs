//! The agent never follows a link that a step has created.
