//! Filters for the event stream.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Deserialize;
use tenon_engine::RunId;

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
}

/// The fields of an event that are compared with a filter.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventHeader<'a> {
    #[serde(borrow)]
    pub kind: Cow<'a, str>,
    pub seq: u64,
    #[serde(borrow, default)]
    run_id: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    namespace: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    task: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    pub task_run: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    step: Option<Cow<'a, str>>,
}

impl EventFilter {
    /// Returns whether an event belongs to the selected run. `run` is the ID of the selected run as
    /// a string.
    pub fn is_of_run(&self, run: &str, head: &EventHeader<'_>) -> bool {
        self.run.is_none() || head.run_id.as_deref() == Some(run)
    }

    /// Returns whether the filter can match step or sidecar output.
    pub fn wants_output(&self) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|kind| kind.ends_with("-log"))
    }

    /// Returns whether an event belongs to one of the selected tasks.
    pub fn is_of_tasks(&self, head: &EventHeader<'_>) -> bool {
        contains_any(&self.tasks, &[&head.task, &head.task_run])
    }

    /// Returns whether an event matches the filter. The run is checked separately, with
    /// [`EventFilter::is_of_run`].
    pub fn matches(&self, head: &EventHeader<'_>) -> bool {
        (self.kinds.is_empty() || self.kinds.iter().any(|kind| *kind == head.kind))
            && (self.namespace.is_empty() || head.namespace.as_deref() == Some(&self.namespace))
            && (self.namespaces.is_empty()
                || head.namespace.as_deref().is_some_and(|it| self.namespaces.contains(it)))
            && self.is_of_tasks(head)
            && contains_any(&self.steps, &[&head.step])
    }
}

/// Returns true if `wanted` is empty or contains any of `names`.
fn contains_any(wanted: &[String], names: &[&Option<Cow<'_, str>>]) -> bool {
    let is = |wanted: &String| names.iter().any(|name| name.as_deref() == Some(wanted));
    wanted.is_empty() || wanted.iter().any(is)
}
