//! Finds the files in a Pod's projected volumes that contain ID tokens.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::Budget;
use tenon_tekton::pod::Pod;

use super::PodDir;
use super::build::BuildError;
use super::generated_files::{charge_path, file_in_volume};

/// A file of a projected volume that contains an ID token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TokenFile {
    /// The name of the volume.
    pub volume: String,
    /// The path of the file on this machine.
    pub path: PathBuf,
    /// The claim `aud` of the token. If it is empty, the cluster uses its issuer URL.
    pub audience: String,
    /// The lifetime of the token in seconds, or 0 for the cluster's default.
    pub lifetime_seconds: u64,
}

/// Returns one file for each `serviceAccountToken` source. The volumes must already exist.
pub fn find(dir: &PodDir, pod: &Pod, budget: &Budget) -> Result<Vec<TokenFile>, BuildError> {
    let mut files = Vec::new();
    for volume in &pod.volumes {
        let sources = volume.projected.iter().flat_map(|projected| &projected.sources);
        for token in sources.filter_map(|source| source.service_account_token.as_ref()) {
            charge_path(budget, &token.path)?;
            let seconds = token.expiration_seconds.and_then(|it| u64::try_from(it).ok());
            files.push(TokenFile {
                volume: volume.name.clone(),
                path: file_in_volume(&dir.private_volume(&volume.name), &token.path)?,
                audience: token.audience.clone(),
                lifetime_seconds: seconds.unwrap_or_default(),
            });
        }
    }
    Ok(files)
}
