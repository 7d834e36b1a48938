//! Single sign-on with OpenID Connect: the configuration, the rules that map groups to roles, and
//! the client that talks to identity providers.
//!
//! Only [`Provider`] and [`SignIn`] do I/O. This crate stores nothing; the coordinator keeps
//! people and their sessions in [`tenon_trust::Trust`].

#![forbid(unsafe_code)]

pub mod codes;
mod config;
mod error;
mod id_token;
mod profile;
mod provider;
mod reload;
mod rules;

use std::path::Path;
use std::sync::Mutex;

pub use config::{Config, Lifetimes, ProviderConfig};
pub use error::{Error, Result};
pub use profile::{Claims, Profile, person_id};
pub use provider::{Attempt, Provider, ProviderResponse};

use crate::config::read_file;
use crate::reload::WatchedFile;

/// The identity providers of a coordinator, and the lifetimes of the tokens that it issues.
#[derive(Debug)]
pub struct SignIn {
    pub providers: Vec<Provider>,
    pub lifetimes: Lifetimes,
    file: Mutex<WatchedFile>,
}

impl SignIn {
    /// Reads a configuration file and the files that it refers to. This sends no requests, so a
    /// coordinator can start while a provider is down.
    pub fn load(path: &Path) -> Result<SignIn> {
        let text = read_file(path)?;
        let Config { providers, lifetimes } = Config::parse_file(path, &text)?;
        let file = Mutex::new(WatchedFile::new(path, text));
        let directory = path.parent().unwrap_or(path);
        let providers = providers.into_iter().map(|config| Provider::new(config, directory));
        Ok(SignIn { providers: providers.collect::<Result<_>>()?, lifetimes, file })
    }

    /// Returns the provider with this name.
    pub fn provider(&self, name: &str) -> Option<&Provider> {
        self.providers.iter().find(|provider| provider.config().name == name)
    }

    /// Returns the provider with this issuer URL.
    pub fn provider_with_issuer(&self, issuer: &str) -> Option<&Provider> {
        self.providers.iter().find(|provider| provider.config().issuer == issuer)
    }
}
