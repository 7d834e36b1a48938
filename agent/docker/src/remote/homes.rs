//! Empties the home of a claim on the daemon's machine after an attempt was interrupted.
//!
//! For `claims/NAME` in the directory of a run, the local file `workspaces/NAME.version` contains the
//! version of the remote directory.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use tenon_entrypoint::relay::RelayRequest;
use tenon_proto::agent::v1::ClaimUse;
use tenon_proto::agent::v1::claim_use::From;
use tenon_task::directories::make_dir;
use tenon_task::error::BackendError;
use tenon_task::owner::{Owner, own_directory};
use tenon_task::pod::{claims, runs_dir};
use tokio::sync::Mutex;

use super::{RelayConnection, RemoteFiles};
use crate::codes;

/// Keeps an attempt from emptying a directory that a parallel one has just begun to use.
static RESETTING: Mutex<()> = Mutex::const_new(());

impl RemoteFiles {
    /// Removes the remote directory of a claim if it has another version than `claim`.
    pub async fn reset_home(
        self: &Arc<RemoteFiles>,
        claim: &ClaimUse,
        owner: &Owner,
    ) -> Result<(), BackendError> {
        let runs = runs_dir(&self.data_dir);
        // The task fails later because of an invalid name.
        let Ok(home) = claims::place(&runs, &claim.owner, &claim.name) else { return Ok(()) };
        let versions = runs.join(&claim.owner).join("workspaces");
        let (file, expected) = (versions.join(format!("{}.version", claim.name)), claim.moves);
        let _resetting = RESETTING.lock().await;
        match fs::read_to_string(&file).ok().and_then(|text| text.parse::<u64>().ok()) {
            Some(found) if found == expected => return Ok(()),
            Some(_) if matches!(claim.from, Some(From::Empty(_))) => {
                let remove = self.to_helper_path(&home).map(|path| RelayRequest::Remove { path });
                RelayConnection::open(self.clone()).order(Vec::from_iter(remove)).await?;
            }
            Some(_) => {
                let message = "the Docker daemon is on another machine, so the agent cannot restore \
                               snapshots; use a local daemon";
                return Err(BackendError {
                    code: codes::INFRA_WORKSPACE_RESTORE,
                    message: message.to_owned(),
                });
            }
            None => own_directory(&runs.join(&claim.owner), owner)?,
        }
        make_dir(&versions, 0o700).and_then(|()| write_version(&file, expected)).map_err(|error| {
            let message = format!("cannot write {}: {error}", file.display());
            BackendError { code: codes::INFRA_AGENT_FILES, message }
        })
    }
}

/// The remote files can outlive a power failure of this machine, so the version must too.
fn write_version(path: &Path, version: u64) -> io::Result<()> {
    let draft = path.with_extension("draft");
    let mut file = File::create(&draft)?;
    file.write_all(version.to_string().as_bytes())?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    path.ancestors().skip(1).take(3).try_for_each(|parent| File::open(parent)?.sync_all())
}
