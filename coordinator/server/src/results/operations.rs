//! The operations of the Tekton Results API, for gRPC and HTTP.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost_types::value::Kind;
use prost_types::{ListValue, Struct, Timestamp, Value as WireValue};
use serde_json::Value as Json;
use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_node::Handle;
use tenon_proto::control::v1::{ListRunsResponse, RemoveRunRequest, Run};
use tenon_proto::tekton::results::v1alpha2::{
    ListRecordsRequest, ListRecordsResponse, ListResultsRequest, ListResultsResponse, Record,
    RecordListSummary, RecordListSummaryRequest, Result as RunResult,
};
use tenon_query::runs::{RunQuery, check_filter_cost, read_filter};
use tenon_query::{
    CandidateRun, Filter, FilterResult, ListPosition, RecordRole, RecordStatistics, ResultsRecord,
    SearchScope, SortField, SortOrder, StatisticsSample, created,
};
use tenon_service::blocking;
use tokio::time::Instant;

use super::names::{parse_name, specific};
use super::output::RunOutput;
use super::search::{ALL_ROLES, END_OF_RUN, LOG_ROLES, MAX_UNMATCHED_RUNS, RUN_ROLES, Search};
use super::search_index::SearchIndex;
use super::stored_run::StoredRun;
use super::token;
use crate::access::Caller;
use crate::api::{Api, RequestContext};
use crate::events::subscription::newest_seq;

/// Number of items on a page if the request does not specify a page size.
const DEFAULT_PAGE_SIZE: i32 = 50;
const MAX_PAGE_SIZE: i32 = 10_000;

/// The fields by which clients can sort lists.
const SORT_FIELDS: [(&str, SortField); 4] = [
    ("create_time", SortField::Created),
    ("update_time", SortField::Updated),
    ("summary.start_time", SortField::Started),
    ("summary.end_time", SortField::Ended),
];

/// Converts a time in milliseconds since 1970 to a protobuf timestamp.
pub fn timestamp(millis: i64) -> Timestamp {
    let nanos = i32::try_from(millis.rem_euclid(1000) * 1_000_000).unwrap_or_default();
    Timestamp { seconds: millis.div_euclid(1000), nanos }
}

/// Parses the sort order in a request, which has the form `FIELD [asc|desc]`. If it is empty, the
/// newest items come first.
fn parse_order(text: &str) -> Result<SortOrder> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(SortOrder { by: SortField::Created, descending: true });
    }
    let (name, direction) = text.split_once(' ').unwrap_or((text, ""));
    let by = SORT_FIELDS.iter().find(|(known, _)| *known == name).map(|(_, by)| *by);
    let descending = match direction.trim() {
        "" | "asc" | "ASC" => Some(false),
        "desc" | "DESC" => Some(true),
        _ => None,
    };
    match (by, descending) {
        (Some(by), Some(descending)) => Ok(SortOrder { by, descending }),
        _ => {
            let names: Vec<&str> = SORT_FIELDS.iter().map(|(name, _)| *name).collect();
            let message = format!(
                "invalid order by statement: the value must obey the format <{}> [asc|desc]",
                names.join("|")
            );
            Err(Fault::new(codes::INVALID_ORDER_BY, message).field("order_by"))
        }
    }
}

fn check_page_size(size: i32) -> Result<usize> {
    let size = if size == 0 { DEFAULT_PAGE_SIZE } else { size };
    match size {
        1..=MAX_PAGE_SIZE => Ok(usize::try_from(size).unwrap_or_default()),
        _ => {
            let message =
                format!("invalid page size ({size}): a page has 1 to {MAX_PAGE_SIZE} items");
            Err(Fault::new(codes::INVALID_PAGE_SIZE, message).field("page_size"))
        }
    }
}

fn not_found(name: &str) -> Fault {
    Fault::new(codes::NOT_FOUND_RECORD, format!("{name:?} does not exist"))
}

/// Returns the time at which a search must stop. The last quarter of the request's time is reserved
/// for the response.
fn search_deadline(context: &RequestContext) -> Instant {
    context.deadline - context.deadline.duration_since(Instant::now()) / 4
}

/// A request for a list of results, records or logs of Tekton Results.
struct ListQuery {
    request: ListRecordsRequest,
    namespace: Option<String>,
    /// The UID of the result whose records were requested, or `None` if the records of all results
    /// were requested.
    result: Option<String>,
    roles: &'static [RecordRole],
}

/// A function that extracts the list items, such as records, from one run. Each item is paired with
/// a number that is unique within the run.
type SelectItems<T> = fn(&StoredRun, &CandidateRun, &Filter) -> Vec<(usize, T)>;

fn select_result(
    run: &StoredRun,
    known: &CandidateRun,
    filter: &Filter,
) -> Vec<(usize, RunResult)> {
    let is_wanted = known.object == FilterResult::Yes || run.past.admits(filter);
    is_wanted.then(|| (0, run.result())).into_iter().collect()
}

fn select_records(run: &StoredRun, known: &CandidateRun, filter: &Filter) -> Vec<(usize, Record)> {
    let record = |piece: ResultsRecord<'_>| (piece.number, run.record(&piece, "records"));
    match known.others {
        true => run.past.admitted(filter).map(record).collect(),
        // Only the run object can match. It matches according to the index, or according to its own
        // content.
        false if known.object == FilterResult::Yes || run.past.admits(filter) => {
            run.past.pieces().take(1).map(record).collect()
        }
        false => Vec::new(),
    }
}

fn select_logs(run: &StoredRun, _: &CandidateRun, filter: &Filter) -> Vec<(usize, Record)> {
    let logs = run.past.admitted(filter).filter(ResultsRecord::is_log);
    logs.map(|piece| (piece.number, run.record(&piece, "logs"))).collect()
}

/// Returns the runs that belong to a result of Tekton Results, oldest first. Fails if the result
/// does not exist or the caller has no access to it.
fn find_runs(search_index: &SearchIndex, caller: &Caller, parts: &[String]) -> Result<Vec<RunId>> {
    let runs = match caller.can_access(&parts[0]) {
        true => search_index.read(|index| index.in_result(Some(&parts[0]), &parts[1])),
        false => Vec::new(),
    };
    if runs.is_empty() { Err(not_found(&parts.join("/results/"))) } else { Ok(runs) }
}

fn indexing() -> Fault {
    let message = "this coordinator is still creating the index of its runs, as after every start";
    Fault::new(codes::UNAVAILABLE_INDEXING, message).hint(
        "repeat the request later; building the index takes about ten seconds for a million runs",
    )
}

impl Api {
    /// Calls `read` with the coordinator and the search index, once both reflect all writes
    /// acknowledged before the request.
    pub(crate) async fn read_history<T: Send + 'static>(
        &self,
        context: &RequestContext,
        read: impl FnOnce(&Handle, &SearchIndex) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.barrier(context).await?;
        let caught_up = self.before_deadline(context, self.search_index.catch_up(&self.node)).await;
        caught_up.map_err(|fault| match self.search_index.is_created() {
            false if fault.code().starts_with("deadline/") => indexing(),
            _ => fault,
        })?;
        let (node, search_index) = (self.node.clone(), Arc::clone(&self.search_index));
        self.before_deadline(context, blocking(move || read(&node, &search_index))).await
    }

    /// Returns a page of runs that match a CEL filter.
    pub(crate) async fn list_filtered(
        &self,
        query: RunQuery,
        context: RequestContext,
    ) -> Result<ListRunsResponse> {
        let (caller, until) = (context.caller.clone(), search_deadline(&context));
        let source = self.node.events();
        let last_seq = blocking(move || newest_seq(&source)).await?;
        let answer = self.read_history(&context, move |node, search_index| {
            let among = caller.namespaces();
            let order = SortOrder { by: SortField::Created, descending: true };
            let scope = SearchScope {
                parent: query.namespace(),
                among: &among,
                runs: None,
                first_only: false,
                roles: &RUN_ROLES,
            };
            let search = Search { search_index, filter: query.filter(), scope, order, until };
            let after =
                query.before.map(|run| (ListPosition { time: created(run).0, run }, END_OF_RUN));
            let mut read = |found: &CandidateRun| -> Result<Vec<(usize, Run)>> {
                let run = found.place.run;
                if found.object == FilterResult::Unknown
                    && StoredRun::read(node, run, true, search_index.result_name(run).as_deref())?
                        .is_none_or(|run| !run.past.admits(query.filter()))
                {
                    return Ok(Vec::new());
                }
                let run = node.get_run(run)?.filter(|run| query.admits(run));
                Ok(run.map(|run| (0, run)).into_iter().collect())
            };
            let mut page = search.page(after, query.page, &mut read)?;
            node.mark_pending_approvals(&mut page.items);
            let next_page_token = page.last.map(|(last, _)| query.token(last.run));
            let next_page_token = next_page_token.unwrap_or_default();
            Ok(ListRunsResponse { runs: page.items, next_page_token, last_seq })
        });
        answer.await
    }

    /// Returns a page of Tekton Results `Result`s. Each represents one run, or all runs triggered
    /// by the same event.
    pub async fn list_results(
        &self,
        request: ListResultsRequest,
        context: RequestContext,
    ) -> Result<ListResultsResponse> {
        let ListResultsRequest { parent, filter, page_size, page_token, order_by } = request;
        let namespace = parse_name(&parent, [])?.remove(0);
        let namespace = specific(&namespace).map(str::to_owned);
        let request = ListRecordsRequest { parent, filter, page_size, page_token, order_by };
        let list = ListQuery { request, namespace, result: None, roles: &RUN_ROLES };
        let (results, next_page_token) = self.list(list, context, select_result).await?;
        Ok(ListResultsResponse { results, next_page_token })
    }

    /// Returns a page of Tekton Results `Record`s. Each represents one of a run's objects, or that
    /// object's output.
    pub async fn list_records(
        &self,
        request: ListRecordsRequest,
        context: RequestContext,
    ) -> Result<ListRecordsResponse> {
        self.list_pieces(request, context, &ALL_ROLES).await
    }

    /// Returns a page of Tekton Results log records, which represent the output of runs.
    pub async fn list_logs(
        &self,
        request: ListRecordsRequest,
        context: RequestContext,
    ) -> Result<ListRecordsResponse> {
        self.list_pieces(request, context, &LOG_ROLES).await
    }

    async fn list_pieces(
        &self,
        request: ListRecordsRequest,
        context: RequestContext,
        roles: &'static [RecordRole],
    ) -> Result<ListRecordsResponse> {
        let parts = parse_name(&request.parent, ["results"])?;
        let [namespace, result] = [0, 1].map(|at: usize| specific(&parts[at]).map(str::to_owned));
        let select: SelectItems<Record> =
            if roles == LOG_ROLES { select_logs } else { select_records };
        let list = ListQuery { request, namespace, result, roles };
        let (records, next_page_token) = self.list(list, context, select).await?;
        Ok(ListRecordsResponse { records, next_page_token })
    }

    /// Compiles a CEL filter on a separate thread, because its regular expressions can take long.
    async fn compile_filter(&self, text: String, context: &RequestContext) -> Result<Filter> {
        if text.is_empty() {
            return read_filter(&text);
        }
        self.before_deadline(context, blocking(move || read_filter(&text))).await
    }

    async fn list<T: prost::Message + 'static>(
        &self,
        list: ListQuery,
        context: RequestContext,
        select: SelectItems<T>,
    ) -> Result<(Vec<T>, String)> {
        let ListQuery { request, namespace, result, roles } = list;
        let ListRecordsRequest { parent, filter, page_size: size, page_token, order_by } = request;
        let read = self.compile_filter(filter.clone(), &context).await?;
        let (order, most) = (parse_order(&order_by)?, check_page_size(size)?);
        let (caller, until) = (context.caller.clone(), search_deadline(&context));
        let answer = self.read_history(&context, move |node, search_index| {
            let list =
                token::ListParameters { parent: &parent, filter: &filter, order_by: &order_by };
            let after = list.after(&page_token)?;
            let (parent, named) = (namespace.as_deref(), result.as_deref());
            let runs = named.map(|name| search_index.read(|index| index.in_result(parent, name)));
            let among = caller.namespaces();
            // If several runs belong to one result, the list contains the result only once.
            let first_only = roles == RUN_ROLES;
            let scope =
                SearchScope { parent, among: &among, runs: runs.as_deref(), first_only, roles };
            let search = Search { search_index, filter: &read, scope, order, until };
            let page = search.page(after, most, &mut |found| {
                let run = found.place.run;
                let name = result.clone().or_else(|| search_index.result_name(run));
                let Some(mut past) = StoredRun::read(node, run, !found.others, name.as_deref())?
                else {
                    return Ok(Vec::new());
                };
                // The size of the output is only computed if the request is about a single result.
                // Otherwise it would take too long.
                if named.is_some() && found.others {
                    past.measure(node, run, until)?;
                }
                Ok(select(&past, found, &read))
            })?;
            Ok((page.items, page.last.map(|last| list.token(last)).unwrap_or_default()))
        });
        answer.await
    }

    pub async fn get_result(&self, name: &str, context: RequestContext) -> Result<RunResult> {
        let (parts, caller) = (parse_name(name, ["results"])?, context.caller.clone());
        let found = self.read_history(&context, move |node, search_index| {
            let run = find_runs(search_index, &caller, &parts)?[0];
            StoredRun::read(node, run, true, Some(&parts[1]))?
                .ok_or_else(|| Fault::no_such_run(run))
        });
        Ok(found.await?.result())
    }

    pub async fn get_record(&self, name: &str, context: RequestContext) -> Result<Record> {
        let (parts, caller) = (parse_name(name, ["results", "records"])?, context.caller.clone());
        let (name, until) = (name.to_owned(), search_deadline(&context));
        let found = self.read_history(&context, move |node, search_index| {
            for run in find_runs(search_index, &caller, &parts[..2])? {
                let read = StoredRun::read(node, run, false, Some(&parts[1]))?;
                let Some(mut found) = read else { continue };
                let is_it = |piece: &ResultsRecord<'_>| piece.uid == parts[2];
                let is_log = found.past.pieces().find(is_it).map(|piece| piece.is_log());
                if is_log == Some(true) {
                    found.measure(node, run, until)?;
                }
                if let Some(piece) = found.past.pieces().find(is_it) {
                    return Ok(found.record(&piece, "records"));
                }
            }
            Err(not_found(&name))
        });
        found.await
    }

    /// Returns the output that a run, or one of its TaskRuns, has printed so far.
    pub async fn get_log(&self, name: &str, context: RequestContext) -> Result<RunOutput> {
        let (parts, caller) = (parse_name(name, ["results", "logs"])?, context.caller.clone());
        let name = name.to_owned();
        let found = self.read_history(&context, move |node, search_index| {
            for run in find_runs(search_index, &caller, &parts[..2])? {
                let Some(found) = StoredRun::read(node, run, false, None)? else { continue };
                let is_it = |uid: &str| uid == parts[2];
                let mut logs = found.past.pieces().filter(ResultsRecord::is_log);
                if let Some(log) = logs.find(|piece| is_it(&piece.uid) || is_it(piece.about)) {
                    return Ok((run, log.task_run()));
                }
            }
            Err(not_found(&name))
        });
        let (run, task_run) = found.await?;
        RunOutput::open(self, run, task_run, &context).await
    }

    /// Deletes a result of Tekton Results, together with all runs that belong to it.
    pub async fn delete_result(&self, name: &str, context: RequestContext) -> Result<()> {
        let (parts, caller) = (parse_name(name, ["results"])?, context.caller.clone());
        let found = self.read_history(&context, move |_, search_index| {
            find_runs(search_index, &caller, &parts)
        });
        for run in found.await? {
            let request = RemoveRunRequest { id: run.to_string(), force: true };
            self.remove_run(request, context.clone()).await?;
        }
        Ok(())
    }

    /// Computes statistics about records, such as their number and average duration.
    pub async fn summarise_records(
        &self,
        request: RecordListSummaryRequest,
        context: RequestContext,
    ) -> Result<RecordListSummary> {
        let parts = parse_name(&request.parent, ["results"])?;
        let filter = self.compile_filter(request.filter.clone(), &context).await?;
        let summary = RecordStatistics::new(&request.summary, &request.group_by, &request.order_by);
        let mut summary = summary.map_err(|why| Fault::new(codes::INVALID_SUMMARY, why))?;
        let (caller, until) = (context.caller.clone(), search_deadline(&context));
        let answer = self.read_history(&context, move |node, search_index| {
            let runs = specific(&parts[1])
                .map(|_| find_runs(search_index, &caller, &parts))
                .transpose()?;
            let among: BTreeSet<String> = caller.namespaces();
            let scope = SearchScope {
                parent: specific(&parts[0]),
                among: &among,
                runs: runs.as_deref(),
                first_only: false,
                roles: &ALL_ROLES,
            };
            let order = SortOrder::default();
            let search = Search { search_index, filter: &filter, scope, order, until };
            let is_late = || Instant::now() >= until;
            let others = search_index.read(|index| {
                index.survey(&filter, &search.scope, MAX_UNMATCHED_RUNS, &is_late, &mut summary)
            });
            let others = others.unwrap_or_else(|_| vec![RunId::default(); MAX_UNMATCHED_RUNS + 1]);
            if others.len() > MAX_UNMATCHED_RUNS {
                return Err(search.too_expensive_error());
            }
            for run in others {
                if is_late() {
                    return Err(search.too_expensive_error());
                }
                let name = search_index.result_name(run);
                let Some(found) = StoredRun::read(node, run, false, name.as_deref())? else {
                    continue;
                };
                found
                    .past
                    .admitted(&filter)
                    .for_each(|piece| summary.add(&StatisticsSample::of(piece.data())));
            }
            check_filter_cost(&filter)?;
            let groups = summary.finish().into_iter();
            Ok(RecordListSummary { summary: groups.map(to_struct).collect() })
        });
        answer.await
    }
}

fn to_struct(fields: serde_json::Map<String, Json>) -> Struct {
    Struct {
        fields: fields.into_iter().map(|(name, value)| (name, to_wire_value(value))).collect(),
    }
}

fn to_wire_value(value: Json) -> WireValue {
    let kind = match value {
        Json::Null => Kind::NullValue(0),
        Json::Bool(it) => Kind::BoolValue(it),
        Json::Number(it) => Kind::NumberValue(it.as_f64().unwrap_or_default()),
        Json::String(it) => Kind::StringValue(it),
        Json::Array(items) => {
            Kind::ListValue(ListValue { values: items.into_iter().map(to_wire_value).collect() })
        }
        Json::Object(fields) => Kind::StructValue(to_struct(fields)),
    };
    WireValue { kind: Some(kind) }
}
