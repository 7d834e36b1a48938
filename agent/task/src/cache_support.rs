//! The operations that a backend provides for cached directories, and for other files that belong to
//! the users of steps.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use futures_util::future::BoxFuture;

use crate::directories::user;
use crate::failure::Failure;
use crate::pod::paths::{clean, is_below};
use crate::pod::users::User;
use crate::pod::{ContainerPlan, PodPlan};
use crate::private_files::Access;
use crate::running_attempt::Attempt;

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
    /// Begins or ends the agent's access to the files that steps have made private in a directory.
    fn change_private_access<'a>(
        &'a self,
        directory: &'a Path,
        access: Access,
    ) -> BoxFuture<'a, ()>;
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
    /// The cached directories in which the image has files.
    pub hidden: Vec<String>,
}

impl StepUser {
    /// `user` is `None` for root, and `image_home` is the variable `HOME` of the image.
    pub fn new(user: Option<User>, image_home: Option<&str>) -> StepUser {
        let (uid, gid, home) =
            user.map_or((0, 0, "/root".to_owned()), |it| (it.uid, it.gid, it.home));
        StepUser {
            uid,
            gid,
            missing: Vec::new(),
            hidden: Vec::new(),
            home: image_home.filter(|it| !it.is_empty()).map_or(home, str::to_owned),
        }
    }

    /// Returns the cached directories of a step that are in its image, and not in a volume.
    pub fn targets_in_image(&self, step: &ContainerPlan, paths: &[String]) -> Vec<String> {
        let home = clean(step.env.get("HOME").unwrap_or(&self.home));
        let base = step.working_dir.as_deref().unwrap_or("/workspace");
        let targets = paths.iter().map(|path| resolve(path, &home, base));
        targets
            .filter(|target| step.binds.iter().all(|bind| !is_below(target, &bind.target)))
            .collect()
    }

    /// Returns the parents of cached directories to which this user could not write if the backend
    /// had to create them.
    pub fn parents(&self, step: &ContainerPlan, paths: &[String]) -> BTreeSet<String> {
        let mut parents = BTreeSet::new();
        for target in self.targets_in_image(step, paths).iter().filter(|_| self.uid != 0) {
            // Without limits, the copies for a deep path would grow quadratically.
            let ends = target.match_indices('/').skip(1).take_while(|(end, _)| *end < 1024);
            parents.extend(ends.take(32).map(|(end, _)| target[..end].to_owned()));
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
    pub fn is_direct(self) -> bool {
        self.has_owners && self.has_machine_ids && user() == 0
    }

    /// Returns whether a step administers the user namespace of the backend.
    pub fn has_administrator(plan: &PodPlan) -> bool {
        let mut rights = plan.steps.iter().map(|step| &step.rights);
        rights.any(|it| !it.has_own_users && (it.privileged || it.capabilities.has("SYS_ADMIN")))
    }
}

/// Returns the path of a cached directory in a step.
pub fn resolve(path: &str, home: &str, base: &str) -> String {
    match path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/')) {
        Some(rest) => clean(&format!("{home}/{rest}")),
        None if path.starts_with('/') => clean(path),
        None => clean(&format!("{base}/{path}")),
    }
}
