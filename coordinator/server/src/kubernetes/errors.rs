//! Errors in the format of Kubernetes (`Status` objects), which `kubectl` and `tkn` evaluate.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tenon_fault::{Fault, codes};
use tenon_kubernetes::Status;
use tenon_kubernetes::path::ObjectPath;

use crate::access::{AuditOutcome, Caller, CallerIdentity};
use crate::fault::http_status;

/// The error of a request to the Kubernetes API.
#[derive(Debug)]
pub enum KubernetesError {
    /// An error that is already a Kubernetes `Status`.
    Status(Box<Status>),
    /// A general API error that is not specific to Kubernetes.
    Fault(Fault),
}

/// The result of a request to the Kubernetes API.
pub type Result<T, E = KubernetesError> = std::result::Result<T, E>;

impl From<Status> for KubernetesError {
    fn from(status: Status) -> KubernetesError {
        KubernetesError::Status(Box::new(status))
    }
}

impl From<Fault> for KubernetesError {
    fn from(fault: Fault) -> KubernetesError {
        KubernetesError::Fault(fault)
    }
}

impl KubernetesError {
    /// Returns the error code for the metrics and the audit log.
    pub fn code(&self) -> String {
        let code = match self {
            KubernetesError::Fault(fault) => fault.code(),
            KubernetesError::Status(status) => match status.code {
                401 => codes::UNAUTHENTICATED_KUBERNETES,
                403 => codes::DENIED_KUBERNETES,
                404 => codes::NOT_FOUND_KUBERNETES,
                409 => codes::CONFLICT_KUBERNETES,
                410 => codes::GONE_KUBERNETES,
                413 => codes::TOO_LARGE_KUBERNETES,
                429 => codes::OVERLOADED_KUBERNETES,
                400..500 => codes::INVALID_KUBERNETES,
                503 => codes::UNAVAILABLE_KUBERNETES,
                504 => codes::DEADLINE_KUBERNETES,
                _ => codes::INTERNAL_KUBERNETES,
            },
        };
        code.to_owned()
    }

    /// Converts the error to a Kubernetes `Status`. The message mentions the caller, the verb and
    /// the object (`at`) of the request.
    pub fn into_status(self, caller: &Caller, verb: &str, at: Option<&ObjectPath>) -> Status {
        let fault = match self {
            KubernetesError::Status(status) => return *status,
            KubernetesError::Fault(fault) => fault,
        };
        let text = match &*fault.0.hint {
            "" => fault.0.message.clone(),
            hint => format!("{} ({hint})", fault.0.message),
        };
        let code = http_status(&fault).as_u16();
        match (code, at) {
            (401, _) => Status::unauthorized(),
            (403, Some(at))
                if [codes::DENIED_ROLE, codes::DENIED_NAMESPACE].contains(&fault.code()) =>
            {
                Status::forbidden(&user_name(caller), verb, at.kind, &at.namespace, &at.name)
            }
            (403, Some(at)) => Status::refused(at.kind, &at.name, &text),
            (404, Some(at)) => Status::not_found(at.kind, &at.name),
            (409, Some(at)) => match fault.code() {
                codes::CONFLICT_RUN_EXISTS | codes::CONFLICT_OBJECT_EXISTS => {
                    Status::already_exists(at.kind, &at.name)
                }
                codes::CONFLICT_OBJECT_CHANGED => Status::modified(at.kind, &at.name),
                _ => Status::conflict(at.kind, &at.name, &text),
            },
            (413, _) => too_large(&text),
            (429, _) => Status::too_many_requests(text, 1),
            (503, _) => Status::unavailable(text, 1),
            (504, _) => Status::timeout(text, 1),
            (500, _) => Status::internal(text),
            _ => {
                let reason = match code {
                    403 => "Forbidden",
                    404 => "NotFound",
                    409 => "Conflict",
                    410 => "Expired",
                    415 => "UnsupportedMediaType",
                    _ => "BadRequest",
                };
                Status { code, reason: reason.into(), message: text, details: Box::default() }
            }
        }
    }
}

/// Creates the error for a request body that is too large.
pub fn too_large(text: &str) -> Status {
    let message = format!("Request entity too large: {text}");
    let reason = "RequestEntityTooLarge";
    Status { code: 413, reason: reason.into(), message, details: Box::default() }
}

/// Returns the name of the client in the format of Kubernetes user names.
pub fn user_name(caller: &Caller) -> String {
    match &caller.identity {
        CallerIdentity::User { name, .. } => name.clone(),
        CallerIdentity::Machine(it) => it.subject.to_string(),
        CallerIdentity::AuthDisabled | CallerIdentity::Unauthenticated(_) => {
            "system:anonymous".to_owned()
        }
    }
}

/// Creates the HTTP response for an error in the format of Kubernetes.
pub fn error_response(status: &Status, code: String) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    let http = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = (http, kind, Body::from(status.to_json().to_string())).into_response();
    let headers = response.headers_mut();
    if status.details.retry_after_seconds > 0 {
        headers.insert(header::RETRY_AFTER, status.details.retry_after_seconds.into());
    }
    if status.code == 401 {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response.extensions_mut().insert(AuditOutcome(code));
    response
}
