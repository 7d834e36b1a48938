//! Runs the entrypoint's command `cache`, which changes the owners and times of cached files.

use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::{CacheAction, CacheJob};
use tenon_task::backend::Backend;
use tenon_task::cache_support::IdMapping;

/// The name of the file with the instructions for the entrypoint's command `cache`.
const JOB_FILE: &str = "job";

/// Executes actions on directories of the agent. `scratch` is a directory for the instructions.
pub(crate) async fn run_job(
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
