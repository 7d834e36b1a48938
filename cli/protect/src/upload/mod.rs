//! Selects and saves the files of a directory that leave this machine. Other people can download
//! them, so they must contain no Secrets or credentials.

mod clean_upload;
mod reachable_objects;
mod secret_check;
mod secret_files;
mod upload_selection;

pub use clean_upload::{CleanUpload, UploadRequest};
pub(crate) use clean_upload::{copy_failure, report_differences};
pub use secret_files::SecretFiles;
pub use upload_selection::{IGNORE_FILE, OmittedFiles};
