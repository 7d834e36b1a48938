//! Finds and pulls the images that Tasks refer to.

mod inspection;
mod refresh;

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::{CreateImageOptionsBuilder, ListImagesOptions};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tenon_backoff::Backoff;
use tenon_images::credentials::Credentials;
use tenon_images::{PullRecords, REFRESH_TIMEOUT};
use tenon_task::ImageMap;
use tenon_task::backend::{BackendOptions, Sink};
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_task::housekeeping::images::ImageUsage;
use tenon_task::image_check::{ImageUnavailable, check_policy};
use tenon_task::image_failure::{ImageError, PullCause};
use tenon_task::image_map::has_tag;
use tenon_task::image_resolution::{ImageIdentity, ImageRequest, ImageSource};
use tenon_task::pod::PullPolicy;
use tenon_tekton::pod::NATIVE_IMAGE;
use tokio::sync::OnceCell;

use super::{error, native, registry};
use crate::error::DockerFailure as _;

/// The time in which a registry must respond to a pull. An optional pull is also given up if it
/// makes no progress for this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The advice for a full disk.
const DISK_FULL_HELP: &str = "; free some space, for example with `docker system prune`";
/// The advice for a registry that the Docker daemon cannot use.
const REGISTRY_HELP: &str =
    "; check the registry, and the network and proxy settings of the Docker daemon";
/// The backoff for retrying an image pull after a temporary registry error.
const PULL_BACKOFF: Backoff = Backoff::from_millis(1_000, 9_000).growing_by(200);
/// The maximum number of retries of a pull after temporary errors of the registry.
const MAX_PULL_RETRIES: u32 = 3;
/// The advice for a registry whose CA the Docker daemon does not trust.
const UNKNOWN_CA_HELP: &str =
    "; copy the CA certificate to /etc/docker/certs.d/HOST:PORT/ca.crt on the daemon's machine";

/// The maximum number of local images whose names the agent reports to the coordinators.
const MAX_REPORTED_IMAGES: usize = 100;

/// An image that exists on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The reference from which containers are created. It is an ID, because a name can move.
    pub reference: String,
    /// The image ID that is shown in the status of a TaskRun (`imageID`).
    pub image_id: String,
    /// The `ENTRYPOINT` of the image: the command that a container runs by default.
    pub entrypoint: Vec<String>,
    /// The `CMD` of the image: the default arguments of its `ENTRYPOINT`.
    pub cmd: Vec<String>,
    /// The `USER` of the image, which runs the processes by default.
    pub user: String,
    /// The ID that the Docker daemon has assigned to the image.
    #[serde(default)]
    pub id: String,
    /// The `STOPSIGNAL` of the image, which containers receive instead of SIGTERM.
    #[serde(default)]
    pub stop_signal: String,
    /// See [`ImageIdentity::fingerprint`].
    #[serde(default)]
    pub fingerprint: String,
    /// The variable `HOME` of the image. Empty if the image does not set it.
    #[serde(skip)]
    pub home: String,
    /// All names of the image on this machine, with tags and with digests.
    #[serde(skip)]
    pub names: Vec<String>,
}

impl Image {
    /// Returns the identifiers of the image.
    pub fn identity(&self) -> ImageIdentity {
        ImageIdentity { id: self.image_id.clone(), fingerprint: self.fingerprint.clone() }
    }
}

/// Finds images for steps on this machine, and pulls missing ones.
pub struct Images {
    docker: Docker,
    map: ImageMap,
    /// The name of the agent in the labels of its containers.
    owner: String,
    /// The last-use time of each image.
    used: Mutex<ImageUsage>,
    pulls: PullRecords,
    is_agent: bool,
    is_podman: OnceCell<bool>,
}

impl ImageSource for Images {
    type Image = Image;

    /// Also records that the image was used.
    async fn resolve(&self, request: ImageRequest<'_>) -> Result<Image, ImageError> {
        let mut image = self.find(request).await?;
        // If the Task specifies a digest, this digest is reported, even if the image comes from a
        // mirror.
        if request.name.contains('@') {
            request.name.clone_into(&mut image.image_id);
        }
        if let Err(error) = self.usage().record_use(&image.id, now_ms()) {
            tracing::warn!(%error, "cannot store which images were used");
        }
        Ok(image)
    }
}

impl Images {
    /// Loads the records about images from the agent's directory.
    pub fn new(docker: Docker, options: &BackendOptions) -> Images {
        Images {
            docker,
            map: options.image_map.clone(),
            owner: options.owner.name(),
            used: Mutex::new(ImageUsage::open(&options.data_dir)),
            pulls: PullRecords::new(&options.data_dir),
            is_agent: options.owner.is_agent(),
            is_podman: OnceCell::new(),
        }
    }

    /// Locks and returns the last-use times of the images.
    pub fn usage(&self) -> MutexGuard<'_, ImageUsage> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the names of the images on this machine, starting with the newest image.
    pub async fn names(&self) -> Vec<String> {
        // Errors of the daemon are reported elsewhere.
        let listed = self.docker.list_images(None::<ListImagesOptions>).await.unwrap_or_default();
        let mut names =
            listed.into_iter().map(|image| (image.created, image.repo_tags)).collect::<Vec<_>>();
        names.sort_by_key(|(created, _)| std::cmp::Reverse(*created));
        names.into_iter().flat_map(|(_, names)| names).take(MAX_REPORTED_IMAGES).collect()
    }

    /// Pulls an image that no attempt needs yet, unless this machine has it.
    pub async fn fetch(
        &self,
        name: &str,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<(), ImageUnavailable> {
        let request =
            ImageRequest { name, policy: check_policy(self.is_agent), pull_configs, sink };
        self.resolve(request).await.map(drop).or_else(ImageError::into_availability)
    }

    async fn find(&self, request: ImageRequest<'_>) -> Result<Image, ImageError> {
        let ImageRequest { name, policy, pull_configs, sink } = request;
        if name == NATIVE_IMAGE {
            return self.native_step_image().await;
        }
        let reference = &self.map.replace(name).unwrap_or_else(|| name.to_owned());
        if !is_safe_in_url(reference) {
            return Err(ImageError::refused(format!(
                "invalid image name {reference:?}; use the form [REGISTRY/]NAME[:TAG][@DIGEST]"
            )));
        }
        let pull = Pull { reference, pull_configs, sink, is_optional: false };
        if let Some(image) = self.inspect(reference).await? {
            let allows = || self.pulls.allows(reference, &image.id, &image.names, pull_configs);
            if policy == PullPolicy::Always {
                self.keep_public(&image, pull)?;
            } else if allows().map_err(store_error)? {
                if policy == PullPolicy::Refresh {
                    return self.refresh(image, pull).await;
                }
                return Ok(image);
            }
        }
        if policy == PullPolicy::Never {
            return Err(ImageError::refused(format!(
                "Container image \"{reference}\" is not present with pull policy of Never"
            )));
        }
        self.pull_and_record(pull).await
    }

    /// Pulls an image, and records which credentials the registry has accepted.
    async fn pull_and_record(&self, pull: Pull<'_>) -> Result<Image, ImageError> {
        let Pull { reference, pull_configs, sink, .. } = pull;
        let may_be_private = !pull_configs.is_empty();
        let end_pull = || {
            if may_be_private {
                self.pulls.end_pull(reference).map_err(store_error)
            } else {
                Ok(())
            }
        };
        if may_be_private {
            self.pulls.begin_pull(reference).map_err(store_error)?;
        }
        let mut timer = PullTimer { reference, since: now_ms(), sink, failed: true };
        let mut is_abandoned = false;
        let result = self.pull(pull, &mut is_abandoned).await;
        timer.failed = result.is_err();
        drop(timer);
        // Unless the daemon has reported the error, it may still store the image.
        if matches!(result, Err(ImageError::Pull { .. })) && !is_abandoned {
            end_pull()?;
        }
        let mut credentials = result?;
        let image = self.inspect(reference).await?.ok_or_else(|| removed(reference))?;
        // The daemon answers a pull by digest from its cache of manifests, whatever the credentials.
        let allows = || self.pulls.allows(reference, &image.id, &image.names, pull_configs);
        if reference.contains('@')
            && self.pulls.ids().map_err(store_error)?.contains(&image.id)
            && !allows().map_err(store_error)?
        {
            let result = self.ask_registry(pull).await;
            if result.is_err() {
                end_pull()?;
            }
            credentials = result?;
        }
        let login = credentials.and_then(Credentials::into_login);
        let recorded = self.pulls.record_pull(reference, &image.id, login.as_ref(), pull_configs);
        recorded.map_err(store_error)?;
        end_pull()?;
        self.forget_deleted_images().await.map_err(store_error)?;
        Ok(image)
    }

    /// Lets the daemon request a manifest from the registry, and returns the credentials that the
    /// registry has accepted.
    async fn ask_registry(&self, pull: Pull<'_>) -> Result<Option<Credentials>, ImageError> {
        let Pull { reference, pull_configs, .. } = pull;
        let all = registry::find_credentials(reference, pull_configs).await.credentials;
        let mut errors = Vec::new();
        for credentials in all.into_iter().map(Some).chain([None]) {
            let converted = credentials.clone().map(registry::to_docker_credentials);
            match self.docker.inspect_registry_image(reference, converted).await {
                Ok(_) => return Ok(credentials),
                Err(error) if error::is_unreachable(&error) => {
                    return Err(daemon_error(reference, &error));
                }
                Err(error) => errors.push(error::error_message(&error)),
            }
        }
        Err(pull.error(errors, &[]))
    }

    /// Removes the pull records of images that the daemon no longer has.
    async fn forget_deleted_images(&self) -> tenon_images::Result<()> {
        // The IDs are read first, so that the records of newer pulls are kept.
        let mut ids = self.pulls.ids()?;
        let options = ListImagesOptions { all: true, ..ListImagesOptions::default() };
        // After an error, the next pull tries again.
        let Ok(images) = self.docker.list_images(Some(options)).await else { return Ok(()) };
        ids.retain(|id| images.iter().all(|image| image.id != *id));
        self.pulls.forget(&ids)
    }

    /// Returns the image for native steps (Tenon's built-in steps, such as `git-clone`), creating
    /// it if necessary.
    async fn native_step_image(&self) -> Result<Image, ImageError> {
        let name = native::ensure(&self.docker).await.map_err(ImageError::Backend)?;
        let image = self.inspect(&name).await?.ok_or_else(|| removed(&name))?;
        // The tag is a hash of the programs, and the backend `containers` uses the same name.
        Ok(Image { fingerprint: name, ..image })
    }

    /// Pulls an image, and returns the credentials that the registry has accepted. Sets
    /// `is_abandoned` if it has stopped waiting for the daemon.
    async fn pull(
        &self,
        pull: Pull<'_>,
        is_abandoned: &mut bool,
    ) -> Result<Option<Credentials>, ImageError> {
        let Pull { reference, pull_configs, sink, is_optional } = pull;
        let found = registry::find_credentials(reference, pull_configs).await;
        let notes: Vec<String> = found.failures.iter().map(ToString::to_string).collect();
        let mut all = found.credentials.into_iter().map(Some);
        let mut credentials = all.next().flatten();
        let max_retries = if is_optional { 0 } else { MAX_PULL_RETRIES };
        let mut pauses = (0..max_retries).map(|retries| PULL_BACKOFF.delay(retries));
        let mut errors: Vec<String> = Vec::new();
        loop {
            let text = match self.pull_once(pull, credentials.clone()).await {
                Ok(()) => return Ok(credentials),
                Err(PullInterruption::Daemon(error)) if error::is_unreachable(&error) => {
                    return Err(daemon_error(reference, &error));
                }
                Err(PullInterruption::Daemon(error)) => error::error_message(&error),
                Err(PullInterruption::Silence(timeout)) => {
                    *is_abandoned = true;
                    let (prefix, seconds) = (pull.error_prefix(), timeout.as_secs());
                    let message =
                        format!("{prefix}the registry did not respond within {seconds} s");
                    return Err(ImageError::Pull { cause: PullCause::Other, message });
                }
            };
            let cause = PullCause::of_engine_message(reference, &text);
            if cause == PullCause::Temporary
                && let Some(pause) = pauses.next()
            {
                sink.progress(&format!("waiting to repeat the pull of {reference}: {text}"), 0, 0);
                tokio::time::sleep(pause).await;
                continue;
            }
            errors.push(text);
            match all.next() {
                Some(next) if !matches!(cause, PullCause::DiskFull | PullCause::Store) => {
                    credentials = next;
                }
                _ => return Err(pull.error(errors, &notes)),
            }
        }
    }

    async fn pull_once(
        &self,
        pull: Pull<'_>,
        credentials: Option<Credentials>,
    ) -> Result<(), PullInterruption> {
        let Pull { reference, sink, is_optional, .. } = pull;
        let what = format!("pulling {reference}");
        sink.progress(&what, 0, 0);
        // Without a tag, the daemon would pull all tags.
        let image = if reference.contains('@') || has_tag(reference) {
            reference.to_owned()
        } else {
            format!("{reference}:latest")
        };
        let options = CreateImageOptionsBuilder::default().from_image(&image).build();
        let credentials = credentials.map(registry::to_docker_credentials);
        let mut progress = self.docker.create_image(Some(options), None, credentials);
        let mut layers: HashMap<String, (u64, u64)> = HashMap::new();
        // The daemon sends its first message when it has received the manifest.
        let mut timeout = if is_optional { REFRESH_TIMEOUT } else { RESPONSE_TIMEOUT };
        loop {
            let next = tokio::time::timeout(timeout, progress.next()).await;
            let Some(info) = next.map_err(|_| PullInterruption::Silence(timeout))? else {
                return Ok(());
            };
            let info = info.map_err(PullInterruption::Daemon)?;
            // The daemon is silent while a pull waits for the downloads of other images.
            timeout = if is_optional { RESPONSE_TIMEOUT } else { Duration::MAX };
            let (Some(layer), Some(detail)) = (info.id, info.progress_detail) else {
                continue;
            };
            let bytes = |count: Option<i64>| count.and_then(|n| u64::try_from(n).ok());
            if info.status.as_deref() == Some("Downloading")
                && let (Some(done), Some(total)) = (bytes(detail.current), bytes(detail.total))
            {
                layers.insert(layer, (done, total));
                let done = layers.values().map(|layer| layer.0).sum();
                let total = layers.values().map(|layer| layer.1).sum();
                sink.progress(&what, done, total);
            }
        }
    }
}

/// The input of one pull.
#[derive(Clone, Copy)]
struct Pull<'a> {
    reference: &'a str,
    pull_configs: &'a [Vec<u8>],
    sink: &'a dyn Sink,
    /// Whether the task can do without the pull, so that the pull is given up early.
    is_optional: bool,
}

impl Pull<'_> {
    fn error_prefix(&self) -> String {
        format!("failed to pull image \"{}\": ", self.reference)
    }

    /// Combines the daemon's errors for all credentials. The task is only at fault if the registry
    /// has rejected each of them.
    fn error(&self, mut errors: Vec<String>, notes: &[String]) -> ImageError {
        errors.dedup();
        // A credential helper that has failed might have had the right credentials.
        let rejection =
            if notes.is_empty() { PullCause::Image } else { PullCause::CredentialHelper };
        let mut causes =
            errors.iter().map(|text| PullCause::of_engine_message(self.reference, text));
        let cause = causes.rfind(|cause| *cause != PullCause::Image).unwrap_or(rejection);
        let mut message = self.error_prefix() + &errors.join("; with other credentials: ");
        notes.iter().for_each(|note| message += &format!("; {note}"));
        let has_unknown_ca = message.contains("certificate signed by unknown authority");
        message += match cause {
            _ if has_unknown_ca => UNKNOWN_CA_HELP,
            PullCause::DiskFull => DISK_FULL_HELP,
            PullCause::Temporary | PullCause::Other if !self.is_optional => REGISTRY_HELP,
            _ => "",
        };
        ImageError::Pull { cause, message }
    }
}

/// The reason why a request for a pull has ended without an image.
enum PullInterruption {
    /// The daemon has reported an error, or is unreachable.
    Daemon(Error),
    /// The daemon has reported no progress for this time.
    Silence(Duration),
}

/// Reports how long an image pull has taken, even if the attempt is stopped in the meantime.
struct PullTimer<'a> {
    reference: &'a str,
    since: i64,
    sink: &'a dyn Sink,
    /// True until the pull has succeeded.
    failed: bool,
}

impl Drop for PullTimer<'_> {
    fn drop(&mut self) {
        self.sink.pulled(self.reference, self.since, self.failed);
    }
}

/// Converts the error of a request to the daemon that needs no registry.
fn daemon_error(reference: &str, error: &Error) -> ImageError {
    match Failure::from_docker(&format!("image \"{reference}\""), error) {
        Failure::Refused { message, .. } => ImageError::refused(message),
        // Podman responds to an invalid name with the status 500.
        Failure::Infra { message, .. } if message.contains("normalizing name") => {
            ImageError::refused(message)
        }
        failure => ImageError::Backend(failure),
    }
}

/// Converts an error of the pull records.
fn store_error(error: tenon_images::Error) -> ImageError {
    ImageError::Pull { cause: PullCause::of_store_error("", &error), message: error.message }
}

/// Returns the error for an image that was deleted right after it was pulled or created.
fn removed(reference: &str) -> ImageError {
    let message = format!("the image {reference:?} was deleted before the task could use it");
    ImageError::Backend(Failure::Infra { reason: crate::codes::INFRA_IMAGE_GONE, message })
}

/// Returns whether an image name can be part of a path in Docker's API. The client does not escape
/// it, so other names could select another route of the API.
fn is_safe_in_url(reference: &str) -> bool {
    reference.chars().all(|c| c.is_ascii_alphanumeric() || "._-+/:@[]".contains(c))
        && reference.split('/').all(tenon_task::directories::is_file_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_name_cannot_select_another_route_of_the_daemon() {
        for name in ["busybox", "sha256:0a", "[::1]:5000/a_b/c-d:1.0@sha256:0a"] {
            assert!(is_safe_in_url(name), "{name}");
        }
        for name in ["", "../containers/a", "a/get?", "a/get#", "%2e%2e/a", r"..\a"] {
            assert!(!is_safe_in_url(name), "{name}");
        }
    }
}
