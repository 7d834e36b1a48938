//! The image in which native steps run. It contains a few programs of the agent's machine, and is
//! imported into the daemon once for each version of them. The latest version is not removed.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use bollard::Docker;
use bollard::query_parameters::{
    CreateImageOptionsBuilder, InspectImageOptions, ListImagesOptionsBuilder,
    RemoveImageOptionsBuilder,
};
use futures_util::{TryStreamExt as _, stream};
use tenon_task::failure::Failure;
use tenon_task::native::programs::NativeImageFiles;
use tokio::sync::{Mutex, mpsc};
use tokio_util::bytes::Bytes;

use super::error::{self, DockerFailure as _};
use crate::codes;

/// The untagged name of the image that runs native steps (Tenon's built-in steps, such as
/// `git-clone`).
const IMAGE_NAME: &str = "tenon-native-step";
/// The size of the blocks in which the image is sent to the Docker daemon, in bytes.
const BLOCK_BYTES: usize = 1 << 20;
/// The maximum number of blocks of the image that wait to be sent to the Docker daemon.
const BLOCK_QUEUE_CAPACITY: usize = 4;
/// The minimum age at which an outdated image for native steps can be removed. A younger image may
/// be needed by another agent that has just started.
const MIN_REMOVAL_AGE: Duration = Duration::from_secs(3600);

/// A lock that prevents the image for native steps from being built twice concurrently.
static IMAGE_LOCK: Mutex<()> = Mutex::const_new(());
/// The files of the image for native steps, and their hash. They are determined when the image is
/// first needed.
static PROGRAMS: OnceLock<(NativeImageFiles, String)> = OnceLock::new();

/// Creates the image for native steps if the Docker daemon does not have it yet, and returns its
/// name.
pub async fn ensure(docker: &Docker) -> Result<String, Failure> {
    let _making = IMAGE_LOCK.lock().await;
    let found = tokio::task::spawn_blocking(|| {
        PROGRAMS.get_or_init(|| {
            let programs = NativeImageFiles::find();
            let key = programs.key();
            (programs, key)
        })
    });
    let (programs, key) = found.await.map_err(|error| image_failure(&error))?;
    let name = format!("{IMAGE_NAME}:{key}");
    match docker.inspect_image(&name, None::<InspectImageOptions>).await {
        Ok(_) => return Ok(name),
        Err(error) if error::http_status(&error) == Some(404) => {}
        Err(error) => return Err(daemon_failure(&error)),
    }
    let (pieces, sent) = mpsc::channel(BLOCK_QUEUE_CAPACITY);
    let written = tokio::task::spawn_blocking(move || {
        let mut pieces = BlockWriter { pieces, buffer: Vec::with_capacity(BLOCK_BYTES) };
        let written = programs.write(&mut pieces).and_then(|()| pieces.flush());
        // If the daemon has closed the connection, its response contains the reason.
        let own_error = written.err().filter(|_| !pieces.pieces.is_closed());
        if let Some(error) = &own_error {
            // This aborts the request, so that the daemon does not import an incomplete archive.
            let _ = pieces.pieces.blocking_send(Err(error.kind().into()));
        }
        own_error
    });
    let sent = stream::unfold(sent, |mut sent| async { Some((sent.recv().await?, sent)) });
    let options =
        CreateImageOptionsBuilder::default().from_src("-").repo(IMAGE_NAME).tag(key).build();
    let body = bollard::body_try_stream(sent);
    let imported: Result<Vec<_>, _> =
        docker.create_image(Some(options), Some(body), None).try_collect().await;
    if let Some(error) = written.await.map_err(|error| image_failure(&error))? {
        return Err(image_failure(&error));
    }
    imported.map_err(|error| daemon_failure(&error))?;
    remove_old_images(docker, &name).await;
    Ok(name)
}

fn image_failure(reason: &dyn std::fmt::Display) -> Failure {
    let message = format!("cannot create the image of native steps: {reason}");
    Failure::Infra { reason: codes::INFRA_NATIVE_IMAGE, message }
}

/// Converts an error of the daemon about the image, which is never the fault of a task.
fn daemon_failure(error: &bollard::errors::Error) -> Failure {
    let message = error::error_message(error);
    if error::is_unreachable(error) || error::is_disk_full(&message) {
        Failure::from_docker(IMAGE_NAME, error)
    } else {
        image_failure(&message)
    }
}

/// Removes unused images for native steps that earlier versions have created.
async fn remove_old_images(docker: &Docker, current: &str) {
    let filters = std::collections::HashMap::from([("reference", vec![IMAGE_NAME])]);
    let options = ListImagesOptionsBuilder::default().filters(&filters).build();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    for image in docker.list_images(Some(options)).await.unwrap_or_default() {
        let made = Duration::from_secs(u64::try_from(image.created).unwrap_or_default());
        let is_old = now.saturating_sub(made) > MIN_REMOVAL_AGE;
        for name in image.repo_tags.iter().filter(|name| is_old && *name != current) {
            let options = RemoveImageOptionsBuilder::default().build();
            // The daemon rejects this if a container uses the image.
            let _ = docker.remove_image(name, Some(options), None).await;
        }
    }
}

/// A writer that sends an image to the Docker daemon in large blocks.
struct BlockWriter {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    buffer: Vec<u8>,
}

impl Write for BlockWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BLOCK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let piece = std::mem::replace(&mut self.buffer, Vec::with_capacity(BLOCK_BYTES));
        let sent = self.pieces.blocking_send(Ok(piece.into()));
        sent.map_err(|_| io::Error::other("the daemon has closed the connection"))
    }
}
