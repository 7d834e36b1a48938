//! The subresource `pods/log`: returns the output of a step, which is read from the events of its
//! run.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use tenon_engine::{Kind, Time};
use tenon_journal::output::Line;
use tenon_kubernetes::options::LogOptions;
use tenon_kubernetes::path::ObjectPath;
use tenon_kubernetes::{Status, pods};
use tenon_proto::control::v1::SubscribeRequest;
use tenon_replica::replica::ObjectKey;
use tenon_service::blocking;

use super::KubernetesCall;
use super::cache::load_run;
use super::errors::Result;
use super::responses::content;
use crate::access::now;
use crate::events::event_buffer::{DecodedEvent, DecodedEvents};
use crate::events::subscription::{StreamItem, Subscription};

/// Maximum size, in bytes, of the output that a request with `tailLines` returns.
const MAX_TAIL_BYTES: usize = 10 << 20;

/// The step or sidecar whose output a client has requested with `kubectl logs`.
#[derive(Clone)]
struct StepContainer {
    run: String,
    task_run: String,
    /// The number of the attempt to run the task, beginning with 1.
    attempt: u32,
    /// The name of the step or sidecar.
    name: String,
    is_waiting: bool,
}

/// Handles a request for the output of a container in a Pod.
pub async fn handle_request(call: KubernetesCall, at: &ObjectPath) -> Result<Response> {
    let options = LogOptions::read(&call.parameters)?;
    call.refresh().await?;
    let container = find_container(&call, at, &options).await?;
    if container.is_waiting && !options.follow {
        let (name, pod) = (&options.container, &at.name);
        let message =
            format!("container {name:?} in pod {pod:?} is waiting to start: PodInitializing");
        return Err(Status::bad_request(message).into());
    }
    let kinds = ["step-log", "step-end", "sidecar-log", "sidecar-end", "task-retry", "task-end"];
    let request = SubscribeRequest {
        run: container.run.clone(),
        follow: options.follow,
        tasks: vec![container.task_run.clone()],
        kinds: kinds.map(str::to_owned).to_vec(),
        ..SubscribeRequest::default()
    };
    let subscription = call.state.api.subscribe(request, &call.context).await?;
    let seconds = options.since_seconds.and_then(|it| i64::try_from(it).ok());
    let since = seconds.map(|it| now().saturating_sub(it.saturating_mul(1000)));
    let since = since.or(options.since.map(|it| it.as_millisecond()));
    let formatter = LogFormatter {
        container,
        since: Time(since.unwrap_or(i64::MIN)),
        has_timestamps: options.timestamps,
        continues_line: false,
        is_over: false,
    };
    let remaining_bytes = options.limit_bytes.unwrap_or(u64::MAX);
    let mut output = ContainerLog { subscription, formatter, remaining_bytes };
    let last = match options.tail_lines {
        Some(lines) => Some(output.read_tail(usize::try_from(lines).unwrap_or(usize::MAX)).await?),
        None => None,
    };
    let body = stream::unfold((output, last), |(mut output, mut last)| async move {
        let piece = match last.take() {
            Some(last) => Some(last),
            None => output.next().await,
        };
        piece.map(|piece| (Ok::<_, axum::Error>(output.limit_size(&piece)), (output, None)))
    });
    Ok(content(StatusCode::OK, "text/plain; charset=utf-8", Body::from_stream(body)))
}

/// Finds the step or sidecar that a container in a Pod represents.
async fn find_container(
    call: &KubernetesCall,
    at: &ObjectPath,
    options: &LogOptions,
) -> Result<StepContainer> {
    let (node, at, name) = (call.state.api.node.clone(), at.clone(), options.container.clone());
    let found = blocking(move || {
        let key = ObjectKey::new("Pod", &at.namespace, &at.name);
        let missing = || Err(Status::not_found(at.kind, &at.name));
        let Some(run) = node.find_run_of_object(&key)? else { return Ok(missing()) };
        let task_runs = load_run(&node, run, Some("TaskRun"))?.objects;
        let found = task_runs.iter().find_map(|it| Some((it, pods::attempt(it, &at.name)?)));
        let Some((task_run, attempt)) = found else { return Ok(missing()) };
        let pods = pods::of(task_run);
        let pod = pods.iter().find(|pod| pod["metadata"]["name"] == *at.name);
        let Some(pod) = pod else { return Ok(missing()) };
        Ok(pods::container(pod, &name).map(|container| {
            let full = match &container {
                pods::PodContainer::Step(at) => {
                    let name = pod["spec"]["containers"][*at]["name"].as_str();
                    name.unwrap_or_default().to_owned()
                }
                pods::PodContainer::Sidecar(name) => format!("sidecar-{name}"),
            };
            let mut states = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
            let state = states.find(|it| it["name"] == *full);
            let own = full.strip_prefix("step-").or(full.strip_prefix("sidecar-"));
            StepContainer {
                run: run.to_string(),
                task_run: task_run["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
                attempt: u32::try_from(attempt + 1).unwrap_or(u32::MAX),
                name: own.unwrap_or(&full).to_owned(),
                is_waiting: state.is_some_and(|it| it["state"].get("waiting").is_some()),
            }
        }))
    });
    Ok(found.await??)
}

/// Reads the output of a step or sidecar from the events of its run.
struct ContainerLog {
    subscription: Subscription<DecodedEvents>,
    formatter: LogFormatter,
    /// The number of bytes left before the request's size limit is reached.
    remaining_bytes: u64,
}

/// Converts the events of a task to the output of one of its containers.
#[derive(Clone)]
struct LogFormatter {
    container: StepContainer,
    /// The start time that the client has requested. Earlier lines are omitted.
    since: Time,
    has_timestamps: bool,
    /// True if the previous event ended in the middle of a line, which the next event continues.
    continues_line: bool,
    is_over: bool,
}

impl ContainerLog {
    /// Returns the next part of the output, or `None` if the output has ended.
    async fn next(&mut self) -> Option<Bytes> {
        while !self.formatter.is_over && self.remaining_bytes > 0 {
            let formatter = self.formatter.clone();
            match self.subscription.next_with(move |events| formatter.format_events(&events)).await
            {
                Ok(StreamItem::Batch((text, formatter))) => {
                    self.formatter = formatter;
                    if !text.is_empty() {
                        return Some(text.into());
                    }
                }
                Ok(StreamItem::Idle(_)) => {}
                Ok(StreamItem::End) | Err(_) => self.formatter.is_over = true,
            }
        }
        None
    }

    /// Returns the last `count` lines of the output so far.
    async fn read_tail(&mut self, count: usize) -> Result<Bytes> {
        let tail = Arc::new(Mutex::new(Tail { max_lines: count, ..Tail::default() }));
        while !self.formatter.is_over {
            let (formatter, tail) = (self.formatter.clone(), tail.clone());
            let append = move |events: Vec<DecodedEvent>| {
                let (text, formatter) = formatter.format_events(&events);
                tail.lock().unwrap_or_else(PoisonError::into_inner).push(&text);
                formatter
            };
            match self.subscription.next_available(append).await? {
                StreamItem::Batch(formatter) => self.formatter = formatter,
                StreamItem::Idle(_) => break,
                StreamItem::End => self.formatter.is_over = true,
            }
        }
        let text = std::mem::take(&mut tail.lock().unwrap_or_else(PoisonError::into_inner).text);
        Ok(Vec::from(text).into())
    }

    /// Truncates a piece of output to the request's remaining size limit.
    fn limit_size(&mut self, piece: &[u8]) -> Bytes {
        let length = piece.len().min(usize::try_from(self.remaining_bytes).unwrap_or(usize::MAX));
        self.remaining_bytes -= length as u64;
        // Only the length is charged to the client, so the larger buffer must not be kept.
        Bytes::copy_from_slice(&piece[..length])
    }
}

impl LogFormatter {
    /// Returns the text that the container has printed in the given events, and the formatter for
    /// the following events.
    fn format_events(mut self, events: &[DecodedEvent]) -> (Vec<u8>, LogFormatter) {
        let mut text = Vec::new();
        for decoded in events {
            let event = &decoded.event;
            // Events of sidecars do not contain the number of the attempt.
            let attempt = event.attempt.unwrap_or(self.container.attempt);
            match event.kind {
                _ if attempt < self.container.attempt => {}
                Kind::TaskEnd | Kind::TaskRetry => self.is_over = true,
                _ if attempt > self.container.attempt => self.is_over = true,
                _ if event.step.as_ref() != Some(&self.container.name) => {}
                Kind::StepEnd | Kind::SidecarEnd => self.is_over = true,
                _ => {
                    let since = self.since.0;
                    let lines = decoded.lines().filter(|line| line.time_ms >= since);
                    lines.for_each(|line| self.write_line(line, &mut text));
                }
            }
            if self.is_over {
                break;
            }
        }
        (text, self)
    }

    fn write_line(&mut self, line: Line<'_>, text: &mut Vec<u8>) {
        if self.has_timestamps && !self.continues_line {
            // Timestamps of events have milliseconds, but Kubernetes writes nanoseconds.
            let time = Time(line.time_ms).to_string();
            text.extend_from_slice(format!("{}000000Z ", time.trim_end_matches('Z')).as_bytes());
        }
        text.extend_from_slice(line.text.as_bytes());
        self.continues_line = line.partial;
        if !line.partial {
            text.push(b'\n');
        }
    }
}

/// The end of a log: at most `max_lines` lines, and at most [`MAX_TAIL_BYTES`].
#[derive(Default)]
struct Tail {
    max_lines: usize,
    text: VecDeque<u8>,
    line_breaks: usize,
}

impl Tail {
    /// Appends output, which may end in the middle of a line.
    fn push(&mut self, part: &[u8]) {
        self.text.extend(part);
        self.line_breaks += part.iter().fold(0, |count, byte| count + usize::from(*byte == b'\n'));
        let incomplete_lines = usize::from(self.text.back() != Some(&b'\n'));
        while self.line_breaks + incomplete_lines > self.max_lines
            || self.text.len() > MAX_TAIL_BYTES
        {
            let Some(byte) = self.text.pop_front() else { return };
            self.line_breaks -= usize::from(byte == b'\n');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(max_lines: usize, parts: &[&str]) -> String {
        let mut tail = Tail { max_lines, ..Tail::default() };
        for part in parts {
            tail.push(part.as_bytes());
        }
        String::from_utf8(tail.text.into()).unwrap()
    }

    #[test]
    fn a_tail_is_limited_by_lines_and_by_bytes() {
        let parts = ["one\n", "tw", "o\n", "three"];
        assert_eq!([0, 1, 2].map(|lines| tail(lines, &parts)), ["", "three", "two\nthree"]);
        let long = tail(1, &[&"x".repeat(MAX_TAIL_BYTES), "end\n"]);
        assert!(long.len() == MAX_TAIL_BYTES && long.ends_with("xend\n"));
    }
}
