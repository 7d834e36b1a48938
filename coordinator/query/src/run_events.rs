//! Selects the events of runs by pipeline, repository and label.
//!
//! Only `run-*` events have these keys. All other events of a run follow its `run-start`, and match
//! if that event does. Events never change, so the selection is the same from every position.

use std::collections::BTreeMap;

use serde::Deserialize;
use tenon_engine::{Event, RunId};
use tenon_fault::{Fault, Result, codes};
use tenon_labels::LabelSelector;
use tenon_proto::control::v1::Run;

use crate::event_filter::{EventFilter, EventHeader};

/// Maximum number of runs in progress whose result a [`RunMatcher`] remembers.
const MAX_REMEMBERED_RUNS: usize = 50_000;

/// Conditions for runs. An empty field matches all runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunFilter {
    pipelines: Vec<String>,
    repositories: Vec<String>,
    labels: LabelSelector,
}

/// The properties of a run that a [`RunFilter`] compares.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunKeys {
    pipeline_name: Option<String>,
    origin: Option<Origin>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Origin {
    repository: Option<String>,
}

/// Applies a filter to consecutive events. Its memory depends on the number of runs that are in
/// progress at one position of the stream, and not on the number of events.
#[derive(Default)]
pub struct RunMatcher {
    /// Whether each run that has started and not yet ended matches the filter.
    started: BTreeMap<RunId, bool>,
}

/// Whether an event belongs in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    Included,
    Excluded,
    /// The event's own keys match, but the matcher has not seen the start of this run. Call
    /// [`RunMatcher::remember`], and try again.
    NeedsStart(RunId),
}

impl From<bool> for Selection {
    fn from(is_match: bool) -> Selection {
        if is_match { Selection::Included } else { Selection::Excluded }
    }
}

impl RunFilter {
    /// Creates a filter. Fails if a label selector is invalid.
    pub(crate) fn new(
        pipelines: Vec<String>,
        repositories: Vec<String>,
        labels: &[String],
    ) -> Result<RunFilter> {
        let selector = labels.join(",");
        let labels = LabelSelector::parse_for_request(&selector).map_err(|why| {
            Fault::new(codes::INVALID_LABELS, format!("invalid label selector {selector:?}: {why}"))
                .hint("use key=value, key!=value, key or !key, separated by commas")
                .field("labels")
        })?;
        Ok(RunFilter { pipelines, repositories, labels })
    }

    fn matches(&self, run: &RunKeys) -> bool {
        let allows = |names: &[String], name: Option<&String>| {
            names.is_empty() || name.is_some_and(|name| names.contains(name))
        };
        let repository = run.origin.as_ref().and_then(|origin| origin.repository.as_ref());
        // Lists of runs show the pipeline of a repository as `REPOSITORY/PIPELINE`.
        let qualified = repository.zip(run.pipeline_name.as_ref());
        let qualified = qualified.map(|(repository, pipeline)| format!("{repository}/{pipeline}"));
        (allows(&self.pipelines, run.pipeline_name.as_ref())
            || allows(&self.pipelines, qualified.as_ref()))
            && allows(&self.repositories, repository)
            && self.labels.matches(|key| run.labels.get(key).map(String::as_str))
    }
}

impl RunKeys {
    /// Reads the keys from the JSON of a `run-*` event.
    pub fn parse(json: &[u8]) -> Result<RunKeys> {
        let mut keys: RunKeys = serde_json::from_slice(json).map_err(Fault::internal)?;
        // The events of early releases have neither `origin` nor `pipelineName`.
        if keys.origin.is_none() {
            let event: Event = serde_json::from_slice(json).map_err(Fault::internal)?;
            keys.pipeline_name = event.pipeline_name().map(str::to_owned);
        }
        Ok(keys)
    }
}

impl From<Run> for RunKeys {
    fn from(run: Run) -> RunKeys {
        let origin = Some(Origin { repository: Some(run.repository) });
        RunKeys { pipeline_name: Some(run.pipeline_name), origin, labels: run.labels }
    }
}

impl RunMatcher {
    /// Compares the next event with all conditions of `filter` except for its position and run ID.
    /// `head` was parsed from `json`.
    pub fn select(
        &mut self,
        filter: &EventFilter,
        head: &EventHeader<'_>,
        json: &[u8],
    ) -> Result<Selection> {
        let is_wanted = filter.matches(head);
        let is_of_whole_run = head.kind.starts_with("run-");
        if filter.runs == RunFilter::default() || !(is_wanted || is_of_whole_run) {
            return Ok(Selection::from(is_wanted));
        }
        let Some(run) = &head.run_id else { return Ok(Selection::Excluded) };
        let run: RunId = run.parse().map_err(Fault::internal)?;
        if head.kind == "run-start" {
            self.remember(filter, run, Some(&RunKeys::parse(json)?));
        } else if is_of_whole_run {
            if head.kind == "run-end" {
                self.started.remove(&run);
            }
            return Ok(Selection::from(is_wanted && filter.runs.matches(&RunKeys::parse(json)?)));
        }
        Ok(match self.started.get(&run) {
            Some(is_match) => Selection::from(is_wanted && *is_match),
            None => Selection::NeedsStart(run),
        })
    }

    /// Records the keys of a run's `run-start`. Without them, the run's events are excluded.
    pub fn remember(&mut self, filter: &EventFilter, run: RunId, keys: Option<&RunKeys>) {
        if self.started.len() == MAX_REMEMBERED_RUNS {
            self.started.pop_first();
        }
        self.started.insert(run, keys.is_some_and(|keys| filter.runs.matches(keys)));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tenon_proto::control::v1::SubscribeRequest;

    use super::*;

    fn is_selected(matcher: &mut RunMatcher, kind: &str, mut event: Value) -> bool {
        let request = SubscribeRequest {
            pipelines: vec!["ci".to_owned(), "shop/docs".to_owned()],
            ..Default::default()
        };
        event["kind"] = kind.into();
        event["seq"] = 1.into();
        event["time"] = "2026-01-02T03:04:05.678Z".into();
        event["runId"] = "01JD3ZQ2T9F8V6K4M1N7P5R3S0".into();
        let json = event.to_string().into_bytes();
        let (filter, head) = (EventFilter::new(request).unwrap(), serde_json::from_slice(&json));
        matcher.select(&filter, &head.unwrap(), &json).unwrap() == Selection::Included
    }

    #[test]
    fn a_run_is_remembered_only_until_its_end() {
        let mut matcher = RunMatcher::default();
        let keys = json!({"pipelineName": "ci", "origin": {}});
        assert!(is_selected(&mut matcher, "run-start", keys.clone()));
        assert!(is_selected(&mut matcher, "task-end", json!({})));
        assert!(is_selected(&mut matcher, "run-end", keys));
        assert!(matcher.started.is_empty());
    }

    #[test]
    fn a_pipeline_can_have_the_name_of_its_repository_as_a_prefix() {
        for (repository, is_expected) in [("shop", true), ("web", false)] {
            let keys = json!({"pipelineName": "docs", "origin": {"repository": repository}});
            assert_eq!(is_selected(&mut RunMatcher::default(), "run-start", keys), is_expected);
        }
    }

    #[test]
    fn runs_of_early_releases_are_selected_by_their_pipeline() {
        let keys = json!({"pipeline": "ci", "pipelineRun": "first"});
        assert!(is_selected(&mut RunMatcher::default(), "run-start", keys));
    }
}
