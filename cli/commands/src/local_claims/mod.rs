//! The PersistentVolumeClaims of this machine, which are directories that several runs can use.
//! They are stored as `claims/NAMESPACE/NAME` in the state directory.
//!
//! Each `tenon run` process holds a shared lock for all claims. This prevents the removal of a
//! claim that is in use.

mod access;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_tekton::names::is_subdomain;

use access::{foreign_claim_failure, read_projects};

pub use access::{ClaimAccess, write_projects};

/// A PersistentVolumeClaim of this machine, which is a directory that several runs can use.
#[derive(Serialize)]
pub struct LocalClaim {
    pub namespace: String,
    pub name: String,
    pub path: PathBuf,
    /// The directories of the projects whose runs may use the claim. Empty until they are read.
    pub projects: Vec<String>,
}

impl LocalClaim {
    pub fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    pub fn with_projects(self, state_dir: &Path) -> Result<LocalClaim, Failure> {
        Ok(LocalClaim { projects: read_projects(state_dir, &self.key())?, ..self })
    }

    /// Creates the claim for a project, or adds the project to an existing claim. Without `is_shared`,
    /// fails if the claim belongs to other projects only.
    pub fn create(
        mut self,
        state_dir: &Path,
        project: Option<String>,
        is_shared: bool,
    ) -> Result<LocalClaim, Failure> {
        if self.path.is_dir() {
            self = self.with_projects(state_dir)?;
        }
        if let Some(project) = project.filter(|project| !self.projects.contains(project)) {
            if !self.projects.is_empty() && !is_shared {
                return Err(foreign_claim_failure(&self.namespace, &self.name, &self.projects));
            }
            self.projects.retain(|directory| Path::new(directory).exists());
            self.projects.push(project);
        }
        write_projects(state_dir, &self.key(), &self.projects)?;
        create_directory(&self.path).map_err(|error| io_failure("create", &self.path, &error))?;
        Ok(self)
    }
}

/// Returns the directories of all claims on this machine, by `NAMESPACE/NAME`.
///
/// Also returns a lock, which prevents the removal of claims while it is held. The lock is `None`
/// if there are no claims.
pub fn claim_directories(
    state_dir: &Path,
) -> Result<(BTreeMap<String, String>, Option<File>), Failure> {
    let root = state_dir.join("claims");
    if !root.is_dir() {
        return Ok((BTreeMap::new(), None));
    }
    let locked = open_lock(&root).and_then(|lock| lock.lock_shared().map(|()| lock));
    let lock = locked.map_err(|error| io_failure("lock", &root, &error))?;
    let claims = list_all(&root).map_err(|error| io_failure("read", &root, &error))?;
    let path = |claim: LocalClaim| {
        let path = claim.path.canonicalize().ok()?;
        Some((claim.key(), path.to_str()?.to_owned()))
    };
    Ok((claims.into_iter().filter_map(path).collect(), Some(lock)))
}

/// Creates a claim on this machine for a project, unless it exists.
pub fn create_if_missing(
    state_dir: &Path,
    namespace: &str,
    name: &str,
    project: Option<&str>,
) -> Result<(), Failure> {
    let claim = claim_path(&state_dir.join("claims"), Some(namespace), name)?;
    if !claim.path.is_dir() {
        claim.create(state_dir, project.map(str::to_owned), false)?;
        report_creation(name);
    }
    Ok(())
}

pub fn open_lock(root: &Path) -> io::Result<File> {
    // The other entries are namespaces, whose names cannot begin with a dot.
    File::options().create(true).append(true).open(root.join(".lock"))
}

pub fn claim_path(root: &Path, namespace: Option<&str>, name: &str) -> Result<LocalClaim, Failure> {
    let namespace = namespace.unwrap_or("default");
    match [namespace, name].into_iter().find(|text| !is_subdomain(text)) {
        None => Ok(LocalClaim {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            path: root.join(namespace).join(name),
            projects: Vec::new(),
        }),
        Some(text) => Err(Failure::new(
            Exit::Usage,
            format!("{text:?} is not a valid Kubernetes name"),
        )
        .hint(
            "use lower-case letters, digits, dashes and dots; begin and end with a letter or digit",
        )),
    }
}

/// Creates the directory for the files of a claim. All users can write into it, because steps can
/// run as any user.
fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o777))
}

pub fn list_all(root: &Path) -> io::Result<Vec<LocalClaim>> {
    let mut claims = Vec::new();
    for namespace in subdirectories(root)? {
        for name in subdirectories(&root.join(&namespace))? {
            let path = root.join(&namespace).join(&name);
            claims.push(LocalClaim {
                namespace: namespace.clone(),
                name,
                path,
                projects: Vec::new(),
            });
        }
    }
    Ok(claims)
}

/// Returns the names of all subdirectories, sorted. Returns an empty list if the directory does not
/// exist.
fn subdirectories(path: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            names.extend(entry.file_name().into_string());
        }
    }
    names.sort();
    Ok(names)
}

pub fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Environment, format!("cannot {what} {}: {error}", path.display()))
}

/// Tells the user that a run has created a claim, so that a misspelled name does not go unnoticed.
pub fn report_creation(name: &str) {
    terminal::note(&format!("created the claim {name}, which keeps its files for later runs"));
}
