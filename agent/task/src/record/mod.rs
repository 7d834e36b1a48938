//! Reads the record files of containers, and converts their content to reports.

mod follow;
mod inotify;
mod lines;
pub mod mark;
mod mask_commands;
mod masker;
mod reports;
mod tail;

pub use follow::{RecordEvent, RecordFile, RecordFollower, follow};
pub use lines::{LONGEST_LINE, LineSplitter, OutputPosition};
pub use mark::{IncompleteLine, Mark, PendingMark};
pub(crate) use masker::MaskFile;
pub use masker::{AttemptMasker, MASK_FILE};
pub use reports::{
    ContainerDetails, NEVER_STARTED, keep_last_line, output, sidecar_ended, step_ended,
};
