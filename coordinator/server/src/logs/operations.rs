//! API operations for the logs of steps.

use std::sync::Arc;
use std::time::Duration;

use tenon_engine::RunId;
use tenon_fault::{Fault, Result};
use tenon_node::Handle;
use tenon_proto::control::v1::{
    LogMarks, LogMarksRequest, LogPage, ReadLogRequest, SearchLogsRequest,
};
use tenon_query::fields;
use tenon_query::lines::{LinePage, StepMarkers, compile_pattern, missing, search};
use tenon_reporter::logs::{Index, StepSelector};
use tenon_service::run_records::RunRecords;
use tenon_service::{blocking, end_turn, with_permit};
use tokio::time::{Instant, sleep, timeout_at};

use super::cache::lock;
use super::stream::{LogFile, LogSearch};
use crate::api::{Api, RequestContext, stopping_error};

/// Minimum interval at which a waiting request checks whether the log has new lines.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long before its deadline a request stops waiting for new log lines, to leave time for the
/// response.
const RESPONSE_RESERVE: Duration = Duration::from_millis(300);

impl Api {
    /// Returns a page of log lines of a step. If there are no lines yet and the request allows it,
    /// waits for new ones.
    pub async fn read_log(
        &self,
        request: ReadLogRequest,
        context: RequestContext,
    ) -> Result<LogPage> {
        let run = self.find_log_run(&request.run, &context).await?;
        let until = context.deadline
            - RESPONSE_RESERVE.min(context.deadline.duration_since(Instant::now()) / 4);
        let mut visible = self.node.events().visible();
        loop {
            visible.borrow_and_update();
            let wanted = request.clone();
            let page =
                self.with_index(run, &context, move |index| LinePage::find(index, &wanted)).await?;
            if !request.wait || !page.waits() || Instant::now() >= until {
                let mut records = self.records(run);
                return self
                    .before_deadline(&context, blocking(move || page.read(&mut records)))
                    .await;
            }
            end_turn().await;
            tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return Err(stopping_error()),
                changed = timeout_at(until, visible.changed()) => {
                    if let Ok(Err(_)) = changed {
                        return Err(stopping_error());
                    }
                }
            }
            sleep(MIN_POLL_INTERVAL.min(until.saturating_duration_since(Instant::now()))).await;
        }
    }

    /// Returns the positions of groups and errors in the log of a step.
    pub async fn mark_log(
        &self,
        request: LogMarksRequest,
        context: RequestContext,
    ) -> Result<LogMarks> {
        let run = self.find_log_run(&request.run, &context).await?;
        let marked =
            self.with_index(run, &context, move |index| StepMarkers::find(index, &request)).await?;
        let mut records = self.records(run);
        self.before_deadline(&context, blocking(move || marked.read(&mut records))).await
    }

    /// Searches the logs of a run for a text or a regular expression.
    pub async fn search_logs(
        &self,
        request: SearchLogsRequest,
        context: RequestContext,
    ) -> Result<LogSearch> {
        let run = self.find_log_run(&request.run, &context).await?;
        let permits = self.log_indexes.search_permits.clone();
        let compile = blocking(move || Ok((compile_pattern(&request)?, request)));
        let (pattern, request) =
            self.before_deadline(&context, with_permit(&permits, compile)).await?;
        let start = move |index: &Index| search(index, &request, pattern);
        let found = self.with_index(run, &context, start).await?;
        LogSearch::new(found, self.records(run), permits, context.deadline, self.shutdown.clone())
    }

    /// Streams the complete log of a step. If the step is running, the stream continues until it
    /// has ended.
    pub async fn log_file(
        &self,
        run: &str,
        which: StepSelector,
        context: RequestContext,
    ) -> Result<LogFile> {
        let run = self.find_log_run(run, &context).await?;
        let place = move |index: &Index| {
            let step = index.step(&which).map_err(missing)?;
            Ok(step.place.clone())
        };
        let place = self.with_index(run, &context, place).await?;
        LogFile::new(self.clone(), run, place, &context.caller)
    }

    /// Parses the ID of the run whose logs were requested. Fails if the run does not exist or the
    /// caller has no access to it.
    async fn find_log_run(&self, id: &str, context: &RequestContext) -> Result<RunId> {
        let run = fields::run_id(id)?;
        self.read(context, run, move |node: &Handle| node.get_run(run)).await?;
        Ok(run)
    }

    pub(super) fn records(&self, run: RunId) -> RunRecords {
        RunRecords { source: self.node.events(), run }
    }

    /// Updates the log index of a run, and calls `ask` with it. Fails if this takes longer than the
    /// timeout of the request.
    async fn with_index<T: Send + 'static>(
        &self,
        run: RunId,
        context: &RequestContext,
        ask: impl FnOnce(&Index) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.before_deadline(context, self.with_index_until(run, context.deadline, ask)).await
    }

    pub(super) async fn with_index_until<T: Send + 'static>(
        &self,
        run: RunId,
        deadline: Instant,
        ask: impl FnOnce(&Index) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (logs, mut records) = (Arc::clone(&self.log_indexes), self.records(run));
        let update = blocking(move || {
            let index = logs.index(run);
            let mut index = lock(&index);
            let whole = index.update(&mut records, &mut || Instant::now() < deadline)?;
            logs.update_size(run, index.size());
            match whole {
                true => ask(&index),
                // The progress is kept, so that a repeated request continues from there.
                false => Err(Fault::deadline()),
            }
        });
        with_permit(&self.log_indexes.index_permits, update).await
    }
}
