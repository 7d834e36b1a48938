//! Lists and removes images, and collects the layers that no image needs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::files::{ImageRecord, NameRecord, StoreLock, list_directory, read_record, try_lock};
use super::{ImageStore, not_in_store};
use crate::blocking::run_blocking;
use crate::digest::Digest;
use crate::error::if_exists;
use crate::name::ImageName;
use crate::{Error, ErrorKind, Result};

/// Minimum number of hexadecimal digits with which an image can be selected by its ID.
const MIN_ID_PREFIX: usize = 6;

/// An image in the list of all images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSummary {
    /// The digest of the image's configuration.
    pub id: String,
    /// The full names of the image, with tags or digests.
    pub names: Vec<String>,
    /// The disk usage in bytes, including layers that other images share.
    pub size: u64,
    /// The time of the last use, in milliseconds since the Unix epoch.
    pub last_used_ms: i64,
    /// Whether a process is using the image.
    pub in_use: bool,
}

/// Selects the images to remove. An image is removed if any field selects it and it is not in use.
#[derive(Clone, Copy, Debug, Default)]
pub struct PruneFilter {
    /// Selects images that were last used before this time, in milliseconds since the Unix epoch.
    pub unused_since_ms: Option<i64>,
    /// Selects the least recently used images until the store is at most this large, in bytes.
    pub max_bytes: Option<u64>,
    /// Selects the layers and downloads of pulls that were interrupted.
    pub incomplete: bool,
}

/// The result of removing images.
#[derive(Clone, Debug, Default)]
pub struct PruneResult {
    /// The removed images.
    pub removed: Vec<ImageSummary>,
    /// The disk space in bytes that became free.
    pub freed_bytes: u64,
    /// The disk usage in bytes of the remaining images.
    pub remaining_bytes: u64,
}

struct StoredImage {
    id: Digest,
    summary: ImageSummary,
    layers: Vec<String>,
    is_complete: bool,
}

/// The content of the store at one moment.
struct Inventory {
    /// All images, starting with the least recently used one.
    images: Vec<StoredImage>,
    /// The disk usage of each layer and its downloads in bytes.
    layer_sizes: BTreeMap<String, u64>,
}

impl Inventory {
    fn needed_layers(&self) -> BTreeSet<&str> {
        self.images.iter().flat_map(|image| &image.layers).map(String::as_str).collect()
    }

    /// Returns the disk usage of all images in bytes. Shared layers count once.
    fn disk_usage(&self) -> u64 {
        self.needed_layers().iter().filter_map(|layer| self.layer_sizes.get(*layer)).sum()
    }
}

impl ImageStore {
    /// Returns all images, starting with the most recently used one.
    pub fn list(&self) -> Result<Vec<ImageSummary>> {
        let inventory = self.read_inventory(&self.0.files.lock()?)?;
        let complete = inventory.images.into_iter().rev().filter(|image| image.is_complete);
        Ok(complete.map(|image| image.summary).collect())
    }

    /// Removes the images that a filter selects, and the temporary files of processes that died.
    pub fn prune(&self, filter: PruneFilter) -> Result<PruneResult> {
        self.collect(self.0.files.lock()?, |image, inventory| {
            filter.incomplete && !image.is_complete
                || filter.unused_since_ms.is_some_and(|time| image.summary.last_used_ms < time)
                || filter.max_bytes.is_some_and(|limit| inventory.disk_usage() > limit)
        })
    }

    /// Removes an image by name, ID or ID prefix. Removing by name only untags the image if it has
    /// other tags.
    pub fn remove(&self, reference: &str) -> Result<PruneResult> {
        let store_lock = self.0.files.lock()?;
        let inventory = self.read_inventory(&store_lock)?;
        let name = ImageName::parse(reference)?.full();
        let named = inventory.images.iter().find(|image| image.summary.names.contains(&name));
        let has_other_tag = |image: &StoredImage| {
            image.summary.names.iter().any(|other| *other != name && !other.contains('@'))
        };
        let id = match named {
            Some(image) if has_other_tag(image) => {
                remove_file(&self.0.files.name_path(&name))?;
                let remaining_bytes = inventory.disk_usage();
                return Ok(PruneResult { remaining_bytes, ..PruneResult::default() });
            }
            Some(image) => &image.id,
            None => find_by_prefix(&inventory, reference).ok_or_else(|| not_in_store(reference))?,
        };
        let result = self.collect(store_lock, |image, _| image.id == *id)?;
        if self.0.files.image_path(id).exists() {
            let message = format!("cannot remove the image {reference:?}, because it is in use");
            return Err(Error::new(ErrorKind::InUse, message)
                .with_help("wait until the runs that use the image have ended, or cancel them"));
        }
        Ok(result)
    }

    /// Removes the least recently used images if the store exceeds its size limit.
    pub(crate) async fn enforce_size_limit(&self) {
        let store = self.clone();
        let filter =
            PruneFilter { max_bytes: Some(self.options().max_bytes), ..Default::default() };
        if let Err(error) = run_blocking(move |_| store.prune(filter)).await {
            tracing::warn!(%error, "cannot remove unused images");
        }
    }

    /// Removes the layers and downloads of an image that could not be added.
    pub(super) async fn discard_incomplete(&self, id: Digest) {
        let store = self.clone();
        let discard = run_blocking(move |_| {
            store.collect(store.0.files.lock()?, |image, _| image.id == id && !image.is_complete)
        });
        if let Err(error) = discard.await {
            tracing::warn!(%error, "cannot remove an incomplete image");
        }
    }

    /// Removes each unused image for which `select` returns `true`, starting with the least recently
    /// used one. Then removes all files that the remaining images do not need.
    fn collect(
        &self,
        store_lock: StoreLock,
        select: impl Fn(&StoredImage, &Inventory) -> bool,
    ) -> Result<PruneResult> {
        let mut inventory = self.read_inventory(&store_lock)?;
        let size_before: u64 = inventory.layer_sizes.values().sum();
        let mut removed = Vec::new();
        let mut index = 0;
        while let Some(image) = inventory.images.get(index) {
            if select(image, &inventory) && self.remove_records(image)? {
                let image = inventory.images.remove(index);
                removed.extend(image.is_complete.then_some(image.summary));
            } else {
                index += 1;
            }
        }
        self.retire_layers(&inventory.needed_layers())?;
        // Deleting many files is slow, so other processes must not wait for it.
        drop(store_lock);
        self.remove_abandoned_directories()?;
        let remaining_bytes = inventory.disk_usage();
        Ok(PruneResult { removed, freed_bytes: size_before - remaining_bytes, remaining_bytes })
    }

    /// Removes the record and the names of an image. Returns `false` if the image is in use.
    fn remove_records(&self, image: &StoredImage) -> Result<bool> {
        let path = self.0.files.image_path(&image.id);
        let file = File::open(&path).map_err(Error::io("open", &path))?;
        if !try_lock(&file, &path)? {
            return Ok(false);
        }
        for name in &image.summary.names {
            remove_file(&self.0.files.name_path(name))?;
        }
        remove_file(&path)?;
        // An image must be removable on a full disk. A record that stays grants no new access.
        let _ = self.pull_records().forget(&[image.id.to_string()]);
        Ok(true)
    }

    /// Moves all layers not listed in `needed` to the `tmp` directory, and deletes the other files
    /// that belong to them.
    fn retire_layers(&self, needed: &BTreeSet<&str>) -> Result<()> {
        let files = &self.0.files;
        for directory in [&files.downloads, &files.sizes] {
            for name in list_directory(directory)? {
                if !needed.contains(layer_of_file(&name)) {
                    remove_file(&directory.join(name))?;
                }
            }
        }
        let mut layers = list_directory(&files.layers)?;
        layers.retain(|name| !needed.contains(name.as_str()));
        for name in &layers {
            let path = files.layers.join(name);
            // The inode number makes the name unique while an older copy is still being removed.
            let inode = fs::symlink_metadata(&path).map_err(Error::io("read", &path))?.ino();
            let retired = files.tmp.join(format!("{name}.{inode}"));
            fs::rename(&path, retired).map_err(Error::io("remove", &path))?;
        }
        if layers.is_empty() {
            return Ok(());
        }
        // After a power failure, a partly deleted layer must not reappear under its old name.
        let synced = File::open(&files.layers).and_then(|directory| directory.sync_all());
        synced.map_err(Error::io("write", &files.layers))
    }

    /// Removes the entries of `tmp` that no process has locked.
    fn remove_abandoned_directories(&self) -> Result<()> {
        let files = &self.0.files;
        // While the store is locked, no process is between creating and locking a directory.
        let names = files.lock().and_then(|_store_lock| list_directory(&files.tmp))?;
        for name in names {
            let path = files.tmp.join(name);
            let directory = if_exists(File::open(&path)).map_err(Error::io("open", &path))?;
            if let Some(directory) = directory
                && try_lock(&directory, &path)?
            {
                self.remove_tree(&path)?;
            }
        }
        Ok(())
    }

    fn read_inventory(&self, _store_lock: &StoreLock) -> Result<Inventory> {
        let files = &self.0.files;
        let mut layer_sizes = BTreeMap::new();
        for name in list_directory(&files.sizes)? {
            let size: Option<u64> = read_record(&files.sizes.join(&name))?;
            layer_sizes.insert(name, size.unwrap_or(0));
        }
        for name in list_directory(&files.downloads)? {
            let size = fs::metadata(files.downloads.join(&name)).map_or(0, |file| file.len());
            *layer_sizes.entry(layer_of_file(&name).to_owned()).or_default() += size;
        }
        let mut names: Vec<NameRecord> = Vec::new();
        for file in list_directory(&files.names)? {
            names.extend(read_record(&files.names.join(file))?);
        }
        names.sort_by(|one, other| one.name.cmp(&other.name));
        let mut images = Vec::new();
        for id in list_directory(&files.images)?.iter().filter_map(|hex| Digest::from_hex(hex)) {
            let path = files.image_path(&id);
            let record: ImageRecord = read_record(&path)?.unwrap_or_default();
            let file = File::open(&path).map_err(Error::io("open", &path))?;
            let metadata = file.metadata().map_err(Error::io("read", &path))?;
            let summary = ImageSummary {
                id: id.to_string(),
                names: names
                    .iter()
                    .filter(|name| name.id == id)
                    .map(|name| name.name.clone())
                    .collect(),
                size: record.layers.iter().filter_map(|layer| layer_sizes.get(layer)).sum(),
                last_used_ms: metadata.mtime() * 1000 + metadata.mtime_nsec() / 1_000_000,
                in_use: !try_lock(&file, &path)?,
            };
            // Closing the file is not enough while a forked child process has a copy of it.
            file.unlock().map_err(Error::io("unlock", &path))?;
            let is_complete = files.is_complete(&record);
            images.push(StoredImage { id, summary, layers: record.layers, is_complete });
        }
        images.sort_by_key(|image| image.summary.last_used_ms);
        Ok(Inventory { images, layer_sizes })
    }
}

/// Returns the ID that begins with `prefix`, or `None` if no ID or several IDs do.
fn find_by_prefix<'a>(inventory: &'a Inventory, prefix: &str) -> Option<&'a Digest> {
    let prefix = prefix.strip_prefix("sha256:").unwrap_or(prefix);
    let ids = inventory.images.iter().map(|image| &image.id);
    let mut matching =
        ids.filter(|id| prefix.len() >= MIN_ID_PREFIX && id.hex().starts_with(prefix));
    matching.next().filter(|_| matching.next().is_none())
}

/// Returns the name of the layer to which a file in `downloads` or `sizes` belongs.
fn layer_of_file(name: &str) -> &str {
    name.split_once('.').map_or(name, |(layer, _)| layer)
}

fn remove_file(path: &Path) -> Result<()> {
    if_exists(fs::remove_file(path)).map(drop).map_err(Error::io("remove", path))
}
