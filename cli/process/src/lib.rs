//! The access of the `tenon` process to its surroundings: the terminal, signals, exit codes and the
//! machine. All other crates of the command line share it.

mod async_runtime;
pub mod command_text;
pub mod confirmation;
pub mod exit;
pub mod machine;
pub mod random;
pub mod signals;
pub mod terminal;

pub use async_runtime::runtime;
