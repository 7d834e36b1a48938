//! The custom tasks that are built into Tenon (`tenon.dev/v1`): [`approval`] waits for people,
//! [`wait`] waits for a time, a web server or a file, and [`run`] runs another Pipeline.
//!
//! Parsing, validation ([`check`]) and all decisions are pure functions. Only the module `drivers`
//! performs I/O.

#![forbid(unsafe_code)]

pub mod approval;
pub mod approval_log;
mod approval_timeouts;
mod check;
pub mod codes;
#[cfg(feature = "drivers")]
pub mod drivers;
mod fields;
mod ignored_rejections;
pub mod run;
pub mod run_tree;
pub mod wait;
mod when;

pub use check::check;
pub use fields::{FieldError, TaskFields};
pub use when::TaskTime;
