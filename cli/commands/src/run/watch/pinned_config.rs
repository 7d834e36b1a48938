//! Keeps steps from giving more rights to the next run of `tenon run --watch`.
//!
//! Each run reads the config files again. No run starts after either of these changes, because a
//! step could have made them:
//! - The file that `--config` names was edited. Tenon uses this file without `tenon trust`.
//! - `.git` and `tenon.toml` were deleted, so that an enclosing project's `tenon.toml` applies.

use std::path::PathBuf;

use crate::config::explicit_config_file;
use crate::input::{self, project_config};

/// The source of the configuration when the user started the command.
pub enum PinnedConfig {
    /// The file of `--config`, and its content.
    Explicit(PathBuf, Option<String>),
    /// The number of directories from the working directory up to the root of the project.
    ProjectDepth(usize),
}

impl PinnedConfig {
    pub fn current() -> PinnedConfig {
        match explicit_config_file() {
            Some(path) => PinnedConfig::Explicit(path.clone(), input::read_text(&path).ok()),
            None => PinnedConfig::ProjectDepth(project_config::directories_up_to_root().len()),
        }
    }

    /// Describes a change after which no run may start. Returns `None` if there is none.
    pub fn describe_change(&self) -> Option<String> {
        match self {
            PinnedConfig::Explicit(path, text) => (input::read_text(path).ok() != *text)
                .then(|| format!("{} has changed", path.display())),
            PinnedConfig::ProjectDepth(depth) => (project_config::directories_up_to_root().len()
                > *depth)
                .then(|| "this directory now belongs to an enclosing project".to_owned()),
        }
    }
}
