//! Gives a clean copy to the user of the steps, as if that user had cloned it.

use std::fs::{Metadata, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits};
use tenon_entrypoint::cache_job::{Adaptation, CacheAction, CacheJob, Ids};
use tokio::task::spawn_blocking;

use crate::containers::Containers;
use crate::directories::user;
use crate::failure::Failure;
use crate::native::clone_access::UserSource;
use crate::pod::{PodPlan, PullPolicy};

/// The name of the file with the instructions for the helper that changes owners.
const JOB_FILE: &str = "job";

/// Lets all steps write to the copy in `files`. It only becomes writable for everybody if they have
/// several users, or if the backend cannot change its owner.
pub async fn grant(
    containers: &impl Containers,
    plan: &PodPlan,
    files: &Path,
) -> Result<(), Failure> {
    let support = match containers.user_source() {
        UserSource::Images(support) => support,
        UserSource::Plan => return Ok(grant_on_host(plan, files).await?),
        UserSource::Unknown => return Ok(share(files).await?),
    };
    // The backend pulls these images again when it prepares the containers.
    let mut lookup = PodPlan { remembering: None, ..plan.clone() };
    for container in lookup.steps.iter_mut().chain(&mut lookup.sidecars) {
        if container.pull_policy == PullPolicy::Always {
            container.pull_policy = PullPolicy::IfNotPresent;
        }
    }
    let users = support.step_users(containers.attempt(), &lookup, &[]).await?;
    let ids = containers.id_mapping(plan);
    let mut owners: Vec<Ids> = Vec::new();
    for (step, user) in plan.steps.iter().zip(users).filter(|(step, _)| !step.is_native()) {
        let overrides = step.rights.privileged || step.rights.capabilities.has("DAC_OVERRIDE");
        if user.uid != 0 || !overrides {
            owners.push((user.uid, user.gid));
        }
    }
    let of_sidecars = plan.sidecars.iter().filter_map(|sidecar| sidecar.identity.user);
    let of_sidecars = of_sidecars.filter_map(|uid| u32::try_from(uid).ok());
    owners.extend(of_sidecars.filter(|uid| *uid != 0).map(|uid| (uid, 0)));
    let (uid, gid) = owners.first().copied().unwrap_or((0, 0));
    if owners.iter().any(|(other, _)| *other != uid) {
        share(files).await?;
    }
    let has_access = ids.offset == 0 && (owners.is_empty() || ids.has_machine_ids && uid == user());
    if has_access || !ids.has_owners {
        return Ok(());
    }
    let default_owner = (uid, plan.fs_group.as_ref().map_or(gid, |grouped| grouped.group));
    let action = CacheAction::Apply(Adaptation { default_owner, ..Adaptation::default() });
    let actions = vec![(PathBuf::from("."), action)];
    let job = CacheJob { has_owners: true, id_offset: ids.offset, actions };
    let parent = files.parent().unwrap_or(files);
    ConfinedDir::open(parent)?.write(JOB_FILE, &job.encode(), 0o644)?;
    if !containers.run_as_root("cache", parent, &parent.join(JOB_FILE)).await {
        share(files).await?;
    }
    Ok(())
}

/// On the host backend, steps can only have other users if the agent is root.
#[expect(clippy::disallowed_methods, reason = "no container has started yet")]
async fn grant_on_host(plan: &PodPlan, files: &Path) -> io::Result<()> {
    let ids =
        plan.containers().filter_map(|container| u32::try_from(container.identity.user?).ok());
    let ids: Vec<u32> = ids.filter(|id| *id != 0 && user() == 0).collect();
    let Some(&owner) = ids.first() else { return Ok(()) };
    if ids.iter().any(|id| *id != owner) {
        share(files).await?;
    }
    change_all(files, move |path, _| std::os::unix::fs::lchown(path, Some(owner), None)).await
}

/// Lets all users write to the files.
#[expect(clippy::disallowed_methods, reason = "no container has started yet")]
async fn share(files: &Path) -> io::Result<()> {
    change_all(files, |path, metadata| {
        let mode = metadata.permissions().mode() | 0o066;
        std::fs::set_permissions(path, Permissions::from_mode(mode))
    })
    .await
}

/// Calls `change` for a directory and everything in it, except for links.
async fn change_all(
    files: &Path,
    change: impl Fn(&Path, &Metadata) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let files = files.to_owned();
    let walk = move || {
        let root = ConfinedDir::open(&files)?;
        change(&files, &root.find(".")?.metadata)?;
        // The copy already has limits.
        let limits = WalkLimits { depth: usize::MAX, entries: usize::MAX };
        root.walk(limits, &mut |entry: &WalkEntry<'_>| {
            if !entry.metadata.is_symlink() {
                change(&files.join(entry.path), entry.metadata)?;
            }
            Ok(Visit::Enter)
        })
    };
    spawn_blocking(walk).await.map_err(io::Error::other)?
}
