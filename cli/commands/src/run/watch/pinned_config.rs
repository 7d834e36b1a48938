//! Keeps steps from giving more rights to the next run of `tenon run --watch`.
//!
//! Each run reads the config files again. No run starts after any of these changes, because a
//! step could have made them:
//! - The file that `--config` names was edited. Tenon uses this file without `tenon trust`.
//! - `.git` and `tenon.toml` were deleted, so that an enclosing project's `tenon.toml` applies.
//! - An option such as `backend` was removed from `tenon.toml`. Only setting an option needs trust,
//!   but the default can allow more than the removed value.

use std::collections::BTreeSet;
use std::path::PathBuf;

use tenon_input::project_config;

use crate::config::{explicit_config_file, read_project_run_keys};

/// The source of the configuration when the user started the command.
pub enum PinnedConfig {
    /// The file of `--config`, and its content.
    Explicit(PathBuf, Option<String>),
    Project {
        /// The number of directories from the working directory up to the root of the project.
        depth: usize,
        /// The options that `tenon.toml` had for the latest run, and must keep.
        keys: BTreeSet<String>,
    },
}

impl PinnedConfig {
    pub fn current() -> PinnedConfig {
        match explicit_config_file() {
            Some(path) => PinnedConfig::Explicit(path.clone(), tenon_input::read_text(&path).ok()),
            None => PinnedConfig::Project {
                depth: project_config::directories_up_to_root().len(),
                keys: BTreeSet::new(),
            },
        }
    }

    /// Returns the reason why the next run must not start, or `None` if it may start. Also records
    /// the current options of `tenon.toml`, so that the next call notices if one was removed.
    pub fn check_next_run(&mut self) -> Option<String> {
        match self {
            PinnedConfig::Explicit(path, text) => (tenon_input::read_text(path).ok() != *text)
                .then(|| format!("{} has changed", path.display())),
            PinnedConfig::Project { depth, keys } => {
                if project_config::directories_up_to_root().len() > *depth {
                    return Some("this directory now belongs to an enclosing project".to_owned());
                }
                // If the file is invalid, the run reports this and executes no step.
                let mut current = read_project_run_keys()?;
                if let Some(removed) = keys.difference(&current).next() {
                    return Some(format!("tenon.toml no longer sets {removed}"));
                }
                current.remove("param");
                *keys = current;
                None
            }
        }
    }
}
