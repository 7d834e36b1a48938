//! The parts of a shell in the environment of a step that `tenon shell` and `tenon run` share.

pub mod on_failure;
pub mod select_step;
pub mod terminal;
pub mod terminal_lock;
