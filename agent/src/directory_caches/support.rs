//! The operations that a backend provides for cached directories.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::{CacheAction, CacheJob};

use super::mounts::resolve;
use crate::backend::Backend;
use crate::directories::user;
use crate::failure::Failure;
use crate::pod::paths::{clean, is_below};
use crate::pod::users::User;
use crate::pod::{ContainerPlan, PodPlan};
use crate::running_attempt::Attempt;

/// The name of the file with the instructions for the entrypoint's command `cache`.
const JOB_FILE: &str = "job";

/// A backend that can mount cached directories.
pub trait CacheSupport: Send + Sync {
    /// Returns the user that each step runs as, and pulls missing images to find it. `paths` are
    /// the task's entries in `tenon.dev/cache-paths`.
    fn step_users<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        paths: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<StepUser>, Failure>>;
    fn id_mapping(&self, plan: &PodPlan) -> IdMapping;
    /// Runs the entrypoint's command `cache` as the root user of containers. Returns whether it has
    /// succeeded.
    fn run_cache_job<'a>(&'a self, job: &'a Path) -> BoxFuture<'a, Result<bool, String>>;
    /// Removes a directory with files of other users.
    fn remove_tree<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;
}

/// The user that a step runs as.
#[derive(Clone, Debug)]
pub struct StepUser {
    pub uid: u32,
    pub gid: u32,
    /// The value of `HOME`, unless the Task sets this variable.
    pub home: String,
    /// The parents of cached directories that are missing in the image, and must be created as
    /// writable directories.
    pub missing: Vec<String>,
}

impl StepUser {
    /// `user` is `None` for root, and `image_home` is the variable `HOME` of the image.
    pub(crate) fn new(user: Option<User>, image_home: Option<&str>) -> StepUser {
        let (uid, gid, home) =
            user.map_or((0, 0, "/root".to_owned()), |it| (it.uid, it.gid, it.home));
        StepUser {
            uid,
            gid,
            missing: Vec::new(),
            home: image_home.filter(|it| !it.is_empty()).map_or(home, str::to_owned),
        }
    }

    /// Returns the parents of cached directories to which this user could not write if the backend
    /// had to create them.
    pub(crate) fn parents(&self, step: &ContainerPlan, paths: &[String]) -> BTreeSet<String> {
        let home = clean(step.env.get("HOME").unwrap_or(&self.home));
        let base = step.working_dir.as_deref().unwrap_or("/workspace");
        let mut parents = BTreeSet::new();
        for target in paths.iter().filter(|_| self.uid != 0).map(|it| resolve(it, &home, base)) {
            if step.binds.iter().all(|bind| !is_below(&target, &bind.target)) {
                // Without limits, the copies for a deep path would grow quadratically.
                let ends = target.match_indices('/').skip(1).take_while(|(end, _)| *end < 1024);
                parents.extend(ends.take(32).map(|(end, _)| target[..end].to_owned()));
            }
        }
        parents
    }
}

/// How the files that the steps of an attempt create appear on this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdMapping {
    /// Whether the files can belong to others than the agent's user.
    pub has_owners: bool,
    /// Whether the steps see the IDs that the files have for root on this machine.
    pub has_machine_ids: bool,
    /// The ID that the root user of the steps has for the entrypoint's command `cache`.
    pub offset: u32,
    /// Whether the steps can set `trusted` extended attributes, which only root can read. Image
    /// builders then mark replaced directories with them.
    pub is_privileged: bool,
}

impl IdMapping {
    /// Returns whether the agent sees and sets the same owners as the steps.
    pub(super) fn is_direct(self) -> bool {
        self.has_owners && self.has_machine_ids && user() == 0
    }

    /// Returns whether a step administers the user namespace of the backend.
    pub(crate) fn has_administrator(plan: &PodPlan) -> bool {
        let mut rights = plan.steps.iter().map(|step| &step.rights);
        rights.any(|it| !it.has_own_users && (it.privileged || it.capabilities.has("SYS_ADMIN")))
    }
}

/// Executes actions on directories of the agent. `scratch` is a directory for the instructions.
pub(super) async fn run_job(
    backend: &dyn Backend,
    ids: IdMapping,
    scratch: &Path,
    mut actions: Vec<(PathBuf, CacheAction)>,
) -> Result<(), String> {
    let support = backend.cache_support().zip(backend.data_dir());
    let Some((support, data_dir)) = support.filter(|_| !actions.is_empty()) else { return Ok(()) };
    for (directory, _) in &mut actions {
        *directory = directory.strip_prefix(data_dir).map_err(|it| it.to_string())?.to_owned();
    }
    let job = CacheJob { has_owners: ids.has_owners, id_offset: ids.offset, actions };
    let written =
        ConfinedDir::open(scratch).and_then(|it| it.write(JOB_FILE, &job.encode(), 0o644));
    written.map_err(|error| error.to_string())?;
    match support.run_cache_job(&scratch.join(JOB_FILE)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err("cannot read or change the owners and times of its files".to_owned()),
        Err(reason) => Err(format!("cannot start the helper that changes its owners: {reason}")),
    }
}
