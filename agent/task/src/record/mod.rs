//! Reads the record files of containers, and converts their content to reports.

mod follow;
mod inotify;
mod lines;
pub mod mark;
mod mask_commands;
mod masker;
mod pace;
mod packer;
mod reports;
mod shared_masker;
mod tail;
mod window;

pub use follow::{RecordEvent, RecordFile, RecordFollower, follow};
pub use lines::{LONGEST_LINE, LineSplitter, OutputPosition};
pub use mark::{IncompleteLine, Mark, PendingMark};
pub(crate) use masker::MaskFile;
pub use masker::{AttemptMasker, MASK_FILE};
pub use pace::Pace;
pub use reports::{
    ContainerDetails, NEVER_STARTED, keep_last_line, output, sidecar_ended, step_ended,
};
pub use shared_masker::forget_masker;
pub use window::{OutputPermit, OutputShare, OutputWindow};
