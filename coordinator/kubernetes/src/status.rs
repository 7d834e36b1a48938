//! The Kubernetes type `Status`: the response body for errors, and for requests that return no
//! object.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::kinds::ResourceKind;

/// Maximum number of validation errors (`details.causes`) in one error response.
pub(crate) const MAX_CAUSES: usize = 100;

/// A Kubernetes `Status` response, returned when a request fails or has no object to return. Error
/// messages match Kubernetes' wording, because clients parse them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The HTTP status code.
    pub code: u16,
    /// A machine-readable reason, for example `NotFound`. Empty if the request succeeded.
    pub reason: String,
    /// A message for users. May be empty.
    pub message: String,
    /// The object that the status refers to, and the invalid fields.
    pub details: Box<StatusDetails>,
}

/// Details of a [`Status`]. Empty fields are omitted in the response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusDetails {
    /// The name of the object.
    pub name: String,
    /// The API group of the object.
    pub group: String,
    /// The plural resource name. For validation errors, this is the kind instead, such as
    /// `PipelineRun`.
    pub kind: String,
    /// The UID of the object.
    pub uid: String,
    /// The invalid fields of the object.
    pub causes: Vec<StatusCause>,
    /// The time after which the client can retry, in seconds. Also the value of the header
    /// `Retry-After`.
    pub retry_after_seconds: u32,
}

/// An invalid field of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusCause {
    /// The machine-readable reason, for example `FieldValueRequired` or `FieldValueInvalid`.
    pub reason: String,
    /// The error message without the name of the field.
    pub message: String,
    /// The path of the field, for example `metadata.name`.
    pub field: String,
}

impl StatusCause {
    /// An error for a required field that is missing. `detail` may be empty.
    pub fn required(field: &str, detail: &str) -> Self {
        let message = if detail.is_empty() {
            "Required value".to_owned()
        } else {
            format!("Required value: {detail}")
        };
        StatusCause { reason: "FieldValueRequired".into(), message, field: field.to_owned() }
    }

    /// An error for a field with an invalid value.
    pub fn invalid(field: &str, value: &Value, detail: &str) -> Self {
        let message = format!("Invalid value: {value}: {detail}");
        StatusCause { reason: "FieldValueInvalid".into(), message, field: field.to_owned() }
    }

    /// An error for a field that must not be set or changed.
    pub fn forbidden(field: &str, detail: &str) -> Self {
        let message = format!("Forbidden: {detail}");
        StatusCause { reason: "FieldValueForbidden".into(), message, field: field.to_owned() }
    }
}

impl Status {
    fn failure(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Status { code, reason: reason.into(), message: message.into(), details: Box::default() }
    }

    fn with_object(mut self, kind: &ResourceKind, name: &str) -> Self {
        self.details.name = name.to_owned();
        self.details.group = kind.group.into();
        self.details.kind = kind.plural.into();
        self
    }

    /// The response for an object that was deleted.
    pub fn deleted(kind: &ResourceKind, name: &str, uid: &str) -> Self {
        let mut status = Status::failure(200, "", "").with_object(kind, name);
        status.details.uid = uid.to_owned();
        status
    }

    /// Error 400: the request is malformed.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Status::failure(400, "BadRequest", message)
    }

    /// Error 401: the client is not authenticated.
    pub fn unauthorized() -> Self {
        Status::failure(401, "Unauthorized", "Unauthorized")
    }

    /// Error 403: the user does not have the permission for the request. `namespace` and `name` may
    /// be empty.
    pub fn forbidden(
        user: &str,
        verb: &str,
        kind: &ResourceKind,
        namespace: &str,
        name: &str,
    ) -> Self {
        let scope = match namespace {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {namespace:?}"),
        };
        let (plural, group) = (kind.plural, kind.group);
        let detail = format!(
            "User {user:?} cannot {verb} resource {plural:?} in API group {group:?} {scope}"
        );
        Status::refused(kind, name, &detail)
    }

    /// Error 403: the request is forbidden for every user, for the reason in `detail`. `name` may
    /// be empty.
    pub fn refused(kind: &ResourceKind, name: &str, detail: &str) -> Self {
        let resource = describe_object(kind, name);
        Status::failure(403, "Forbidden", format!("{resource} is forbidden: {detail}"))
            .with_object(kind, name)
    }

    /// Error 404: the object does not exist.
    pub fn not_found(kind: &ResourceKind, name: &str) -> Self {
        let message = format!("{} {name:?} not found", kind.resource());
        Status::failure(404, "NotFound", message).with_object(kind, name)
    }

    /// Error 404: the URL path does not exist.
    pub fn no_such_path() -> Self {
        Status::failure(404, "NotFound", "the server could not find the requested resource")
    }

    /// Error 405: the URL path does not support the HTTP method.
    pub fn method_not_allowed() -> Self {
        let message = "the server does not allow this method on the requested resource";
        Status::failure(405, "MethodNotAllowed", message)
    }

    /// Error 405: the kind does not support the verb. Names an alternative if Tenon has one.
    pub fn verb_not_allowed(kind: &ResourceKind) -> Self {
        let Some(advice) = crate::advice::for_unsupported_kind(kind) else {
            return Status::method_not_allowed();
        };
        let message = format!("Tenon cannot create or change {}: {advice}", kind.resource());
        Status::failure(405, "MethodNotAllowed", message)
    }

    /// Error 405: `kubectl exec`, `cp`, `attach` and `port-forward` are not supported.
    pub fn no_connection_to_pods() -> Self {
        let message = "Tenon does not connect clients to pods; to run a command in the environment of a step, use: tenon shell RUN TASK -- COMMAND";
        Status::failure(405, "MethodNotAllowed", message)
    }

    /// Error 406: the server supports none of the formats that the client accepts. `offered` are
    /// the supported formats.
    pub fn not_acceptable(offered: &[&str]) -> Self {
        let offered = offered.join(", ");
        let message = format!("only the following media types are accepted: {offered}");
        Status::failure(406, "NotAcceptable", message)
    }

    /// Error 409: an object with this name already exists.
    pub fn already_exists(kind: &ResourceKind, name: &str) -> Self {
        let message = format!("{} {name:?} already exists", kind.resource());
        Status::failure(409, "AlreadyExists", message).with_object(kind, name)
    }

    /// Error 409: the object has changed since the client read it.
    pub fn modified(kind: &ResourceKind, name: &str) -> Self {
        let detail = "the object has been modified; please apply your changes to the latest version and try again";
        Status::conflict(kind, name, detail)
    }

    /// Error 409: the request contradicts the current state of the object.
    pub fn conflict(kind: &ResourceKind, name: &str, detail: &str) -> Self {
        let resource = kind.resource();
        let message = format!("Operation cannot be fulfilled on {resource} {name:?}: {detail}");
        Status::failure(409, "Conflict", message).with_object(kind, name)
    }

    /// Error 409: a server-side apply would change fields of other managers. `conflicts` contains
    /// the manager and the path of each field.
    pub fn apply_conflict(conflicts: &[(&str, String)]) -> Self {
        let causes = conflicts.iter().take(MAX_CAUSES).map(|(manager, field)| StatusCause {
            reason: "FieldManagerConflict".into(),
            message: format!("conflict with {manager:?}"),
            field: field.clone(),
        });
        let causes: Vec<StatusCause> = causes.collect();
        let lines = causes.iter().map(|cause| format!("{}: {}", cause.message, cause.field));
        let (count, lines) = (conflicts.len(), lines.collect::<Vec<_>>().join("\n"));
        let noun = if count == 1 { "conflict" } else { "conflicts" };
        let message = format!("Apply failed with {count} {noun}: {lines}");
        let mut status = Status::failure(409, "Conflict", message);
        status.details.causes = causes;
        status
    }

    /// Error 410: the requested version is older than the oldest version that the server knows. The
    /// client must list the objects again.
    pub fn expired(requested: impl std::fmt::Display, oldest: impl std::fmt::Display) -> Self {
        Status::failure(410, "Expired", format!("too old resource version: {requested} ({oldest})"))
    }

    /// Error 415: the server does not support the format of the request body.
    pub fn unsupported_media_type(accepted: &[&str]) -> Self {
        let accepted = accepted.join(", ");
        let message = format!(
            "the body of the request was in an unknown format - accepted media types include: {accepted}"
        );
        Status::failure(415, "UnsupportedMediaType", message)
    }

    /// Error 422: some fields of the object are invalid.
    pub fn invalid(kind: &ResourceKind, name: &str, causes: Vec<StatusCause>) -> Self {
        let group = if kind.group.is_empty() { "" } else { "." };
        let subject = format!("{}{group}{} {name:?}", kind.kind, kind.group);
        let mut status = Status::unprocessable(&subject, causes).with_object(kind, name);
        status.details.kind = kind.kind.into();
        status
    }

    /// Error 422: some options of the request are invalid. `kind` is the Kubernetes name of the
    /// options.
    pub fn invalid_options(kind: &'static str, causes: Vec<StatusCause>) -> Self {
        let mut status = Status::unprocessable(&format!("{kind} \"\""), causes);
        status.details.kind = kind.into();
        status
    }

    fn unprocessable(subject: &str, mut causes: Vec<StatusCause>) -> Self {
        causes.truncate(MAX_CAUSES);
        let mut messages: Vec<String> = Vec::new();
        for cause in &causes {
            let message = format!("{}: {}", cause.field, cause.message);
            if !messages.contains(&message) {
                messages.push(message);
            }
        }
        let messages = match messages.as_slice() {
            [message] => message.clone(),
            messages => format!("[{}]", messages.join(", ")),
        };
        let mut status =
            Status::failure(422, "Invalid", format!("{subject} is invalid: {messages}"));
        status.details.causes = causes;
        status
    }

    /// Error 422: the patch cannot be applied to the object.
    pub fn patch_failed(kind: &ResourceKind, name: &str, detail: &str) -> Self {
        let message = format!("cannot apply the patch to {} {name:?}: {detail}", kind.resource());
        Status::failure(422, "Invalid", message).with_object(kind, name)
    }

    /// Error 429: the client has sent too many requests.
    pub fn too_many_requests(message: impl Into<String>, retry_after_seconds: u32) -> Self {
        let mut status = Status::failure(429, "TooManyRequests", message);
        status.details.retry_after_seconds = retry_after_seconds;
        status
    }

    /// Error 500: an unexpected error occurred in the server.
    pub fn internal(message: impl std::fmt::Display) -> Self {
        Status::failure(500, "InternalError", format!("Internal error occurred: {message}"))
    }

    /// Error 503: the cluster cannot process the request at the moment.
    pub fn unavailable(message: impl Into<String>, retry_after_seconds: u32) -> Self {
        let mut status = Status::failure(503, "ServiceUnavailable", message);
        status.details.retry_after_seconds = retry_after_seconds;
        status
    }

    /// Error 504: the request timed out. It may have taken effect.
    pub fn timeout(message: impl std::fmt::Display, retry_after_seconds: u32) -> Self {
        let mut status = Status::failure(504, "Timeout", format!("Timeout: {message}"));
        status.details.retry_after_seconds = retry_after_seconds;
        status
    }

    /// Creates the body of the response.
    pub fn to_json(&self) -> Value {
        let outcome = if self.code < 400 { "Success" } else { "Failure" };
        let mut json =
            json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": outcome});
        if !self.message.is_empty() {
            json["message"] = self.message.as_str().into();
        }
        if !self.reason.is_empty() {
            json["reason"] = self.reason.as_str().into();
        }
        let details = self.details.to_json();
        if !details.is_empty() {
            json["details"] = details.into();
        }
        if self.code >= 400 {
            json["code"] = self.code.into();
        }
        json
    }
}

fn describe_object(kind: &ResourceKind, name: &str) -> String {
    match name {
        "" => kind.resource(),
        name => format!("{} {name:?}", kind.resource()),
    }
}

impl StatusDetails {
    fn to_json(&self) -> Map<String, Value> {
        let mut json = Map::new();
        let texts = [
            ("name", self.name.as_str()),
            ("group", &self.group),
            ("kind", &self.kind),
            ("uid", &self.uid),
        ];
        for (key, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            json.insert(key.to_owned(), text.into());
        }
        if !self.causes.is_empty() {
            json.insert(
                "causes".to_owned(),
                self.causes.iter().map(StatusCause::to_json).collect(),
            );
        }
        if self.retry_after_seconds > 0 {
            json.insert("retryAfterSeconds".to_owned(), self.retry_after_seconds.into());
        }
        json
    }
}

impl StatusCause {
    fn to_json(&self) -> Value {
        json!({"reason": self.reason, "message": self.message, "field": self.field})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;

    #[test]
    fn messages_are_the_same_as_in_kubernetes() {
        let runs = kinds::find("tekton.dev", "v1", "pipelineruns").unwrap();
        let pods = kinds::find("", "v1", "pods").unwrap();
        for (status, code, reason, message) in [
            (Status::unauthorized(), 401, "Unauthorized", "Unauthorized"),
            (
                Status::forbidden("ci", "list", runs, "default", ""),
                403,
                "Forbidden",
                r#"pipelineruns.tekton.dev is forbidden: User "ci" cannot list resource "pipelineruns" in API group "tekton.dev" in the namespace "default""#,
            ),
            (
                Status::forbidden("ci", "get", pods, "", "x"),
                403,
                "Forbidden",
                r#"pods "x" is forbidden: User "ci" cannot get resource "pods" in API group "" at the cluster scope"#,
            ),
            (
                Status::not_found(runs, "x"),
                404,
                "NotFound",
                r#"pipelineruns.tekton.dev "x" not found"#,
            ),
            (Status::not_found(pods, "x"), 404, "NotFound", r#"pods "x" not found"#),
            (
                Status::no_such_path(),
                404,
                "NotFound",
                "the server could not find the requested resource",
            ),
            (Status::already_exists(pods, "x"), 409, "AlreadyExists", r#"pods "x" already exists"#),
            (
                Status::modified(runs, "x"),
                409,
                "Conflict",
                r#"Operation cannot be fulfilled on pipelineruns.tekton.dev "x": the object has been modified; please apply your changes to the latest version and try again"#,
            ),
            (Status::expired(5, 900), 410, "Expired", "too old resource version: 5 (900)"),
            (
                Status::invalid(
                    runs,
                    "x",
                    vec![StatusCause::invalid("spec.a", &1.into(), "too small")],
                ),
                422,
                "Invalid",
                r#"PipelineRun.tekton.dev "x" is invalid: spec.a: Invalid value: 1: too small"#,
            ),
            (
                Status::invalid(
                    pods,
                    "x",
                    vec![StatusCause::required("a", ""), StatusCause::forbidden("b", "no")],
                ),
                422,
                "Invalid",
                r#"Pod "x" is invalid: [a: Required value, b: Forbidden: no]"#,
            ),
        ] {
            let json = status.to_json();
            assert_eq!((&json["code"], &json["reason"]), (&code.into(), &reason.into()), "{json}");
            assert_eq!(json["message"], message);
            assert_eq!((&json["kind"], &json["status"]), (&"Status".into(), &"Failure".into()));
        }
    }

    #[test]
    fn details_contain_the_plural_name_or_the_kind_of_invalid_objects() {
        let runs = kinds::find("tekton.dev", "v1", "pipelineruns").unwrap();
        let deleted = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
            "details": {"name": "x", "group": "tekton.dev", "kind": "pipelineruns", "uid": "u"},
        });
        assert_eq!(Status::deleted(runs, "x", "u").to_json(), deleted);
        let invalid =
            Status::invalid(runs, "x", vec![StatusCause::required("metadata.name", "")]).to_json();
        assert_eq!(invalid["details"]["kind"], "PipelineRun");
        assert_eq!(invalid["details"]["causes"][0]["field"], "metadata.name");
        assert_eq!(Status::unavailable("later", 3).to_json()["details"]["retryAfterSeconds"], 3);
    }

    #[test]
    fn only_the_first_invalid_fields_are_listed() {
        let maps = kinds::find("", "v1", "configmaps").unwrap();
        let causes = (0..1000).map(|number| StatusCause::required(&format!("f{number}"), ""));
        let status = Status::invalid(maps, "x", causes.collect());
        assert_eq!(status.details.causes.len(), MAX_CAUSES);
        assert!(status.message.ends_with("f99: Required value]"), "{}", status.message);
    }
}
