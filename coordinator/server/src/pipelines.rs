//! Statistics about the newest runs of each Pipeline.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use schemars::JsonSchema;
use serde::Serialize;
use tenon_coordinator::Handle;
use tenon_member::fault::Result;
use tenon_proto::control::v1::Run;
use tenon_query::fields;
use tenon_query::test_reports::pipeline_of;

use crate::api::{Api, RequestContext};

/// Maximum number of recent runs that the response contains for each Pipeline.
const MAX_RUNS_PER_PIPELINE: usize = 10;

/// The Pipelines that have recent runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PipelinesView {
    /// The Pipelines, sorted by namespace and name.
    pub pipelines: Vec<PipelineView>,
}

/// A Pipeline with its newest runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PipelineView {
    /// The namespace of the runs.
    pub namespace: String,
    /// The name of the Pipeline. If the runs do not contain it, the common prefix of their names.
    pub name: String,
    /// The newest runs, newest first. At most ten.
    pub runs: Vec<Outcome>,
    /// The median duration of the recent successful runs, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usual_ms: Option<i64>,
    /// The end time of the first failed run since the last success (RFC 3339). Empty if the latest
    /// run to end was successful.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub broken_since: String,
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Outcome {
    /// The ID of the run.
    pub id: String,
    /// The status of the run, as in the list of runs.
    pub status: String,
    /// The time when the run was created (RFC 3339).
    pub created_at: String,
    /// The duration in milliseconds, after the run has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<i64>,
}

impl Api {
    /// Returns statistics about the newest runs of each Pipeline.
    pub async fn pipelines(
        &self,
        wanted: PipelineFilter,
        context: RequestContext,
    ) -> Result<PipelinesView> {
        let mut found = PipelineCollector::default();
        if !wanted.run.is_empty() {
            let id = fields::run_id(&wanted.run)?;
            let run = self.read(&context, id, move |node: &Handle| node.get_run(id)).await?;
            found.only = Some(pipeline_key(&run));
        }
        let mut told = self
            .visit_recent_runs(wanted.namespace, &context, found, PipelineCollector::add)
            .await?
            .finish();
        if wanted.broken {
            told.pipelines.retain(|pipeline| !pipeline.broken_since.is_empty());
        }
        Ok(told)
    }
}

/// A filter for the Pipelines in a response. An empty field matches all Pipelines.
#[derive(Debug, Default)]
pub struct PipelineFilter {
    /// The namespace of the runs.
    pub namespace: String,
    /// The ID of a run. Only the Pipeline of this run matches.
    pub run: String,
    /// Whether only broken Pipelines match. A Pipeline is broken if the latest run to end has
    /// failed.
    pub broken: bool,
}

/// The namespace and the name of a Pipeline.
type PipelineKey = (String, String);

fn pipeline_key(run: &Run) -> PipelineKey {
    (run.namespace.clone(), pipeline_of(run).to_owned())
}

/// Groups runs by Pipeline. The runs are added from the newest to the oldest.
#[derive(Default)]
struct PipelineCollector {
    /// The Pipeline that was requested, or `None` if all Pipelines were requested.
    only: Option<PipelineKey>,
    seen: BTreeMap<PipelineKey, CollectedPipeline>,
}

#[derive(Default)]
struct CollectedPipeline {
    view: PipelineView,
    /// The durations of the recent successful runs, in milliseconds.
    durations: VecDeque<i64>,
    /// Whether a successful run was found. Failures of older runs then do not matter, because the
    /// Pipeline has worked since.
    is_mended: bool,
}

impl PipelineCollector {
    fn add(&mut self, run: &Run) -> ControlFlow<()> {
        let key = pipeline_key(run);
        if self.only.as_ref().is_some_and(|only| *only != key) {
            return ControlFlow::Continue(());
        }
        let seen = self.seen.entry(key).or_default();
        if seen.view.runs.len() < MAX_RUNS_PER_PIPELINE {
            seen.view.runs.push(Outcome {
                id: run.id.clone(),
                status: run.status.clone(),
                created_at: run.created_at.clone(),
                duration_ms: run.duration_ms,
            });
        }
        match run.status.as_str() {
            "succeeded" => {
                seen.is_mended = true;
                if seen.durations.len() < MAX_RUNS_PER_PIPELINE {
                    seen.durations.extend(run.duration_ms);
                }
            }
            "failed" | "timeout" | "infrafailed" if !seen.is_mended => {
                seen.view.broken_since = run.ended_at.clone().unwrap_or_default();
            }
            _ => {}
        }
        // Older runs cannot change the result after this many successful ones.
        match self.only.is_some() && seen.durations.len() == MAX_RUNS_PER_PIPELINE {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    fn finish(self) -> PipelinesView {
        let told = self.seen.into_iter().map(|((namespace, name), seen)| {
            let mut durations = Vec::from(seen.durations);
            durations.sort_unstable();
            let usual_ms = durations.get(durations.len() / 2).copied();
            PipelineView { namespace, name, usual_ms, ..seen.view }
        });
        PipelinesView { pipelines: told.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipeline_is_broken_since_the_first_failure_after_the_last_success() {
        let run = |number: u32, name: &str, status: &str| Run {
            id: number.to_string(),
            namespace: "web".to_owned(),
            name: name.to_owned(),
            status: status.to_owned(),
            duration_ms: Some(i64::from(number)),
            ended_at: Some(format!("t{number}")),
            ..Run::default()
        };
        let mut found = PipelineCollector::default();
        for newest_first in [
            run(9, "api-x7k2p", "running"),
            run(8, "api-b5bbb", "failed"),
            run(7, "api-bbbbb", "cancelled"),
            run(6, "api-ccccc", "timeout"),
            run(5, "api-ddddd", "succeeded"),
            run(4, "api-gwggg", "failed"),
            run(3, "api-fffff", "succeeded"),
            run(2, "docs", "succeeded"),
        ] {
            assert!(found.add(&newest_first).is_continue());
        }
        let told = found.finish().pipelines;
        let [api, docs] = &told[..] else { panic!("{told:?}") };
        assert_eq!((api.name.as_str(), api.broken_since.as_str()), ("api", "t6"));
        assert_eq!((api.runs.len(), api.usual_ms), (7, Some(5)));
        assert_eq!((docs.name.as_str(), docs.broken_since.as_str()), ("docs", ""));

        let mut found = PipelineCollector {
            only: Some(pipeline_key(&run(1, "docs", ""))),
            ..PipelineCollector::default()
        };
        assert!(found.add(&run(30, "api", "succeeded")).is_continue());
        let looked =
            (0..20).rev().take_while(|it| found.add(&run(*it, "docs", "succeeded")).is_continue());
        assert_eq!(looked.count(), 9, "the search stops after ten runs");
        assert_eq!(found.finish().pipelines.len(), 1);
    }
}
