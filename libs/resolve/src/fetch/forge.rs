//! The resolver `git` with the param `repo`. It fetches a file through the API of the Git server
//! with three requests: for the file, its commit and the repository.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tenon_webclient::Client;
use tenon_webclient::download::{create_request, response_error, send_request};
use tokio::time::Instant;
use url::Url;

use super::{MAX_OBJECT_SIZE, text, too_large};
use crate::error::{Error, ErrorKind, Result};
use crate::plan::{Forge, ForgeFile};
use crate::{RefSource, ResolvedObject, redact};

pub(crate) async fn fetch(
    web: &Client,
    file: &ForgeFile,
    token: &str,
    deadline: Instant,
) -> Result<ResolvedObject> {
    let [content, commit, repository] = file.addresses();
    let ask = async |url: Url, missing: &str| {
        // The API returns files in Base64, which is larger than the file.
        let accept = "application/json, */*;q=0.5";
        let request = create_request(url.clone(), accept, 2 * MAX_OBJECT_SIZE, deadline);
        let (name, value) = file.header(token);
        let response = send_request(web, request.header(name, value)).await?;
        match response.status {
            200 => Ok(response.body),
            _ => Err(response_error(
                &response,
                &format!("{missing} ({})", redact(url.as_str())),
                &url,
            )),
        }
    };
    let found = ask(content, "couldn't fetch resource content").await?;
    let bytes = match file.forge {
        Forge::Bitbucket => found,
        _ => decode_content(&found)?,
    };
    if bytes.is_empty() {
        let message =
            format!("no content for resource in {}/{} {}", file.org, file.repo, file.path);
        return Err(Error::new(ErrorKind::Missing, message));
    }
    if bytes.len() > MAX_OBJECT_SIZE {
        return Err(too_large(&file.path));
    }
    let missing =
        format!("couldn't fetch the commit sha for the ref {} in the repo", file.revision);
    let commit = json(&ask(commit, &missing).await?)?;
    let commit = ["sha", "id"].iter().find_map(|key| commit[*key].as_str()).unwrap_or_default();
    let repository = json(&ask(repository, "couldn't fetch the repository").await?)?;
    let source =
        RefSource::new(&format!("git+{}", clone_url(&repository)), "sha1", commit, &file.path);
    Ok(ResolvedObject { text: text(bytes, &file.path)?, source, cached: false })
}

fn json(bytes: &[u8]) -> Result<Value> {
    super::check_json_memory(bytes)?;
    serde_json::from_slice(bytes).map_err(|error| {
        Error::new(
            ErrorKind::Unusable,
            format!("the response of the server is not valid JSON: {error}"),
        )
    })
}

/// Extracts the Base64-encoded file content from an API response.
fn decode_content(answer: &[u8]) -> Result<Vec<u8>> {
    let answer = json(answer)?;
    let Some(content) = answer["content"].as_str() else {
        return Err(Error::new(
            ErrorKind::Missing,
            "couldn't fetch resource content: the path is not a file",
        ));
    };
    let content: String = content.split_whitespace().collect();
    STANDARD.decode(content).map_err(|_| {
        Error::new(ErrorKind::Unusable, "couldn't fetch resource content: it is not valid Base64")
    })
}

fn clone_url(repository: &Value) -> &str {
    let links = repository["links"]["clone"].as_array().into_iter().flatten();
    let by_http =
        |link: &&Value| link["name"].as_str().is_some_and(|name| name.starts_with("http"));
    ["clone_url", "http_url_to_repo"]
        .iter()
        .find_map(|key| repository[*key].as_str())
        .or_else(|| links.clone().find(by_http).and_then(|link| link["href"].as_str()))
        .unwrap_or_default()
}
