//! Sends requests for the manifests and blobs of one repository, with authentication and retries.

use std::time::Duration;

use tenon_registry::{MANIFEST_MEDIA_TYPES, RegistrySession};
use tenon_webclient::{RedirectPolicy, Request, StreamedResponse, server_of};
use tokio::time::Instant;

use super::REQUEST_TIMEOUT;
use super::failure::RequestFailure;
use crate::digest::Digest;
use crate::manifest::MAX_DOCUMENT_SIZE;
use crate::progress::ProgressTracker;
use crate::{Error, ErrorKind, ImageStore, Phase, Result};

/// The longest `Retry-After` for which a pull waits. If a registry demands more, the pull fails.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// A repository in a registry, with the credentials for reading it.
pub(crate) struct Repository<'a> {
    pub(super) store: &'a ImageStore,
    pub(super) session: RegistrySession,
    pub(super) tracker: &'a ProgressTracker,
    pub(super) max_retries: u32,
}

impl Repository<'_> {
    /// Returns the manifest or image index with this tag or digest.
    pub(super) async fn manifest(&self, version: &str) -> Result<Vec<u8>> {
        let document = self.document("manifests", version).await?;
        if let Some(expected) = Digest::parse(version) {
            expected.verify(&Digest::compute(&document), "the manifest")?;
        }
        Ok(document)
    }

    /// Returns the image configuration with this digest.
    pub(super) async fn configuration(&self, digest: &Digest) -> Result<Vec<u8>> {
        let document = self.document("blobs", &digest.to_string()).await?;
        digest.verify(&Digest::compute(&document), "the image configuration")?;
        Ok(document)
    }

    /// Returns the digest of a manifest without downloading it, or `None` if the request fails.
    pub(super) async fn current_digest(&self, version: &str) -> Option<Digest> {
        let request =
            Request { method: "HEAD".to_owned(), ..self.request("manifests", version).ok()? };
        let response = self.send(request).await.ok()?;
        Digest::parse(response.head.header("docker-content-digest")?)
    }

    async fn document(&self, kind: &str, reference: &str) -> Result<Vec<u8>> {
        let mut retries = 0;
        loop {
            match self.document_once(kind, reference).await {
                Ok(document) => return Ok(document),
                Err(failure) => self.wait_before_retry(failure, &mut retries).await?,
            }
        }
    }

    async fn document_once(&self, kind: &str, reference: &str) -> Result<Vec<u8>, RequestFailure> {
        let mut response = self.send(self.request(kind, reference)?).await?;
        let body = read_body(&mut response).await?;
        if body.trim_ascii_start().starts_with(b"<") {
            let server = server_of(&response.head.url);
            return Err(RequestFailure::blocked(&format!("{server} responded with a web page")));
        }
        Ok(body)
    }

    /// Creates a GET request. `kind` is `manifests` or `blobs`.
    pub(super) fn request(&self, kind: &str, reference: &str) -> Result<Request, RequestFailure> {
        let accept = if kind == "manifests" { MANIFEST_MEDIA_TYPES } else { "*/*" };
        let request = Request::get(self.session.url(kind, reference)?).header("accept", accept);
        Ok(Request { within: REQUEST_TIMEOUT, redirects: RedirectPolicy::Follow, ..request })
    }

    /// Sends a request and returns a successful response. If the access token is missing or has
    /// expired, the session authenticates first.
    pub(super) async fn send(&self, request: Request) -> Result<StreamedResponse, RequestFailure> {
        let mut next = self.session.authorize(request.clone());
        let mut challengers = Vec::new();
        let mut response = loop {
            let response = self.session.web().stream(&next).await?;
            let deadline = Instant::now() + REQUEST_TIMEOUT;
            let answer =
                self.session.answer_challenge(&request, &response.head, &mut challengers, deadline);
            match answer.await? {
                Some(request) => next = request,
                None => break response,
            }
        };
        if response.head.is_success() {
            return Ok(response);
        }
        response.head.body = read_body(&mut response).await.unwrap_or_default();
        Err(RequestFailure::from_response(&server_of(&response.head.url), &response.head))
    }

    /// Waits for the backoff delay and increments the retry count. Returns an error instead if the
    /// failure is permanent or the retries are exhausted.
    pub(super) async fn wait_before_retry(
        &self,
        failure: RequestFailure,
        retries: &mut u32,
    ) -> Result<()> {
        let minimum = failure.retry_after.filter(|delay| *delay <= MAX_RETRY_AFTER);
        let Some(minimum) = minimum.filter(|_| *retries < self.max_retries) else {
            return Err(failure.error);
        };
        let _activity = self.tracker.start(Phase::Retrying, 0);
        tokio::time::sleep(self.store.options().backoff.delay(*retries).max(minimum)).await;
        *retries += 1;
        Ok(())
    }
}

async fn read_body(response: &mut StreamedResponse) -> Result<Vec<u8>, RequestFailure> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() as u64 > MAX_DOCUMENT_SIZE {
            let message =
                format!("the manifest or configuration is larger than {MAX_DOCUMENT_SIZE} bytes");
            return Err(Error::new(ErrorKind::TooLarge, message).into());
        }
    }
    Ok(body)
}
