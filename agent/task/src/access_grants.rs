//! Records the owners and modes with which Tenon gives steps access to a copy of a claim, so that
//! they do not count as changes of the steps. The record outlives a restart of the agent.
//!
//! For `claims/NAME` in the directory of a run, `workspaces/NAME.grants` has one JSON value for each
//! grant. Only the directories that are saved as layers have this file.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_blobs::AccessGrant;

#[derive(Serialize, Deserialize)]
struct StoredGrant {
    directory: Vec<u8>,
    only_owner: Option<u32>,
    file_mode: u16,
    directory_mode: u16,
    user: Option<u32>,
    group: Option<u32>,
}

fn file_of(claim: &Path) -> PathBuf {
    let name = claim.file_name().unwrap_or_default().to_string_lossy();
    let run = claim.parent().and_then(Path::parent).unwrap_or(claim);
    run.join("workspaces").join(format!("{name}.grants"))
}

/// Starts an empty record for the directory of a claim.
pub fn begin(claim: &Path) -> io::Result<()> {
    fs::write(file_of(claim), "")
}

/// Adds a grant to the record of a claim's directory, if it has one.
pub(crate) fn record(claim: &Path, grant: AccessGrant) -> io::Result<()> {
    let mut file = match OpenOptions::new().append(true).open(file_of(claim)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let AccessGrant { directory, only_owner, file_mode, directory_mode, user, group } = grant;
    let directory = directory.into_os_string().into_vec();
    let stored = StoredGrant { directory, only_owner, file_mode, directory_mode, user, group };
    file.write_all(&serde_json::to_vec(&stored)?)
}

/// Returns the recorded grants. Those that cannot be read count as changes of the steps.
pub fn load(claim: &Path) -> Vec<AccessGrant> {
    let Ok(text) = fs::read(file_of(claim)) else { return Vec::new() };
    let stored = serde_json::Deserializer::from_slice(&text).into_iter::<StoredGrant>();
    let convert = |stored: StoredGrant| {
        let StoredGrant { directory, only_owner, file_mode, directory_mode, user, group } = stored;
        let directory = OsString::from_vec(directory).into();
        AccessGrant { directory, only_owner, file_mode, directory_mode, user, group }
    };
    stored.map_while(Result::ok).map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_recorded_from_the_beginning_of_the_latest_attempt() {
        let run = tempfile::tempdir().unwrap();
        fs::create_dir(run.path().join("workspaces")).unwrap();
        let claim = run.path().join("claims/source");
        let group = AccessGrant { group: Some(5), file_mode: 0o660, ..AccessGrant::default() };
        let user = AccessGrant { user: Some(7), directory: "app".into(), ..AccessGrant::default() };
        record(&claim, group.clone()).unwrap();
        assert_eq!(load(&claim), []);
        begin(&claim).unwrap();
        record(&claim, group.clone()).unwrap();
        record(&claim, user.clone()).unwrap();
        assert_eq!(load(&claim), [group, user]);
        begin(&claim).unwrap();
        assert_eq!(load(&claim), []);
    }
}
