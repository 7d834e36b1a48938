//! Tests of the selection of a pipeline and of its weekly statistics, with runs in an index.

use tenon_engine::PipelineKey;
use tenon_proto::control::v1::{PipelineSelector, Run};
use ulid::Ulid;

use super::*;
use crate::{Index, RunFacts, pipeline_key};

/// Friday, 2026-12-25, at 12:00 UTC.
const NOW: Time = Time(1_798_200_000_000);

/// Returns a run of the pipeline `ci` that was submitted `age_ms` before [`NOW`].
fn run(repository: &str, branch: &str, age_ms: i64, status: &str, duration_ms: i64) -> Run {
    let created = NOW.0 - age_ms;
    Run {
        id: Ulid::from_parts(created.unsigned_abs(), 0).to_string(),
        namespace: "team".to_owned(),
        kind: "PipelineRun".to_owned(),
        name: "ci-x7k2p".to_owned(),
        pipeline_name: "ci".to_owned(),
        status: status.to_owned(),
        started_at: Some(Time(created + 500).to_string()),
        ended_at: (status != "running").then(|| Time(created + 500 + duration_ms).to_string()),
        repository: repository.to_owned(),
        branch: branch.to_owned(),
        main_branch: branch == "main",
        ..Run::default()
    }
}

fn index_of(runs: &[Run]) -> Index {
    let mut index = Index::default();
    runs.iter().for_each(|run| index.load(&RunFacts::of(run).unwrap()));
    index.sort();
    index
}

fn weekly_runs(index: &Index, key: &PipelineKey, weeks: u32) -> WeeklyRuns {
    let mut weekly = WeeklyRuns::new(NOW, Some(weeks)).unwrap();
    weekly.add_runs(index.ended_runs(key));
    weekly
}

fn succeeded(task: &str, duration_ms: i64) -> TaskOutcome {
    TaskOutcome {
        task: task.to_owned(),
        status: "succeeded".to_owned(),
        duration_ms: Some(duration_ms),
        ..TaskOutcome::default()
    }
}

#[test]
fn each_week_counts_only_the_ended_runs_of_one_repository_and_branch() {
    let monday = 4 * DAY_MS + DAY_MS / 2;
    let runs = [
        run("shop", "main", 1, "running", 0),
        run("shop", "main", 2, "succeeded", 3000),
        run("shop", "main", 3, "timeout", 90_000),
        run("shop", "main", 4, "cancelled", 10),
        run("blog", "main", 5, "failed", 10),
        run("shop", "fix/cart", 6, "failed", 10),
        run("shop", "main", 7, "succeeded", 2000),
        run("shop", "main", monday, "succeeded", 1000),
        run("shop", "main", monday + 1, "failed", 10),
        run("shop", "main", 3 * WEEK_MS, "failed", 10),
    ];
    let weeks = weekly_runs(&index_of(&runs), &pipeline_key(&runs[0]), 3).statistics();
    let rows: Vec<_> = (weeks.iter())
        .map(|it| (it.start.as_str(), it.succeeded, it.failed, it.cancelled, it.success_rate))
        .collect();
    let expected = [
        ("2026-12-07", 0, 0, 0, None),
        ("2026-12-14", 0, 1, 0, Some(0.0)),
        ("2026-12-21", 3, 1, 1, Some(0.75)),
    ];
    assert_eq!(rows, expected);
    assert_eq!((weeks[2].median_duration_ms, weeks[2].p90_duration_ms), (Some(2000), Some(3000)));
}

#[test]
fn a_sample_of_many_runs_shows_which_task_became_slower() {
    let runs: Vec<Run> =
        (1..=2000).map(|age| run("shop", "main", age * 450_000, "succeeded", 1)).collect();
    let mut weekly = weekly_runs(&index_of(&runs), &pipeline_key(&runs[0]), 2);
    let samples = weekly.choose_samples();
    assert_eq!(samples.len(), 2 * SAMPLES_PER_WEEK);
    for sample in &samples {
        let factor = if sample.started > NOW.0 - 2 * DAY_MS { 2 } else { 1 };
        let unit = TaskOutcome { waiting: 0..200, ..succeeded("unit", 30_000 * factor) };
        let tasks = vec![unit, succeeded("lint", 300 * factor), succeeded("build", 60_000)];
        weekly.add_sample(sample, tasks);
    }
    let trends = weekly.task_trends();
    let rows: Vec<_> = trends
        .iter()
        .map(|it| (it.name.as_str(), it.earlier_ms, it.recent_ms, it.slower))
        .collect();
    let expected = [
        ("unit", Some(30_000), 60_000, true),
        ("lint", Some(300), 600, false),
        ("build", Some(60_000), 60_000, false),
    ];
    assert_eq!(rows, expected);
    assert_eq!(weekly.statistics()[0].median_wait_ms, Some(700));
}

#[test]
fn a_selector_prefers_the_main_branch_and_must_not_match_two_repositories() {
    let index = index_of(&[
        run("shop", "fix/cart", 1, "failed", 1),
        run("shop", "main", 2, "failed", 1),
        run("blog", "draft", 3, "failed", 1),
        run("blog", "idea", 4, "failed", 1),
    ]);
    let choose = |repository: Option<&str>, branch: Option<&str>| {
        let selector = PipelineSelector {
            name: "ci".to_owned(),
            repository: repository.map(str::to_owned),
            branch: branch.map(str::to_owned),
            ..PipelineSelector::default()
        };
        let chosen = choose_pipeline(&selector, &index.find_pipelines(&selector));
        chosen.map_or_else(|fault| fault.0.message, |key| key.to_string())
    };
    assert_eq!(choose(Some("shop"), None), "team/ci (shop, main)");
    assert_eq!(choose(None, Some("fix/cart")), "team/ci (shop, fix/cart)");
    assert_eq!(choose(None, None), "2 pipelines match: team/ci (blog); team/ci (shop)");
    assert!(choose(Some("blog"), None).starts_with("2 pipelines match: team/ci (blog, draft)"));
    let missing = "there are no runs of pipeline \"ci\" on branch \"fix-cart\"";
    assert_eq!(choose(None, Some("fix-cart")), missing);
}

#[test]
fn the_remaining_runs_keep_their_pipeline_when_the_index_is_compacted() {
    let runs: Vec<Run> =
        (1..=3000).map(|age| run("shop", &format!("b{age}"), age, "failed", 1)).collect();
    let mut index = index_of(&runs);
    runs[1..].iter().for_each(|run| index.remove(run.id.parse().unwrap()));
    let pipelines = index.find_pipelines(&PipelineSelector::default());
    let key = pipeline_key(&runs[0]);
    assert_eq!(pipelines.iter().map(|it| &it.key).collect::<Vec<_>>(), [&key]);
    assert_eq!(index.ended_runs(&key).count(), 1);
}

#[test]
fn the_number_of_weeks_is_limited() {
    for weeks in [0, MAX_WEEKS + 1] {
        assert_eq!(WeeklyRuns::new(NOW, Some(weeks)).unwrap_err().code(), "invalid/weeks");
    }
}
