//! Removes directories with files that containers have created as other users.
//!
//! If the agent runs as root, it removes them itself. Otherwise, a helper container that runs as
//! root removes them.

use std::io;
use std::path::{Path, PathBuf};

use bollard::Docker;
use tenon_task::directories::{remove_tree_async, user};
use tenon_task::owner::Owner;

use super::helper::{self, HelperTask};
use super::remote::image;

/// Removes directories, even if they contain files that containers have created as other users.
pub struct TreeRemover {
    docker: Docker,
    entrypoint_dir: PathBuf,
    owner: Owner,
}

impl TreeRemover {
    pub fn new(docker: Docker, entrypoint_dir: PathBuf, owner: Owner) -> TreeRemover {
        TreeRemover { docker, entrypoint_dir, owner }
    }

    /// Creates the image for the helper container in advance, if the agent needs it. This would be
    /// impossible after a step has filled the disk.
    pub async fn prepare(&self) {
        if user() != 0
            && let Err(error) = image::ensure(&self.docker).await
        {
            tracing::debug!(%error, "cannot create the image of helper containers in advance");
        }
    }

    /// Removes a directory with its content, if it exists.
    pub async fn remove(&self, path: &Path) -> io::Result<()> {
        match remove_tree_async(path).await {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.purge(path).await;
                remove_tree_async(path).await
            }
            done => done,
        }
    }

    async fn purge(&self, path: &Path) {
        let image = match image::ensure(&self.docker).await {
            Ok(image) => image,
            Err(error) => return tracing::warn!(%error, "cannot remove the files of other users"),
        };
        let helper_task = HelperTask {
            image,
            args: &["purge", "/tekton/purge"],
            mounts: vec![helper::bind(path, "/tekton/purge", false)],
            ..HelperTask::default()
        };
        // The caller notices if some files could not be removed.
        let _ = helper::run(&self.docker, &self.entrypoint_dir, &self.owner, helper_task).await;
    }
}
