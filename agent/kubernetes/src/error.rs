//! Errors of requests to a Kubernetes cluster, grouped by the required reaction.

use serde_json::Value;
use tenon_task::error::BackendError;

use crate::codes;

/// The kind of error that a request to the Kubernetes cluster has caused. It determines how the
/// agent reacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApiErrorKind {
    /// The request could not be sent because of a problem on this machine, for example with
    /// `kubectl`.
    Local,
    /// The cluster is temporarily unavailable. A retry can help.
    Unavailable,
    /// HTTP status 401: the cluster rejects the credentials. A retry can help after the user has
    /// logged in again.
    Unauthorized,
    /// HTTP status 403: the user does not have the permission for the request.
    Forbidden,
    /// HTTP status 404: the object does not exist.
    NotFound,
    /// HTTP status 409: the object already exists, or was changed in the meantime.
    Conflict,
    /// HTTP status 410: the agent has missed too many changes of the watched objects, so it must
    /// list them again.
    Gone,
    /// The run was removed from the cluster by someone else.
    Removed,
    /// The run has ended with this reason of Tekton before it was created in the cluster.
    NeverCreated(&'static str),
    /// The cluster rejects the request for another reason. A retry cannot help.
    Refused,
}

/// An error of a request to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct ApiError {
    pub kind: ApiErrorKind,
    /// The error message for the user.
    pub message: String,
}

impl ApiError {
    pub fn new(kind: ApiErrorKind, message: impl Into<String>) -> ApiError {
        ApiError { kind, message: message.into() }
    }

    /// Creates an error from an unsuccessful HTTP response. The body is a Kubernetes `Status`
    /// object, or a plain text from `kubectl proxy`.
    pub fn from_response(status: u16, body: &[u8]) -> ApiError {
        let text = String::from_utf8_lossy(body);
        let object: Option<Value> = serde_json::from_str(&text).ok();
        let message = object.as_ref().and_then(|it| it["message"].as_str()).unwrap_or(text.trim());
        let kind = match status {
            401 => ApiErrorKind::Unauthorized,
            403 => ApiErrorKind::Forbidden,
            404 => ApiErrorKind::NotFound,
            409 => ApiErrorKind::Conflict,
            410 => ApiErrorKind::Gone,
            408 | 429 | 500.. => ApiErrorKind::Unavailable,
            _ => ApiErrorKind::Refused,
        };
        let message = match kind {
            ApiErrorKind::Unauthorized => format!(
                "the Kubernetes cluster rejects the credentials ({message}): log in again, and \
                 check that `kubectl get pods` works"
            ),
            ApiErrorKind::Unavailable => {
                format!("the Kubernetes cluster returned status {status}: {message}")
            }
            _ => message.to_owned(),
        };
        ApiError { kind, message }
    }

    /// Returns whether the same request can succeed if it is repeated later.
    pub fn is_temporary(&self) -> bool {
        matches!(self.kind, ApiErrorKind::Unavailable | ApiErrorKind::Unauthorized)
    }

    /// Returns the stable code that identifies the kind of error for users.
    pub fn code(&self) -> &'static str {
        match self.kind {
            ApiErrorKind::Local => codes::CLUSTER_KUBECTL,
            ApiErrorKind::Unavailable => codes::CLUSTER_UNREACHABLE,
            ApiErrorKind::Unauthorized => codes::CLUSTER_UNAUTHORIZED,
            ApiErrorKind::Forbidden => codes::CLUSTER_FORBIDDEN,
            ApiErrorKind::NotFound => codes::CLUSTER_NOT_FOUND,
            ApiErrorKind::Removed => codes::INFRA_RUN_REMOVED,
            ApiErrorKind::Conflict
            | ApiErrorKind::Gone
            | ApiErrorKind::NeverCreated(_)
            | ApiErrorKind::Refused => codes::CLUSTER_REFUSED,
        }
    }
}

impl From<ApiError> for BackendError {
    fn from(error: ApiError) -> BackendError {
        BackendError { code: error.code(), message: error.message }
    }
}
