//! A client for the API server of a Kubernetes cluster.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tenon_backoff::Backoff;
use tenon_task::health::Health;
use tokio::task::JoinSet;

use super::error::{ApiError, ApiErrorKind};
use super::proxy::KubectlProxy;

/// The timeout for a response of the Kubernetes API server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The delays between retries of a request to the Kubernetes API server.
pub(super) const API_BACKOFF: Backoff = Backoff::from_millis(200, 10_000);

/// The types of Kubernetes objects that this backend uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    PipelineRuns,
    TaskRuns,
    Pods,
    Secrets,
    ConfigMaps,
    Claims,
    ServiceAccounts,
    Events,
}

impl Resource {
    /// Returns the path in the Kubernetes API for all objects of this type in a namespace.
    pub fn collection_path(self, namespace: &str) -> String {
        let (group, plural) = match self {
            Resource::PipelineRuns => ("/apis/tekton.dev/v1", "pipelineruns"),
            Resource::TaskRuns => ("/apis/tekton.dev/v1", "taskruns"),
            Resource::Pods => ("/api/v1", "pods"),
            Resource::Secrets => ("/api/v1", "secrets"),
            Resource::ConfigMaps => ("/api/v1", "configmaps"),
            Resource::Claims => ("/api/v1", "persistentvolumeclaims"),
            Resource::ServiceAccounts => ("/api/v1", "serviceaccounts"),
            Resource::Events => ("/api/v1", "events"),
        };
        format!("{group}/namespaces/{}/{plural}", encode(namespace))
    }

    /// Returns the path in the Kubernetes API for the object of this type with the given name.
    pub fn object_path(self, namespace: &str, name: &str) -> String {
        format!("{}/{}", self.collection_path(namespace), encode(name))
    }
}

/// Percent-encodes a text for use in a URL path or query.
pub(super) fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// A successful response of the Kubernetes API server whose body is read while it arrives.
pub(super) struct StreamedResponse {
    body: Incoming,
    /// The task that transfers the data of the connection. It ends when the response is dropped.
    _connection: JoinSet<()>,
}

/// A client for the API server of one Kubernetes cluster.
pub(super) struct Api {
    proxy: KubectlProxy,
    health: Health,
}

impl Api {
    pub fn new(proxy: KubectlProxy, health: Health) -> Api {
        Api { proxy, health }
    }

    /// Returns why the latest request has not reached the API server. Empty if it has.
    pub fn trouble(&self) -> String {
        self.health.trouble()
    }

    /// Sends a request to the API server without retries, and returns the response as soon as its
    /// headers have arrived.
    pub async fn open(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<StreamedResponse, ApiError> {
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, self.ask(method, path, body)).await;
        let answer = answer.unwrap_or_else(|_| Err(unavailable("no response within 60 seconds")));
        match &answer {
            Err(error) if error.is_temporary() => self.health.set(&error.message),
            Err(error) if error.kind == ApiErrorKind::Local => self.health.set(&error.message),
            _ => self.health.set(""),
        }
        answer
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<StreamedResponse, ApiError> {
        let stream = self.proxy.connect().await?;
        let broken = |error: hyper::Error| unavailable(&error.to_string());
        let connection = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = connection.map_err(broken)?;
        let mut driven = JoinSet::new();
        driven.spawn(async move {
            // An error of the connection also appears when the response is read.
            let _ = connection.await;
        });
        let content = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let bytes = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .header("accept", "application/json, */*")
            .header("content-type", content)
            .body(Full::new(bytes))
            .map_err(|error| ApiError::new(ApiErrorKind::Refused, error.to_string()))?;
        let answer = sender.send_request(request).await.map_err(broken)?;
        if answer.status().is_success() {
            return Ok(StreamedResponse { body: answer.into_body(), _connection: driven });
        }
        let status = answer.status().as_u16();
        let body = answer.into_body().collect().await.map_err(broken)?.to_bytes();
        let error = ApiError::from_response(status, &body);
        if error.kind == ApiErrorKind::Unauthorized {
            self.proxy.refresh_credentials().await;
        }
        Err(error)
    }

    /// Sends a request to the API server without retries, and returns the JSON object from the
    /// response.
    pub async fn send_once(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let mut answer = self.open(method, path, body).await?;
        let body = tokio::time::timeout(RESPONSE_TIMEOUT, (&mut answer.body).collect()).await;
        let body = body.map_err(|_| unavailable("the response was interrupted"))?;
        let body = body.map_err(|error| unavailable(&error.to_string()))?.to_bytes();
        serde_json::from_slice(&body)
            .map_err(|error| unavailable(&format!("the response is not a JSON object: {error}")))
    }

    /// Sends a request to the API server, retrying on temporary errors until it succeeds or fails
    /// permanently.
    pub async fn send_with_retries(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let mut delays = API_BACKOFF.delays();
        loop {
            match self.send_once(method.clone(), path, body).await {
                Err(error) if error.is_temporary() => {
                    tracing::debug!(%path, %error, "the request has failed; retrying");
                    tokio::time::sleep(delays.next_delay()).await;
                }
                answer => return answer,
            }
        }
    }

    /// Sends a GET request to the API server without retries, and returns the response body, which
    /// can have up to `limit` bytes.
    pub async fn get_bytes(&self, path: &str, limit: usize) -> Result<Vec<u8>, ApiError> {
        let mut answer = self.open(Method::GET, path, None).await?;
        let mut bytes = Vec::new();
        loop {
            let frame = tokio::time::timeout(RESPONSE_TIMEOUT, answer.body.frame()).await;
            match frame.map_err(|_| unavailable("the response was interrupted"))? {
                None => return Ok(bytes),
                Some(frame) => {
                    let frame = frame.map_err(|error| unavailable(&error.to_string()))?;
                    bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                    if bytes.len() > limit {
                        let message = format!("the response is larger than {} MiB", limit >> 20);
                        return Err(ApiError::new(ApiErrorKind::Refused, message));
                    }
                }
            }
        }
    }

    pub async fn get(&self, path: &str) -> Result<Value, ApiError> {
        self.send_with_retries(Method::GET, path, None).await
    }

    pub async fn post(&self, path: &str, object: &Value) -> Result<Value, ApiError> {
        self.send_with_retries(Method::POST, path, Some(object)).await
    }

    /// Changes some fields of an object in the cluster, and returns the changed object. `change` is
    /// a JSON merge patch.
    pub async fn patch(&self, path: &str, change: &Value) -> Result<Value, ApiError> {
        self.send_with_retries(Method::PATCH, path, Some(change)).await
    }

    /// Deletes an object in the cluster, and the objects that it owns. Also succeeds if the object
    /// does not exist.
    pub async fn delete(&self, path: &str, options: &Value) -> Result<(), ApiError> {
        match self.send_with_retries(Method::DELETE, path, Some(options)).await {
            Err(error) if error.kind != ApiErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

fn unavailable(why: &str) -> ApiError {
    ApiError::new(
        ApiErrorKind::Unavailable,
        format!("the Kubernetes cluster does not respond: {why}"),
    )
}

/// Splits the body of a response into chunks of complete lines.
pub(super) struct LineChunks {
    answer: StreamedResponse,
    unread: Vec<u8>,
}

impl LineChunks {
    pub fn new(answer: StreamedResponse) -> LineChunks {
        LineChunks { answer, unread: Vec::new() }
    }

    /// Returns the next chunk of complete lines, or `None` at the end of the response. A line
    /// longer than `longest` bytes is returned in parts, without waiting for its end.
    pub async fn next(&mut self, longest: usize) -> Result<Option<Vec<u8>>, ApiError> {
        loop {
            let frame = match self.answer.body.frame().await {
                None => return Ok(None),
                Some(Err(error)) => return Err(unavailable(&error.to_string())),
                Some(Ok(frame)) => frame,
            };
            let Some(data) = frame.data_ref() else { continue };
            let end = data.iter().rposition(|&byte| byte == b'\n').map(|at| at + 1);
            match end {
                Some(end) => {
                    let mut whole = std::mem::take(&mut self.unread);
                    whole.extend_from_slice(&data[..end]);
                    self.unread.extend_from_slice(&data[end..]);
                    return Ok(Some(whole));
                }
                None => self.unread.extend_from_slice(data),
            }
            if self.unread.len() > longest {
                return Ok(Some(std::mem::take(&mut self.unread)));
            }
        }
    }

    /// Returns any unterminated last line. Call this at the end of the response.
    pub fn take_rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.unread)
    }
}
