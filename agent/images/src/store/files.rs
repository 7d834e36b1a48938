//! The files of the store, and the locks that let several processes share them.
//!
//! | path | content |
//! |---|---|
//! | `names/HASH` | The image to which a name refers. |
//! | `images/ID` | The configuration and layers of an image. Its modification time is the last use. |
//! | `layers/LAYER/` | An unpacked layer. It only appears here when it is complete and on the disk. |
//! | `sizes/LAYER` | The disk usage of a layer. The process that gets the layer locks this file. |
//! | `downloads/LAYER.DIGEST` | The part of a layer that has been downloaded so far. |
//! | `pulls.json` | The credentials with which each image was pulled, as hashes. |
//! | `tmp/` | Unfinished work, and layers that wait for their removal. Unlocked entries are garbage. |
//!
//! Each user of an image holds a shared lock on `images/ID`. That includes the process that pulls
//! the image, so garbage collection never removes its layers or downloads. A process holds an
//! exclusive lock on the store's directory while it changes `names` or `images`.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::engine::CopySource;
use crate::error::if_exists;
use crate::{Error, ErrorKind, ImageConfig, Result};

/// The interval between attempts to take a lock that another process holds.
const LOCK_INTERVAL: Duration = Duration::from_millis(50);

/// The stored record of an image name, kept as a file in the `names` directory.
#[derive(Serialize, Deserialize)]
pub(crate) struct NameRecord {
    /// The full name, with a tag or a digest.
    pub(crate) name: String,
    pub(crate) id: Digest,
    /// The digest of the manifest in the registry, or `None` if the image was not pulled.
    pub(crate) manifest: Option<Digest>,
    /// The image that had this tag in a container engine when it was copied from there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copied_from: Option<CopySource>,
}

/// The stored record of an image, kept as a file in the `images` directory.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    pub(crate) config: ImageConfig,
    /// The names of the layers, starting with the top layer.
    pub(crate) layers: Vec<String>,
}

/// The exclusive lock on the store's directory. It is released when this value is dropped.
pub(crate) struct StoreLock {
    directory: File,
}

/// The directories of a store.
pub(crate) struct StoreFiles {
    pub(crate) root: PathBuf,
    pub(crate) names: PathBuf,
    pub(crate) images: PathBuf,
    pub(crate) layers: PathBuf,
    pub(crate) sizes: PathBuf,
    pub(crate) downloads: PathBuf,
    pub(crate) tmp: PathBuf,
}

impl StoreFiles {
    /// Creates the directories that do not exist yet.
    pub(crate) fn create(root: &Path) -> Result<StoreFiles> {
        let root = std::path::absolute(root).map_err(Error::io("find", root))?;
        let directories = ["names", "images", "layers", "sizes", "downloads", "tmp"];
        let directories = directories.map(|name| root.join(name));
        if let Some(parent) = root.parent() {
            fs::create_dir_all(parent).map_err(Error::io("create", parent))?;
        }
        create_private_directory(&root)?;
        for path in &directories {
            fs::create_dir_all(path).map_err(Error::io("create", path))?;
        }
        let [names, images, layers, sizes, downloads, tmp] = directories;
        Ok(StoreFiles { root, names, images, layers, sizes, downloads, tmp })
    }

    /// Waits for the exclusive lock on the store's directory.
    pub(crate) fn lock(&self) -> Result<StoreLock> {
        let directory = File::open(&self.root).map_err(Error::io("open", &self.root))?;
        directory.lock().map_err(Error::io("lock", &self.root))?;
        Ok(StoreLock { directory })
    }

    pub(crate) fn name_path(&self, full_name: &str) -> PathBuf {
        self.names.join(Digest::compute(full_name).hex())
    }

    pub(crate) fn image_path(&self, id: &Digest) -> PathBuf {
        self.images.join(id.hex())
    }

    pub(crate) fn has_layer(&self, layer: &str) -> bool {
        self.layers.join(layer).is_dir()
    }

    /// Returns whether all layers of an image are unpacked.
    pub(crate) fn is_complete(&self, image: &ImageRecord) -> bool {
        !image.layers.is_empty() && image.layers.iter().all(|layer| self.has_layer(layer))
    }

    /// Takes the shared lock of an image, and returns it with the record of the image. Returns
    /// `None` if the record is missing or damaged.
    pub(crate) fn lock_image(&self, id: &Digest) -> Result<Option<(File, ImageRecord)>> {
        let path = self.image_path(id);
        let read = || -> io::Result<Option<(File, ImageRecord)>> {
            let Some(mut file) = if_exists(File::open(&path))? else { return Ok(None) };
            file.lock_shared()?;
            // Garbage collection can have removed the file before the lock was granted.
            if file.metadata()?.nlink() == 0 {
                return Ok(None);
            }
            let mut text = Vec::new();
            file.read_to_end(&mut text)?;
            Ok(serde_json::from_slice(&text).ok().map(|record| (file, record)))
        };
        read().map_err(Error::io("read", &path))
    }

    /// Creates or replaces a record atomically.
    pub(crate) fn write_record(
        &self,
        _lock: &StoreLock,
        path: &Path,
        record: &impl Serialize,
    ) -> Result<()> {
        let temporary = self.root.join("record.new");
        let write = || {
            let mut file = File::create(&temporary)?;
            file.write_all(&serde_json::to_vec(record)?)?;
            file.sync_data()?;
            fs::rename(&temporary, path)
        };
        write().map_err(Error::io("write", path))
    }
}

/// Ensures that a directory exists and that only the current user can enter it. Layers can contain
/// set-user-ID programs, so other users must neither read nor replace them.
fn create_private_directory(path: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    let metadata =
        created.and_then(|()| fs::symlink_metadata(path)).map_err(Error::io("create", path))?;
    if metadata.uid() != rustix::process::geteuid().as_raw() {
        let message = format!("the image store {} belongs to another user", path.display());
        return Err(Error::new(ErrorKind::Store, message)
            .with_help("set TENON_IMAGES_DIR to a directory of your own"));
    }
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
        .map_err(Error::io("set the permissions of", path))
}

impl Drop for StoreLock {
    fn drop(&mut self) {
        // Closing the file is not enough while a forked child process has a copy of it.
        let _ = self.directory.unlock();
    }
}

/// Reads a JSON file. Returns `None` if it is missing or damaged.
pub(crate) fn read_record<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let text = if_exists(fs::read(path)).map_err(Error::io("read", path))?;
    Ok(text.and_then(|text| serde_json::from_slice(&text).ok()))
}

/// Returns the names of the entries in a directory.
pub(crate) fn list_directory(directory: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(directory).map_err(Error::io("read", directory))?;
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.collect::<io::Result<_>>().map_err(Error::io("read", directory))
}

/// Tries to take the exclusive lock on a file. Returns `false` if someone else holds a lock.
pub(crate) fn try_lock(file: &File, path: &Path) -> Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(Error::io("lock", path)(error)),
    }
}

/// Creates a file if necessary, and waits for the exclusive lock on it. Calls `on_wait` regularly
/// while someone else holds the lock.
pub(crate) async fn wait_for_lock(path: &Path, on_wait: impl Fn()) -> Result<File> {
    let file = File::options().write(true).create(true).truncate(false).open(path);
    let file = file.map_err(Error::io("create", path))?;
    while !try_lock(&file, path)? {
        on_wait();
        tokio::time::sleep(LOCK_INTERVAL).await;
    }
    Ok(file)
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn records_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[
            ("image", rewrite::<ImageRecord>),
            ("image-name", rewrite::<NameRecord>),
        ]);
    }
}
