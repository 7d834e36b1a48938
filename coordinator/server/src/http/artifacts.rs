//! The HTTP routes below `/v1/artifacts/{artifact}`.

use axum::http::header;
use axum::response::{IntoResponse, Redirect, Response};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{GetArtifactRequest, RemoveArtifactRequest};

use super::pages::attachment;
use super::{ApiCall, artifact_viewer, json};
use crate::artifacts::{find_file, write_archive};

fn artifact_id(call: &mut ApiCall) -> Result<u64> {
    let id = call.path.remove("artifact").unwrap_or_default();
    id.parse().map_err(|_| {
        Fault::new(codes::INVALID_ARTIFACT, format!("{id:?} is not the ID of an artifact"))
            .hint("the ID is a number; GET /v1/artifacts lists all artifacts")
    })
}

pub async fn get(mut call: ApiCall) -> Result<Response> {
    let request = GetArtifactRequest { id: artifact_id(&mut call)? };
    Ok(json(&call.api.get_artifact(request, call.context).await?))
}

pub async fn remove(mut call: ApiCall) -> Result<Response> {
    let request = RemoveArtifactRequest { id: artifact_id(&mut call)? };
    Ok(json(&call.api.remove_artifact(request, call.context).await?))
}

/// Responds with the file that the parameter `path` selects, with the only file of the artifact, or
/// with an archive of all files.
pub async fn download(mut call: ApiCall) -> Result<Response> {
    let id = artifact_id(&mut call)?;
    let record = call.api.find_artifact(id, &call.context).await?;
    let download = call.api.start_download(&record.namespace, &call.context).await?;
    let files = call.api.before_deadline(&call.context, call.api.open_artifact(&record)).await?;
    let file = match (call.query.optional("path")?, files.all()) {
        (Some(path), _) => find_file(&files, &path)?,
        (None, [only]) if files.links().is_empty() => only.clone(),
        (None, _) => {
            let name = format!("{}.tar.gz", record.saved.name);
            let archive = download.stream(files.memory_bytes(), move |reader, output| {
                write_archive(&files, reader, output)
            });
            return attachment(&name, archive.await?);
        }
    };
    drop(files);
    let name = file.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let length = [(header::CONTENT_LENGTH, file.size.to_string())];
    Ok((length, attachment(&name, download.stream_file(file).await?)?).into_response())
}

/// Redirects to a temporary address at which a browser can show a file of the artifact.
pub async fn view(mut call: ApiCall) -> Result<Response> {
    let id = artifact_id(&mut call)?;
    let record = call.api.find_artifact(id, &call.context).await?;
    let path = call.query.optional("path")?.or_else(|| record.saved.page.clone());
    let address = artifact_viewer::address(&call.api.create_ticket(record.id)?, path.as_deref());
    Ok(([(header::CACHE_CONTROL, "no-store")], Redirect::to(&address)).into_response())
}
