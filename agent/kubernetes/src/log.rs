//! Copies the log of a container in the cluster to its record file on this machine, while the
//! container is running. The copy is complete even if the connection breaks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use tenon_entrypoint::frame::Frame;
use tenon_task::clock::now_ms;
use tokio::sync::watch;

use super::api::{API_BACKOFF, Api, LineChunks, Resource, encode};
use super::error::{ApiError, ApiErrorKind};
use super::record_writer::{KnownLines, RecordWriter};
use super::state::{ContainerResult, parse_time};

/// The maximum time that the agent waits for the rest of a log after the container has ended.
const LOG_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// How long to wait for a container to exit after its log stream has closed. After this time, the
/// log is requested again.
const RESULT_WAIT: Duration = Duration::from_secs(1);
/// The maximum number of bytes to buffer for an incomplete log line. Longer lines are copied in
/// parts.
const MAX_BUFFERED_BYTES: usize = 256 << 10;

/// The interval at which a node rotates large logs, in milliseconds. A log that is read sooner after
/// the start of its container is considered complete.
const ROTATION_INTERVAL_MS: i64 = 10_000;
/// The time after the start of a container in which its log is considered too small for a rotation,
/// in milliseconds. Start times have a resolution of one second.
const START_TOLERANCE_MS: i64 = 2_000;
/// The explanation for lines that a node has deleted before the agent read them.
const ROTATED: &str = "Tenon could not read the log for a while, and by default Kubernetes only \
    keeps its last 10 MiB";

/// A container in the cluster whose log is copied to a record file.
pub(super) struct ContainerLog {
    pub api: Arc<Api>,
    pub namespace: String,
    pub pod: String,
    /// The name of the container in Kubernetes.
    pub container: String,
    pub record: RecordWriter,
    /// The time of the log's first line, if an earlier agent has read it.
    pub first_line_ms: Option<i64>,
    /// The result of the container, or `None` while it is running.
    pub result: watch::Receiver<Option<ContainerResult>>,
}

/// Whether the log of a container was copied completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LogCompleteness {
    Complete,
    /// The cluster may not have returned all lines, because the Pod was deleted or the log rotated.
    Incomplete {
        why: String,
    },
}

impl ContainerLog {
    /// Copies the log to the record file until the container has ended, and then adds the
    /// container's result. `started_ms` is the start time of the container, in milliseconds since
    /// the Unix epoch.
    pub async fn follow(mut self, started_ms: i64) -> io::Result<LogCompleteness> {
        if self.record.position.has_end {
            return Ok(LogCompleteness::Complete);
        }
        if !self.record.position.has_start {
            self.record.add(&Frame::Started { time_ms: started_ms })?;
        }
        let mut gaps = GapDetector::new(self.first_line_ms.unwrap_or(started_ms));
        let came = match self.read_all(&mut gaps).await? {
            LogCompleteness::Complete if gaps.has_gap => {
                LogCompleteness::Incomplete { why: ROTATED.to_owned() }
            }
            came => came,
        };
        let result = loop {
            if let Some(result) = self.result.borrow_and_update().clone() {
                break result;
            }
            if self.result.changed().await.is_err() {
                return Ok(came);
            }
        };
        // The end time has a resolution of one second, so it can be before the last log line.
        let time_ms = result.time_ms.max(self.record.position.latest());
        self.record.add(&Frame::Ended { time_ms, ended: result.ended })?;
        Ok(came)
    }

    async fn read_all(&mut self, gaps: &mut GapDetector) -> io::Result<LogCompleteness> {
        let mut delays = API_BACKOFF.delays();
        let mut ended_well = false;
        loop {
            self.record.wait_for_room().await?;
            // After the container has ended, its log is complete. The next request is then the last
            // one.
            let is_last = self.result.borrow_and_update().is_some();
            let read = self.read(!is_last, gaps).await?;
            gaps.is_caught_up = read.is_ok();
            match read {
                Ok(()) if is_last => return Ok(LogCompleteness::Complete),
                Ok(()) => {
                    ended_well = true;
                    delays.reset();
                    let _ = tokio::time::timeout(RESULT_WAIT, self.result.changed()).await;
                }
                Err(error) if is_last && !error.is_temporary() => {
                    tracing::debug!(
                        container = %self.container, %error,
                        "cannot read the rest of the log"
                    );
                    let why = error.message;
                    return Ok(if ended_well {
                        LogCompleteness::Complete
                    } else {
                        LogCompleteness::Incomplete { why }
                    });
                }
                Err(error) => {
                    tracing::debug!(
                        container = %self.container, %error,
                        "the log is requested again"
                    );
                    if error.kind == ApiErrorKind::Refused {
                        // The container is about to start.
                        delays.reset();
                    }
                    tokio::time::sleep(delays.next_delay()).await;
                }
            }
        }
    }

    /// Fetches the log from the cluster, and appends the new lines to the record file. The outer
    /// `Result` holds local I/O errors, and the inner one holds cluster errors.
    async fn read(
        &mut self,
        follow: bool,
        gaps: &mut GapDetector,
    ) -> io::Result<Result<(), ApiError>> {
        let since = self
            .record
            .position
            .request_since()
            .and_then(|since| jiff::Timestamp::from_second(since).ok());
        let since = since.map(|since| format!("&sinceTime={}", encode(&since.to_string())));
        let path = format!(
            "{}/log?container={}&timestamps=true&follow={follow}{}",
            Resource::Pods.object_path(&self.namespace, &self.pod),
            encode(&self.container),
            since.unwrap_or_default()
        );
        let mut chunks = match self.api.open(Method::GET, &path, None).await {
            Ok(answer) => LineChunks::new(answer),
            Err(error) => return Ok(Err(error)),
        };
        let mut lines = LogParser { known_lines: self.record.position.lines_to_skip(), line: None };
        let mut until = None;
        let (copied_ms, opened_ms) = (self.record.position.latest(), now_ms());
        let mut is_first = true;
        loop {
            let chunk = tokio::select! {
                chunk = chunks.next(MAX_BUFFERED_BYTES) => chunk,
                // The end of the log may never arrive if the node has failed.
                () = wait_for_log_end(&mut self.result, &mut until), if follow => return Ok(Ok(())),
            };
            if let Ok(chunk) = &chunk
                && std::mem::take(&mut is_first)
            {
                let first_ms =
                    chunk.as_deref().and_then(parse_timestamp).map(|(time_ms, _)| time_ms);
                let ended_ms = self.result.borrow().as_ref().map(|result| result.time_ms);
                gaps.check_response(copied_ms, opened_ms, first_ms, ended_ms);
            }
            match chunk {
                Err(error) => return Ok(Err(error)),
                Ok(Some(chunk)) => lines.take(&mut self.record, &chunk)?,
                Ok(None) => {
                    // The log ends with an incomplete line. If the container is still running, the
                    // line is requested again.
                    if !follow {
                        lines.take(&mut self.record, &chunks.take_rest())?;
                    }
                    return Ok(Ok(()));
                }
            }
            if self.record.is_full()? {
                let message = "too much output waits to be sent";
                return Ok(Err(ApiError::new(ApiErrorKind::Unavailable, message)));
            }
        }
    }
}

/// Detects that a node has rotated a log while the agent was not reading it. Kubernetes does not
/// report this.
struct GapDetector {
    started_ms: i64,
    /// Whether the previous response was read to its end.
    is_caught_up: bool,
    has_gap: bool,
}

impl GapDetector {
    fn new(started_ms: i64) -> GapDetector {
        GapDetector { started_ms, is_caught_up: false, has_gap: false }
    }

    /// Checks the beginning of a response. The times are those of the last copied line (0 without
    /// one), the request, the first line of the response, and the end of the container.
    fn check_response(
        &mut self,
        copied_ms: i64,
        opened_ms: i64,
        first_ms: Option<i64>,
        ended_ms: Option<i64>,
    ) {
        self.has_gap |= match first_ms {
            None if self.is_caught_up => false,
            // Each response repeats the last copied line, unless the node has deleted it.
            _ if copied_ms > 0 => first_ms.is_none_or(|first_ms| first_ms > copied_ms),
            _ if self.is_caught_up => false,
            // A silent beginning cannot be distinguished from a deleted one.
            _ => {
                let silence_ms = first_ms.or(ended_ms).unwrap_or(opened_ms) - self.started_ms;
                opened_ms - self.started_ms > ROTATION_INTERVAL_MS
                    && silence_ms > START_TOLERANCE_MS
            }
        };
    }
}

/// Waits for the container to exit, and then for [`LOG_GRACE_PERIOD`] so that the rest of its log
/// can arrive.
async fn wait_for_log_end(
    result: &mut watch::Receiver<Option<ContainerResult>>,
    until: &mut Option<tokio::time::Instant>,
) {
    if until.is_none() {
        if result.wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
        *until = Some(tokio::time::Instant::now() + LOG_GRACE_PERIOD);
    }
    if let Some(until) = until {
        tokio::time::sleep_until(*until).await;
    }
}

/// Parses the log of a container, in which each line starts with a timestamp. Writes the new lines
/// to the record file.
struct LogParser {
    known_lines: KnownLines,
    /// The state of a partially read log line: its timestamp, and how many upcoming bytes were
    /// already copied. `None` at the start of a line.
    line: Option<(i64, u64)>,
}

impl LogParser {
    fn take(&mut self, record: &mut RecordWriter, chunk: &[u8]) -> io::Result<()> {
        for piece in chunk.split_inclusive(|&byte| byte == b'\n') {
            let (time_ms, known, text) = match self.line {
                Some((time_ms, known)) => (time_ms, known, piece),
                None => {
                    let (time_ms, text) =
                        parse_timestamp(piece).unwrap_or((record.position.latest(), piece));
                    (time_ms, self.known_lines.known_bytes(time_ms), text)
                }
            };
            let skipped = usize::try_from(known).unwrap_or(usize::MAX).min(text.len());
            if skipped < text.len() {
                record.add_line(time_ms, &text[skipped..]);
            }
            let rest = if known == u64::MAX { known } else { known - skipped as u64 };
            self.line = (!piece.ends_with(b"\n")).then_some((time_ms, rest));
        }
        record.flush()
    }
}

fn parse_timestamp(line: &[u8]) -> Option<(i64, &[u8])> {
    let end = line.iter().take(40).position(|&byte| byte == b' ')?;
    let time_ms = parse_time(std::str::from_utf8(&line[..end]).ok())?;
    Some((time_ms, &line[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_was_not_read_for_a_while_can_have_a_gap() {
        // The times are seconds. The container runs from 100 to 140.
        for (case, copied, opened, first, is_caught_up, has_gap) in [
            ("the copied lines are repeated", 101, 150, Some(101), false, false),
            ("the copied lines are gone", 101, 150, Some(136), false, true),
            ("all lines are gone", 101, 150, None, false, true),
            ("a followed log is rotated after its last line", 101, 150, None, true, false),
            ("a silent step is followed from its start", 0, 101, Some(136), false, false),
            ("a silent step is followed again at once", 0, 130, Some(136), true, false),
            ("a late reader finds the beginning", 0, 150, Some(100), false, false),
            ("a late reader only finds the end", 0, 150, Some(136), false, true),
        ] {
            let mut gaps = GapDetector { is_caught_up, ..GapDetector::new(100_000) };
            let first_ms = first.map(|second| second * 1000);
            gaps.check_response(copied * 1000, opened * 1000, first_ms, Some(140_000));
            assert_eq!(gaps.has_gap, has_gap, "{case}");
        }
    }
}
