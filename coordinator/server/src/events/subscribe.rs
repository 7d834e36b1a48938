//! The API operation that opens an event stream, with its checks and limits.

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::SubscribeRequest;
use tenon_service::blocking;

use super::event_buffer::EventBuffer;
use super::event_filter::EventFilter;
use super::subscription::{StreamTimeouts, Subscription, last_assigned_seq, newest_seq};
use crate::Limits;
use crate::api::{Api, RequestContext, stopping_error};

impl Api {
    /// Opens an event stream. Without `follow`, the stream ends after all events that were
    /// acknowledged before the request.
    pub async fn subscribe<B: EventBuffer>(
        &self,
        request: SubscribeRequest,
        context: &RequestContext,
    ) -> Result<Subscription<B>> {
        let caller = &context.caller;
        let starts_now = request.since_now;
        let mut filter = EventFilter::new(request)?;
        if !filter.namespace.is_empty() {
            caller.check_namespace(&filter.namespace)?;
        }
        filter.namespaces = caller.namespaces();
        let run = filter.run;
        if self.shutdown.is_cancelled() {
            return Err(stopping_error());
        }
        match run {
            _ if !filter.follow || starts_now => self.barrier(context).await?,
            Some(run) => self.catch_up_with_run(run, context).await?,
            None => {}
        }
        if let Some(run) = run {
            self.check_run_visible(caller, run).await?;
        }
        if starts_now {
            filter.since = last_assigned_seq(&self.node).await?;
        } else {
            self.check_since(filter.since, context).await?;
        }
        let counted = self.count_event_stream(caller)?;
        let Limits { idle_interval, stall_timeout, not_ready_timeout, .. } = self.limits;
        let timeouts = StreamTimeouts { idle_interval, stall_timeout, not_ready_timeout };
        Subscription::open(self.node.clone(), filter, timeouts, self.shutdown.clone(), counted)
            .await
    }

    /// Fails if the resume position `since` is ahead of this cluster. A position among the numbers
    /// that a restore has skipped is valid, and the stream continues after them.
    async fn check_since(&self, since: u64, context: &RequestContext) -> Result<()> {
        let source = self.node.events();
        if since == 0 || since <= blocking(move || newest_seq(&source)).await? {
            return Ok(());
        }
        self.before_deadline(context, self.node.read_barrier(context.deadline)).await?;
        let newest = last_assigned_seq(&self.node).await?;
        if since <= newest {
            return Ok(());
        }
        let message = format!("seq {since} does not exist yet; the newest event has seq {newest}");
        let hint = "the number may be from another cluster; start at the oldest event with since=0";
        Err(Fault::new(codes::INVALID_SINCE, message).hint(hint).field("since"))
    }

    /// If the run is unknown here, waits for this coordinator to apply all committed log entries.
    /// The client may have learned of the run from a coordinator that is further ahead.
    async fn catch_up_with_run(&self, run: RunId, context: &RequestContext) -> Result<()> {
        let node = self.node.clone();
        if blocking(move || node.get_run(run)).await?.is_some() {
            return Ok(());
        }
        self.barrier(context).await
    }
}
