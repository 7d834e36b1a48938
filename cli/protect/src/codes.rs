//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_input::codes::*;
pub use tenon_kubernetes_backend::codes::*;

pub const PROJECT_STATE: &str = "project/state"; // A Git repository tracks files in the state directory.
pub const UPLOAD_FILES: &str = "upload/files"; // Tenon cannot read the files of an upload, or they contain credentials that .tenonignore does not mention.
pub const WORKSPACE_LINK: &str = "workspace/link"; // The directory of a workspace was replaced by a symbolic link.
