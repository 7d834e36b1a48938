//! Lists of runs: filters, pages and page tokens.

use std::ops::RangeInclusive;

use prost::Message;
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_labels::LabelSelector;
use tenon_proto::control::v1::{ListRunsRequest, Run};

use crate::page_token::PageToken;
use crate::run_facts::status_number;
use crate::run_search::RunSearch;
use crate::{Filter, IndexedRun, fields};

/// Default number of runs on a page.
const DEFAULT_PAGE_SIZE: u32 = 100;
/// Maximum number of runs on a page.
const MAX_PAGE_SIZE: u32 = 1000;

const DAY_MS: i64 = 24 * 3_600_000;

const STATUSES: [&str; 7] =
    ["pending", "running", "succeeded", "failed", "infrafailed", "timeout", "cancelled"];

/// A validated request for a list of runs.
#[derive(Clone, Debug)]
pub struct RunQuery {
    request: ListRunsRequest,
    filter: Filter,
    labels: LabelSelector,
    search: RunSearch,
    /// The IDs that have the requested beginning, or `None` if there are none.
    ids: Option<RangeInclusive<RunId>>,
    since: Option<Time>,
    until: Option<Time>,
    /// Only runs that were accepted before this run are returned.
    pub before: Option<RunId>,
    /// The maximum number of runs on the page.
    pub page: usize,
}

impl RunQuery {
    /// Validates a request.
    pub fn new(request: ListRunsRequest) -> Result<RunQuery> {
        if let Some(invalid) = request.status.iter().find(|it| !STATUSES.contains(&it.as_str())) {
            return Err(Fault::new(codes::INVALID_STATUS, format!("unknown status {invalid:?}"))
                .hint(format!("use one of {}", STATUSES.join(", ")))
                .field("status"));
        }
        if !["", "PipelineRun", "TaskRun"].contains(&request.kind.as_str()) {
            let message = format!("unknown kind {:?}", request.kind);
            return Err(Fault::new(codes::INVALID_KIND, message)
                .hint("use PipelineRun or TaskRun")
                .field("kind"));
        }
        if !request.namespace.is_empty() {
            fields::namespace(&request.namespace)?;
        }
        if request.page_size > MAX_PAGE_SIZE {
            let message = format!("the page size must be at most {MAX_PAGE_SIZE}");
            return Err(Fault::new(codes::INVALID_PAGE_SIZE, message).field("pageSize"));
        }
        let filter = read_filter(&request.filter)?;
        let labels = LabelSelector::parse_for_request(&request.labels).map_err(|why| {
            Fault::new(
                codes::INVALID_LABELS,
                format!("invalid label selector {:?}: {why}", request.labels),
            )
            .hint("use key=value, key!=value, key or !key, separated by commas")
            .field("labels")
        })?;
        let search = RunSearch::new(&request)?;
        let since = parse_time_or_date("since", &request.since, 0)?;
        let until = parse_time_or_date("until", &request.until, DAY_MS)?;
        let page = match request.page_size {
            0 => DEFAULT_PAGE_SIZE,
            size => size,
        } as usize;
        // Starting at the end of the time range avoids reading all newer runs.
        let before = until.and_then(first_id_at);
        let ids = find_ids(&request.id_prefix);
        let mut query =
            RunQuery { request, filter, labels, search, ids, since, until, before, page };
        if !query.request.page_token.is_empty() {
            query.before = Some(query.parse_token()?);
        }
        Ok(query)
    }

    /// The CEL filter of the request.
    pub fn filter(&self) -> &Filter {
        &self.filter
    }

    /// The namespace of the requested runs, or `None` for all namespaces.
    pub fn namespace(&self) -> Option<&str> {
        Some(self.request.namespace.as_str()).filter(|name| !name.is_empty())
    }

    /// The repository of the requested runs, or `None` for all runs.
    pub fn repository(&self) -> Option<&str> {
        Some(self.request.repository.as_str()).filter(|name| !name.is_empty())
    }

    /// Whether the request has a condition that [`RunQuery::may_admit`] checks, besides the namespace.
    pub fn has_indexed_condition(&self) -> bool {
        let ListRunsRequest { kind, status, name, id_prefix, labels, .. } = &self.request;
        !status.is_empty() || [kind, name, id_prefix, labels].iter().any(|it| !it.is_empty())
    }

    /// Returns false if the index shows that [`RunQuery::admits`] rejects a run.
    pub fn may_admit(&self, run: IndexedRun<'_>) -> bool {
        let ListRunsRequest { kind, status, name, .. } = &self.request;
        self.ids.as_ref().is_some_and(|ids| ids.contains(&run.id()))
            && (status.is_empty() || status.iter().any(|it| status_number(it) == run.status()))
            && run.may_have_labels(&self.labels)
            && self.namespace().is_none_or(|namespace| namespace == run.namespace())
            && (kind.is_empty() || kind == run.kind())
            && run.name().contains(name)
    }

    /// Whether a run matches all conditions of the request except [`RunQuery::filter`].
    pub fn admits(&self, run: &Run) -> bool {
        let request = &self.request;
        let equals = |expected: &String, actual: &String| expected.is_empty() || expected == actual;
        let contains =
            |expected: &String, actual: &String| expected.is_empty() || actual.contains(expected);
        equals(&request.namespace, &run.namespace)
            && equals(&request.kind, &run.kind)
            && (request.status.is_empty() || request.status.contains(&run.status))
            && contains(&request.name, &run.name)
            && contains(&request.pipeline, &run.pipeline)
            && run.id.starts_with(&request.id_prefix.to_ascii_uppercase())
            && self.labels.matches(|key| run.labels.get(key).map(String::as_str))
            && self.search.matches(run)
            && self.admits_time(run)
    }

    /// Returns true if the search can stop at `run`, because all older runs fall outside the
    /// requested time range.
    pub fn ends_before(&self, run: &Run) -> bool {
        let Ok(id) = run.id.parse::<RunId>() else { return false };
        self.since.is_some_and(|since| created(id) < since)
    }

    fn admits_time(&self, run: &Run) -> bool {
        let Ok(id) = run.id.parse::<RunId>() else { return false };
        self.since.is_none_or(|since| created(id) >= since)
            && self.until.is_none_or(|until| created(id) < until)
    }

    /// Creates the token for the page that follows the run `last`.
    pub fn token(&self, last: RunId) -> String {
        PageToken { run: last, numbers: [] }.encode(&self.encode_filters())
    }

    fn parse_token(&self) -> Result<RunId> {
        let token = PageToken::<0>::decode(&self.request.page_token, &self.encode_filters());
        token.map(|token| token.run).map_err(|error| {
            Fault::new(codes::INVALID_PAGE_TOKEN, error.to_string())
                .hint("repeat the request with the page token and the filters of the previous page")
                .field("pageToken")
        })
    }

    /// Returns the filters of the request as bytes. The page size is not included, because it may
    /// change between pages.
    fn encode_filters(&self) -> Vec<u8> {
        ListRunsRequest { page_token: String::new(), page_size: 0, ..self.request.clone() }
            .encode_to_vec()
    }
}

/// Parses a CEL filter.
pub fn read_filter(text: &str) -> Result<Filter> {
    Filter::new(text).map_err(|invalid| {
        let hint = "docs/pipelines/history.md describes the fields for filters, for example data.metadata.name == 'build'";
        let mut fault = Fault::new(codes::INVALID_FILTER, invalid.to_string()).hint(hint).field("filter");
        if let Some(detail) = fault.0.details.last_mut() {
            (detail.line, detail.column) = (invalid.line, invalid.column);
        }
        fault
    })
}

/// Fails if the results of a filter must be discarded, because it has exceeded its cost limit.
pub fn check_filter_cost(filter: &Filter) -> Result<()> {
    filter.check_cost().map_err(|limit| {
        let message = format!("this filter is too slow: {limit}");
        Fault::new(codes::INVALID_FILTER_COST, message)
            .hint("use simpler regular expressions and smaller fields, or add a condition that selects fewer runs")
            .field("filter")
    })
}

/// Parses a time in the format of RFC 3339, or a date such as `2026-11-22`. A date stands for the
/// time `offset_ms` after the start of that day in UTC.
fn parse_time_or_date(field: &str, text: &str, offset_ms: i64) -> Result<Option<Time>> {
    match fields::time(field, &format!("{text}T00:00:00Z")) {
        Ok(midnight) => Ok(midnight.map(|midnight| midnight.plus_millis(offset_ms))),
        Err(_) => fields::time(field, text),
    }
}

/// Returns the range of the run IDs that begin with `prefix`.
fn find_ids(prefix: &str) -> Option<RangeInclusive<RunId>> {
    // The first of the 26 characters only stands for three bits.
    let prefix = prefix.to_ascii_uppercase();
    let last = if prefix.is_empty() { "7" } else { &prefix };
    Some(format!("{prefix:0<26}").parse().ok()?..=format!("{last:Z<26}").parse().ok()?)
}

/// Returns the lowest ID of a run that is accepted at `time`, or `None` if a run ID cannot contain
/// this time. A run ID consists of 48 bits for the time and 80 random bits.
fn first_id_at(time: Time) -> Option<RunId> {
    let bits = u128::try_from(time.0).ok()?.checked_mul(1 << 80)?;
    Some(RunId(bits.into()))
}

/// The time when a run was accepted, which is part of its ID.
fn created(run: RunId) -> Time {
    Time(i64::try_from(run.0.timestamp_ms()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "01HF7YAT00000000000000000A";

    fn run() -> Run {
        Run {
            id: ID.to_owned(),
            namespace: "team".to_owned(),
            kind: "PipelineRun".to_owned(),
            name: "build-x7".to_owned(),
            pipeline: "build".to_owned(),
            status: "running".to_owned(),
            labels: [("tier".to_owned(), "web".to_owned())].into(),
            ..Run::default()
        }
    }

    fn query(change: impl FnOnce(&mut ListRunsRequest)) -> Result<RunQuery> {
        let mut request = ListRunsRequest::default();
        change(&mut request);
        RunQuery::new(request)
    }

    #[test]
    fn each_filter_selects_runs() {
        let admits = |change: &dyn Fn(&mut ListRunsRequest)| query(change).unwrap().admits(&run());
        assert!(admits(&|_| ()));
        assert!(admits(&|it| it.namespace = "team".into()));
        assert!(!admits(&|it| it.namespace = "other".into()));
        assert!(admits(&|it| it.status = vec!["failed".into(), "running".into()]));
        assert!(!admits(&|it| it.status = vec!["failed".into()]));
        assert!(!admits(&|it| it.kind = "TaskRun".into()));
        assert!(admits(&|it| it.name = "d-x".into()));
        assert!(!admits(&|it| it.pipeline = "deploy".into()));
        assert!(admits(&|it| it.id_prefix = "01hf7".into()));
        assert!(!admits(&|it| it.id_prefix = "01J".into()));
        assert!(admits(&|it| it.labels = "tier=web, !old ,tier".into()));
        assert!(!admits(&|it| it.labels = "tier!=web".into()));
        assert!(!admits(&|it| it.labels = "old".into()));
        // The time in the run ID is 2023-11-14T22:13:20Z.
        assert!(admits(&|it| it.since = "2023-11-14T22:13:20Z".into()));
        assert!(!admits(&|it| it.since = "2023-11-14T22:13:21Z".into()));
        assert!(!admits(&|it| it.until = "2023-11-14T22:13:20Z".into()));
    }

    #[test]
    fn a_range_of_dates_includes_its_first_and_last_day() {
        let between = |since: &str, until: &str| {
            let query = query(|it| (it.since, it.until) = (since.into(), until.into())).unwrap();
            let is_read = query.before.is_none_or(|before| ID.parse::<RunId>().unwrap() < before);
            is_read && query.admits(&run())
        };
        assert!(between("2023-11-14", "2023-11-14"));
        assert!(between("", "2023-11-14T22:13:20.001Z"));
        assert!(!between("2023-11-15", ""));
        assert!(!between("", "2023-11-13"));
        assert!(!between("", "1960-01-01"));
        assert_eq!(query(|it| it.since = "2023-02-30".into()).unwrap_err().code(), "invalid/time");
    }

    #[test]
    fn a_page_token_requires_the_same_filters() {
        let first = query(|it| it.namespace = "team".into()).unwrap();
        let token = first.token(ID.parse().unwrap());
        let next = query(|it| {
            it.namespace = "team".into();
            it.page_size = 7;
            it.page_token = token.clone();
        });
        assert_eq!(next.unwrap().before, Some(ID.parse().unwrap()));
        for (namespace, token) in [("other", &*token), ("team", "abc"), ("team", "%%"), ("", "AA")]
        {
            let fault = query(|it| {
                it.namespace = namespace.into();
                it.page_token = token.into();
            });
            assert_eq!(fault.unwrap_err().code(), "invalid/page-token", "{token}");
        }
    }

    #[test]
    fn invalid_requests_are_rejected() {
        let code = |change: &dyn Fn(&mut ListRunsRequest)| query(change).unwrap_err().0.code;
        assert_eq!(code(&|it| it.status = vec!["done".into()]), "invalid/status");
        assert_eq!(code(&|it| it.kind = "Pod".into()), "invalid/kind");
        assert_eq!(code(&|it| it.page_size = 1001), "invalid/page-size");
        assert_eq!(code(&|it| it.labels = "a b=c".into()), "invalid/labels");
        assert_eq!(code(&|it| it.labels = ",".into()), "invalid/labels");
        assert_eq!(code(&|it| it.until = "now".into()), "invalid/time");
    }
}
