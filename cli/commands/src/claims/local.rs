//! The PersistentVolumeClaims of this machine, which are directories that several runs can use.
//! They are stored as `claims/NAMESPACE/NAME` in the state directory.
//!
//! Each `tenon run` process holds a shared lock for all claims. This prevents the removal of a
//! claim that is in use.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use tenon_agent::local_claims;
use tenon_tekton::names::is_subdomain;

use super::access::{foreign_claim_failure, read_projects, write_projects};
use crate::args::ClaimsCommand;
use crate::exit::{Exit, Failure};
use crate::inspect::{format_table, print_output};
use crate::runs::Project;
use crate::{remote, terminal};

/// A PersistentVolumeClaim of this machine, which is a directory that several runs can use.
#[derive(Serialize)]
struct LocalClaim {
    namespace: String,
    name: String,
    path: PathBuf,
    /// The directories of the projects whose runs may use the claim. Empty until they are read.
    projects: Vec<String>,
}

impl LocalClaim {
    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    fn with_projects(self, state_dir: &Path) -> Result<LocalClaim, Failure> {
        Ok(LocalClaim { projects: read_projects(state_dir, &self.key())?, ..self })
    }

    /// Creates the claim for a project, or adds the project to an existing claim. Without `is_shared`,
    /// fails if the claim belongs to other projects only.
    fn create(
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

/// Executes a subcommand of `tenon claims` without a cluster.
pub(super) fn claims(command: &ClaimsCommand, state_dir: &Path) -> Result<Exit, Failure> {
    let root = state_dir.join("claims");
    match command {
        ClaimsCommand::Create(args) => {
            if args.snapshots.is_some() {
                let message =
                    "--snapshots requires a cluster: claims of this machine have no snapshots";
                return Err(Failure::new(Exit::Usage, message));
            }
            let claim = claim_path(&root, args.namespace.as_deref(), &args.name)?;
            let project = Project::current().map(|project| project.directory());
            let claim = claim.create(state_dir, project, args.share)?;
            print_output(args.output, &claim, || {
                format!("claim {} is ready: {}\n", claim.name, claim.path.display())
            })?;
        }
        ClaimsCommand::List(args) => {
            let mut claims = list_all(&root).map_err(|error| io_failure("read", &root, &error))?;
            claims.retain(|it| args.namespace.as_ref().is_none_or(|only| it.namespace == *only));
            let claims = claims.into_iter().map(|claim| claim.with_projects(state_dir));
            let claims = claims.collect::<Result<Vec<_>, _>>()?;
            print_output(args.output, &claims, || format_claims(&claims))?;
        }
        ClaimsCommand::Show(args) => {
            let claim = find_existing(&root, args.namespace.as_deref(), &args.name)?;
            let claim = claim.with_projects(state_dir)?;
            print_output(args.output, &claim, || format_claims(std::slice::from_ref(&claim)))?;
        }
        ClaimsCommand::Remove(args) => {
            let Some(name) = &args.name else {
                let message = "--unused-for requires a cluster: this machine does not record when a claim is used";
                return Err(Failure::new(Exit::Usage, message));
            };
            let claim = find_existing(&root, args.namespace.as_deref(), name)?;
            let lock = open_lock(&root).map_err(|error| io_failure("lock", &root, &error))?;
            match lock.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    let message = "a `tenon run` is in progress and may use the claim";
                    return Err(Failure::new(Exit::Usage, message).hint("wait until it has ended"));
                }
                Err(TryLockError::Error(error)) => return Err(io_failure("lock", &root, &error)),
            }
            let data_dir = state_dir.join("agent");
            let removal = local_claims::remove(&data_dir, &claim.path);
            remote::runtime()?.block_on(removal).map_err(|error| {
                let message = format!("cannot remove the claim {name}: {}", error.message);
                Failure::new(Exit::Environment, message).code(error.code)
            })?;
            write_projects(state_dir, &claim.key(), &[])?;
            terminal::remark(&format!("claim {name} is removed"));
        }
    }
    Ok(Exit::Success)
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
        super::report_creation(name);
    }
    Ok(())
}

fn open_lock(root: &Path) -> io::Result<File> {
    // The other entries are namespaces, whose names cannot begin with a dot.
    File::options().create(true).append(true).open(root.join(".lock"))
}

fn claim_path(root: &Path, namespace: Option<&str>, name: &str) -> Result<LocalClaim, Failure> {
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

fn find_existing(root: &Path, namespace: Option<&str>, name: &str) -> Result<LocalClaim, Failure> {
    let claim = claim_path(root, namespace, name)?;
    match claim.path.is_dir() {
        true => Ok(claim),
        false => {
            let message = format!("there is no claim {name:?} in namespace {}", claim.namespace);
            Err(Failure::new(Exit::Usage, message).hint(
                "`tenon claims list` shows all claims, and `tenon claims create` creates one",
            ))
        }
    }
}

/// Creates the directory for the files of a claim. All users can write into it, because steps can
/// run as any user.
fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o777))
}

fn list_all(root: &Path) -> io::Result<Vec<LocalClaim>> {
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

fn format_claims(claims: &[LocalClaim]) -> String {
    if claims.is_empty() {
        return "there are no claims yet\n".to_owned();
    }
    let row = |claim: &LocalClaim| {
        let projects =
            if claim.projects.is_empty() { "-".to_owned() } else { claim.projects.join(", ") };
        [claim.namespace.clone(), claim.name.clone(), claim.path.display().to_string(), projects]
    };
    let rows: Vec<[String; 4]> = claims.iter().map(row).collect();
    format_table(&["NAMESPACE", "NAME", "DIRECTORY", "PROJECTS"], &rows)
}

pub(super) fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Environment, format!("cannot {what} {}: {error}", path.display()))
}
