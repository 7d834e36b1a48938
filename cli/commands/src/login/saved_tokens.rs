//! The file in which `tenon login` saves a token for each cluster URL. Only its owner can read it.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use tenon_client::connect::urls;

use crate::config::{replace_private_file, user_config_dir};
use crate::exit::{Exit, Failure};

/// The saved tokens, by cluster URL.
pub struct SavedTokens {
    path: PathBuf,
    tokens: BTreeMap<String, String>,
}

/// Returns the saved token for the value of `--server`, or `None` if there is none.
pub fn saved_token(servers: Option<&str>) -> Option<String> {
    let urls = urls(&[servers?]).ok()?;
    SavedTokens::read().ok()?.get(&urls).map(str::to_owned)
}

impl SavedTokens {
    /// Reads the file. A missing file contains no tokens.
    pub fn read() -> Result<SavedTokens, Failure> {
        let directory = user_config_dir().ok_or_else(|| {
            Failure::new(Exit::Environment, "cannot find the directory for saved logins")
                .hint("set HOME or XDG_CONFIG_HOME")
        })?;
        let path = directory.join("tenon/logins.json");
        let tokens = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|_| {
                Failure::new(Exit::Environment, format!("{} is damaged", path.display()))
                    .hint("delete the file, and run `tenon login` again")
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => {
                return Err(Failure::new(
                    Exit::Environment,
                    format!("cannot read {}: {error}", path.display()),
                ));
            }
        };
        Ok(SavedTokens { path, tokens })
    }

    /// Returns the token for a list of URLs. Every URL must have the same token, so that a project's
    /// config file cannot obtain the token by adding a server to the list.
    pub fn get(&self, urls: &[String]) -> Option<&str> {
        let token = self.tokens.get(urls.first()?)?;
        urls.iter().all(|url| self.tokens.get(url) == Some(token)).then_some(token.as_str())
    }

    /// Saves a token for each of the URLs.
    pub fn insert(mut self, urls: &[String], token: &str) -> Result<(), Failure> {
        self.tokens.extend(urls.iter().map(|url| (url.clone(), token.to_owned())));
        self.write()
    }

    /// Deletes a token from all URLs for which it was saved.
    pub fn remove(mut self, token: &str) -> Result<(), Failure> {
        self.tokens.retain(|_, saved| saved != token);
        self.write()
    }

    fn write(&self) -> Result<(), Failure> {
        replace_private_file(&self.path, &crate::terminal::to_json(&self.tokens)?).map_err(
            |error| {
                Failure::new(
                    Exit::Environment,
                    format!("cannot write {}: {error}", self.path.display()),
                )
            },
        )
    }
}
