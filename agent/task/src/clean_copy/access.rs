//! Gives a clean copy to the user of the steps, as if that user had cloned it.

use std::io;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::{Adaptation, CacheAction, CacheJob};
use tokio::task::spawn_blocking;

use crate::containers::Containers;
use crate::directories::user;
use crate::failure::Failure;
use crate::pod::{ContainerPlan, PodPlan};
use crate::write_access::{Grant, UserSource, Writers, find_writers};

/// The name of the file with the instructions for the helper that changes owners.
const JOB_FILE: &str = "job";

/// Lets all containers write to the copy in `files`. It only becomes writable for everybody if they
/// have several users, or if the backend cannot change its owner.
pub async fn grant(
    containers: &impl Containers,
    plan: &PodPlan,
    files: &Path,
) -> Result<(), Failure> {
    let source = containers.user_source();
    let is_on_host = matches!(source, UserSource::Plan);
    // On the host backend, steps can only have other users if the agent is root.
    if is_on_host && user() != 0 {
        return Ok(());
    }
    let uses_copy = |container: &ContainerPlan| {
        !container.is_native() && container.binds.iter().any(|bind| bind.source.starts_with(files))
    };
    let writers = find_writers(containers.attempt(), source, plan, uses_copy).await?;
    if matches!(writers, Writers::Several(_) | Writers::Unknown) {
        apply(Grant::Everybody, files).await?;
    }
    let (uid, gid) = match writers {
        Writers::Unknown => return Ok(()),
        Writers::Nobody => (0, 0),
        Writers::One(first) | Writers::Several(first) => first,
    };
    if is_on_host && uid != 0 {
        return Ok(apply(Grant::Owner(uid), files).await?);
    }
    let ids = containers.id_mapping(plan);
    let is_owner = writers == Writers::Nobody || ids.has_machine_ids && uid == user();
    if is_on_host || !ids.has_owners || ids.offset == 0 && is_owner {
        return Ok(());
    }
    let default_owner = (uid, plan.fs_group.as_ref().map_or(gid, |grouped| grouped.group));
    let action = CacheAction::Apply(Adaptation { default_owner, ..Adaptation::default() });
    let actions = vec![(PathBuf::from("."), action)];
    let job = CacheJob { has_owners: true, id_offset: ids.offset, actions };
    let parent = files.parent().unwrap_or(files);
    ConfinedDir::open(parent)?.write(JOB_FILE, &job.encode(), 0o644)?;
    if !containers.run_as_root("cache", parent, &parent.join(JOB_FILE)).await {
        apply(Grant::Everybody, files).await?;
    }
    Ok(())
}

async fn apply(grant: Grant, files: &Path) -> io::Result<()> {
    let root = ConfinedDir::open(files)?.find(".")?;
    spawn_blocking(move || grant.apply_to_tree(&root)).await.map_err(io::Error::other)?
}
