//! Gives the restored files of a home back to the users of the steps that have created them. An agent
//! without root needs the helper of its backend for this.

use std::path::{Path, PathBuf};

use tenon_entrypoint::cache_job::{CacheAction, Ids};
use tenon_task::backend::Backend;
use tenon_task::directories::{make_dir, remove_tree};
use tenon_task::pod::PodPlan;

use super::marker;
use crate::directory_caches::run_job;

/// Higher IDs usually come from the user namespace of another agent, and mean nothing here.
pub(super) const MAX_PORTABLE_ID: u32 = 65_535;

/// The paths in a snapshot that belong to steps without root, with their owners.
pub(super) type Owners = Vec<(PathBuf, Ids)>;

/// Changes the owners of restored files in `dir`.
pub(super) async fn restore(
    backend: &dyn Backend,
    dir: &Path,
    mut owners: Owners,
) -> Result<(), String> {
    owners.retain(|(_, (user, group))| *user.max(group) <= MAX_PORTABLE_ID);
    let ids = backend.cache_support().map(|support| support.id_mapping(&PodPlan::default()));
    let Some(ids) = ids.filter(|ids| ids.has_owners && !owners.is_empty()) else { return Ok(()) };
    let scratch = marker::beside(dir, "owners");
    make_dir(&scratch, 0o700).map_err(|error| error.to_string())?;
    let actions = vec![(dir.to_owned(), CacheAction::SetOwners(owners))];
    let done = run_job(backend, ids, &scratch, actions).await;
    // Otherwise, it is removed with its run.
    let _ = remove_tree(&scratch);
    done
}
