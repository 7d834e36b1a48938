//! Statistics about the newest runs of each Pipeline.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use schemars::JsonSchema;
use serde::Serialize;
use tenon_engine::PipelineKey;
use tenon_fault::Result;
use tenon_node::Handle;
use tenon_proto::control::v1::Run;
use tenon_query::comparison::differ_only_in_branch;
use tenon_query::{fields, is_unrepresentative, pipeline_key};
use tenon_service::blocking;

use super::repositories::is_obsolete;
use crate::api::{Api, RequestContext};

/// Maximum number of recent runs that the response contains for each Pipeline.
const MAX_RUNS_PER_PIPELINE: usize = 10;

/// The Pipelines that have recent runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PipelinesView {
    /// The Pipelines, sorted by namespace, repository, branch and name.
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
    /// The name of the repository. Empty for runs without a repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository: String,
    /// The branch of the runs. Empty for runs without a branch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub branch: String,
    /// The number of the pull request for which the runs were started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<u64>,
    /// Whether the runs are for the main branch of their repository, or have no branch.
    pub main_branch: bool,
    /// The newest runs, newest first. At most ten.
    pub runs: Vec<Outcome>,
    /// The median duration of the recent successful runs, in milliseconds. If the request selects a
    /// run whose branch has no successful runs, the other branches of the repository are used.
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
        let mut found = self
            .visit_recent_runs(wanted.namespace, &context, found, PipelineCollector::add)
            .await?;
        if !wanted.all_branches && wanted.run.is_empty() {
            found.retain_main_branches();
            let node = self.node.clone();
            found = blocking(move || found.without_obsolete(&node)).await?;
        }
        let mut view = found.finish();
        if wanted.broken {
            view.pipelines.retain(|pipeline| !pipeline.broken_since.is_empty());
        }
        Ok(view)
    }
}

/// A filter for the Pipelines in a response. An empty string matches all Pipelines.
#[derive(Debug, Default)]
pub struct PipelineFilter {
    /// The namespace of the runs.
    pub namespace: String,
    /// The ID of a run. Only the Pipeline of this run matches.
    pub run: String,
    /// Whether only broken Pipelines match. A Pipeline is broken if the latest run to end has
    /// failed.
    pub broken: bool,
    /// Whether all branches, pull requests and manual runs match. By default, only main branches match.
    pub all_branches: bool,
}

/// Groups runs by Pipeline. The runs are added from the newest to the oldest.
#[derive(Default)]
struct PipelineCollector {
    /// The Pipeline that was requested, or `None` if all Pipelines were requested.
    only: Option<PipelineKey>,
    seen: BTreeMap<PipelineKey, CollectedPipeline>,
    /// The durations of recent successful runs on the other branches of the requested Pipeline, in
    /// milliseconds.
    other_branch_durations: Vec<i64>,
}

#[derive(Default)]
struct CollectedPipeline {
    view: PipelineView,
    /// The durations of the recent successful runs, in milliseconds.
    durations: Vec<i64>,
    /// Whether a successful run was found. Failures of older runs then do not matter, because the
    /// Pipeline has worked since.
    is_mended: bool,
    /// Whether a schedule has started one of the runs.
    is_scheduled: bool,
    /// The newest run, if the files of a repository name the Pipeline.
    newest_from_files: Option<Run>,
}

impl PipelineCollector {
    fn add(&mut self, run: &Run) -> ControlFlow<()> {
        if is_unrepresentative(run) {
            return ControlFlow::Continue(());
        }
        let key = pipeline_key(run);
        if let Some(only) = self.only.as_ref().filter(|only| **only != key) {
            if differ_only_in_branch(only, &key) {
                add_duration(&mut self.other_branch_durations, run);
            }
            return ControlFlow::Continue(());
        }
        let seen = self.seen.entry(key).or_default();
        if seen.view.runs.is_empty() {
            seen.view.main_branch = run.main_branch;
            let is_in_files = run.origin.as_ref().is_some_and(|origin| !origin.pipeline.is_empty());
            seen.newest_from_files = is_in_files.then(|| run.clone());
        }
        if seen.view.runs.len() < MAX_RUNS_PER_PIPELINE {
            seen.view.runs.push(Outcome {
                id: run.id.clone(),
                status: run.status.clone(),
                created_at: run.created_at.clone(),
                duration_ms: run.duration_ms,
            });
        }
        seen.is_scheduled |= run.origin.as_ref().is_some_and(|origin| origin.kind == "schedule");
        add_duration(&mut seen.durations, run);
        match run.status.as_str() {
            "succeeded" => seen.is_mended = true,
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

    /// Keeps the Pipelines of main branches and schedules. Other runs without a repository are
    /// usually experiments, so they only count if no repository has runs.
    fn retain_main_branches(&mut self) {
        let has_repositories = self.seen.keys().any(|key| !key.repository.is_empty());
        self.seen.retain(|key, seen| {
            let is_experiment = has_repositories && key.repository.is_empty() && !seen.is_scheduled;
            seen.view.main_branch && !is_experiment
        });
    }

    /// Removes the Pipelines that their main branch no longer has. Blocks the thread.
    fn without_obsolete(mut self, node: &Handle) -> Result<PipelineCollector> {
        for (key, seen) in std::mem::take(&mut self.seen) {
            let newest = seen.newest_from_files.as_ref();
            if !newest.map_or(Ok(false), |run| is_obsolete(node, &key.name, run))? {
                self.seen.insert(key, seen);
            }
        }
        Ok(self)
    }

    fn finish(self) -> PipelinesView {
        let fallback_ms = median(self.other_branch_durations);
        let views = self.seen.into_iter().map(|(key, seen)| PipelineView {
            namespace: key.namespace,
            name: key.name,
            repository: key.repository,
            branch: key.branch,
            pull_request: key.pull_request,
            usual_ms: median(seen.durations).or(fallback_ms),
            ..seen.view
        });
        PipelinesView { pipelines: views.collect() }
    }
}

/// Adds the duration of a run to `durations` if the run succeeded and the list is not full.
fn add_duration(durations: &mut Vec<i64>, run: &Run) {
    if run.status == "succeeded" && durations.len() < MAX_RUNS_PER_PIPELINE {
        durations.extend(run.duration_ms);
    }
}

fn median(mut durations: Vec<i64>) -> Option<i64> {
    durations.sort_unstable();
    durations.get(durations.len() / 2).copied()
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
            pipeline_name: tenon_engine::event::pipeline_name(None, name).to_owned(),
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

    #[test]
    fn the_first_run_of_a_branch_gets_the_usual_duration_of_the_other_branches() {
        let run = |name: &str, branch: &str, status: &str, duration_ms| Run {
            pipeline_name: name.to_owned(),
            branch: branch.to_owned(),
            status: status.to_owned(),
            duration_ms,
            ..Run::default()
        };
        let first = run("api", "fix", "running", None);
        let mut collector =
            PipelineCollector { only: Some(pipeline_key(&first)), ..PipelineCollector::default() };
        for run in [
            first,
            run("docs", "main", "succeeded", Some(9)),
            run("api", "main", "succeeded", Some(5)),
        ] {
            assert!(collector.add(&run).is_continue());
        }
        let [api] = &collector.finish().pipelines[..] else { panic!("expected one pipeline") };
        assert_eq!((api.branch.as_str(), api.runs.len(), api.usual_ms), ("fix", 1, Some(5)));
    }
}
