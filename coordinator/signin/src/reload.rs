//! Applies changed rules of the configuration file while a coordinator runs.

use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use crate::SignIn;
use crate::config::{Config, read_file};
use crate::error::{Error, Result};

/// The configuration file and the result of its latest read.
#[derive(Debug)]
pub(crate) struct WatchedFile {
    path: PathBuf,
    content: Result<String>,
    /// Whether `content` has not been applied or rejected yet.
    is_pending: bool,
}

impl WatchedFile {
    pub(crate) fn new(path: &Path, content: String) -> WatchedFile {
        WatchedFile { path: path.to_owned(), content: Ok(content), is_pending: false }
    }

    /// Reads the file, and returns each changed version once. Two consecutive reads must agree,
    /// because a partly written rule could lack its `namespaces` and apply to all of them.
    fn read_change(&mut self) -> Result<Option<Config>> {
        // A pipe can only be read once, and opening it again could block.
        if self.path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Ok(None);
        }
        let content = read_file(&self.path);
        if content != self.content {
            self.content = content;
            self.is_pending = true;
            return Ok(None);
        }
        if !std::mem::take(&mut self.is_pending) {
            return Ok(None);
        }
        let text = content?;
        Config::parse_file(&self.path, &text).map(Some)
    }
}

impl SignIn {
    /// Checks the configuration file for a change, and returns true if the rules were replaced. A
    /// change takes effect in the second call that sees it. All other settings keep their values.
    ///
    /// # Errors
    /// Fails once for each version of the file that is unreadable, is invalid or lacks a current
    /// provider. The rules of all providers then stay unchanged.
    pub fn reload_rules(&self) -> Result<bool> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(config) = file.read_change()? else { return Ok(false) };
        let mut replacements = Vec::new();
        for provider in &self.providers {
            let current = provider.config();
            let Some(new) = config.providers.iter().find(|new| new.issuer == current.issuer) else {
                return Err(Error::Config(format!(
                    "{}: the issuer {} is missing; restart the coordinator to replace or remove a provider",
                    file.path.display(),
                    current.issuer
                )));
            };
            replacements.push((current, new.rules().to_vec()));
        }
        for (current, rules) in replacements {
            *current.rules.write().unwrap_or_else(PoisonError::into_inner) = rules;
        }
        Ok(true)
    }
}
