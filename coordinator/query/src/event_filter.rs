//! Filters for the event stream, which coordinators and `tenon events` share.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde::de::value::{Error as ValueError, StrDeserializer};
use tenon_engine::RunId;
use tenon_engine::event::Status;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::SubscribeRequest;

use crate::fields;
use crate::run_events::RunFilter;

/// Maximum number of values of one filter. Each event is compared with all of them.
const MAX_FILTER_VALUES: usize = 1000;

/// A client's filter for the event stream. A field that is an empty list or string matches all
/// events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// The sequence number of the last event that the client has seen. Only later events match.
    pub since: u64,
    /// Whether the client also wants new events. Otherwise, the stream ends after the existing
    /// ones.
    pub follow: bool,
    /// Restricts the stream to one run, or `None` for all runs. A restricted stream ends after the
    /// run's `run-end` event.
    pub run: Option<RunId>,
    /// Restricts the stream to events in this namespace.
    pub namespace: String,
    /// The namespaces to which the client has access. Events in other namespaces never match.
    pub namespaces: BTreeSet<String>,
    /// The kinds of events that match, such as `run-end`.
    pub kinds: Vec<String>,
    /// Restricts the stream to these tasks, each given by its pipeline task name or its TaskRun
    /// name.
    pub tasks: Vec<String>,
    /// Restricts the stream to the steps and sidecars with these names.
    pub steps: Vec<String>,
    /// Restricts the stream to events whose own `status` has one of these values.
    pub statuses: Vec<String>,
    /// Restricts the stream to the events of certain runs.
    pub runs: RunFilter,
    /// The number of events after which the stream ends.
    pub limit: Option<u64>,
}

/// The fields of an event that are compared with a filter.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventHeader<'a> {
    #[serde(borrow)]
    pub kind: Cow<'a, str>,
    pub seq: u64,
    #[serde(borrow, default)]
    pub run_id: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    namespace: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    task: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    pub task_run: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    step: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    status: Option<Cow<'a, str>>,
}

impl EventFilter {
    /// Validates a request. The caller must resolve `since_now`, and restrict the namespaces.
    pub fn new(request: SubscribeRequest) -> Result<EventFilter> {
        for (filter, field, values) in [
            ("kind", "kinds", &request.kinds),
            ("task", "tasks", &request.tasks),
            ("step", "steps", &request.steps),
            ("status", "statuses", &request.statuses),
            ("pipeline", "pipelines", &request.pipelines),
            ("repository", "repositories", &request.repositories),
            ("label", "labels", &request.labels),
        ] {
            check_size(field, values)?;
            // An empty kind is reported as an unknown one.
            if field != "kinds" && values.iter().any(|value| value.trim().is_empty()) {
                let message = format!("the filter {filter} has an empty value");
                let fault = Fault::new(codes::INVALID_PARAMETER, message);
                return Err(fault.hint("specify a value, or omit the filter").field(field));
            }
        }
        fields::kinds(&request.kinds)?;
        check_statuses(&request.statuses, &request.kinds)?;
        if !request.namespace.is_empty() {
            fields::namespace(&request.namespace)?;
        }
        if request.limit == Some(0) {
            let fault = Fault::new(codes::INVALID_PARAMETER, "the limit must be at least 1");
            return Err(fault.hint("omit the limit to get all events").field("limit"));
        }
        if request.since_now && request.since > 0 {
            let message = "since_now cannot be combined with since";
            let fault = Fault::new(codes::INVALID_PARAMETER, message);
            return Err(fault.hint("omit one of them").field("since"));
        }
        let run = Some(request.run.as_str()).filter(|id| !id.is_empty());
        Ok(EventFilter {
            since: request.since,
            follow: request.follow,
            run: run.map(fields::run_id).transpose()?,
            namespace: request.namespace,
            namespaces: BTreeSet::new(),
            kinds: request.kinds,
            tasks: request.tasks,
            steps: request.steps,
            statuses: request.statuses,
            runs: RunFilter::new(request.pipelines, request.repositories, &request.labels)?,
            limit: request.limit,
        })
    }

    /// Returns whether an event belongs to the selected run. `run` is the ID of the selected run as
    /// a string.
    pub fn is_of_run(&self, run: &str, head: &EventHeader<'_>) -> bool {
        self.run.is_none() || head.run_id.as_deref() == Some(run)
    }

    /// Returns whether the filter can match step or sidecar output.
    pub fn wants_output(&self) -> bool {
        self.statuses.is_empty()
            && (self.kinds.is_empty() || self.kinds.iter().any(|kind| kind.ends_with("-log")))
    }

    /// Returns whether an event belongs to one of the selected tasks.
    pub fn is_of_tasks(&self, head: &EventHeader<'_>) -> bool {
        contains_any(&self.tasks, &[&head.task, &head.task_run])
    }

    /// Returns whether the event's own keys match the filter. Its run is checked separately, with
    /// [`EventFilter::is_of_run`] and [`crate::run_events::RunMatcher`].
    pub fn matches(&self, head: &EventHeader<'_>) -> bool {
        (self.kinds.is_empty() || self.kinds.iter().any(|kind| *kind == head.kind))
            && (self.namespace.is_empty() || head.namespace.as_deref() == Some(&self.namespace))
            && (self.namespaces.is_empty()
                || head.namespace.as_deref().is_some_and(|it| self.namespaces.contains(it)))
            && self.is_of_tasks(head)
            && contains_any(&self.steps, &[&head.step])
            && contains_any(&self.statuses, &[&head.status])
    }
}

fn check_size(field: &str, values: &[String]) -> Result<()> {
    if values.len() <= MAX_FILTER_VALUES {
        return Ok(());
    }
    let message =
        format!("the filter {field} has {} names; the limit is {MAX_FILTER_VALUES}", values.len());
    Err(Fault::new(codes::INVALID_FIELD, message).hint("omit the filter").field(field))
}

/// Fails if a status is unknown, or if no event of these kinds has a status.
fn check_statuses(statuses: &[String], kinds: &[String]) -> Result<()> {
    let refuse = |message: String, hint: &str| {
        Err(Fault::new(codes::INVALID_STATUS, message).hint(hint).field("statuses"))
    };
    let is_unknown = |name: &&String| {
        let name: StrDeserializer<'_, ValueError> = name.as_str().into_deserializer();
        Status::deserialize(name).is_err()
    };
    if let Some(unknown) = statuses.iter().find(is_unknown) {
        return refuse(
            format!("unknown event status {unknown:?}"),
            "use succeeded, failed, infrafailed, timeout, cancelled, skipped or not-run",
        );
    }
    let has_status =
        |kind: &String| kind.ends_with("-end") || kind == "task-retry" || kind == "task-skip";
    if statuses.is_empty() || kinds.is_empty() || kinds.iter().any(has_status) {
        return Ok(());
    }
    refuse(
        format!("the filter status matches nothing, because {} events have no status", kinds[0]),
        "status selects events by their own outcome; use it with a kind such as run-end or task-end",
    )
}

/// Returns true if `wanted` is empty or contains any of `names`.
fn contains_any(wanted: &[String], names: &[&Option<Cow<'_, str>>]) -> bool {
    let is = |wanted: &String| names.iter().any(|name| name.as_deref() == Some(wanted));
    wanted.is_empty() || wanted.iter().any(is)
}
