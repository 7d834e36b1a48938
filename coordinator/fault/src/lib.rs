//! The error type for responses to clients. gRPC and HTTP use the same one.

#![forbid(unsafe_code)]
pub mod codes;

use std::borrow::Cow;

use tenon_intake as intake;
use tenon_proto::control::v1::{Detail, Error as Wire};
use tenon_tekton::load::{Diagnostic, Severity};
use tenon_trust::ChangeError;

/// The maximum number of errors and warnings about documents in one response.
pub const MAX_DETAILS: usize = 250;
/// The maximum length of a text from a diagnostic, in bytes. It can quote large parts of a request.
const MAX_TEXT_BYTES: usize = 4 << 10;

/// The result of a client's request: a response or an error.
pub type Result<T, E = Fault> = std::result::Result<T, E>;

/// An error response for a client. The part of the error code before the slash determines the HTTP
/// status and the gRPC status code.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{} [{}]", .0.message, .0.code)]
pub struct Fault(pub Box<Wire>);

impl Fault {
    /// Creates an error from a stable code and a message for users.
    pub fn new(code: impl Into<Cow<'static, str>>, message: impl Into<String>) -> Fault {
        Fault(Box::new(Wire {
            code: code.into().into_owned(),
            message: message.into(),
            ..Wire::default()
        }))
    }

    /// Adds a hint that says how to solve the problem.
    pub fn hint(mut self, hint: impl Into<String>) -> Fault {
        self.0.hint = hint.into();
        self
    }

    /// Adds the name of the request field that caused the error.
    pub fn field(mut self, field: &str) -> Fault {
        self.0.details.push(Detail {
            field: field.to_owned(),
            code: self.0.code.clone(),
            message: self.0.message.clone(),
            severity: "error".to_owned(),
            hint: self.0.hint.clone(),
            ..Detail::default()
        });
        self
    }

    /// Adds the URL of the leader, so that the client can send the request there.
    pub fn leader(mut self, url: impl Into<String>) -> Fault {
        self.0.leader_url = url.into();
        self
    }

    /// Returns the stable error code for programs, such as `not-found/run`.
    pub fn code(&self) -> &str {
        &self.0.code
    }

    /// Creates the error for a request about a run that does not exist.
    pub fn no_such_run(run: impl std::fmt::Display) -> Fault {
        Fault::new(codes::NOT_FOUND_RUN, format!("there is no run {run}"))
    }

    /// Creates the error for a request about an agent that does not exist.
    pub fn no_such_agent(name: &str) -> Fault {
        Fault::new(codes::NOT_FOUND_AGENT, format!("there is no agent {name:?}"))
            .hint("`tenon agents list` shows all agents")
            .field("name")
    }

    /// Creates the error for a request about a storage claim that does not exist.
    pub fn no_such_claim(namespace: &str, name: &str) -> Fault {
        let message = format!("there is no claim {name:?} in namespace {namespace}");
        Fault::new(codes::NOT_FOUND_CLAIM, message)
            .hint("`tenon claims list` shows all claims, and `tenon claims create` creates one")
            .field("name")
    }

    /// Creates the error for events that no longer exist. `last_seq` is the sequence number after
    /// which events continue, or `None` if no event follows yet.
    pub fn events_gone(message: String, last_seq: Option<u64>) -> Fault {
        let mut fault = Fault::new(codes::GONE_EVENTS, message);
        fault.0.next_since = last_seq;
        fault.hint(match last_seq {
            Some(seq) => format!("the events of the cluster continue with since={seq}"),
            None => "start at the oldest existing event with since=0".to_owned(),
        })
    }

    /// Creates the error for a request that was not answered before its deadline.
    pub fn deadline() -> Fault {
        Fault::new(
            codes::DEADLINE_EXCEEDED,
            "the request was not completed before its deadline, but may still take effect. Repeat \
             it; if it submits a run, use the same idempotency key",
        )
    }

    /// Creates the error for an internal problem. The client does not see the details, which are in
    /// the coordinator's log.
    pub fn internal(error: impl std::fmt::Display) -> Fault {
        Fault::new(codes::INTERNAL_FAULT, error.to_string())
    }
}

impl From<tenon_trust::Error> for Fault {
    fn from(error: tenon_trust::Error) -> Fault {
        Fault::new(error.code(), error.to_string())
    }
}

impl From<ChangeError> for Fault {
    fn from(refusal: ChangeError) -> Fault {
        let fault = Fault::new(refusal.code(), refusal.to_string());
        match refusal {
            ChangeError::Expired | ChangeError::Used | ChangeError::UnknownToken => {
                fault.hint("create a new join token with `tenon tokens join`")
            }
            ChangeError::NameTaken => fault.hint(
                "choose a different name; or, to replace that agent, use a token from `tenon \
                 tokens join --agent NAME`",
            ),
            _ => fault,
        }
    }
}

impl From<intake::Error> for Fault {
    fn from(error: intake::Error) -> Fault {
        let fault = Fault::new(error.code(), error.to_string());
        match error {
            intake::Error::Documents(found) => {
                let mut fault = fault.hint("`tenon validate` shows the lines with the errors");
                let (errors, first) = {
                    let mut errors = found.iter().filter(|it| it.severity == Severity::Error);
                    let first = errors.next().map(|it| shorten(&it.message));
                    (usize::from(first.is_some()) + errors.count(), first.unwrap_or_default())
                };
                fault.0.message = match errors {
                    1 => first,
                    _ => format!("{errors} errors in the documents; the first one is: {first}"),
                };
                // Warnings must not displace errors.
                let has_room = found.len() <= MAX_DETAILS;
                let shown = found.iter().filter(|it| has_room || it.severity == Severity::Error);
                fault.0.details = shown.take(MAX_DETAILS).map(detail).collect();
                fault
            }
            intake::Error::Request { field, hint, .. } => {
                fault.hint(hint.unwrap_or_default()).field(field)
            }
            _ => fault,
        }
    }
}

/// Converts a YAML diagnostic, including its source position, to an error detail for the API
/// response.
pub fn detail(found: &Diagnostic) -> Detail {
    Detail {
        file: shorten(&found.source.name),
        line: found.span.line,
        column: found.span.column,
        field: shorten(&found.path),
        code: found.code.to_owned(),
        message: match found.details.is_empty() {
            true => shorten(&found.message),
            false => format!("{}\n{}", shorten(&found.message), shorten(&found.details)),
        },
        severity: match found.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        }
        .to_owned(),
        hint: shorten(found.help.as_deref().unwrap_or_default()),
    }
}

fn shorten(text: &str) -> String {
    match text.len() > MAX_TEXT_BYTES {
        true => format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]),
        false => text.to_owned(),
    }
}
