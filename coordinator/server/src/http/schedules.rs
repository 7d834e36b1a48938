//! The HTTP routes that add, pause and resume a schedule.

use axum::response::Response;
use tenon_fault::Result;
use tenon_proto::control::v1::{AddScheduleRequest, PauseScheduleRequest};

use super::{ApiCall, body, json};

/// The factor by which files can grow when they are sent as JSON strings, in which quotes and
/// newlines are escaped.
const JSON_ESCAPE_FACTOR: usize = 2;

pub async fn add(mut call: ApiCall) -> Result<Response> {
    body::content_type(&call.parts.headers)?;
    let limit = JSON_ESCAPE_FACTOR * call.api.limits.manifest_bytes;
    let body = body::read(std::mem::take(&mut call.body), limit, call.context.deadline).await?;
    let request = body::json::<AddScheduleRequest>(&body)?;
    Ok(json(&call.api.add_schedule(request, call.context).await?))
}

pub async fn pause(call: ApiCall) -> Result<Response> {
    change(call, false).await
}

pub async fn resume(call: ApiCall) -> Result<Response> {
    change(call, true).await
}

async fn change(mut call: ApiCall, resume: bool) -> Result<Response> {
    let [namespace, name] =
        ["namespace", "name"].map(|part| call.path.remove(part).unwrap_or_default());
    let request = PauseScheduleRequest { namespace, name, resume };
    Ok(json(&call.api.pause_schedule(request, call.context).await?))
}
