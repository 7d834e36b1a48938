//! The image store, and the lookup of images in it.

mod collect;
mod files;
mod install;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use tenon_webclient::Client;

use crate::blocking::Cancellation;
use crate::digest::Digest;
use crate::engine::CopySource;
use crate::helper::Job;
use crate::name::ImageName;
use crate::progress::{ByteCounter, ProgressTracker};
use crate::refresh::needs_refresh;
use crate::{
    Error, ErrorKind, Image, Ownership, Progress, PullRecords, Result, StoreOptions, UserNamespace,
    short_name,
};
use files::{NameRecord, StoreFiles, read_record};

pub use collect::{ImageSummary, PruneFilter, PruneResult};
pub(crate) use install::{LayerSource, layer_names};

/// Determines when an image is pulled from its registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    /// Asks the registry for the current image, even if the store has an image with this name.
    Always,
    /// Like `IfNotPresent`, but asks the registry for the current image if the stored one came
    /// from there.
    Refresh,
    /// Like `Refresh`, but gives up early on that request, for callers that can use the stored
    /// image instead.
    QuickRefresh,
    /// Pulls the image only if it is not on this machine.
    IfNotPresent,
    /// Never pulls the image.
    Never,
}

/// A directory with unpacked images. Clones are cheap and refer to the same directory.
#[derive(Clone)]
pub struct ImageStore(Arc<StoreState>);

struct StoreState {
    files: StoreFiles,
    ownership: Ownership,
    options: StoreOptions,
    web: Client,
    /// The user namespace for helper processes. It is created for the first helper.
    namespace: OnceLock<UserNamespace>,
}

impl ImageStore {
    /// Opens the store in a directory, and creates the directory if necessary.
    pub fn open(
        directory: &Path,
        ownership: Ownership,
        options: StoreOptions,
    ) -> Result<ImageStore> {
        let files = StoreFiles::create(&directory.join(ownership.directory_name()))?;
        let web = Client::new(&tenon_webclient::Options::default())
            .map_err(|error| Error::new(ErrorKind::Settings, error))?;
        let state = StoreState { files, ownership, options, web, namespace: OnceLock::new() };
        Ok(ImageStore(Arc::new(state)))
    }

    /// Returns an image. If the store does not have it, the image is copied from a container engine
    /// on this machine or pulled from its registry. A copy is renewed if the engine's image changes.
    ///
    /// `pull_configs` contains the Docker configurations of the image pull secrets. An image that
    /// was pulled with other secrets counts as missing. `progress` is not called if the image in
    /// the store can be used. Dropping the future cancels the pull, and a later call resumes the
    /// downloads.
    pub async fn ensure(
        &self,
        reference: &str,
        policy: PullPolicy,
        pull_configs: &[Vec<u8>],
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Image> {
        let is_id = Digest::parse(reference).is_some();
        let mut stored = self.find(reference)?;
        let refreshes = matches!(policy, PullPolicy::Refresh | PullPolicy::QuickRefresh);
        if policy != PullPolicy::Always
            && let Some(image) = &stored
            && self.is_outdated_copy(image, refreshes.then_some(pull_configs)).await?
        {
            stored = None;
        }
        let may_import = policy != PullPolicy::Always && stored.is_none();
        let tracker = ProgressTracker::default();
        let mut usable = None;
        if let Some(image) = stored {
            let names = std::slice::from_ref(&image.name);
            if policy == PullPolicy::Always && !is_id {
                self.keep_public(&image, pull_configs)?;
            } else if self.pull_records().allows(reference, &image.id, names, pull_configs)? {
                if !needs_refresh(&image, policy) {
                    if policy == PullPolicy::Refresh {
                        self.check_origin(&image, pull_configs).await?;
                    }
                    return Ok(image);
                }
                usable = Some(image);
            }
        }
        let name = ImageName::parse(reference)?;
        let get_image = async {
            let mut copy_error = None;
            if may_import {
                let may_ask = (policy != PullPolicy::Never).then_some(pull_configs);
                match self.import_from_any_engine(reference, may_ask, &tracker).await {
                    Ok(image) => usable = image,
                    Err(error) => copy_error = Some(error),
                }
            }
            if let Some(image) = usable {
                if policy == PullPolicy::Refresh {
                    self.check_origin(&image, pull_configs).await?;
                }
                tracker.reset();
                let newer = self.refresh(&image, &name, policy, pull_configs, &tracker).await?;
                return Ok(Some(newer.unwrap_or(image)));
            }
            match (policy, copy_error) {
                (PullPolicy::Never, Some(error)) => Err(error),
                (PullPolicy::Never, None) => Ok(None),
                (_, Some(error)) if is_id || error.kind == ErrorKind::DiskFull => Err(error),
                (_, None) if is_id => Err(not_in_store(reference)),
                (_, None) => self.pull(&name, pull_configs, &tracker).await.map(Some),
                (_, Some(error)) => {
                    tracker.reset();
                    let pulled = self.pull(&name, pull_configs, &tracker).await;
                    add_copy_error(pulled, reference, error).map(Some)
                }
            }
        };
        let image = tracker.report(progress, get_image).await;
        let image =
            image.map_err(|error| error.context(format!("failed to pull image {reference:?}")))?;
        image.ok_or_else(|| {
            let message =
                format!("Container image {reference:?} is not present with pull policy of Never");
            Error::new(ErrorKind::NotPresent, message)
                .with_help("add the image with `tenon images pull` or `tenon images load`; a private image needs the image pull secret with which it was pulled")
        })
    }

    /// Returns the image with this name or ID if the store has it, and records that it was used.
    pub fn find(&self, reference: &str) -> Result<Option<Image>> {
        if let Some(id) = Digest::parse(reference) {
            return self.find_by_id(&id);
        }
        let name = ImageName::parse(reference)?;
        let record: Option<NameRecord> = read_record(&self.0.files.name_path(&name.full()))?;
        let Some(record) = record else { return Ok(None) };
        let image = self.find_by_id(&record.id)?;
        Ok(image.map(|image| with_name(image, &name, record.manifest.as_ref())))
    }

    /// Returns the source of the image with this full name, if it was copied from a container engine.
    pub(crate) fn find_copy_source(&self, full_name: &str) -> Result<Option<CopySource>> {
        let record: Option<NameRecord> = read_record(&self.0.files.name_path(full_name))?;
        Ok(record.and_then(|record| record.copied_from))
    }

    pub(crate) fn find_by_id(&self, id: &Digest) -> Result<Option<Image>> {
        let files = &self.0.files;
        let found = files.lock_image(id)?.filter(|(_, record)| files.is_complete(record));
        Ok(found.map(|(lock, record)| self.use_image(id, lock, record)))
    }

    /// Updates the last-use time of a locked image, and returns it as an unnamed [`Image`].
    fn use_image(&self, id: &Digest, lock: File, record: files::ImageRecord) -> Image {
        // The time only determines the order of eviction, so the image is usable without it.
        let _ = lock.set_modified(SystemTime::now());
        Image {
            name: id.to_string(),
            id: id.to_string(),
            digest: id.to_string(),
            config: record.config,
            layers_dir: self.0.files.layers.clone(),
            layers: record.layers,
            lock_files: vec![self.0.files.image_path(id)],
            warning: None,
            _lock: Arc::new(lock),
        }
    }

    /// Removes a directory with its content, even if its files are read-only or belong to
    /// subordinate IDs. This call blocks until the directory is removed.
    pub fn remove_tree(&self, path: &Path) -> Result<()> {
        let job = Job::Remove(path.to_owned());
        let (progress, cancellation) = (ByteCounter::default(), Cancellation::default());
        // Most directories can be removed without the cost of a helper process.
        let result = job.run(&progress, &cancellation);
        result.or_else(|_| self.run_job(&job, &progress, &cancellation)).map(drop)
    }

    /// Executes a job with the rights that the ownership mode of the store requires.
    fn run_job(
        &self,
        job: &Job,
        progress: &ByteCounter,
        cancellation: &Cancellation,
    ) -> Result<u64> {
        let Ownership::Subordinate(ids) = &self.0.ownership else {
            return job.run(progress, cancellation);
        };
        let namespace = match self.0.namespace.get() {
            Some(namespace) => namespace,
            None => {
                let created = ids.create_namespace()?;
                self.0.namespace.get_or_init(|| created)
            }
        };
        job.run_in(namespace, &self.0.options.helper, progress, cancellation)
    }

    /// Creates a directory for unfinished work.
    pub(crate) fn create_scratch_directory(&self) -> Result<ScratchDirectory> {
        let tmp = &self.0.files.tmp;
        // Garbage collection must not see the directory before it is locked.
        let _store_lock = self.0.files.lock()?;
        let path = tempfile::tempdir_in(tmp).map_err(Error::io("write to", tmp))?.keep();
        let lock = File::open(&path).map_err(Error::io("open", &path))?;
        lock.lock().map_err(Error::io("lock", &path))?;
        Ok(ScratchDirectory { store: self.clone(), path, _lock: lock })
    }

    /// Takes the cross-process lock for exporting this image from a container engine, waiting if
    /// necessary. Closing the returned file releases the lock.
    pub(crate) async fn lock_export(&self, id: &Digest) -> Result<File> {
        files::wait_for_lock(&self.0.files.tmp.join(format!("{}.lock", id.hex())), || {}).await
    }

    pub(crate) fn pull_records(&self) -> PullRecords {
        PullRecords::new(&self.0.files.root)
    }

    pub(crate) fn options(&self) -> &StoreOptions {
        &self.0.options
    }

    pub(crate) fn web(&self) -> &Client {
        &self.0.web
    }
}

/// A temporary directory in the store that is removed when this value is dropped. If the process
/// dies, the next garbage collection removes it.
pub(crate) struct ScratchDirectory {
    store: ImageStore,
    pub(crate) path: PathBuf,
    _lock: File,
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        if let Err(error) = self.store.remove_tree(&self.path) {
            tracing::warn!(%error, "cannot remove a temporary directory of the image store");
        }
    }
}

/// Sets the name and the digest by which the caller knows an image.
fn with_name(mut image: Image, name: &ImageName, manifest: Option<&Digest>) -> Image {
    image.name = name.full();
    if let Some(manifest) = manifest {
        image.digest = short_name(&name.with_digest(manifest)).to_owned();
    }
    image
}

/// Adds the error of a copy from a container engine to the result of the pull that has replaced it.
fn add_copy_error(pulled: Result<Image>, reference: &str, copy_error: Error) -> Result<Image> {
    match pulled {
        Ok(image) => {
            let warning = format!("{reference} was pulled from its registry: {copy_error}");
            Ok(Image { warning: Some(warning), ..image })
        }
        // The image may exist only on this machine, so the copy determines the kind of the error.
        Err(error) => {
            let message = format!("{copy_error}; the pull from the registry also failed: {error}");
            Err(Error { message, ..copy_error })
        }
    }
}

fn not_in_store(reference: &str) -> Error {
    Error::new(ErrorKind::NotFound, format!("the image store has no image {reference:?}"))
        .with_help("`tenon images list` shows all images")
}
