//! Finds the images of an attempt's containers in the image store, and pulls missing ones.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

use futures_util::future::join_all;
use tenon_images::{ErrorKind, Image, ImageConfig, Progress};
use tenon_task::backend::{BackendOptions, Sink};
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_task::image_check::ImageUnavailable;
use tenon_task::native::programs::NativeImageFiles;
use tenon_task::pod::users::ImageUsers;
use tenon_task::pod::{ContainerPlan, PodPlan, PullPolicy};
use tenon_task::runner::images::pull_refusal;
use tenon_task::running_attempt::Attempt;
use tenon_tekton::pod::NATIVE_IMAGE;

use super::Runtime;
use crate::codes;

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

    /// Returns the image of each container in the plan. Each image is only requested once.
    pub(crate) async fn resolve_images(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
    ) -> Result<Vec<ContainerImage>, Failure> {
        let same_image = |a: &ContainerPlan| (a.image.clone(), a.pull_policy);
        let mut first_users = BTreeMap::new();
        for container in plan.containers() {
            first_users.entry(same_image(container)).or_insert(container);
        }
        let pulls = join_all(first_users.values().map(|it| self.resolve_image(attempt, plan, it)));
        let found = tokio::select! {
            found = pulls => found.into_iter().collect::<Result<Vec<_>, _>>()?,
            () = attempt.cancel.stop.cancelled() => return Err(Failure::Stopped),
        };
        let by_name: BTreeMap<_, _> = first_users.into_keys().zip(found).collect();
        Ok(plan.containers().map(|container| by_name[&same_image(container)].clone()).collect())
    }

    /// Pulls an image that no attempt needs yet, unless the store has it. A failure of the store
    /// itself is no error here, because the first attempt reports it.
    pub(crate) async fn fetch_image(
        &self,
        options: &BackendOptions,
        image: &str,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<(), ImageUnavailable> {
        let policy = tenon_images::PullPolicy::IfNotPresent;
        match self.ensure_image(options, image, policy, pull_configs, sink).await {
            Err(error) if find_infra_code(&error).is_none() => Err(ImageUnavailable(error.message)),
            _ => Ok(()),
        }
    }

    /// Returns an image from the store, and reports the progress if it must be pulled.
    async fn ensure_image(
        &self,
        options: &BackendOptions,
        image: &str,
        policy: tenon_images::PullPolicy,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> tenon_images::Result<Image> {
        let reference = options.image_map.replace(image);
        let reference = reference.as_deref().unwrap_or(image);
        let on_machine = options.policy.image_on_machine(reference);
        let reference = on_machine.as_deref().unwrap_or(reference);
        let mut pull = PullReport { reference, sink, since_ms: OnceLock::new(), failed: true };
        let progress = |progress| pull.report(progress);
        let result = self.store.ensure(reference, policy, pull_configs, &progress).await;
        pull.failed = result.is_err();
        result
    }

    async fn resolve_image(
        &self,
        attempt: &Attempt<'_>,
        pod: &PodPlan,
        plan: &ContainerPlan,
    ) -> Result<ContainerImage, Failure> {
        if plan.image == NATIVE_IMAGE {
            return Ok(ContainerImage::native().await?);
        }
        let policy = match plan.pull_policy {
            PullPolicy::Always => tenon_images::PullPolicy::Always,
            PullPolicy::IfNotPresent => tenon_images::PullPolicy::IfNotPresent,
            PullPolicy::Never => tenon_images::PullPolicy::Never,
        };
        let Attempt { options, sink, .. } = attempt;
        let result =
            self.ensure_image(options, &plan.image, policy, &pod.pull_configs, *sink).await;
        if let Ok(Image { warning: Some(warning), .. }) = &result {
            attempt.sink.note(&format!("warning: {warning}")).await;
        }
        match result {
            Ok(image) => ContainerImage::new(&plan.image, image).map_err(|error| {
                pull_refusal(attempt, plan, &format!("cannot read the users of the image: {error}"))
            }),
            Err(error) => Err(match find_infra_code(&error) {
                Some(reason) => Failure::Infra { reason, message: describe_error(&error) },
                None => pull_refusal(attempt, plan, &describe_error(&error)),
            }),
        }
    }
}

/// Returns the code for an error that this machine has caused, or `None` if the cause is the image
/// or its registry.
fn find_infra_code(error: &tenon_images::Error) -> Option<&'static str> {
    match error.kind {
        ErrorKind::DiskFull => Some(codes::INFRA_DISK_FULL),
        ErrorKind::Store | ErrorKind::UserNamespace => Some(codes::INFRA_IMAGE_STORE),
        _ => None,
    }
}

/// Returns the message of an error from the image store, followed by its suggestion.
pub fn describe_error(error: &tenon_images::Error) -> String {
    match &error.help {
        Some(help) => format!("{}; {help}", error.message),
        None => error.message.clone(),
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
