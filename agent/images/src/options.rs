//! The options of the image store, and the environment variables that set them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_backoff::Backoff;

use crate::{Engine, Error, ErrorKind, HELPER_COMMAND, Platform, RegistrySettings, Result};

/// The options of an [`ImageStore`](crate::ImageStore).
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The size limit of the store in bytes. After each pull, the least recently used images are
    /// removed until the store is within the limit. Images that are in use are never removed.
    pub max_bytes: u64,
    /// The URLs of mirrors of Docker Hub. They are tried in this order, before Docker Hub itself.
    pub mirrors: Vec<String>,
    /// Whether Podman's mirrors of Docker Hub are tried after `mirrors`.
    pub uses_podman_hub_mirrors: bool,
    /// The certificates, insecure registries and mirrors of Docker and Podman.
    pub registries: RegistrySettings,
    /// The container engines that are searched for a missing image before it is pulled.
    pub engines: Vec<Engine>,
    /// The program and arguments of a command that calls [`run_helper`](crate::run_helper). Only a
    /// store with subordinate IDs needs it.
    pub helper: Vec<OsString>,
    /// The platform for which images are selected.
    pub platform: Platform,
    /// The limits for each layer.
    pub limits: Limits,
    /// The delays between retries of a request to a registry.
    pub backoff: Backoff,
}

/// Limits for a single layer. They stop a small archive from filling the disk when it is unpacked.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum size of an unpacked layer in bytes.
    pub max_bytes: u64,
    /// Maximum number of files, directories and links in a layer.
    pub max_entries: u64,
}

impl Limits {
    /// Returns an error if `bytes` exceeds the size limit. `subject` names the checked data.
    pub(crate) fn check_size(&self, bytes: u64, subject: &str) -> Result<()> {
        if bytes <= self.max_bytes {
            return Ok(());
        }
        let message = format!("{subject} is larger than the limit of {} bytes", self.max_bytes);
        Err(Error::new(ErrorKind::TooLarge, message)
            .with_help("if you trust the image, set TENON_IMAGES_MAX_SIZE to a larger size"))
    }

    /// Returns an error if `entries` exceeds the limit for the number of entries in an archive.
    pub(crate) fn check_entries(&self, entries: u64) -> Result<()> {
        if entries <= self.max_entries {
            return Ok(());
        }
        let message = format!("the archive contains more than {} files", self.max_entries);
        Err(Error::new(ErrorKind::TooLarge, message))
    }
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions {
            max_bytes: 20 << 30,
            mirrors: Vec::new(),
            uses_podman_hub_mirrors: true,
            registries: RegistrySettings::default(),
            engines: Vec::new(),
            // This path still refers to the running program after an update has replaced its file.
            helper: vec!["/proc/self/exe".into(), HELPER_COMMAND.into()],
            platform: Platform::current(),
            limits: Limits { max_bytes: 32 << 30, max_entries: 2_000_000 },
            backoff: Backoff::from_millis(500, 8_000),
        }
    }
}

impl StoreOptions {
    /// Returns the options that the environment variables `TENON_IMAGES_MAX_SIZE`,
    /// `TENON_REGISTRY_MIRRORS` and `TENON_IMAGE_ENGINES` specify, or their defaults.
    pub fn from_environment() -> Result<StoreOptions> {
        let mut options = StoreOptions::default();
        if let Some(size) = read_variable("TENON_IMAGES_MAX_SIZE", parse_size)? {
            options.max_bytes = size;
            options.limits.max_bytes = options.limits.max_bytes.max(size);
        }
        let mirrors = read_variable("TENON_REGISTRY_MIRRORS", |text| {
            let check = |url: &str| crate::registry::mirror_url(url).map(|_| url.to_owned());
            split_list(text).map(check).collect()
        })?;
        options.registries = RegistrySettings::from_environment();
        options.uses_podman_hub_mirrors = mirrors.is_none();
        options.mirrors = mirrors.unwrap_or_else(|| options.registries.docker_mirrors().to_vec());
        let engines = read_variable("TENON_IMAGE_ENGINES", |text| {
            split_list(text).map(str::parse).collect()
        })?;
        options.engines = engines.unwrap_or_else(|| vec![Engine::Docker, Engine::Podman]);
        Ok(options)
    }
}

fn read_variable<T>(name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>> {
    let value = std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    value.map(|value| parse(value.trim())).transpose().map_err(|problem| {
        Error::new(ErrorKind::Settings, format!("the variable {name} is invalid: {problem}"))
    })
}

/// Splits a list at its commas. The word `none` stands for an empty list.
fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty() && *item != "none")
}

/// Returns the directory of the image store: `TENON_IMAGES_DIR` if this variable is set, otherwise
/// `images` in the state directory.
pub fn store_directory(state_dir: &Path) -> PathBuf {
    let chosen = std::env::var_os("TENON_IMAGES_DIR").filter(|directory| !directory.is_empty());
    chosen.map_or_else(|| state_dir.join("images"), PathBuf::from)
}

/// Converts a size with a unit, such as `500MB` or `1.5TiB`, to bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let at = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(at);
    let units = ["", "k", "m", "g", "t"];
    let unit = unit.trim().to_ascii_lowercase();
    let (letter, base) = match unit.strip_suffix("ib") {
        Some(letter) => (letter, 1024_f64),
        None => (unit.strip_suffix('b').unwrap_or(&unit), 1000_f64),
    };
    let power = units.iter().position(|known| *known == letter);
    match (number.parse::<f64>(), power) {
        (Ok(number), Some(power)) => Ok((number * base.powi(power as i32)) as u64),
        _ => Err("specify a size such as 500MB, 20GB or 1.5TiB".to_owned()),
    }
}
