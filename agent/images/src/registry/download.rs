//! Downloads a layer into a file, and resumes the download after an interruption.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use tenon_webclient::{StreamedResponse, server_of};

use super::Repository;
use super::failure::RequestFailure;
use crate::blocking::run_blocking;
use crate::digest::Digest;
use crate::layer::stream::{HashingReader, MeteredReader};
use crate::manifest::Descriptor;
use crate::progress::ByteCounter;
use crate::{Error, ErrorKind, Result};

/// The number of bytes that are collected in memory before they are written to the file.
const WRITE_SIZE: usize = 256 << 10;

impl Repository<'_> {
    /// Downloads a blob to `path` and verifies its digest. Resumes the download if the file already
    /// exists.
    pub(crate) async fn download(
        &self,
        blob: &Descriptor,
        path: &Path,
        progress: &ByteCounter,
    ) -> Result<()> {
        let mut retries = 0;
        let mut longest = file_size(path);
        let mut may_restart = true;
        loop {
            let offset = file_size(path);
            progress.set(offset.min(blob.size));
            let failure = match self.download_from(offset, blob, path, progress).await {
                Ok(()) => return Ok(()),
                Err(failure) => failure,
            };
            // The existing part can be damaged, or the server can have rejected the range. In both
            // cases, a download from the beginning can succeed.
            let is_rejected =
                matches!(failure.error.kind, ErrorKind::Invalid | ErrorKind::NotFound);
            if is_rejected && offset > 0 && may_restart {
                may_restart = false;
                fs::remove_file(path).map_err(Error::io("remove", path))?;
                continue;
            }
            // A download is not given up as long as each try gets further than all earlier ones.
            if file_size(path) > longest {
                (longest, retries) = (file_size(path), 0);
            }
            self.wait_before_retry(failure, &mut retries).await?;
        }
    }

    async fn download_from(
        &self,
        offset: u64,
        blob: &Descriptor,
        path: &Path,
        progress: &ByteCounter,
    ) -> Result<(), RequestFailure> {
        if offset < blob.size || offset == 0 {
            let mut request = self.request("blobs", &blob.digest.to_string())?;
            if offset > 0 {
                request = request.header("range", format!("bytes={offset}-"));
            }
            let mut response = self.send(request).await?;
            // A server that does not support ranges sends the whole blob with the status 200.
            let offset = if response.head.status == 206 { offset } else { 0 };
            receive(&mut response, path, offset, blob.size, progress).await?;
        }
        let actual = self.compute_digest(path).await?;
        Ok(blob.digest.verify(&actual, "the downloaded layer")?)
    }

    async fn compute_digest(&self, path: &Path) -> Result<Digest> {
        let file = File::open(path).map_err(Error::io("open", path))?;
        let limits = self.store.options().limits;
        run_blocking(move |cancellation| {
            let input = MeteredReader::new(file, limits, ByteCounter::default(), cancellation);
            HashingReader::new(input).finish()
        })
        .await
    }
}

/// Writes the body of a response to a file, starting at `offset`, until the file has `size` bytes.
async fn receive(
    response: &mut StreamedResponse,
    path: &Path,
    mut offset: u64,
    size: u64,
    progress: &ByteCounter,
) -> Result<(), RequestFailure> {
    let file = File::options().write(true).create(true).truncate(offset == 0).open(path);
    let mut file = file.map_err(Error::io("create", path))?;
    let mut buffer = Vec::new();
    loop {
        let chunk = response.chunk().await;
        let has_ended = !matches!(chunk, Ok(Some(_)));
        if let Ok(Some(chunk)) = &chunk {
            buffer.extend_from_slice(chunk);
        }
        let received = offset + buffer.len() as u64;
        if received > size {
            let message =
                format!("the layer is larger than the {size} bytes that the manifest specifies");
            return Err(Error::invalid(message).into());
        }
        progress.set(received);
        if has_ended || buffer.len() >= WRITE_SIZE {
            let (data, path) = (std::mem::take(&mut buffer), path.to_owned());
            file = run_blocking(move |_| {
                file.write_all_at(&data, offset).map_err(Error::io("write", &path))?;
                Ok(file)
            })
            .await?;
            offset = received;
        }
        if has_ended && received == size {
            return Ok(());
        }
        if has_ended {
            let server = server_of(&response.head.url);
            return Err(RequestFailure::temporary(format!(
                "the download from {server} was interrupted after {received} of {size} bytes"
            )));
        }
    }
}

fn file_size(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len())
}
