//! Finds and pulls the images that Tasks refer to.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bollard::Docker;
use bollard::models::ImageInspect;
use bollard::query_parameters::{CreateImageOptionsBuilder, ListImagesOptions};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tenon_backoff::Backoff;
use tenon_images::PullRecords;
use tenon_images::credentials::Credentials;
use tenon_task::ImageMap;
use tenon_task::backend::Sink;
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_task::housekeeping::images::ImageUsage;
use tenon_task::image_check::ImageUnavailable;
use tenon_task::image_map::has_tag;
use tenon_task::pod::PullPolicy;
use tenon_tekton::pod::NATIVE_IMAGE;

use super::{error, labels, native, registry};
use crate::codes;
use crate::error::DockerFailure as _;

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
    /// The reference by which the Docker daemon finds the image.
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
    /// The variable `HOME` of the image. Empty if the image does not set it.
    #[serde(skip)]
    pub home: String,
    /// All names of the image on this machine, with tags and with digests.
    #[serde(skip)]
    pub names: Vec<String>,
}

/// Finds images for steps on this machine, pulls missing ones, and caches information about them.
pub struct Images {
    docker: Docker,
    map: ImageMap,
    // Cached images by reference. Inspecting an image takes milliseconds, and a run needs the same
    // image many times. Outdated entries are detected when a container is created.
    known: Mutex<HashMap<String, Image>>,
    /// The last-use time of each image.
    used: Mutex<ImageUsage>,
    pulls: PullRecords,
}

impl Images {
    /// Creates an empty image cache, and loads the images' last-use times from `data_dir`.
    pub fn new(docker: Docker, map: ImageMap, data_dir: &Path) -> Images {
        let used = Mutex::new(ImageUsage::open(data_dir));
        Images { docker, map, known: Mutex::default(), used, pulls: PullRecords::new(data_dir) }
    }

    /// Locks and returns the last-use times of the images.
    pub fn usage(&self) -> MutexGuard<'_, ImageUsage> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes an image with all its names from the cache, because it is about to be deleted from
    /// this machine.
    pub fn forget_id(&self, id: &str) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, image| image.id != id);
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

    /// Returns the image that a Task has specified, and pulls it if necessary. Records that the
    /// image was used. Errors have the same messages as those of the kubelet.
    pub async fn ensure(
        &self,
        name: &str,
        policy: PullPolicy,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<Image, PullError> {
        let image = self.find(name, policy, pull_configs, sink).await?;
        if let Err(error) = self.usage().record_use(&image.id, now_ms()) {
            tracing::warn!(%error, "cannot store which images were used");
        }
        Ok(image)
    }

    /// Pulls an image that no attempt needs yet, unless this machine has it. A failure of the daemon
    /// or the disk is no error here, because the first attempt reports it.
    pub async fn fetch(
        &self,
        name: &str,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<(), ImageUnavailable> {
        match self.ensure(name, PullPolicy::IfNotPresent, pull_configs, sink).await {
            Err(PullError::Refused(message)) => Err(ImageUnavailable(message)),
            Ok(_) | Err(PullError::Failed(_)) => Ok(()),
        }
    }

    async fn find(
        &self,
        name: &str,
        policy: PullPolicy,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<Image, PullError> {
        if name == NATIVE_IMAGE {
            return self.native_step_image(name).await.map_err(PullError::Failed);
        }
        let reference = self.map.replace(name).unwrap_or_else(|| name.to_owned());
        if !is_safe_in_url(&reference) {
            return Err(PullError::Refused(format!(
                "invalid image name {reference:?}; use the form [REGISTRY/]NAME[:TAG][@DIGEST]"
            )));
        }
        if let Some(image) = self.find_local(&reference, name, policy).await? {
            let allows = |configs| self.pulls.allows(&reference, &image.id, &image.names, configs);
            if policy != PullPolicy::Always {
                if allows(pull_configs)? {
                    return Ok(image);
                }
            } else if !pull_configs.is_empty() && allows(&[])? {
                self.pulls.record_public(&reference, &image.id)?;
            }
        }
        if policy == PullPolicy::Never {
            return Err(PullError::Refused(format!(
                "Container image \"{reference}\" is not present with pull policy of Never"
            )));
        }
        self.pull_and_record(&reference, name, pull_configs, sink).await
    }

    /// Returns the image that a reference selects on this machine, regardless of who pulled it.
    async fn find_local(
        &self,
        reference: &str,
        name: &str,
        policy: PullPolicy,
    ) -> Result<Option<Image>, PullError> {
        if policy != PullPolicy::Always
            && let Some(image) = self.cached(reference, name)
        {
            return Ok(Some(image));
        }
        match self.docker.inspect_image(reference).await {
            Ok(found) if is_saved_step(&found) => Ok(None),
            Ok(found) => Ok(Some(self.remember(reference, name, &found))),
            Err(error) if error::http_status(&error) == Some(404) => Ok(None),
            Err(error) => Err(PullError::daemon(reference, &error)),
        }
    }

    /// Pulls an image, and records which credentials the registry has accepted.
    async fn pull_and_record(
        &self,
        reference: &str,
        name: &str,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<Image, PullError> {
        let may_be_private = !pull_configs.is_empty();
        let end_pull = || if may_be_private { self.pulls.end_pull(reference) } else { Ok(()) };
        if may_be_private {
            self.pulls.begin_pull(reference)?;
        }
        let mut timer = PullTimer { reference, since: now_ms(), sink, failed: true };
        let result = self.pull(reference, pull_configs, sink).await;
        timer.failed = result.is_err();
        drop(timer);
        // After other errors, the daemon may still have stored the image.
        if matches!(result, Err(PullError::Refused(_))) {
            end_pull()?;
        }
        let mut credentials = result?;
        // Other spellings of the name now refer to the new image too.
        self.known.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let found = self.docker.inspect_image(reference).await;
        let found = found.map_err(|error| PullError::daemon(reference, &error))?;
        let image = self.remember(reference, name, &found);
        // The daemon answers a pull by digest from its cache of manifests, whatever the credentials.
        if reference.contains('@')
            && self.pulls.ids()?.contains(&image.id)
            && !self.pulls.allows(reference, &image.id, &image.names, pull_configs)?
        {
            let result = self.ask_registry(reference, pull_configs).await;
            if result.is_err() {
                end_pull()?;
            }
            credentials = result?;
        }
        let login = credentials.and_then(Credentials::into_login);
        self.pulls.record_pull(reference, &image.id, login.as_ref(), pull_configs)?;
        end_pull()?;
        self.forget_deleted_images().await?;
        Ok(image)
    }

    /// Lets the daemon request a manifest from the registry, and returns the credentials that the
    /// registry has accepted.
    async fn ask_registry(
        &self,
        reference: &str,
        pull_configs: &[Vec<u8>],
    ) -> Result<Option<Credentials>, PullError> {
        let all = registry::find_credentials(reference, pull_configs).await.credentials;
        let mut refusal = String::new();
        for credentials in all.into_iter().map(Some).chain([None]) {
            let converted = credentials.clone().map(registry::to_docker_credentials);
            match self.docker.inspect_registry_image(reference, converted).await {
                Ok(_) => return Ok(credentials),
                Err(error) if error::is_unreachable(&error) => {
                    return Err(PullError::daemon(reference, &error));
                }
                Err(error) => refusal = error::error_message(&error),
            }
        }
        Err(PullError::Refused(format!("failed to pull image \"{reference}\": {refusal}")))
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
    async fn native_step_image(&self, name: &str) -> Result<Image, Failure> {
        let reference = native::ensure(&self.docker).await?;
        match self.cached(&reference, name) {
            Some(image) => Ok(image),
            None => {
                let found = self.docker.inspect_image(&reference).await;
                let found = found.map_err(|error| native::daemon_failure(&error))?;
                Ok(self.remember(&reference, name, &found))
            }
        }
    }

    /// Evicts an image name from the cache to force a new lookup, since the name may now refer to a
    /// different image.
    pub fn refresh(&self, name: &str) {
        self.forget(&self.map.replace(name).unwrap_or_else(|| name.to_owned()));
    }

    /// Removes an image from the cache, because it no longer exists on this machine.
    pub fn forget(&self, reference: &str) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.remove(reference);
    }

    fn cached(&self, reference: &str, name: &str) -> Option<Image> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let mut image = known.get(reference)?.clone();
        drop(known);
        if name.contains('@') {
            image.image_id = name.to_owned();
        }
        Some(image)
    }

    fn remember(&self, reference: &str, name: &str, found: &ImageInspect) -> Image {
        let mut image = describe(reference, found);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.insert(reference.to_owned(), image.clone());
        drop(known);
        if name.contains('@') {
            // If the Task specifies a digest, this digest is reported, even if the image comes from
            // a mirror.
            image.image_id = name.to_owned();
        }
        image
    }

    /// Pulls an image, and returns the credentials that the registry has accepted.
    async fn pull(
        &self,
        reference: &str,
        pull_configs: &[Vec<u8>],
        sink: &dyn Sink,
    ) -> Result<Option<Credentials>, PullError> {
        let found = registry::find_credentials(reference, pull_configs).await;
        let mut all = found.credentials.into_iter().map(Some);
        let mut credentials = all.next().flatten();
        let mut pauses = (0..MAX_PULL_RETRIES).map(|retries| PULL_BACKOFF.delay(retries));
        let mut refusals: Vec<String> = Vec::new();
        loop {
            let error = match self.pull_once(reference, credentials.clone(), sink).await {
                Ok(()) => return Ok(credentials),
                Err(error) => error,
            };
            if error::is_unreachable(&error) {
                return Err(PullError::daemon(reference, &error));
            }
            let text = error::error_message(&error);
            if error::is_disk_full(&text) {
                return Err(PullError::Failed(Failure::from_docker(
                    "cannot pull the image",
                    &error,
                )));
            }
            if is_transient(&text)
                && let Some(pause) = pauses.next()
            {
                sink.progress(&format!("waiting to repeat the pull of {reference}: {text}"), 0, 0);
                tokio::time::sleep(pause).await;
                continue;
            }
            if !refusals.contains(&text) {
                refusals.push(text);
            }
            match all.next() {
                Some(next) => credentials = next,
                None => {
                    let mut why = refusals.join("; with other credentials: ");
                    found.failures.iter().for_each(|failure| why += &format!("; {failure}"));
                    if why.contains("certificate signed by unknown authority") {
                        why += UNKNOWN_CA_HELP;
                    }
                    return Err(PullError::Refused(format!(
                        "failed to pull image \"{reference}\": {why}"
                    )));
                }
            }
        }
    }

    async fn pull_once(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
        sink: &dyn Sink,
    ) -> Result<(), bollard::errors::Error> {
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
        while let Some(info) = progress.next().await {
            let info = info?;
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
        Ok(())
    }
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

/// Returns whether Tenon has created an image from a step's container, in order to open a shell.
/// Tasks must not use such an image, because it can contain Secrets, and its ID is easy to guess:
/// Docker accepts any prefix.
fn is_saved_step(image: &ImageInspect) -> bool {
    let labels = image.config.as_ref().and_then(|config| config.labels.as_ref());
    labels.is_some_and(|labels| labels.contains_key(labels::OWNER))
        && image.repo_tags.as_ref().is_none_or(Vec::is_empty)
}

fn describe(reference: &str, found: &ImageInspect) -> Image {
    let config = found.config.clone().unwrap_or_default();
    let digest = found.repo_digests.as_ref().and_then(|digests| digests.first());
    let home = config.env.iter().flatten().rev().find_map(|it| it.strip_prefix("HOME="));
    Image {
        home: home.unwrap_or_default().to_owned(),
        reference: reference.to_owned(),
        image_id: digest.or(found.id.as_ref()).cloned().unwrap_or_default(),
        entrypoint: config.entrypoint.unwrap_or_default(),
        cmd: config.cmd.unwrap_or_default(),
        user: config.user.unwrap_or_default(),
        id: found.id.clone().unwrap_or_default(),
        stop_signal: config.stop_signal.unwrap_or_default(),
        names: found.repo_tags.iter().chain(&found.repo_digests).flatten().cloned().collect(),
    }
}

/// Returns whether a failed pull should be retried, because the error is temporary, such as a
/// timeout. An image that does not exist is a permanent error.
fn is_transient(text: &str) -> bool {
    let text = text.to_lowercase();
    [
        "timeout",
        "temporary failure",
        "connection reset",
        "unexpected eof",
        "too many requests",
        "toomanyrequests",
        "500 internal",
        "502 bad gateway",
        "503 service",
        "tls handshake",
        "i/o timeout",
    ]
    .iter()
    .any(|sign| text.contains(sign))
}

/// The reason why an image is not available for a container.
#[derive(Debug)]
pub enum PullError {
    /// The registry or the pull policy rejects the image. Contains the error message as the kubelet
    /// would write it.
    Refused(String),
    /// The pull failed for a reason that has nothing to do with the image, such as a failure of the
    /// Docker daemon.
    Failed(Failure),
}

impl PullError {
    fn daemon(reference: &str, error: &bollard::errors::Error) -> PullError {
        match Failure::from_docker(&format!("image \"{reference}\""), error) {
            Failure::Refused { message, .. } => PullError::Refused(message),
            failure => PullError::Failed(failure),
        }
    }
}

impl From<tenon_images::Error> for PullError {
    fn from(error: tenon_images::Error) -> PullError {
        let is_disk_full = error.kind == tenon_images::ErrorKind::DiskFull;
        let reason = if is_disk_full { codes::INFRA_DISK_FULL } else { codes::INFRA_IMAGE_STORE };
        PullError::Failed(Failure::Infra { reason, message: error.message })
    }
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

    #[test]
    fn temporary_pull_errors_are_detected() {
        for (text, transient) in [
            ("Get \"https://r/v2/\": net/http: TLS handshake timeout", true),
            ("received unexpected HTTP status: 503 Service Unavailable", true),
            ("toomanyrequests: You have reached your pull rate limit", true),
            ("manifest for r/x:1 not found: manifest unknown", false),
            ("pull access denied for x, repository does not exist", false),
            ("dial tcp: lookup r on 1.1.1.1:53: no such host", false),
            ("dial tcp 127.0.0.1:5000: connect: connection refused", false),
        ] {
            assert_eq!(is_transient(text), transient, "{text}");
        }
    }
}
