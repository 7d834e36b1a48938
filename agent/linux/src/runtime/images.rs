//! Finds the images of an attempt's containers in the image store, and pulls missing ones.

use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

use tenon_images::{Image, ImageConfig, ImageStore, Progress};
use tenon_task::backend::{BackendOptions, Sink};
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_task::image_check::{ImageUnavailable, check_policy};
use tenon_task::image_failure::{ImageError, PullCause};
use tenon_task::image_resolution::{ImageIdentity, ImageRequest, ImageSource, resolve_images};
use tenon_task::native::programs::NativeImageFiles;
use tenon_task::pod::users::ImageUsers;
use tenon_task::pod::{PodPlan, PullPolicy};
use tenon_task::running_attempt::Attempt;
use tenon_tekton::pod::NATIVE_IMAGE;

use super::Runtime;

/// The maximum number of local images whose names the agent reports to the coordinators.
const MAX_REPORTED_IMAGES: usize = 100;
/// The content of `/etc/passwd` in native steps. `ssh` needs an entry for the current user.
pub const NATIVE_PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\n";

/// The image of a step or sidecar. The store does not delete the image while this value exists.
#[derive(Clone, Default)]
pub struct ContainerImage {
    /// The image ID that is shown in the status of a TaskRun (`imageID`).
    pub image_id: String,
    pub config: ImageConfig,
    pub users: ImageUsers,
    /// The unpacked image, or `None` for a native step.
    pub unpacked: Option<Image>,
    /// The host files mounted for a native (built-in) step in place of an image, as pairs of
    /// container path and host path.
    pub native_files: Vec<(PathBuf, PathBuf)>,
}

impl ContainerImage {
    /// Reads the settings of an unpacked image. `name` is the image's name in the Task.
    pub fn new(name: &str, image: Image) -> io::Result<ContainerImage> {
        let read = |path: &str| -> io::Result<String> {
            Ok(String::from_utf8_lossy(&image.read_file(path)?.unwrap_or_default()).into_owned())
        };
        Ok(ContainerImage {
            // If the Task specifies a digest, this digest is reported, even if the image comes from
            // a mirror.
            image_id: if name.contains('@') { name.to_owned() } else { image.digest.clone() },
            config: image.config.clone(),
            users: ImageUsers {
                default_user: image.config.user.clone(),
                passwd: read("/etc/passwd")?,
                group: read("/etc/group")?,
            },
            unpacked: Some(image),
            native_files: Vec::new(),
        })
    }

    /// Returns the identifiers of the image. The ID of a native step's image is also its fingerprint.
    pub fn identity(&self) -> ImageIdentity {
        let id = self.image_id.clone();
        let fingerprint = self.unpacked.as_ref().map_or_else(|| id.clone(), Image::fingerprint);
        ImageIdentity { id, fingerprint }
    }

    /// Returns the image of native steps, which consists of a few programs of this machine.
    async fn native() -> io::Result<ContainerImage> {
        static FILES: OnceLock<NativeImageFiles> = OnceLock::new();
        let files = tokio::task::spawn_blocking(|| FILES.get_or_init(NativeImageFiles::find));
        let files = files.await.map_err(io::Error::other)?;
        Ok(ContainerImage {
            image_id: format!("tenon-native-step:{}", files.key()),
            users: ImageUsers { passwd: NATIVE_PASSWD.to_owned(), ..ImageUsers::default() },
            native_files: files.0.clone(),
            ..ContainerImage::default()
        })
    }
}

impl Runtime {
    /// Returns the names of the images in the store, starting with the most recently used image.
    pub fn image_names(&self) -> Vec<String> {
        // Tasks usually omit the registry of Docker Hub.
        let shorten = |name: String| {
            let short = name.strip_prefix("docker.io/library/").or(name.strip_prefix("docker.io/"));
            short.unwrap_or(&name).to_owned()
        };
        let names = self.store.list().unwrap_or_default().into_iter().flat_map(|it| it.names);
        names.map(shorten).take(MAX_REPORTED_IMAGES).collect()
    }

    /// Returns the image of each container in the plan, and pulls missing images.
    pub(crate) async fn resolve_images(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
    ) -> Result<Vec<ContainerImage>, Failure> {
        let source = StoreImages { store: &self.store, options: attempt.options };
        resolve_images(&source, attempt, plan).await
    }

    /// Pulls an image that no attempt needs yet, unless the store has it.
    pub(crate) async fn fetch_image(
        &self,
        options: &BackendOptions,
        name: &str,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<(), ImageUnavailable> {
        let policy = check_policy(options.owner.is_agent());
        let request = ImageRequest { name, policy, pull_configs, sink };
        let result = StoreImages { store: &self.store, options }.ensure(request).await;
        result.map(drop).or_else(ImageError::into_availability)
    }
}

/// The images of the store, under the names that tasks use.
struct StoreImages<'a> {
    store: &'a ImageStore,
    options: &'a BackendOptions,
}

impl StoreImages<'_> {
    /// Returns an image from the store, and reports the progress if it must be pulled.
    async fn ensure(&self, request: ImageRequest<'_>) -> Result<Image, ImageError> {
        let ImageRequest { name, policy, pull_configs, sink } = request;
        let policy = match policy {
            PullPolicy::Always => tenon_images::PullPolicy::Always,
            PullPolicy::Refresh if self.options.owner.is_agent() => {
                tenon_images::PullPolicy::Refresh
            }
            PullPolicy::Refresh => tenon_images::PullPolicy::QuickRefresh,
            PullPolicy::IfNotPresent => tenon_images::PullPolicy::IfNotPresent,
            PullPolicy::Never => tenon_images::PullPolicy::Never,
        };
        let reference = self.options.image_map.replace(name);
        let reference = reference.as_deref().unwrap_or(name);
        let on_machine = self.options.policy.image_on_machine(reference);
        let reference = on_machine.as_deref().unwrap_or(reference);
        let mut pull = PullReport { reference, sink, since_ms: OnceLock::new(), failed: true };
        let progress = |progress| pull.report(progress);
        let result = self.store.ensure(reference, policy, pull_configs, &progress).await;
        pull.failed = result.is_err();
        result.map_err(|error| ImageError::from_store(reference, &error))
    }
}

impl ImageSource for StoreImages<'_> {
    type Image = ContainerImage;

    async fn resolve(&self, request: ImageRequest<'_>) -> Result<ContainerImage, ImageError> {
        if request.name == NATIVE_IMAGE {
            let image = ContainerImage::native().await;
            return image.map_err(|error| ImageError::Backend(error.into()));
        }
        let image = self.ensure(request).await?;
        if let Some(warning) = &image.warning {
            request.sink.note(&format!("warning: {warning}")).await;
        }
        ContainerImage::new(request.name, image).map_err(|error| {
            let is_broken = error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error());
            let cause = if is_broken { PullCause::Store } else { PullCause::Image };
            ImageError::Pull {
                cause,
                message: format!("cannot read the users of the image: {error}"),
            }
        })
    }
}

/// Reports the progress of an image pull, and its duration when the value is dropped.
struct PullReport<'a> {
    reference: &'a str,
    sink: &'a dyn Sink,
    /// The time at which the pull has started. Empty if the store already had the image.
    since_ms: OnceLock<i64>,
    /// True until the pull has succeeded.
    failed: bool,
}

impl PullReport<'_> {
    fn report(&self, progress: Progress) {
        self.since_ms.get_or_init(now_ms);
        self.sink.progress(&format!("pulling {}", self.reference), progress.done, progress.total);
    }
}

impl Drop for PullReport<'_> {
    fn drop(&mut self) {
        if let Some(&since_ms) = self.since_ms.get() {
            self.sink.pulled(self.reference, since_ms, self.failed);
            // An empty text removes the pull from the display.
            self.sink.progress("", 0, 0);
        }
    }
}
