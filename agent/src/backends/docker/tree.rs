//! Removes directories with files that containers have created as other users.
//!
//! If the agent runs as root, it removes them itself. Otherwise, a helper container that runs as
//! root removes them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use bollard::Docker;

use super::helper::{self, HelperTask};
use crate::directories::remove_tree;
use crate::owner::Owner;

/// Removes directories, even if they contain files that containers have created as other users.
pub struct TreeRemover {
    docker: Docker,
    entrypoint_dir: PathBuf,
    owner: Owner,
    image: Mutex<Option<String>>,
}

impl TreeRemover {
    /// Creates a remover. Its helper containers need an image, which must be set with
    /// [`TreeRemover::use_image`].
    pub fn new(docker: Docker, entrypoint_dir: PathBuf, owner: Owner) -> TreeRemover {
        TreeRemover { docker, entrypoint_dir, owner, image: Mutex::new(None) }
    }

    /// Sets the image for the helper containers that remove files. Any existing image is suitable,
    /// because its files are not used.
    pub fn use_image(&self, image: &str) {
        let mut known = self.image.lock().unwrap_or_else(PoisonError::into_inner);
        *known = Some(image.to_owned());
    }

    /// Returns the image for the helper containers that remove files, or `None` if none was set.
    pub fn image(&self) -> Option<String> {
        self.image.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes a directory with its content, if it exists.
    pub async fn remove(&self, path: &Path) -> io::Result<()> {
        match remove_tree(path) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.purge(path).await;
                remove_tree(path)
            }
            done => done,
        }
    }

    async fn purge(&self, path: &Path) {
        let Some(image) = self.image() else { return };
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
