//! An unpacked image that is ready to be mounted.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::layer::merged;

/// Maximum size in bytes of a file that [`Image::read_file`] returns.
const MAX_FILE_SIZE: u64 = 4 << 20;

/// An unpacked image. The store does not remove the image while this value or a clone of it exists.
#[derive(Clone, Debug)]
pub struct Image {
    /// The full name, such as `docker.io/library/busybox:latest`. If the image has no name, this is
    /// its ID.
    pub name: String,
    /// The digest of the image's configuration, which Docker calls the image ID.
    pub id: String,
    /// The repository and the digest of the manifest, such as `busybox@sha256:…`. If the image did
    /// not come from a registry, this is its ID.
    pub digest: String,
    /// The defaults for the processes that run in the image.
    pub config: ImageConfig,
    /// The absolute path of the directory that contains the layers of all images.
    pub layers_dir: PathBuf,
    /// The names of the layers in `layers_dir`, starting with the top layer. The list is never
    /// empty. Mount the layers with the overlayfs option `userxattr`.
    pub layers: Vec<String>,
    /// The lock files that protect the image from removal while another process holds a shared
    /// `flock` on them. Keep this `Image` alive until that process has taken the locks.
    pub lock_files: Vec<PathBuf>,
    /// A problem during the pull that the user should know about, such as a rejected login.
    pub warning: Option<String>,
    pub(crate) _lock: Arc<File>,
}

/// The defaults of an image for the processes that run in it. Unspecified values are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// The command that a container runs by default.
    pub entrypoint: Vec<String>,
    /// The default arguments of the entrypoint.
    pub cmd: Vec<String>,
    /// The environment variables, each in the form `NAME=value`.
    pub env: Vec<String>,
    /// The user who runs the processes, in the form `USER[:GROUP]` with names or IDs.
    pub user: String,
    /// The working directory of the processes.
    pub working_dir: String,
    /// The signal that stops a container instead of SIGTERM.
    pub stop_signal: String,
    /// The directories that must be writable even if the root file system is read-only.
    pub volumes: Vec<String>,
}

impl Image {
    /// Returns whether the image has a file or directory at this path.
    pub fn contains(&self, path: &str) -> io::Result<bool> {
        let layers: Vec<PathBuf> =
            self.layers.iter().map(|layer| self.layers_dir.join(layer)).collect();
        Ok(merged::resolve(&layers, Path::new(path), false)?.is_some())
    }

    /// Returns whether the image has anything but empty directories at this path or below it.
    pub fn has_files(&self, path: &str) -> io::Result<bool> {
        let layers: Vec<PathBuf> =
            self.layers.iter().map(|layer| self.layers_dir.join(layer)).collect();
        merged::has_files(&layers, Path::new(path))
    }

    /// Reads a file of the image, such as `/etc/passwd`, without mounting the layers. Symbolic links
    /// are resolved inside the image. Returns `None` if the path is not a regular file.
    pub fn read_file(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        let layers: Vec<PathBuf> =
            self.layers.iter().map(|layer| self.layers_dir.join(layer)).collect();
        match merged::resolve(&layers, Path::new(path), true)? {
            Some(file) if file.metadata.len() > MAX_FILE_SIZE => {
                Err(io::ErrorKind::FileTooLarge.into())
            }
            Some(file) if file.metadata.is_file() => std::fs::read(file.path).map(Some),
            _ => Ok(None),
        }
    }
}
