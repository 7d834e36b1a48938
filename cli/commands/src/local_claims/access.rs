//! Decides which claims of this machine a run may use.
//!
//! The files of a cloned repository can name any claim, so each claim belongs to projects. The file
//! `claim-projects/NAMESPACE/NAME` in the state directory lists their directories as a JSON array.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::Submission;
use tenon_process::exit::{Exit, Failure};

use super::{claim_directories, io_failure};
use crate::codes;
use crate::private_files::replace_private_file;

/// The claims that a run may use. The default allows none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimAccess {
    /// The directory of the project, whose claims the run may use.
    pub project: Option<String>,
    /// The claims that the user has named on the command line, as `NAMESPACE/NAME`.
    pub named: BTreeSet<String>,
}

impl ClaimAccess {
    fn allows(&self, state_dir: &Path, key: &str) -> Result<bool, Failure> {
        let Some(project) = &self.project else { return Ok(self.named.contains(key)) };
        Ok(self.named.contains(key) || read_projects(state_dir, key)?.contains(project))
    }

    /// Like [`claim_directories`], without the claims that the run may not use. A run that computes the
    /// name of such a claim finds it missing.
    pub fn directories(
        &self,
        state_dir: &Path,
    ) -> Result<(BTreeMap<String, String>, Option<File>), Failure> {
        let (all, lock) = claim_directories(state_dir)?;
        let mut allowed = BTreeMap::new();
        for (key, path) in all {
            if self.allows(state_dir, &key)? {
                allowed.insert(key, path);
            }
        }
        Ok((allowed, lock))
    }

    /// Fails if a workspace or volume of a run names a claim that the run may not use.
    pub fn check(&self, state_dir: &Path, submission: &Submission) -> Result<(), Failure> {
        let (existing, _lock) = claim_directories(state_dir)?;
        if existing.is_empty() || submission.delegated {
            return Ok(());
        }
        let json = serde_json::to_value(submission)
            .map_err(|error| Failure::new(Exit::Internal, error))?;
        let mut names = BTreeSet::new();
        collect_claim_names(&json, &mut names);
        let namespace = &submission.run.metadata().namespace;
        for name in names {
            let key = format!("{namespace}/{name}");
            if existing.contains_key(&key) && !self.allows(state_dir, &key)? {
                return Err(foreign_claim_failure(
                    namespace,
                    name,
                    &read_projects(state_dir, &key)?,
                ));
            }
        }
        Ok(())
    }
}

fn collect_claim_names<'a>(json: &'a Value, names: &mut BTreeSet<&'a str>) {
    names.extend(json["persistentVolumeClaim"]["claimName"].as_str());
    match json {
        Value::Object(fields) => {
            fields.values().for_each(|field| collect_claim_names(field, names));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_claim_names(item, names)),
        _ => {}
    }
}

/// Returns the error for a claim that belongs to `projects`, and not to the current one.
pub(super) fn foreign_claim_failure(namespace: &str, name: &str, projects: &[String]) -> Failure {
    let message = match projects {
        [] => format!(
            "the claim {name} was created by an earlier release, and belongs to no project yet"
        ),
        _ => format!("the claim {name} belongs to another project: {}", projects.join(", ")),
    };
    let flag = if namespace == "default" { String::new() } else { format!(" -n {namespace}") };
    Failure::new(Exit::Usage, message).code(codes::CLAIM_OTHER_PROJECT).hint(format!(
        "if this project may read and change its files, run `tenon claims create {name}{flag} --share` \
         in it, or bind the claim for one run with -w WORKSPACE=claim:{name}"
    ))
}

fn record_path(state_dir: &Path, key: &str) -> PathBuf {
    state_dir.join("claim-projects").join(key)
}

/// Returns the directories of the projects to which the claim `NAMESPACE/NAME` belongs.
pub(super) fn read_projects(state_dir: &Path, key: &str) -> Result<Vec<String>, Failure> {
    let path = record_path(state_dir, key);
    match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read
            .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
            .map_err(|error| io_failure("read", &path, &error)),
    }
}

/// Replaces the projects of a claim. An empty list removes the record.
pub fn write_projects(state_dir: &Path, key: &str, projects: &[String]) -> Result<(), Failure> {
    let path = record_path(state_dir, key);
    let written = match projects {
        [] if !path.exists() => Ok(()),
        [] => fs::remove_file(&path),
        _ => replace_private_file(&path, &Value::from(projects).to_string()),
    };
    written.map_err(|error| io_failure("write", &path, &error))
}
