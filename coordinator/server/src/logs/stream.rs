//! Results that are sent in pieces: search results and complete log files. Between two pieces, no
//! thread is occupied.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_proto::control::v1::SearchLogsResponse;
use tenon_query::lines::{LineSearch, missing};
use tenon_reporter::logs::{Index, RawOutput, StepOutputId, StepSelector};
use tenon_service::run_records::RunRecords;
use tenon_service::{StreamMemory, blocking, in_stream_turn, with_permit};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::access::Caller;
use crate::api::{Api, stopping_error};
use crate::events::stream_limits::CountedStream;
use crate::runs::public::PublicRepository;

/// The time slice of a log search. After each slice, the search sends its hits so far and yields to
/// other searches.
const SEARCH_TIME_SLICE: Duration = Duration::from_millis(50);
/// Approximate size, in bytes, of the pieces in which a log file is sent to the client.
const PIECE_BYTES: usize = 256 << 10;
/// The timeout for updating the log index, which happens before each piece of a log file is sent.
const INDEX_TIMEOUT: Duration = Duration::from_secs(60);

/// A search in the logs of a run. It returns its results in several parts.
pub struct LogSearch {
    state: Option<(LineSearch, RunRecords)>,
    memory: StreamMemory,
    permits: Arc<Semaphore>,
    deadline: Instant,
    shutdown: CancellationToken,
}

impl LogSearch {
    pub(super) fn new(
        finding: LineSearch,
        records: RunRecords,
        permits: Arc<Semaphore>,
        deadline: Instant,
        shutdown: CancellationToken,
    ) -> Result<LogSearch> {
        let memory = StreamMemory::new(finding.kept_bytes())?;
        Ok(LogSearch { state: Some((finding, records)), memory, permits, deadline, shutdown })
    }

    /// Returns the next batch of matching log lines. The last hits are followed by an end-of-search
    /// message, and then by `None`.
    pub async fn next(&mut self) -> Result<Option<Vec<SearchLogsResponse>>> {
        while let Some((mut finding, mut records)) = self.state.take() {
            if self.shutdown.is_cancelled() {
                return Err(stopping_error());
            }
            let deadline = self.deadline;
            let slice = blocking(move || {
                let until = deadline.min(Instant::now() + SEARCH_TIME_SLICE);
                let (mut found, more) =
                    finding.advance(&mut records, &mut || Instant::now() < until)?;
                if more && Instant::now() >= deadline {
                    found.push(finding.end("deadline"));
                    return Ok((found, None));
                }
                Ok((found, more.then_some((finding, records))))
            });
            let permits = self.permits.clone();
            let (found, rest) = in_stream_turn(async move {
                let (found, rest) = with_permit(&permits, slice).await?;
                let bytes = found.iter().map(SearchLogsResponse::encoded_len).sum();
                Ok(((found, rest), bytes))
            })
            .await?;
            self.memory.grow_to(rest.as_ref().map_or(0, |(search, _)| search.kept_bytes()))?;
            self.state = rest;
            if !found.is_empty() {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

/// The log of a step as a file for download. It grows while the step is running.
pub struct LogFile {
    api: Api,
    run: RunId,
    /// The step to which the log belongs.
    pub place: StepOutputId,
    /// The repository that must stay public, if the reader has no other access to the run.
    public: Option<Arc<PublicRepository>>,
    raw: Option<RawOutput>,
    memory: StreamMemory,
    over: bool,
    _counted: CountedStream,
}

impl LogFile {
    pub(super) fn new(
        api: Api,
        run: RunId,
        place: StepOutputId,
        caller: &Caller,
    ) -> Result<LogFile> {
        let counted = api.count_event_stream(caller)?;
        let (memory, public) = (StreamMemory::new(0)?, caller.public_repository.clone());
        Ok(LogFile { api, run, place, public, raw: None, memory, over: false, _counted: counted })
    }

    /// Returns the next piece of the log file, or `None` at the end. Waits for new output while the
    /// step is running.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let mut visible = self.api.node.events().visible();
        while !self.over {
            if self.api.shutdown.is_cancelled() {
                return Err(stopping_error());
            }
            visible.borrow_and_update();
            let StepOutputId { task_run, step, attempt, placement, .. } = self.place.clone();
            let which = StepSelector { task: task_run, step, attempt, placement };
            let ask = move |index: &Index| {
                let step = index.step(&which).map_err(missing)?;
                Ok((step.reach(index.run(), 1), step.failed.is_some()))
            };
            let (api, run, raw) = (self.api.clone(), self.run, self.raw.take());
            let (raw, out, over) = in_stream_turn(async move {
                let (reach, ended) =
                    api.with_index_until(run, Instant::now() + INDEX_TIMEOUT, ask).await?;
                let mut raw = raw.unwrap_or_else(|| RawOutput::new(&reach));
                let mut records = api.records(run);
                blocking(move || {
                    let mut out = Vec::new();
                    let all = raw.advance(&mut records, &reach, PIECE_BYTES, &mut out)?;
                    if all && ended {
                        raw.close(&mut out);
                    }
                    let bytes = out.len();
                    Ok(((raw, out, all && ended), bytes))
                })
                .await
            })
            .await?;
            self.memory.grow_to(raw.kept_bytes())?;
            self.raw = Some(raw);
            self.over = over;
            if !out.is_empty() {
                if let Some(repository) = &self.public {
                    self.api.check_still_public(repository).await?;
                }
                return Ok(Some(out));
            }
            if !over {
                tokio::select! {
                    biased;
                    () = self.api.shutdown.cancelled() => return Err(stopping_error()),
                    changed = visible.changed() => changed.map_err(|_| stopping_error())?,
                }
            }
        }
        Ok(None)
    }
}
