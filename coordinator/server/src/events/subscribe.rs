//! The API operation that opens an event stream, with its checks and limits.

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::SubscribeRequest;
use tenon_query::fields;
use tenon_service::blocking;

use super::event_buffer::EventBuffer;
use super::event_filter::EventFilter;
use super::subscription::{StreamTimeouts, Subscription, newest_seq};
use crate::Limits;
use crate::api::{Api, RequestContext, stopping_error};

/// Maximum number of names in one filter. Each event is compared with all of them.
const MAX_FILTER_NAMES: usize = 1000;

impl Api {
    /// Opens an event stream. Without `follow`, the stream ends after all events that were
    /// acknowledged before the request.
    pub async fn subscribe<B: EventBuffer>(
        &self,
        request: SubscribeRequest,
        context: &RequestContext,
    ) -> Result<Subscription<B>> {
        let caller = &context.caller;
        check_filter_sizes(&request)?;
        fields::kinds(&request.kinds)?;
        if !request.namespace.is_empty() {
            fields::namespace(&request.namespace)?;
            caller.check_namespace(&request.namespace)?;
        }
        let run = match &*request.run {
            "" => None,
            id => Some(fields::run_id(id)?),
        };
        if self.shutdown.is_cancelled() {
            return Err(stopping_error());
        }
        match run {
            _ if !request.follow => self.barrier(context).await?,
            Some(run) => self.catch_up_with_run(run, context).await?,
            None => {}
        }
        if let Some(run) = run {
            self.check_run_visible(caller, run).await?;
        }
        self.check_since(request.since, context).await?;
        let counted = self.count_event_stream(caller)?;
        let event_filter = EventFilter {
            since: request.since,
            follow: request.follow,
            run,
            namespace: request.namespace,
            namespaces: caller.namespaces(),
            kinds: request.kinds,
            tasks: request.tasks,
            steps: request.steps,
        };
        let Limits { idle_interval, stall_timeout, not_ready_timeout, .. } = self.limits;
        let timeouts = StreamTimeouts { idle_interval, stall_timeout, not_ready_timeout };
        Subscription::open(
            self.node.clone(),
            event_filter,
            timeouts,
            self.shutdown.clone(),
            counted,
        )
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
        let newest = self.node.query(|it| it.replica().meta().next_seq - 1).await;
        let newest = newest.ok_or_else(stopping_error)?;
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

fn check_filter_sizes(request: &SubscribeRequest) -> Result<()> {
    let filters = [("kinds", &request.kinds), ("tasks", &request.tasks), ("steps", &request.steps)];
    let Some((field, names)) = filters.iter().find(|(_, names)| names.len() > MAX_FILTER_NAMES)
    else {
        return Ok(());
    };
    let message =
        format!("the filter {field} has {} names; the limit is {MAX_FILTER_NAMES}", names.len());
    Err(Fault::new(codes::INVALID_FIELD, message).hint("omit the filter").field(field))
}
