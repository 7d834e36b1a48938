//! The HTTP routes `/v1/events` and `/v1/runs/{id}/events`. The response contains one JSON object
//! per line, or Server-Sent Events.

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{SINCE_HEADER, SubscribeRequest};

use super::parameters::Parameters;
use super::{ApiCall, content};
use crate::access::StreamErrorFormat;
use crate::events::batch::{LineBatch, parse_seq, seq_of_last_line};
use crate::events::client_stream::{ClientStream, Encode};
use crate::events::subscription::StreamItem;

/// The format in which a client gets an event stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Ndjson,
    Sse,
}

impl Format {
    fn encoder(self) -> Encode<Bytes> {
        match self {
            Format::Ndjson => {
                |batch: LineBatch| (batch.text.clone(), seq_of_last_line(&batch.text))
            }
            Format::Sse => |batch: LineBatch| {
                (to_server_sent_events(&batch.text), seq_of_last_line(&batch.text))
            },
        }
    }
}

pub async fn all_events(mut call: ApiCall) -> Result<Response> {
    let run = call.query.text("run")?;
    stream_events(call, run).await
}

pub async fn run_events(mut call: ApiCall) -> Result<Response> {
    let run = call.path.remove("id").unwrap_or_default();
    stream_events(call, run).await
}

async fn stream_events(mut call: ApiCall, run: String) -> Result<Response> {
    let format = format(&mut call)?;
    let last_id = last_event_id(&call)?;
    let query = &mut call.query;
    let since = parse_since(query)?;
    // When a browser reconnects to a stream of Server-Sent Events, it repeats the same URL. The
    // header contains the last position that it has received.
    let since = last_id.or(since);
    let request = SubscribeRequest {
        since: since.unwrap_or_default(),
        since_now: since.is_none(),
        follow: query.flag("follow")?.unwrap_or(format == Format::Sse),
        limit: query.number("limit")?,
        run,
        namespace: query.text("namespace")?,
        kinds: query.list("kind"),
        tasks: query.list("task"),
        steps: query.list("step"),
        pipelines: split_values(query, "pipeline"),
        repositories: split_values(query, "repository"),
        labels: query.all("label"),
        statuses: split_values(query, "status"),
        accepts_chunks: false,
    };
    let sends_heartbeats = query.flag("heartbeat")?.unwrap_or(false);
    let may_be_over = !request.follow || !request.run.is_empty();
    let subscription = call.api.subscribe(request, &call.context).await?;
    let mut events = ClientStream::new(subscription, since.is_none(), format.encoder());
    let start = events.seq();
    if last_id.is_some() && format == Format::Sse && may_be_over && events.is_empty().await? {
        // Status 204 is the only response that stops a browser from reconnecting.
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let body = Body::from_stream(encode_stream(events, format, sends_heartbeats));
    let mut response = match format {
        Format::Ndjson => content("application/x-ndjson", body),
        Format::Sse => content("text/event-stream", body),
    };
    response.extensions_mut().insert(match format {
        Format::Ndjson => StreamErrorFormat(error_line),
        Format::Sse => StreamErrorFormat(|fault| error_message(fault, Format::Sse)),
    });
    // Tells proxies such as nginx not to buffer the stream.
    response.headers_mut().insert("x-accel-buffering", header::HeaderValue::from_static("no"));
    response.headers_mut().insert(SINCE_HEADER, start.into());
    Ok(response)
}

/// Returns the position in the parameter `since`, or `None` for `now`.
fn parse_since(query: &mut Parameters) -> Result<Option<u64>> {
    match query.optional("since")?.as_deref() {
        None => Ok(Some(0)),
        Some("now") => Ok(None),
        Some(text) => text.parse().map(Some).map_err(|_| {
            let message = format!("invalid value {text:?} of the query parameter since");
            Fault::new(codes::INVALID_PARAMETER, message)
                .hint("use the seq of an event, 0 for the oldest event, or now")
                .field("since")
        }),
    }
}

/// Like [`Parameters::list`], but keeps empty values, so that the filter can refuse them.
fn split_values(query: &mut Parameters, name: &str) -> Vec<String> {
    let values = query.all(name);
    values.iter().flat_map(|value| value.split(',')).map(|part| part.trim().to_owned()).collect()
}

fn format(call: &mut ApiCall) -> Result<Format> {
    match call.query.optional("format")?.as_deref() {
        Some("ndjson") => return Ok(Format::Ndjson),
        Some("sse") => return Ok(Format::Sse),
        Some(other) => {
            let message = format!("unknown format {other:?} for events");
            return Err(Fault::new(codes::INVALID_FORMAT, message)
                .hint("use ndjson or sse")
                .field("format"));
        }
        None => {}
    }
    let accept = call.parts.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    match accept.is_some_and(|accept| accept.contains("text/event-stream")) {
        true => Ok(Format::Sse),
        false => Ok(Format::Ndjson),
    }
}

fn last_event_id(call: &ApiCall) -> Result<Option<u64>> {
    let Some(value) = call.parts.headers.get("last-event-id") else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    text.parse().map(Some).map_err(|_| {
        let message = format!("invalid seq {text:?} in the header Last-Event-ID");
        Fault::new(codes::INVALID_LAST_EVENT_ID, message)
    })
}

fn encode_stream(
    events: ClientStream<Bytes>,
    format: Format,
    sends_heartbeats: bool,
) -> impl futures_util::Stream<Item = Result<Bytes, axum::Error>> + Send + 'static {
    stream::unfold(Some(events), move |events| async move {
        let mut events = events?;
        loop {
            let piece = match events.next().await {
                Ok(StreamItem::Batch(text)) => text,
                Ok(StreamItem::Idle(seq)) => match format {
                    Format::Ndjson if sends_heartbeats => {
                        format!("{{\"kind\":\"stream-heartbeat\",\"seq\":{seq}}}\n").into()
                    }
                    // Other clients expect each line to be an event.
                    Format::Ndjson => continue,
                    // A message without data sets the position of an EventSource, but is no event.
                    Format::Sse => format!(": alive\nid: {seq}\n\n").into(),
                },
                Ok(StreamItem::End) => match format {
                    Format::Ndjson => return None,
                    Format::Sse => {
                        let seq = events.seq();
                        let end = format!("event: end\ndata: {{\"seq\":{seq}}}\n\n");
                        return Some((Ok(end.into()), None));
                    }
                },
                Err(fault) => return Some((Ok(error_message(&fault, format)), None)),
            };
            return Some((Ok(piece), Some(events)));
        }
    })
}

/// Converts event stream lines to Server-Sent Events, using each event's sequence number as its ID.
fn to_server_sent_events(text: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(text.len() + text.len() / 8);
    for line in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        if let Some(seq) = parse_seq(line) {
            out.extend_from_slice(format!("id: {seq}\n").as_bytes());
        }
        out.extend_from_slice(b"data: ");
        out.extend_from_slice(line);
        out.extend_from_slice(b"\n\n");
    }
    out.into()
}

/// Formats an error as the last line of an event stream in which each line is a JSON object.
pub fn error_line(fault: &Fault) -> Bytes {
    error_message(fault, Format::Ndjson)
}

/// Formats the error that ends an event stream early. This message is not an event: it has no `seq`
/// and is not stored.
fn error_message(fault: &Fault, format: Format) -> Bytes {
    let error = serde_json::to_string(&*fault.0).unwrap_or_default();
    match format {
        Format::Ndjson => format!("{{\"kind\":\"stream-error\",\"error\":{error}}}\n").into(),
        Format::Sse => format!("event: error\ndata: {error}\n\n").into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_sent_event_has_its_seq_as_id() {
        let text = b"{\"kind\":\"run-start\",\"time\":\"t\",\"seq\":7,\"runSeq\":1}\n\
                     {\"kind\":\"step-log\",\"time\":\"t\",\"seq\":8,\"line\":\"\\\"seq\\\":9\"}\n";
        let sse = to_server_sent_events(text);
        let sse = std::str::from_utf8(&sse).unwrap();
        let events: Vec<&str> = sse.split_terminator("\n\n").collect();
        assert_eq!(events.len(), 2);
        assert!(events[0].starts_with("id: 7\ndata: {\"kind\":\"run-start\""), "{sse}");
        assert!(events[1].starts_with("id: 8\ndata: "), "{sse}");
    }

    #[test]
    fn an_error_is_a_single_line() {
        let fault = Fault::new("overloaded/slow-subscriber", "too\nslow");
        let line = error_message(&fault, Format::Ndjson);
        assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
        let value: serde_json::Value = serde_json::from_slice(&line).unwrap();
        assert_eq!(value["error"]["code"], "overloaded/slow-subscriber");
        let sse = error_message(&fault, Format::Sse);
        assert!(sse.starts_with(b"event: error\ndata: {"));
    }
}
