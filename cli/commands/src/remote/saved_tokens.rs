//! The files in which `tenon login` saves a token for each cluster URL, and the trust with which it
//! has verified the server. Only their owner can read them.
//!
//! The trust has a file of its own, because other releases expect only tokens in `logins.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenon_client::Access;
use tenon_client::connect::urls;
use tenon_process::exit::{Exit, Failure};
use tenon_trust::{Token, TokenKind};
use tenon_webclient::MachineCertificates;

use crate::private_files::{replace_private_file, user_config_dir};

const TOKENS_FILE: &str = "logins.json";
const TRUST_FILE: &str = "login-trust.json";

/// The saved logins.
pub struct SavedTokens {
    directory: PathBuf,
    /// The tokens, by cluster URL.
    tokens: BTreeMap<String, String>,
    /// The trust of each login, by the ID of its token.
    trust: BTreeMap<String, SavedTrust>,
}

/// The servers that a login trusts in addition to the coordinators of its cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedTrust {
    /// The content of the file in `--ca`.
    pub authorities: Option<String>,
    /// The URL of the reverse proxy that the login has verified with the machine's CAs.
    pub reverse_proxy: Option<String>,
}

/// The token of a command, and the servers that may receive it.
#[derive(Default)]
pub struct Credentials {
    pub token: Option<String>,
    pub trust: SavedTrust,
}

impl Credentials {
    /// Converts the credentials for a client. `authorities` replaces the saved CA certificates.
    pub fn to_access(&self, authorities: Option<String>) -> Result<Access, Failure> {
        let authorities = authorities.or_else(|| self.trust.authorities.clone());
        let access = Access::of_user(self.token.as_deref(), authorities.as_deref())?;
        let machine = || MachineCertificates::current().to_pem();
        Ok(access.with_reverse_proxies(machine, self.trust.reverse_proxy.clone()))
    }
}

/// Returns the saved login for the value of `--server`, or `None` if there is none.
pub fn saved_login(servers: Option<&str>) -> Option<Credentials> {
    let urls = urls(&[servers?]).ok()?;
    SavedTokens::read().ok()?.get(&urls)
}

/// Returns the value of `--server` for each saved login.
pub fn saved_servers() -> Result<Vec<String>, Failure> {
    if user_config_dir().is_none() {
        return Ok(Vec::new());
    }
    let saved = SavedTokens::read()?;
    let mut by_token: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (url, token) in &saved.tokens {
        by_token.entry(token).or_default().push(url);
    }
    let mut servers: Vec<String> = by_token.values().map(|urls| urls.join(",")).collect();
    servers.sort();
    Ok(servers)
}

impl SavedTokens {
    /// Reads the files. A missing file contains no logins.
    pub fn read() -> Result<SavedTokens, Failure> {
        let directory = user_config_dir().ok_or_else(|| {
            Failure::new(Exit::Environment, "cannot find the directory for saved logins")
                .hint("set HOME or XDG_CONFIG_HOME")
        })?;
        let directory = directory.join("tenon");
        let tokens = read_map(&directory.join(TOKENS_FILE))?;
        let trust = read_map(&directory.join(TRUST_FILE))?;
        Ok(SavedTokens { directory, tokens, trust })
    }

    /// Returns the login for a list of URLs. Every URL must have the same token, so that a project's
    /// config file cannot obtain the token by adding a server to the list.
    pub fn get(&self, urls: &[String]) -> Option<Credentials> {
        let token = self.tokens.get(urls.first()?)?;
        let trust = token_id(token).and_then(|id| self.trust.get(&id)).cloned().unwrap_or_default();
        let is_shared = urls.iter().all(|url| self.tokens.get(url) == Some(token));
        is_shared.then(|| Credentials { token: Some(token.clone()), trust })
    }

    /// Saves a token for each of the URLs.
    pub fn insert(
        mut self,
        urls: &[String],
        token: &str,
        trust: SavedTrust,
    ) -> Result<(), Failure> {
        self.tokens.extend(urls.iter().map(|url| (url.clone(), token.to_owned())));
        self.trust.extend(token_id(token).map(|id| (id, trust)));
        self.write()
    }

    /// Deletes a token from all URLs for which it was saved.
    pub fn remove(mut self, token: &str) -> Result<(), Failure> {
        self.tokens.retain(|_, saved| saved != token);
        self.write()
    }

    fn write(mut self) -> Result<(), Failure> {
        let ids: Vec<String> = self.tokens.values().filter_map(|token| token_id(token)).collect();
        self.trust.retain(|id, _| ids.contains(id));
        write_map(&self.directory.join(TRUST_FILE), &self.trust)?;
        write_map(&self.directory.join(TOKENS_FILE), &self.tokens)
    }
}

fn token_id(token: &str) -> Option<String> {
    Some(Token::parse(TokenKind::Api, token).ok()?.id)
}

fn read_map<T: DeserializeOwned>(path: &Path) -> Result<BTreeMap<String, T>, Failure> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|_| {
            Failure::new(Exit::Environment, format!("{} is damaged", path.display()))
                .hint("delete the file, and run `tenon login` again")
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => {
            Err(Failure::new(Exit::Environment, format!("cannot read {}: {error}", path.display())))
        }
    }
}

fn write_map<T: Serialize>(path: &Path, map: &BTreeMap<String, T>) -> Result<(), Failure> {
    replace_private_file(path, &tenon_process::terminal::to_json(map)?).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
    })
}
