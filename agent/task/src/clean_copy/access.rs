//! Gives a clean copy to the user of the steps, as if that user had cloned it.
//!
//! An agent that is root creates the files for that user. Other agents need a helper container, which
//! changes the owner of each file.

use std::io;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::{Adaptation, CacheAction, CacheJob, Ids};
use tenon_views::Access;
use tokio::task::spawn_blocking;

use crate::cache_support::CacheSupport;
use crate::containers::Containers;
use crate::directories::user;
use crate::failure::Failure;
use crate::pod::{ContainerPlan, PodPlan};
use crate::write_access::{Grant, UserSource, Writers, find_writers};

/// The name of the file with the instructions for the helper that changes owners.
const JOB_FILE: &str = "job";

/// The way in which the containers get write access to a copy.
#[derive(Clone, Copy, Default)]
pub struct CopyAccess {
    /// The owner and the permissions with which the files are created.
    pub of_view: Access,
    /// The owner that [`CopyAccess::change_owner`] must set afterwards, as the steps see it.
    later_owner: Option<Ids>,
}

impl CopyAccess {
    /// Finds the users who mount `volume` in an [outline](crate::pod::outline). The copy only becomes
    /// writable for everybody if there are several, or if they are unknown.
    pub async fn find(
        containers: &impl Containers,
        outline: &PodPlan,
        volume: &str,
    ) -> Result<CopyAccess, Failure> {
        let source = containers.user_source();
        let is_on_host = matches!(source, UserSource::Plan);
        let mut access = CopyAccess::default();
        // On the host backend, steps can only have other users if the agent is root.
        if is_on_host && user() != 0 {
            return Ok(access);
        }
        let uses_copy = |container: &ContainerPlan| {
            !container.is_native()
                && container.binds.iter().any(|bind| bind.source == Path::new(volume))
        };
        let writers = find_writers(containers.attempt(), source, outline, uses_copy).await?;
        access.of_view.is_writable_by_all =
            matches!(writers, Writers::Several(_) | Writers::Unknown);
        let owner = match writers {
            Writers::Unknown => return Ok(access),
            Writers::Nobody => (0, 0),
            Writers::One(first) | Writers::Several(first) => first,
        };
        let ids = containers.id_mapping(outline);
        let is_owner = writers == Writers::Nobody || ids.has_machine_ids && owner.0 == user();
        if is_on_host || ids.is_direct() {
            access.of_view.owner = (owner.0 != 0).then_some(owner);
        } else if ids.has_owners && !(ids.offset == 0 && is_owner) {
            access.later_owner = Some(owner);
        }
        Ok(access)
    }

    /// Changes the owner of the copy in `files` if the agent could not set it. If the backend cannot
    /// either, the copy becomes writable for everybody.
    pub async fn change_owner(
        self,
        containers: &impl Containers,
        plan: &PodPlan,
        files: &Path,
    ) -> io::Result<()> {
        let Some((uid, gid)) = self.later_owner else { return Ok(()) };
        let default_owner = (uid, plan.fs_group.as_ref().map_or(gid, |grouped| grouped.group));
        let action = CacheAction::Apply(Adaptation { default_owner, ..Adaptation::default() });
        let parent = files.parent().unwrap_or(files);
        let job = write_job(parent, containers.id_mapping(plan).offset, (".".into(), action))?;
        if containers.run_as_root("cache", parent, &job).await {
            return Ok(());
        }
        let root = ConfinedDir::open(files)?.find(".")?;
        spawn_blocking(move || Grant::Everybody.apply_to_tree(&root))
            .await
            .map_err(io::Error::other)?
    }
}

/// Gives the files that steps have created in a copy to the agent's user, so that the pool can reuse
/// the others. `copy` is the parent of the files. Returns whether this has succeeded.
pub async fn take_back(backend: &dyn CacheSupport, data_dir: &Path, copy: &Path) -> bool {
    let Ok(relative) = copy.strip_prefix(data_dir) else { return false };
    let Ok(job) = write_job(copy, 0, (relative.to_owned(), CacheAction::Take)) else {
        return false;
    };
    backend.run_cache_job(&job).await == Ok(true)
}

fn write_job(
    directory: &Path,
    id_offset: u32,
    action: (PathBuf, CacheAction),
) -> io::Result<PathBuf> {
    let job = CacheJob { has_owners: true, id_offset, actions: vec![action] };
    ConfinedDir::open(directory)?.write(JOB_FILE, &job.encode(), 0o644)?;
    Ok(directory.join(JOB_FILE))
}
