//! The resolver `http`, which fetches a file from a URL.

use sha2::{Digest as _, Sha512};
use tenon_webclient::Client;
use tenon_webclient::download::{basic, create_request, response_error, send_request};
use tokio::time::Instant;

use super::{MAX_OBJECT_SIZE, sha256, text};
use crate::error::{Error, ErrorKind, Result};
use crate::plan::{Digest, WebFile};
use crate::{RefSource, ResolvedObject, redact};

pub(crate) async fn fetch(
    web: &Client,
    file: &WebFile,
    password: Option<String>,
    deadline: Instant,
) -> Result<ResolvedObject> {
    let mut request = create_request(file.url.clone(), "*/*", MAX_OBJECT_SIZE, deadline);
    if let (Some((user, _)), Some(password)) = (&file.login, password) {
        request = request.header("authorization", basic(user, &password));
    }
    let response = send_request(web, request).await?;
    let url = redact(file.url.as_str());
    if response.status != 200 {
        let missing = format!("requested URL '{url}' is not found");
        return Err(response_error(&response, &missing, &file.url).into());
    }
    check_digest(file.digest.as_ref(), &response.body)?;
    let digest = sha256(&response.body);
    let source = RefSource::new(&url, "sha256", &digest, "");
    Ok(ResolvedObject { text: text(response.body, &url)?, source, cached: false })
}

fn check_digest(digest: Option<&Digest>, body: &[u8]) -> Result<()> {
    let (expected, actual) = match digest {
        None => return Ok(()),
        Some(Digest::Sha256(expected)) => (expected, sha256(body)),
        Some(Digest::Sha512(expected)) => (expected, hex::encode(Sha512::digest(body))),
    };
    if *expected == actual {
        return Ok(());
    }
    let message =
        format!("error validating digest: SHA mismatch, expected {expected}, got {actual}");
    Err(Error::new(ErrorKind::Unusable, message)
        .help("the file has changed; check its content before you update the digest"))
}
