//! The resolver `hub`. It first lists the versions of a package, and then fetches the file of the
//! selected version.

use serde_json::Value;
use tenon_webclient::Client;
use tenon_webclient::download::{create_request, response_error, send_request};
use tokio::time::Instant;
use url::Url;

use super::{MAX_OBJECT_SIZE, sha256};
use crate::error::{Error, ErrorKind, Result};
use crate::plan::{HubKind, HubPackage};
use crate::{RefSource, ResolvedObject, redact};

/// Maximum size of a response in bytes. Besides the file, a response contains the readme and a list
/// of versions.
const MAX_RESPONSE_SIZE: usize = 8 * MAX_OBJECT_SIZE;

pub(crate) async fn fetch(
    web: &Client,
    package: &HubPackage,
    deadline: Instant,
) -> Result<ResolvedObject> {
    let mut last_error = None;
    for base in &package.bases {
        match fetch_from_hub(web, package, base, deadline).await {
            // If a hub is unavailable, keep its error, because the object may exist there.
            Err(HubError::Unavailable(error)) => {
                last_error = last_error.filter(|it: &Error| it.again.is_some()).or(Some(error));
            }
            Err(HubError::MissingVersion(error)) => return Err(error),
            Ok(answer) => return Ok(answer),
        }
    }
    Err(last_error.unwrap_or_else(|| Error::invalid("no hub is configured")))
}

enum HubError {
    /// The hub did not respond or does not have the package. The next hub is tried.
    Unavailable(Error),
    /// The hub has the package, but not in the requested version.
    MissingVersion(Error),
}

async fn fetch_from_hub(
    web: &Client,
    package: &HubPackage,
    base: &Url,
    deadline: Instant,
) -> Result<ResolvedObject, HubError> {
    let fetch =
        async |url: &Url| fetch_json(web, url, deadline).await.map_err(HubError::Unavailable);
    let version = match &package.constraint {
        None => package.version.clone(),
        Some(constraint) => {
            let found = fetch(&package.versions(base)).await?;
            let versions = versions(package.hub, &found);
            constraint.best(versions.iter().copied()).ok_or_else(|| {
                let message = format!("no version found for constraint {}", package.version);
                let help = match versions.is_empty() {
                    true => "the hub has no version of the package".to_owned(),
                    false => format!("available versions: {}", versions.join(", ")),
                };
                HubError::MissingVersion(Error::new(ErrorKind::Missing, message).help(help))
            })?
        }
    };
    let url = package.file(base, &version);
    let found = fetch(&url).await?;
    let text = match package.hub {
        HubKind::Artifact => &found["data"]["manifestRaw"],
        HubKind::Tekton => &found["data"]["yaml"],
    };
    let Some(text) = text.as_str().filter(|text| !text.is_empty()) else {
        let message =
            format!("{} has no file for {} {version}", redact(url.as_str()), package.name);
        return Err(HubError::Unavailable(Error::new(ErrorKind::Unusable, message)));
    };
    if text.len() > MAX_OBJECT_SIZE {
        return Err(HubError::Unavailable(super::too_large(&package.name)));
    }
    let source = RefSource::new(url.as_str(), "sha256", &sha256(text.as_bytes()), "");
    Ok(ResolvedObject { text: text.to_owned(), source, cached: false })
}

async fn fetch_json(web: &Client, url: &Url, deadline: Instant) -> Result<Value> {
    let request = create_request(url.clone(), "application/json", MAX_RESPONSE_SIZE, deadline);
    let got = send_request(web, request).await?;
    let shown = redact(url.as_str());
    if got.status != 200 {
        let missing = format!("requested resource '{shown}' not found on hub");
        return Err(response_error(&got, &missing, url).into());
    }
    super::check_json_memory(&got.body)?;
    serde_json::from_slice(&got.body).map_err(|error| {
        Error::new(
            ErrorKind::Unusable,
            format!("error unmarshalling json response of {shown}: {error}"),
        )
    })
}

/// The versions that can be selected. Pre-releases are ignored, as in Tekton.
fn versions(hub: HubKind, found: &Value) -> Vec<&str> {
    let list = match hub {
        HubKind::Artifact => &found["available_versions"],
        HubKind::Tekton => &found["data"]["versions"],
    };
    let list = list.as_array().into_iter().flatten();
    list.filter(|entry| entry["prerelease"] != true)
        .filter_map(|entry| entry["version"].as_str())
        .collect()
}
