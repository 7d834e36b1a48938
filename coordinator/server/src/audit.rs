//! Decides which API calls the audit log records, and creates their entries.

mod query;

use axum::response::Response;
use tenon_node::audit::{AuditLogEntry, AuditedCall, current_time};
use tenon_proto::status::CODE_KEY;

use super::access::{AuditOutcome, Caller, CallerIdentity, is_mutating, sensitive_data};

/// Creates the audit log entry for an API call, or returns `None` if such calls are not audited.
///
/// `name` is the gRPC method name and `path` is the request path. For HTTP routes, `name` is `None`
/// and the method is taken from the response's [`CalledMethod`] extension.
pub fn describe_call(
    caller: &Caller,
    name: Option<&str>,
    path: Option<&str>,
    answer: &Response,
) -> Option<AuditedCall> {
    let called = answer.extensions().get::<CalledMethod>().map(|called| called.0);
    let is_grpc = name.is_some();
    let name = name.or(called)?;
    let outcome = outcome_of(answer).to_owned();
    let family = outcome.split('/').next().unwrap_or_default();
    // Anybody can send requests that fail, so their entries must be limited like refusals.
    let is_anonymous = matches!(caller.identity, CallerIdentity::Unauthenticated(_));
    let refused = matches!(family, "denied" | "unauthenticated" | "peer")
        || is_anonymous && is_mutating(name) && outcome != "ok";
    let mut about = caller.audit_details();
    let mut revealed = None;
    if caller.is_emergency_admin() {
        let object = if about.is_empty() { path.unwrap_or_default() } else { &about };
        about = format!("{object} (emergency admin token)");
    } else if !is_mutating(name) && !refused {
        // Agents and coordinators read sensitive data all the time as part of their work, so
        // only reads by users are logged.
        let is_read = outcome == "ok" && matches!(caller.identity, CallerIdentity::User { .. });
        revealed = Some(sensitive_data(name).filter(|_| is_read)?);
        if about.is_empty() && !is_grpc {
            about = path.unwrap_or_default().to_owned();
        }
    }
    let of_runs = name.starts_with("tenon.control.v1.Control/");
    let line = AuditLogEntry {
        time: current_time(),
        who: caller.audit_name(),
        from: caller.from.map(|from| from.to_string()).unwrap_or_default(),
        what: name.to_owned(),
        about,
        outcome,
    };
    let must_sync = !of_runs && !refused && is_mutating(name);
    Some(AuditedCall {
        line,
        must_sync,
        refused,
        reveals: revealed,
        is_mutating: is_mutating(name),
    })
}

/// Returns the error code of a response, or `ok`.
pub fn outcome_of(response: &Response) -> &str {
    let attached = response.extensions().get::<AuditOutcome>().map(|outcome| outcome.0.as_str());
    let code = || response.headers().get(CODE_KEY)?.to_str().ok();
    let failed = || response.headers().contains_key("grpc-status").then_some("failed");
    attached.or_else(code).or_else(failed).unwrap_or("ok")
}

/// The gRPC method that corresponds to an HTTP route. The server adds it to the response, so that
/// the audit log uses the same names for gRPC and HTTP.
#[derive(Clone)]
pub struct CalledMethod(pub &'static str);
