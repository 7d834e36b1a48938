//! Stores the runs of the local machine. Each run has its own directory `<state>/runs/<RunId>/`.
//!
//! | file | content |
//! |---|---|
//! | `events/` | The journal with the events of the run; see [`record`] |
//! | `run.json` | The [`Summary`], which is replaced atomically |
//! | `objects.yaml` | The final run object and its children |
//! | `lock` | Locked by the [`RunWriter`]. Shows other processes that the run is in progress, and contains its process ID. |
//! | others | Files for Tenon itself; see [`RunFile`] |
//!
//! If a run has no `run-end` event and no writer, its status is `interrupted`.

#![forbid(unsafe_code)]

mod cached_results;
pub mod codes;
mod commit_details;
pub mod error;
mod find;
mod log;
mod prune;
mod reader;
mod record;
mod signal;
mod store;
mod summary;
mod writer;

pub use commit_details::CommitDetails;
pub use error::{Error, Result};
pub use prune::{PrunePolicy, PrunedRun};
pub use reader::{ReadResult, RunReader, StoredEvent};
pub use record::{decode, encode};
pub use store::{RunFile, Store, default_state_dir};
pub use summary::{RunStatus, Summary, TaskCounts};
pub use writer::RunWriter;
