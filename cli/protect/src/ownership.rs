//! Gives steps access to the user's directories during a run, and makes the user the owner of all
//! files afterwards.
//!
//! This is necessary because steps can run as root or as any other user. The backend changes the
//! permissions, if it is necessary at all.

use std::path::PathBuf;

use tenon_process::terminal;
use tenon_task::backend::Backend;

use crate::codes;

/// Allows the steps of a run to write to these directories. If this fails, tells the user and
/// continues, because the run may work anyway.
pub async fn grant_access(backend: &dyn Backend, directories: Vec<PathBuf>) {
    if let Err(error) = backend.lend(directories).await {
        terminal::note(&format!(
            "files that steps create may belong to another user: {}",
            error.message
        ));
    }
}

/// Makes the user the owner of all files that steps have created as other users. No step may be
/// running any more. Returns `false` if the changed files could not be fetched from Kubernetes.
pub async fn reclaim_ownership(backend: &dyn Backend) -> bool {
    let Err(error) = backend.take_back().await else { return true };
    terminal::note(&match error.code {
        codes::CLUSTER_FILES | codes::CLUSTER_IGNORED_FILES => error.message,
        _ => format!(
            "some files from steps still belong to another user: {}; change the owner with `sudo chown -R $(id -u):$(id -g) DIR`",
            error.message
        ),
    });
    error.code != codes::CLUSTER_FILES
}

/// Stops the steps left running by a killed run. Then transfers ownership of the files they created
/// to the user. Returns whether everything that dead processes have left was removed.
pub async fn clean_up_and_reclaim(backend: &dyn Backend) -> bool {
    // `tenon run` and `tenon agent` report errors of this cleanup themselves.
    let is_clean = backend.reap().await.is_ok();
    reclaim_ownership(backend).await;
    is_clean
}
