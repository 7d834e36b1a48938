//! Decides which tasks may use an image that is already on this machine.
//!
//! An image that was pulled with an image pull secret is private. A task may use it if it has
//! credentials with which the image was pulled before. Otherwise, the registry must be asked again.
//! All other images are public: those that were pulled without credentials or with those of the
//! machine, and those that the owner of the machine has built or loaded.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_registry::RegistryCredentials;

use crate::credentials::all_logins_in;
use crate::digest::Digest;
use crate::error::if_exists;
use crate::name::ImageName;
use crate::{Error, Result};

/// The name of the file with the records.
const FILE_NAME: &str = "pulls.json";
/// Maximum number of credentials that are remembered for one image. The oldest are dropped first.
const MAX_CREDENTIALS: usize = 64;
/// Maximum number of unfinished pulls that are remembered. The oldest are dropped first.
const MAX_UNFINISHED: usize = 1000;

/// The file that records with which credentials each image was pulled. Several processes can use
/// it at the same time.
#[derive(Clone, Debug)]
pub struct PullRecords {
    directory: PathBuf,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Records {
    /// The pulled images, by their ID.
    images: BTreeMap<String, PulledImage>,
    /// The names of the images whose pull has begun, but has no known result.
    unfinished: Vec<String>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct PulledImage {
    /// The full names by which the image was pulled.
    names: BTreeSet<String>,
    /// Those of the `names` by which a later pull has got another image.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    former_names: BTreeSet<String>,
    public: bool,
    /// The hashes of the credentials with which the image was pulled.
    credentials: Vec<String>,
}

impl PullRecords {
    /// Uses the records in a directory that only the current user can access.
    pub fn new(directory: &Path) -> PullRecords {
        PullRecords { directory: directory.to_owned() }
    }

    /// Returns whether a task may use a local image without asking the registry.
    ///
    /// `reference` is the name or ID that the task specifies, and `pull_configs` contains its image
    /// pull secrets. `id` and `names` belong to the image that was found.
    pub fn allows(
        &self,
        reference: &str,
        id: &str,
        names: &[String],
        pull_configs: &[Vec<u8>],
    ) -> Result<bool> {
        let records = self.read()?;
        let names: Vec<String> = names.iter().map(|name| full_name(name)).collect();
        let Some(pulled) = records.images.get(id) else {
            return Ok(!records.may_be_unrecorded(&names));
        };
        let is_known = |login| pulled.credentials.contains(&hash_credentials(id, login));
        if pulled.public || all_logins_in(pull_configs).iter().any(is_known) {
            return Ok(true);
        }
        // A tag that no pull has created comes from the owner of the machine.
        let name = full_name(reference);
        let is_tag = names.contains(&name) && !name.contains('@') && reference != id;
        Ok(is_tag && !pulled.names.contains(&name) && !records.may_be_unrecorded(&names))
    }

    /// Records that the registry has granted access to an image with `login`. The image is public
    /// unless these credentials come from `pull_configs`.
    pub fn record_pull(
        &self,
        reference: &str,
        id: &str,
        login: Option<&RegistryCredentials>,
        pull_configs: &[Vec<u8>],
    ) -> Result<()> {
        let login = login.filter(|login| all_logins_in(pull_configs).contains(login));
        self.update(|records| {
            let name = full_name(reference);
            for earlier in records.images.values_mut().filter(|image| image.names.contains(&name)) {
                earlier.former_names.insert(name.clone());
            }
            let pulled = records.images.entry(id.to_owned()).or_default();
            pulled.former_names.remove(&name);
            pulled.names.insert(name);
            match login.map(|login| hash_credentials(id, login)) {
                Some(hash) if pulled.credentials.contains(&hash) => {}
                Some(hash) => push_limited(&mut pulled.credentials, hash, MAX_CREDENTIALS),
                None => pulled.public = true,
            }
        })
    }

    /// Records that all tasks may use an image, even if it is later pulled with credentials.
    pub fn record_public(&self, id: &str) -> Result<()> {
        self.update(|records| records.images.entry(id.to_owned()).or_default().public = true)
    }

    /// Returns whether the image `id` is the result of the last pull of `reference`. If it is not,
    /// the owner of the machine has given it this name.
    pub fn is_last_pull(&self, reference: &str, id: &str) -> Result<bool> {
        let name = full_name(reference);
        let is_current = |image: &PulledImage| {
            image.names.contains(&name) && !image.former_names.contains(&name)
        };
        Ok(self.read()?.images.get(id).is_some_and(is_current))
    }

    /// Records that a container engine begins a pull. Until [`PullRecords::end_pull`], an image
    /// with this name needs a record, because it appears before its ID can be recorded.
    pub fn begin_pull(&self, reference: &str) -> Result<()> {
        let name = full_name(reference);
        self.update(|records| push_limited(&mut records.unfinished, name, MAX_UNFINISHED))
    }

    /// Records that a pull has failed, or that its image was recorded.
    pub fn end_pull(&self, reference: &str) -> Result<()> {
        let name = full_name(reference);
        self.update(|records| {
            if let Some(position) = records.unfinished.iter().position(|other| *other == name) {
                records.unfinished.remove(position);
            }
        })
    }

    /// Returns the IDs of all images that have a record.
    pub fn ids(&self) -> Result<Vec<String>> {
        Ok(self.read()?.images.into_keys().collect())
    }

    /// Removes the records of images that no longer exist on this machine.
    pub fn forget(&self, ids: &[String]) -> Result<()> {
        self.update(|records| records.images.retain(|id, _| !ids.contains(id)))
    }

    fn read(&self) -> Result<Records> {
        let path = self.directory.join(FILE_NAME);
        let read = || match if_exists(fs::read(&path))? {
            Some(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::other),
            None => Ok(Records::default()),
        };
        read().map_err(Error::io("read", &path))
    }

    fn update(&self, change: impl FnOnce(&mut Records)) -> Result<()> {
        let path = self.directory.join(FILE_NAME);
        let open = |extension| {
            let mut options = File::options();
            options.write(true).create(true).truncate(true).mode(0o600);
            options.open(path.with_extension(extension))
        };
        let lock = open("lock").map_err(Error::io("lock", &path))?;
        lock.lock().map_err(Error::io("lock", &path))?;
        let write = |records: &Records| {
            let mut file = open("new")?;
            file.write_all(&serde_json::to_vec(records)?)?;
            file.sync_data()?;
            fs::rename(path.with_extension("new"), &path)
        };
        let result = self.read().and_then(|old| {
            let mut new = old.clone();
            change(&mut new);
            if new == old { Ok(()) } else { write(&new).map_err(Error::io("write", &path)) }
        });
        // Closing the file is not enough while a forked child process has a copy of it.
        let _ = lock.unlock();
        result
    }
}

impl Records {
    /// Returns whether an image with these full names can be the result of an unfinished pull.
    /// Images that were built on this machine have no name with a digest.
    fn may_be_unrecorded(&self, names: &[String]) -> bool {
        names.iter().any(|name| name.contains('@'))
            && names.iter().any(|name| self.unfinished.contains(name))
    }
}

fn full_name(reference: &str) -> String {
    ImageName::parse(reference).map_or_else(|_| reference.to_owned(), |name| name.full())
}

/// Hashes credentials. The ID of the image is the salt.
fn hash_credentials(id: &str, login: &RegistryCredentials) -> String {
    let parts = match login {
        RegistryCredentials::Password(user, password) => ["password", user, password],
        RegistryCredentials::Identity(token) => ["identity", "", token],
        RegistryCredentials::Registry(token) => ["registry", "", token],
    };
    Digest::compute(serde_json::json!([id, parts]).to_string()).to_string()
}

fn push_limited(list: &mut Vec<String>, entry: String, limit: usize) {
    list.push(entry);
    list.drain(..list.len().saturating_sub(limit));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_image_of_the_last_pull_counts_as_pulled() {
        let directory = tempfile::tempdir().unwrap();
        let records = PullRecords::new(directory.path());
        let pulled = || ["old", "new", "built"].map(|id| records.is_last_pull("app", id).unwrap());
        records.record_public("built").unwrap();
        records.record_pull("docker.io/library/app:latest", "old", None, &[]).unwrap();
        assert_eq!(pulled(), [true, false, false]);
        records.record_pull("app:latest", "new", None, &[]).unwrap();
        records.record_pull("other", "built", None, &[]).unwrap();
        assert_eq!(pulled(), [false, true, false]);
        records.record_pull("app", "old", None, &[]).unwrap();
        assert_eq!(pulled(), [true, false, false]);
    }

    #[test]
    fn an_image_is_private_from_the_beginning_of_its_pull() {
        let directory = tempfile::tempdir().unwrap();
        let records = PullRecords::new(directory.path());
        let pinned = format!("team/app@sha256:{}", "0".repeat(64));
        let names = ["team/app:1", "preloaded:1", &pinned].map(str::to_owned);
        let secret = [br#"{"docker.io": {"username": "ann", "password": "right"}}"#.to_vec()];
        let allows =
            |reference, configs: &[Vec<u8>]| records.allows(reference, "id", &names, configs);
        assert!(allows("team/app:1", &[]).unwrap());

        records.begin_pull("docker.io/team/app:1").unwrap();
        assert!(!allows("team/app:1", &[]).unwrap() && !allows("id", &[]).unwrap());
        let login = RegistryCredentials::Password("ann".to_owned(), "right".to_owned());
        records.record_pull("team/app:1", "id", Some(&login), &secret).unwrap();
        records.end_pull("team/app:1").unwrap();
        for reference in ["index.docker.io/team/app:1", &pinned, "id"] {
            assert!(!allows(reference, &[]).unwrap(), "{reference}");
            assert!(allows(reference, &secret).unwrap(), "{reference}");
        }
        assert!(allows("preloaded:1", &[]).unwrap());
        assert!(!fs::read_to_string(directory.path().join(FILE_NAME)).unwrap().contains("right"));

        // The credentials of the machine are available to all tasks.
        records.record_pull("team/app:1", "id", Some(&login), &[]).unwrap();
        assert!(allows("team/app:1", &[]).unwrap());
    }
}
