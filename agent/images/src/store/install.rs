//! Adds an image to the store: downloads its missing layers in parallel, and unpacks them in order.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use futures_util::future::try_join_all;
use tokio::sync::{Semaphore, watch};

use super::files::{ImageRecord, NameRecord, read_record, wait_for_lock};
use super::{ImageStore, with_name};
use crate::blocking::run_blocking;
use crate::digest::Digest;
use crate::engine::CopySource;
use crate::helper::Job;
use crate::layer::UnpackRequest;
use crate::layer::stream::FileSection;
use crate::manifest::{Configuration, Descriptor};
use crate::name::ImageName;
use crate::progress::{ByteCounter, ProgressTracker};
use crate::registry::Repository;
use crate::{Error, Image, Ownership, Phase, Result};

/// Maximum number of parallel downloads for one image. Docker uses the same number.
const PARALLEL_DOWNLOADS: usize = 3;
/// The length of a layer's name in hexadecimal digits. The names of 128 layers must fit into the
/// 4096 bytes of mount options.
const LAYER_NAME_LENGTH: usize = 24;

/// The location of a layer's archive.
pub(crate) enum LayerSource<'a> {
    File(FileSection),
    Registry(&'a Repository<'a>, Descriptor),
}

/// Returns the directory name of each layer, given the layer digests, bottom layer first.
///
/// Each name is a prefix of the OCI chain ID, so it also depends on all lower layers. This is
/// needed because lower layers affect the unpacked files through hard links and implicit parent
/// directories.
pub(crate) fn layer_names(diff_ids: &[Digest]) -> Vec<String> {
    let mut chain_id: Option<Digest> = None;
    let name_layer = |diff_id: &Digest| {
        let next = match &chain_id {
            None => diff_id.clone(),
            Some(lower) => Digest::compute(format!("{lower} {diff_id}")),
        };
        chain_id.insert(next).hex()[..LAYER_NAME_LENGTH].to_owned()
    };
    diff_ids.iter().map(name_layer).collect()
}

impl ImageStore {
    /// Adds an image without a name. `sources` contains its layers, starting with the bottom layer.
    pub(crate) async fn install(
        &self,
        configuration: Configuration,
        mut sources: Vec<LayerSource<'_>>,
        tracker: &ProgressTracker,
    ) -> Result<Image> {
        let Configuration { id, config, mut diff_ids } = configuration;
        if sources.is_empty() {
            // Overlayfs needs at least one layer.
            diff_ids.push(Digest::compute([]));
            sources.push(LayerSource::File(FileSection {
                path: "/dev/null".into(),
                offset: 0,
                size: 0,
            }));
        }
        let layers = layer_names(&diff_ids).into_iter().rev().collect();
        let image = self.register(id.clone(), ImageRecord { config, layers }).await?;
        tracker.reset();
        let installation = Installation {
            store: self,
            image: &image,
            tracker,
            downloads: Semaphore::new(PARALLEL_DOWNLOADS),
            finished_layers: watch::Sender::new(0),
        };
        let mut tasks = Vec::new();
        for (index, (source, diff_id)) in sources.iter().zip(diff_ids).enumerate() {
            tasks.push(installation.add_layer(index, source, diff_id));
        }
        let Err(error) = try_join_all(tasks).await else { return Ok(image) };
        drop(image);
        // After a temporary error, the finished layers and downloads are kept for the next pull.
        if !error.is_retryable() {
            self.discard_incomplete(id).await;
        }
        Err(error)
    }

    /// Stores and locks the record of an image, which protects its layers from garbage collection.
    async fn register(&self, id: Digest, record: ImageRecord) -> Result<Image> {
        let store = self.clone();
        run_blocking(move |_| {
            let files = &store.0.files;
            let store_lock = files.lock()?;
            loop {
                if let Some((lock, record)) = files.lock_image(&id)? {
                    return Ok(store.use_image(&id, lock, record));
                }
                files.write_record(&store_lock, &files.image_path(&id), &record)?;
            }
        })
        .await
    }

    /// Assigns a name to an image. If the image has a registry manifest, the digest form of the
    /// name (`name@digest`) is assigned too. `source` is set for a copy from a container engine.
    pub(crate) async fn assign_name(
        &self,
        image: Image,
        name: &ImageName,
        manifest: Option<Digest>,
        source: Option<CopySource>,
    ) -> Result<Image> {
        let image = with_name(image, name, manifest.as_ref());
        let pinned = manifest.as_ref().map(|manifest| name.with_digest(manifest));
        let store = self.clone();
        run_blocking(move |_| {
            let files = &store.0.files;
            let id = Digest::try_from(image.id.clone()).map_err(Error::invalid)?;
            let store_lock = files.lock()?;
            for name in pinned.into_iter().chain([image.name.clone()]) {
                let path = files.name_path(&name);
                // A copy that follows its registry can still be rebuilt in the engine.
                let previous = read_record::<NameRecord>(&path)?
                    .filter(|previous| previous.manifest.is_some() && manifest.is_some())
                    .and_then(|previous| previous.copied_from);
                let copied_from = source.clone().or(previous).filter(|_| !name.contains('@'));
                let record =
                    NameRecord { name, id: id.clone(), manifest: manifest.clone(), copied_from };
                files.write_record(&store_lock, &path, &record)?;
            }
            Ok(image)
        })
        .await
    }
}

/// The state that the layers of one image share while they are added.
struct Installation<'a> {
    store: &'a ImageStore,
    image: &'a Image,
    tracker: &'a ProgressTracker,
    downloads: Semaphore,
    /// The number of layers that are unpacked, counted from the bottom.
    finished_layers: watch::Sender<usize>,
}

impl Installation<'_> {
    /// Adds the layer at `index`, counted from the bottom, unless the store already has it.
    async fn add_layer(
        &self,
        index: usize,
        source: &LayerSource<'_>,
        diff_id: Digest,
    ) -> Result<()> {
        let count = self.image.layers.len();
        if !self.store.0.files.has_layer(&self.image.layers[count - 1 - index]) {
            let added = self.add_missing_layer(index, source, diff_id).await;
            added.map_err(|error| error.context(format!("layer {} of {count}", index + 1)))?;
        }
        self.wait_for_lower_layers(index).await;
        self.finished_layers.send_replace(index + 1);
        Ok(())
    }

    async fn add_missing_layer(
        &self,
        index: usize,
        source: &LayerSource<'_>,
        diff_id: Digest,
    ) -> Result<()> {
        let files = &self.store.0.files;
        let position = self.image.layers.len() - 1 - index;
        let name = &self.image.layers[position];
        let (archive, downloaded) = match source {
            LayerSource::File(section) => (section.clone(), ByteCounter::default()),
            LayerSource::Registry(_, blob) => {
                let path = files.downloads.join(format!("{name}.{}", blob.digest.hex()));
                let counter = self.tracker.start(Phase::Downloading, blob.size);
                (FileSection { path, offset: 0, size: blob.size }, counter)
            }
        };
        let (size, archive_path) = (archive.size, archive.path.clone());
        self.store.options().limits.check_size(size, "the layer")?;
        let unpacked = self.tracker.start(Phase::Unpacking, size);
        // While another process gets this layer, its download is shown as the progress.
        let on_wait =
            || downloaded.set(fs::metadata(&archive_path).map_or(size, |file| file.len()));
        let lock = wait_for_lock(&files.sizes.join(name), on_wait).await?;
        if !files.has_layer(name) {
            if let LayerSource::Registry(repository, blob) = source {
                let _permit = self.downloads.acquire().await;
                repository.download(blob, &archive_path, &downloaded).await?;
            }
            self.wait_for_lower_layers(index).await;
            self.unpack(position, archive, diff_id, lock, unpacked.clone()).await?;
            if let LayerSource::Registry(..) = source {
                // If this fails, the file is removed together with its layer.
                let _ = fs::remove_file(&archive_path);
            }
        }
        downloaded.set(size);
        unpacked.set(size);
        Ok(())
    }

    async fn wait_for_lower_layers(&self, index: usize) {
        // The channel cannot close, because `self` owns the sender.
        let _ = self.finished_layers.subscribe().wait_for(|finished| *finished >= index).await;
    }

    /// Unpacks the layer at `position` (counted from the top) and moves it into the store. `lock`
    /// is the locked file that records the layer's size.
    async fn unpack(
        &self,
        position: usize,
        archive: FileSection,
        diff_id: Digest,
        lock: File,
        progress: ByteCounter,
    ) -> Result<()> {
        // The clone keeps the image locked if the thread outlives a cancelled pull.
        let (store, image) = (self.store.clone(), self.image.clone());
        run_blocking(move |cancellation| {
            let path_of = |name: &String| -> PathBuf { image.layers_dir.join(name) };
            let scratch = store.create_scratch_directory()?;
            let (target, destination) =
                (scratch.path.join("layer"), path_of(&image.layers[position]));
            let job = Job::Unpack(UnpackRequest {
                archive,
                diff_id,
                target: target.clone(),
                lower_layers: image.layers[position + 1..].iter().map(path_of).collect(),
                keep_owners: store.0.ownership != Ownership::SingleId,
                limits: store.options().limits,
            });
            let size = store.run_job(&job, &progress, cancellation)?;
            lock.write_all_at(format!("{size:<20}").as_bytes(), 0)
                .and_then(|()| lock.sync_data())
                .and_then(|()| fs::rename(&target, &destination))
                .map_err(Error::io("create", &destination))
        })
        .await
    }
}
