//! The directories of PersistentVolumeClaims on this machine.
//!
//! A claim is stored in `<runs>/<run>/claims/<name>`, where `<run>` is the run that owns it. The
//! directory is created when it is first used. A run that continues a failed run uses the claims of
//! that run, which were kept for this purpose.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use tenon_proto::agent::v1::TaskInvocation;

use super::build::BuildError;
use super::volume_errors::safe_name;

/// The persistent workspaces (claims) that a task attempt can use, and their directories on this
/// machine.
#[derive(Clone, Debug, Default)]
pub struct Claims {
    runs: PathBuf,
    run: String,
    user_directories: HashMap<String, String>,
    owners: HashMap<String, String>,
}

impl Claims {
    /// Determines the claims that an attempt can use. `runs` is the directory that contains one
    /// subdirectory for each run.
    pub fn new(runs: &Path, task: &TaskInvocation) -> Claims {
        Claims {
            runs: runs.to_owned(),
            run: task.attempt.as_ref().map(|attempt| attempt.run_id.clone()).unwrap_or_default(),
            user_directories: task.claims.clone(),
            owners: task.claims_of.clone(),
        }
    }

    /// Returns whether the named volume claim is backed by a user-specified directory.
    pub(crate) fn is_user_directory(&self, name: &str) -> bool {
        self.user_directories.contains_key(name)
    }

    /// Returns the directory that contains the files of a claim. It may not exist yet.
    pub(super) fn directory(&self, name: &str) -> Result<PathBuf, BuildError> {
        if let Some(path) = self.user_directories.get(name) {
            return Ok(PathBuf::from(path));
        }
        place(&self.runs, self.owners.get(name).unwrap_or(&self.run), name)
    }
}

/// Returns the directory for a claim of the given run. `runs` is the directory that contains one
/// subdirectory for each run.
pub fn place(runs: &Path, run: &str, name: &str) -> Result<PathBuf, BuildError> {
    Ok(of_run(&runs.join(safe_name(run)?)).join(safe_name(name)?))
}

/// Returns the directory that contains all claims of a run.
pub fn of_run(run_dir: &Path) -> PathBuf {
    run_dir.join("claims")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenon_proto::agent::v1::AttemptId;

    #[test]
    fn claim_directories_never_leave_the_run() {
        let attempt = AttemptId { run_id: "new".into(), ..AttemptId::default() };
        let task = TaskInvocation {
            attempt: Some(attempt),
            claims: [("far".to_owned(), "/srv/far".to_owned())].into(),
            claims_of: [("kept".to_owned(), "old".to_owned()), ("bad".to_owned(), "..".to_owned())]
                .into(),
            ..TaskInvocation::default()
        };
        let claims = Claims::new(Path::new("/data/runs"), &task);
        for (name, place) in [
            ("own", "/data/runs/new/claims/own"),
            ("kept", "/data/runs/old/claims/kept"),
            ("far", "/srv/far"),
        ] {
            assert_eq!(claims.directory(name).unwrap(), Path::new(place));
        }
        for name in ["bad", "..", "a/b", ""] {
            assert!(claims.directory(name).is_err(), "{name}");
        }
    }
}
