//! Copies images from a Docker or Podman installation on this machine.
//!
//! The engine exports the image with its command `save`. Its own directories are never read,
//! because they are private and can change while a step uses them.

use std::fmt;
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::time::timeout;

use crate::blocking::run_blocking;
use crate::digest::Digest;
use crate::name::ImageName;
use crate::progress::ProgressTracker;
use crate::{
    Error, ErrorKind, Image, ImageStore, Origin, Phase, Progress, Result, UNKNOWN_ORIGIN,
    short_name,
};

/// The timeout for asking a container engine whether it has an image.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the size of an exported archive is polled to report progress.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);

/// A container engine from which images can be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// The program `docker`.
    Docker,
    /// The program `podman`.
    Podman,
}

/// The image in a container engine from which a copy was made.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CopySource {
    engine: Engine,
    /// The engine's ID for the image. Docker's containerd store has other IDs than this store.
    id: Digest,
    /// The name with the digest of an image that may have come from a registry, which has not confirmed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unconfirmed: Option<String>,
}

impl FromStr for Engine {
    type Err = String;

    fn from_str(text: &str) -> Result<Engine, String> {
        match text {
            "docker" => Ok(Engine::Docker),
            "podman" => Ok(Engine::Podman),
            _ => Err(format!("unknown container engine {text:?}; use docker or podman")),
        }
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Engine::Docker => "docker",
            Engine::Podman => "podman",
        })
    }
}

impl Engine {
    fn command(self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.to_string());
        command.args(arguments).stdin(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Returns the ID of an image. Fails with `NotFound` if the engine is not installed, does not
    /// respond, or does not have the image.
    async fn find_id(self, name: &str) -> Result<Digest> {
        let mut inspect = self.command(&["image", "inspect", "--format", "{{.Id}}", "--", name]);
        let problem = match timeout(INSPECT_TIMEOUT, inspect.output()).await {
            Ok(Ok(output)) => {
                let id = String::from_utf8_lossy(&output.stdout);
                match Digest::from_hex(id.trim().trim_start_matches("sha256:")) {
                    Some(id) => return Ok(id),
                    None => String::from_utf8_lossy(&output.stderr).into_owned(),
                }
            }
            Ok(Err(error)) => format!("cannot run {self}: {error}"),
            Err(_) => format!("{self} did not respond within {} s", INSPECT_TIMEOUT.as_secs()),
        };
        Err(Error::new(ErrorKind::NotFound, problem)
            .with_help(format!("`{self} images` shows the images that {self} has")))
    }

    /// Returns where an image came from. If the engine does not say, the image counts as its own.
    async fn find_origin(self, name: &str, id: &str) -> Origin {
        let mut inspect = self.command(&["image", "inspect", "--", id]);
        let output = timeout(INSPECT_TIMEOUT, inspect.output()).await.ok().and_then(Result::ok);
        let found = output.and_then(|output| serde_json::from_slice(&output.stdout).ok());
        let found: serde_json::Value = found.unwrap_or_default();
        // The program `docker` can be Podman, which is the only one with this key.
        Origin::of(name, &found[0], found[0].get("ManifestType").is_some())
    }

    /// Converts the error about an invalid export to an error of the machine. For example, Docker's
    /// containerd store omits a layer that another image has brought in another compression.
    fn blame_for_invalid_archive(self, error: Error) -> Error {
        if error.kind != ErrorKind::Invalid {
            return error;
        }
        Error::new(ErrorKind::Store, format!("`{self} save` wrote an incomplete archive: {error}"))
            .with_help(format!("push the image to a registry, or repair the image store of {self}"))
    }

    /// Writes an image to the archive `path`.
    async fn save(self, id: &Digest, path: &Path, tracker: &ProgressTracker) -> Result<()> {
        let progress = tracker.start(Phase::Exporting, 0);
        let file = File::create(path).map_err(Error::io("create", path))?;
        let failed = |error| Error::new(ErrorKind::Store, format!("cannot run {self}: {error}"));
        let child =
            self.command(&["save", &id.to_string()]).stdout(file).spawn().map_err(failed)?;
        let mut finished = std::pin::pin!(child.wait_with_output());
        let output = loop {
            match timeout(MEASURE_INTERVAL, &mut finished).await {
                Ok(output) => break output.map_err(failed)?,
                Err(_) => progress.set(fs::metadata(path).map_or(0, |file| file.len())),
            }
        };
        let problem = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            Ok(())
        } else if problem.contains("no space left on device") {
            Err(Error::io("write", path)(rustix::io::Errno::NOSPC))
        } else {
            Err(Error::new(ErrorKind::Store, format!("`{self} save` failed: {problem}")))
        }
    }
}

impl ImageStore {
    /// Imports an image from a container engine. It takes over the name from any stored image of
    /// the same name.
    pub async fn import(
        &self,
        engine: Engine,
        reference: &str,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Image> {
        let tracker = ProgressTracker::default();
        let import = async {
            let (image, id) = self.import_from(engine, reference, &tracker).await?;
            self.name_copy(image, reference, None, CopySource { engine, id, unconfirmed: None })
                .await
        };
        tracker.report(progress, import).await.map_err(|error| {
            error.context(format!("cannot copy the image {reference:?} from {engine}"))
        })
    }

    /// Returns whether the engine from which an image was copied now has another image with this
    /// name. An engine that does not respond, or no longer has the name, leaves the copy valid.
    ///
    /// With `pull_configs`, a copy is also outdated if its registry now confirms that it came from there.
    pub(crate) async fn is_outdated_copy(
        &self,
        image: &Image,
        pull_configs: Option<&[Vec<u8>]>,
    ) -> Result<bool> {
        let source = self.find_copy_source(&image.name)?;
        let source = source.filter(|source| self.options().engines.contains(&source.engine));
        let Some(source) = source else { return Ok(false) };
        let Ok(id) = source.engine.find_id(short_name(&image.name)).await else { return Ok(false) };
        if id != source.id {
            return Ok(true);
        }
        let origin = source.unconfirmed.map_or(Origin::Machine, Origin::Unknown);
        Ok(matches!(self.confirm_origin(image, origin, pull_configs).await?, Origin::Registry(_)))
    }

    /// Copies an image from the first configured engine that has it for this platform. Without
    /// `pull_configs`, no registry is asked about the image.
    pub(crate) async fn import_from_any_engine(
        &self,
        reference: &str,
        pull_configs: Option<&[Vec<u8>]>,
        tracker: &ProgressTracker,
    ) -> Result<Option<Image>> {
        let mut first_error = None;
        for engine in &self.options().engines {
            match self.import_from(*engine, reference, tracker).await {
                Ok((image, id)) => {
                    let origin = if is_latest(reference) {
                        engine.find_origin(reference, &id.to_string()).await
                    } else {
                        Origin::Machine
                    };
                    let (manifest, unconfirmed) = match self
                        .confirm_origin(&image, origin, pull_configs)
                        .await?
                    {
                        Origin::Machine => (None, None),
                        Origin::Registry(pinned) => (
                            ImageName::parse(&pinned)?.0.digest.as_deref().and_then(Digest::parse),
                            None,
                        ),
                        Origin::Unknown(pinned) => (None, Some(pinned)),
                    };
                    let source = CopySource { engine: *engine, id, unconfirmed };
                    return self.name_copy(image, reference, manifest, source).await.map(Some);
                }
                Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Platform) => {}
                Err(error) => {
                    first_error
                        .get_or_insert(error.context(format!("cannot copy it from {engine}")));
                }
            }
        }
        first_error.map_or(Ok(None), Err)
    }

    /// Asks the registry about a copied image whose origin is unknown. Unless the registry has its
    /// digest, it stays unknown.
    async fn confirm_origin(
        &self,
        image: &Image,
        origin: Origin,
        pull_configs: Option<&[Vec<u8>]>,
    ) -> Result<Origin> {
        let (Origin::Unknown(pinned), Some(pull_configs)) = (&origin, pull_configs) else {
            return Ok(origin);
        };
        self.keep_public(image, pull_configs)?;
        let is_confirmed = self.pull_digest(pinned, pull_configs).await.is_ok();
        Ok(if is_confirmed { Origin::Registry(pinned.clone()) } else { origin })
    }

    /// Fails if the origin of a copied image is unknown, and its registry does not confirm its digest.
    pub(crate) async fn check_origin(&self, image: &Image, pull_configs: &[Vec<u8>]) -> Result<()> {
        let source = self.find_copy_source(&image.name)?;
        let pinned = source.and_then(|source| source.unconfirmed);
        // An image with a digest of its own has been pulled since it was copied.
        let Some(pinned) = pinned.filter(|_| image.digest == image.id) else { return Ok(()) };
        match self.pull_digest(&pinned, pull_configs).await {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Denied) => {
                Err(Error::new(ErrorKind::NotFound, UNKNOWN_ORIGIN))
            }
            result => result.map(drop),
        }
    }

    /// Pulls a copied image by its digest. The store already has all layers.
    async fn pull_digest(&self, pinned: &str, pull_configs: &[Vec<u8>]) -> Result<Image> {
        let name = ImageName::parse(pinned)?;
        self.pull_quickly(&name, pull_configs, &ProgressTracker::default()).await
    }

    /// Gives a copied image its name, unless `reference` is an ID.
    async fn name_copy(
        &self,
        image: Image,
        reference: &str,
        manifest: Option<Digest>,
        source: CopySource,
    ) -> Result<Image> {
        let Some(name) = parse_unless_id(reference)? else { return Ok(image) };
        let manifest = manifest.or_else(|| Digest::parse(name.0.digest.as_deref()?));
        self.assign_name(image, &name, manifest, Some(source)).await
    }

    /// Returns the copy of an image, which has no name yet, and the engine's ID for it.
    async fn import_from(
        &self,
        engine: Engine,
        reference: &str,
        tracker: &ProgressTracker,
    ) -> Result<(Image, Digest)> {
        let name = parse_unless_id(reference)?;
        let full_name = name.as_ref().map_or(reference.to_owned(), ImageName::full);
        // Podman finds locally built images only by their short name.
        let id = engine.find_id(short_name(&full_name)).await?;
        // Parallel tasks often need the same image, and one export is enough for all of them.
        let _export_lock = self.lock_export(&id).await?;
        let image = match self.find_by_id(&id)? {
            Some(image) => image,
            None => {
                let store = self.clone();
                let scratch = run_blocking(move |_| store.create_scratch_directory()).await?;
                let archive = scratch.path.join("archive.tar");
                engine.save(&id, &archive, tracker).await?;
                let archive = self.open_archive(&archive, tracker).await;
                let archive = archive.map_err(|error| engine.blame_for_invalid_archive(error))?;
                let mut images = self.load_archive(archive, Some(Vec::new()), tracker).await?;
                images
                    .pop()
                    .ok_or_else(|| Error::invalid("the exported archive contains no image"))?
            }
        };
        Ok((image, id))
    }
}

fn parse_unless_id(reference: &str) -> Result<Option<ImageName>> {
    if Digest::parse(reference).is_some() {
        Ok(None)
    } else {
        ImageName::parse(reference).map(Some)
    }
}

fn is_latest(reference: &str) -> bool {
    ImageName::parse(reference).is_ok_and(|name| name.0.version() == "latest")
}
