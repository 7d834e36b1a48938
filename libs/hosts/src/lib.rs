//! Lists of hosts, and the decision whether a task may connect to a host.
//!
//! A task can have several lists, such as its own and that of its namespace. A connection needs the
//! permission of all of them, so adding a list never allows more.

#![forbid(unsafe_code)]

mod destination;
mod limits;
mod list;
mod pattern;

pub use destination::Destination;
pub use limits::{Access, HostLimit, HostLimits, ListSource};
pub use list::{HostList, InvalidEntry, MAX_ENTRIES};
pub use pattern::HostPattern;
