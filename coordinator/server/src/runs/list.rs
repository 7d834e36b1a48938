//! Reads a page of the list of runs.

use std::ops::ControlFlow;

use prost::Message as _;
use tenon_fault::Result;
use tenon_node::Handle;
use tenon_proto::control::v1::{ListRunsRequest, ListRunsResponse, Run};
use tenon_query::IndexedRun;
use tenon_query::runs::RunQuery;
use tenon_service::blocking;
use tokio::time::Instant;

use crate::access::Caller;
use crate::api::{Api, MAX_PAGE_BYTES, RequestContext};
use crate::events::subscription::newest_seq;
use crate::results::SearchIndex;

impl Api {
    /// Returns one page of the list of runs.
    pub async fn list_runs(
        &self,
        request: ListRunsRequest,
        context: RequestContext,
    ) -> Result<ListRunsResponse> {
        if let Some(repository) = context.caller.public_repository.clone() {
            return self.list_public_runs(request, repository, &context).await;
        }
        if !request.namespace.is_empty() {
            context.caller.check_namespace(&request.namespace)?;
        }
        let query = if request.filter.is_empty() {
            RunQuery::new(request)?
        } else {
            // The regular expressions of a filter can take long to compile.
            self.before_deadline(&context, blocking(move || RunQuery::new(request))).await?
        };
        if !query.filter().is_empty() {
            return self.list_filtered(query, context).await;
        }
        self.barrier(&context).await?;
        // The position in the event stream is read before the runs. A client that continues from
        // there may see a change twice, but never misses one.
        let events = self.node.events();
        let last_seq =
            self.before_deadline(&context, blocking(move || newest_seq(&events))).await?;
        // A filter with few matches can take long. After three quarters of the time, the response
        // contains the runs found so far, and a token for the next page.
        let until = context.deadline - context.deadline.duration_since(Instant::now()) / 4;
        let caller = context.caller.clone();
        let uses_index = query.repository().is_some() || query.has_indexed_condition();
        let read = move |node: &Handle, index: &SearchIndex| {
            Ok(ListRunsResponse { last_seq, ..read_page(node, index, &query, &caller, until)? })
        };
        if uses_index {
            return self.read_history(&RequestContext { stale: true, ..context }, read).await;
        }
        let (node, index) = (self.node.clone(), self.search_index.clone());
        self.before_deadline(&context, blocking(move || read(&node, &index))).await
    }
}

/// Reads a page of runs. The index is only used if it can decide a condition of the query.
fn read_page(
    node: &Handle,
    index: &SearchIndex,
    query: &RunQuery,
    caller: &Caller,
    until: Instant,
) -> Result<ListRunsResponse> {
    let mut runs: Vec<Run> = Vec::new();
    let mut last = None;
    let (mut more, mut bytes) = (false, 0);
    let mut visit = |run: Run| {
        if query.ends_before(&run) {
            return ControlFlow::Break(());
        }
        let is_full = runs.len() == query.page || bytes >= MAX_PAGE_BYTES;
        if is_full || last.is_some() && Instant::now() >= until {
            more = true;
            return ControlFlow::Break(());
        }
        last = run.id.parse().ok();
        if query.admits(&run) && caller.can_access(&run.namespace) {
            bytes += run.encoded_len();
            runs.push(run);
        }
        ControlFlow::Continue(())
    };
    let is_wanted =
        |it: &str| query.namespace().is_none_or(|name| name == it) && caller.can_access(it);
    match query.repository() {
        Some(repository) => index.visit_repository(node, repository, query.before, &mut visit)?,
        None if query.has_indexed_condition() => {
            let is_wanted =
                |run: IndexedRun<'_>| query.may_admit(run) && caller.can_access(run.namespace());
            index.visit_wanted(node, &is_wanted, query.before, &mut visit)?;
        }
        None => node.visit_runs(&is_wanted, query.before, &mut visit)?,
    }
    node.mark_pending_approvals(&mut runs);
    let next_page_token = match last {
        Some(last) if more => query.token(last),
        _ => String::new(),
    };
    Ok(ListRunsResponse { runs, next_page_token, last_seq: 0 })
}
