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

use tokio::process::Command;
use tokio::time::timeout;

use crate::blocking::run_blocking;
use crate::digest::Digest;
use crate::name::ImageName;
use crate::progress::ProgressTracker;
use crate::{Error, ErrorKind, Image, ImageStore, Phase, Progress, Result, short_name};

/// The timeout for asking a container engine whether it has an image.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the size of an exported archive is polled to report progress.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);

/// A container engine from which images can be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// The program `docker`.
    Docker,
    /// The program `podman`.
    Podman,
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
        let image = tracker.report(progress, self.import_from(engine, reference, &tracker)).await;
        image.map_err(|error| {
            error.context(format!("cannot copy the image {reference:?} from {engine}"))
        })
    }

    /// Copies an image from the first configured engine that has it for this platform.
    pub(crate) async fn import_from_any_engine(
        &self,
        reference: &str,
        tracker: &ProgressTracker,
    ) -> Result<Option<Image>> {
        let mut first_error = None;
        for engine in &self.options().engines {
            match self.import_from(*engine, reference, tracker).await {
                Ok(image) => return Ok(Some(image)),
                Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Platform) => {}
                Err(error) => {
                    first_error
                        .get_or_insert(error.context(format!("cannot copy it from {engine}")));
                }
            }
        }
        first_error.map_or(Ok(None), Err)
    }

    async fn import_from(
        &self,
        engine: Engine,
        reference: &str,
        tracker: &ProgressTracker,
    ) -> Result<Image> {
        let is_id = Digest::parse(reference).is_some();
        let name = if is_id { None } else { Some(ImageName::parse(reference)?) };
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
        let Some(name) = name else { return Ok(image) };
        let manifest = name.0.digest.as_deref().and_then(Digest::parse);
        self.assign_name(image, &name, manifest).await
    }
}
