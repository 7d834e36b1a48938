//! Gives steps access to the user's directories during a run, and makes the user the owner of all
//! files afterwards.
//!
//! This is necessary because steps can run as root or as any other user. The backend changes the
//! permissions, if it is necessary at all.

use std::path::PathBuf;

use tenon_agent::backend::Backend;

use crate::{codes, terminal};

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
/// running any more.
pub async fn reclaim_ownership(backend: &dyn Backend) {
    let Err(error) = backend.take_back().await else { return };
    terminal::note(&match error.code {
        codes::CLUSTER_FILES => error.message,
        _ => format!(
            "some files from steps still belong to another user: {}; change the owner with `sudo chown -R $(id -u):$(id -g) DIR`",
            error.message
        ),
    });
}

/// Stops the steps left running by a killed run. Then transfers ownership of the files they created
/// to the user.
pub async fn clean_up_and_reclaim(backend: &dyn Backend) {
    // `tenon run` and `tenon agent` report errors of this cleanup themselves.
    let _ = backend.reap().await;
    reclaim_ownership(backend).await;
}
