//! An image that contains only the entrypoint program. The agent's own helper containers use it. It
//! is imported once for each version, and is not removed.

use std::io;

use bollard::Docker;
use bollard::query_parameters::{CreateImageOptionsBuilder, InspectImageOptions};
use futures_util::TryStreamExt as _;
use tar::{EntryType, Header};
use tenon_task::entrypoint_binary::{self, ENTRYPOINT_HASH};
use tenon_task::error::BackendError;

use crate::codes;
use crate::error;

/// The name of the image for the agent's helper containers, without the tag.
const IMAGE_NAME: &str = "tenon-entrypoint";
/// The path in the image of the entrypoint program, which is its only file.
const PROGRAM_PATH: &str = "tekton/bin/entrypoint";

/// Creates the image for the agent's helper containers if the Docker daemon does not have it yet,
/// and returns its name.
pub async fn ensure(docker: &Docker) -> Result<String, BackendError> {
    let name = format!("{IMAGE_NAME}:{ENTRYPOINT_HASH}");
    match docker.inspect_image(&name, None::<InspectImageOptions>).await {
        Ok(_) => return Ok(name),
        Err(error) if error::http_status(&error) == Some(404) => {}
        Err(error) => return Err(import_error(&error::error_message(&error))),
    }
    // Podman ignores the separate option for the tag.
    let options = CreateImageOptionsBuilder::default().from_src("-").repo(&name).build();
    let archive = archive().map_err(|error| import_error(&error.to_string()))?;
    let body = bollard::body_full(archive.into());
    let imported: Result<Vec<_>, _> =
        docker.create_image(Some(options), Some(body), None).try_collect().await;
    imported.map_err(|error| import_error(&error::error_message(&error)))?;
    Ok(name)
}

fn import_error(reason: &str) -> BackendError {
    BackendError {
        code: codes::DOCKER_ENTRYPOINT_IMAGE,
        message: format!("cannot import the image {IMAGE_NAME}: {reason}"),
    }
}

/// Returns the image for helper containers as a tar archive, which contains the entrypoint program
/// and its parent directories.
fn archive() -> io::Result<Vec<u8>> {
    let program = entrypoint_binary::executable()?;
    let mut archive = tar::Builder::new(Vec::new());
    for (path, kind, content) in [
        ("tekton/", EntryType::Directory, &[][..]),
        ("tekton/bin/", EntryType::Directory, &[]),
        (PROGRAM_PATH, EntryType::Regular, &program),
    ] {
        let mut header = Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content)?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    #[test]
    fn image_archive_is_readable_by_tar() {
        let dir = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar")
            .args(["-xf", "-", "-C"])
            .arg(dir.path())
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        tar.stdin.take().unwrap().write_all(&super::archive().unwrap()).unwrap();
        assert!(tar.wait().unwrap().success());
        let program = std::fs::read(dir.path().join(super::PROGRAM_PATH)).unwrap();
        assert!(program == tenon_task::entrypoint_binary::executable().unwrap());
    }
}
