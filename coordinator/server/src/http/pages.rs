//! HTTP routes that the web page uses: combined data that would otherwise take many requests,
//! downloads of workspace files, and sessions of browsers.

use axum::body::Body;
use axum::http::header::{self, HeaderValue};
use axum::response::Response;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tenon_fault::{Fault, Result};
use tenon_proto::control::v1::WhoAmIResponse;
use tenon_service::{blocking, with_permit, with_thread};

use super::{ApiCall, content, json};
use crate::identity::session;
use crate::statistics::pipelines::PipelineFilter;

/// Handles `GET /v1/runs/{id}/tasks`.
pub async fn tasks(mut call: ApiCall) -> Result<Response> {
    let id = call.path.remove("id").unwrap_or_default();
    // A request that waits for a quorum must not hold a permit.
    call.api.barrier(&call.context).await?;
    call.context.stale = true;
    let (api, context) = (&call.api, &call.context);
    let respond = Box::pin(async {
        let view = api.run_tasks(id, context.clone()).await?;
        blocking(move || Ok(json(&view))).await
    });
    // The tasks of a large run take much memory, so only a few requests collect them at once.
    match context.caller.public_repository {
        Some(_) => api.before_deadline(context, with_permit(&api.public_task_view, respond)).await,
        None => api.before_deadline(context, with_thread(respond)).await,
    }
}

/// Handles `GET /v1/queue`.
pub async fn queue(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.queue(call.context).await?))
}

/// Handles `GET /v1/waiting/count`.
pub async fn waiting_count(call: ApiCall) -> Result<Response> {
    Ok(json(&call.api.count_waiting(call.context).await?))
}

/// Handles `GET /v1/repository-summaries`.
pub async fn repository_summaries(mut call: ApiCall) -> Result<Response> {
    let after = call.query.text("pageToken")?;
    Ok(json(&call.api.list_repository_summaries(&after, call.context).await?))
}

/// Handles `GET /v1/repositories/{name}/summary`.
pub async fn repository_summary(mut call: ApiCall) -> Result<Response> {
    let name = call.path.remove("name").unwrap_or_default();
    Ok(json(&call.api.get_repository_summary(&name, call.context).await?))
}

/// Handles `GET /v1/pipelines`.
pub async fn pipelines(mut call: ApiCall) -> Result<Response> {
    let wanted = PipelineFilter {
        namespace: call.query.text("namespace")?,
        run: call.query.text("run")?,
        broken: call.query.flag("broken")?.unwrap_or_default(),
        all_branches: call.query.flag("allBranches")?.unwrap_or_default(),
    };
    Ok(json(&call.api.pipelines(wanted, call.context).await?))
}

/// Handles `GET /v1/tests`.
pub async fn tests(mut call: ApiCall) -> Result<Response> {
    let namespace = call.query.text("namespace")?;
    Ok(json(&call.api.tests(namespace, call.context).await?))
}

/// Handles `POST /v1/session`.
pub async fn sign_in(call: ApiCall) -> Result<Response> {
    let token = call.api.begin_session(&call.context).await?;
    session_response(&call, &token, None)
}

/// Handles `DELETE /v1/session`.
pub async fn sign_out(call: ApiCall) -> Result<Response> {
    let sign_out_url = call.api.end_session(&call.parts.headers, &call.context).await?;
    session_response(&call, "", sign_out_url)
}

fn session_response(call: &ApiCall, token: &str, sign_out_url: Option<String>) -> Result<Response> {
    let caller = call.api.describe_caller(&call.context.caller);
    let mut answer = json(&WhoAmIResponse { sign_out_url, ..caller });
    let cookie =
        HeaderValue::from_str(&session::set_cookie_value(token)).map_err(Fault::internal)?;
    answer.headers_mut().insert(header::SET_COOKIE, cookie);
    Ok(answer)
}

/// Handles `GET /v1/runs/{id}/files/{workspace}`.
pub async fn files(mut call: ApiCall) -> Result<Response> {
    let [run, name] = ["id", "workspace"].map(|part| call.path.remove(part).unwrap_or_default());
    Ok(json(&call.api.list_files(&run, &name, call.context).await?))
}

/// Handles `GET /v1/runs/{id}/files/{workspace}/content`. The response headers make the browser
/// save the file instead of displaying it, because the file could contain a malicious script.
pub async fn file(mut call: ApiCall) -> Result<Response> {
    let [run, name] = ["id", "workspace"].map(|part| call.path.remove(part).unwrap_or_default());
    let path = call.query.text("path")?;
    let body = call.api.read_file(&run, &name, &path, call.context).await?;
    attachment(path.rsplit('/').next().unwrap_or_default(), body)
}

/// Creates a response that a browser saves under the name `file` instead of displaying it.
pub fn attachment(file: &str, body: Body) -> Result<Response> {
    let mut answer = content("application/octet-stream", body);
    let kept = format!("attachment; filename*=UTF-8''{}", percent_encode(file));
    let kept = HeaderValue::from_str(&kept).map_err(Fault::internal)?;
    answer.headers_mut().insert(header::CONTENT_DISPOSITION, kept);
    answer
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(answer)
}

/// Percent-encodes a file name for a response header. Only ASCII letters, digits, `-`, `.` and `_`
/// stay unchanged.
pub fn percent_encode(name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(name, ESCAPED).to_string()
}
