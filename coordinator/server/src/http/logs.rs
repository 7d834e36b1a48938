//! The HTTP routes below `/v1/runs/{id}/logs`: pages of log lines, complete log files, and search
//! results as NDJSON.

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{ReadLogRequest, SearchLogsRequest};
use tenon_reporter::logs::{StepOutputId, StepSelector};

use super::events::error_line;
use super::{ApiCall, content, json};
use crate::access::StreamErrorFormat;

fn run(call: &mut ApiCall) -> String {
    call.path.remove("id").unwrap_or_default()
}

/// Reads a one-based line number from a query parameter. An explicit 0 is treated as 1. Returns 0
/// if the parameter is missing.
fn line_number(call: &mut ApiCall, name: &str) -> Result<u64> {
    Ok(call.query.number::<u64>(name)?.map_or(0, |number| number.max(1)))
}

pub async fn read(mut call: ApiCall) -> Result<Response> {
    match call.query.optional("format")?.as_deref() {
        None | Some("json") => {}
        Some("text") => return read_file(call).await,
        Some(other) => {
            return Err(Fault::new(
                codes::INVALID_FORMAT,
                format!("unknown format {other:?} for logs"),
            )
            .hint("use json or text")
            .field("format"));
        }
    }
    let request = ReadLogRequest {
        run: run(&mut call),
        from: line_number(&mut call, "from")?,
        tail: line_number(&mut call, "tail")?,
        around: line_number(&mut call, "around")?,
        task: call.query.text("task")?,
        step: call.query.text("step")?,
        attempt: call.query.number("attempt")?.unwrap_or_default(),
        placement: call.query.number("placement")?.unwrap_or_default(),
        lines: call.query.number("lines")?.unwrap_or_default(),
        width: call.query.number("width")?.unwrap_or_default(),
        wait: call.query.flag("wait")?.unwrap_or_default(),
    };
    Ok(json(&call.api.read_log(request, call.context).await?))
}

async fn read_file(mut call: ApiCall) -> Result<Response> {
    for name in ["from", "tail", "around", "lines", "width", "wait"] {
        if !call.query.all(name).is_empty() {
            let message = format!(
                "{name} cannot be combined with format=text, which returns the complete log"
            );
            return Err(Fault::new(codes::INVALID_PARAMETER, message).field(name));
        }
    }
    let run = run(&mut call);
    let which = StepSelector {
        task: call.query.text("task")?,
        step: call.query.text("step")?,
        attempt: call.query.number("attempt")?.unwrap_or_default(),
        placement: call.query.number("placement")?.unwrap_or_default(),
    };
    let file = call.api.log_file(&run, which, call.context).await?;
    let name = file_name(&file.place);
    let pieces = stream::try_unfold(file, |mut file| async move {
        let piece = file.next().await.map_err(axum::Error::new)?;
        Ok::<_, axum::Error>(piece.map(|piece| (Bytes::from(piece), file)))
    });
    let mut response = content("text/plain; charset=utf-8", Body::from_stream(pieces));
    let headers = response.headers_mut();
    // Prevents browsers from displaying step output as a web page.
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Ok(name) = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")) {
        headers.insert(header::CONTENT_DISPOSITION, name);
    }
    Ok(response)
}

/// Returns the file name under which a browser saves the log of a step.
fn file_name(place: &StepOutputId) -> String {
    let StepOutputId { task_run, step, attempt, .. } = place;
    let attempt = if *attempt > 1 { format!("-{attempt}") } else { String::new() };
    let name = format!("{task_run}-{step}{attempt}.log");
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    name.chars().map(|letter| if plain(letter) { letter } else { '_' }).collect()
}

pub async fn search(mut call: ApiCall) -> Result<Response> {
    let request = SearchLogsRequest {
        run: run(&mut call),
        from: line_number(&mut call, "from")?,
        task: call.query.text("task")?,
        step: call.query.text("step")?,
        attempt: call.query.number("attempt")?.unwrap_or_default(),
        placement: call.query.number("placement")?.unwrap_or_default(),
        q: call.query.text("q")?,
        regex: call.query.flag("regex")?.unwrap_or_default(),
        limit: call.query.number("limit")?.unwrap_or_default(),
        width: call.query.number("width")?.unwrap_or_default(),
    };
    let searching = call.api.search_logs(request, call.context).await?;
    let pieces = stream::unfold(Some(searching), |searching| async move {
        let mut searching = searching?;
        let found = match searching.next().await {
            Ok(found) => found?,
            Err(fault) => return Some((Ok(error_line(&fault)), None)),
        };
        let mut lines = Vec::new();
        for one in found {
            // Serialisation only fails for a message that contains neither a hit nor the end of the
            // search.
            if serde_json::to_writer(&mut lines, &one).is_ok() {
                lines.push(b'\n');
            }
        }
        Some((Ok::<_, axum::Error>(Bytes::from(lines)), Some(searching)))
    });
    let mut response = content("application/x-ndjson", Body::from_stream(pieces));
    response.extensions_mut().insert(StreamErrorFormat(error_line));
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}
