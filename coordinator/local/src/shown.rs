//! Converts the summaries of runs and the results of cached tasks to messages of the API. `tenon
//! run` and the coordinators of a cluster use this code.

use std::collections::BTreeMap;

use tenon_engine::task_cache::CachedResult;
use tenon_engine::test_summary::{TestFailure, TestSummary};
use tenon_engine::{PipelineKey, Time};
use tenon_history::{RunStatus, Summary};
use tenon_proto::control::v1::{
    CachedTask, Run, RunTests, RunUsage, TaskCounts, TaskTests, TestCase,
};

/// Converts the summary of a run to the type that the API returns.
pub fn summary(summary: &Summary) -> Run {
    summary_with_labels(summary, &summary.labels, None)
}

/// Converts the summary of a cluster's run to the API type. The labels and the branch are
/// parameters, because a cluster stores them outside the summary.
pub fn summary_with_labels(
    summary: &Summary,
    labels: &BTreeMap<String, String>,
    branch: Option<&str>,
) -> Run {
    let key = PipelineKey::new(&summary.namespace, summary.pipeline_name(), labels, branch);
    let label = |key: &str| labels.get(key).cloned().unwrap_or_default();
    let created = i64::try_from(summary.id.0.timestamp_ms()).unwrap_or(i64::MAX);
    Run {
        id: summary.id.to_string(),
        namespace: summary.namespace.clone(),
        kind: summary.kind.clone(),
        name: summary.name.clone(),
        pipeline: summary.pipeline.clone().unwrap_or_default(),
        status: summary.status.as_str().to_owned(),
        reason: summary.reason.clone().unwrap_or_default(),
        message: summary.message.clone().unwrap_or_default(),
        created_at: Time(created).to_string(),
        started_at: (summary.status != RunStatus::Pending).then(|| summary.started.to_string()),
        ended_at: summary.ended.map(|ended| ended.to_string()),
        duration_ms: summary.duration_ms(),
        tasks: Some(TaskCounts {
            succeeded: summary.tasks.succeeded,
            failed: summary.tasks.failed,
            skipped: summary.tasks.skipped,
            running: summary.tasks.running,
            cancelled: summary.tasks.cancelled,
        }),
        labels: labels.clone(),
        main_branch: key.is_main_branch(labels),
        repository: key.repository,
        branch: key.branch,
        pull_request: key.pull_request,
        pull_request_url: summary.commit.pull_request_url.clone(),
        commit: label("pipelinesascode.tekton.dev/sha"),
        commit_title: summary.commit.title.clone(),
        author: match summary.commit.author.as_str() {
            "" => label("pipelinesascode.tekton.dev/sender"),
            author => author.to_owned(),
        },
        exit_code: summary.exit_code,
        rerun_of: summary.rerun_of.map(|run| run.to_string()),
        last_seq: summary.last_seq,
        title: summary.title.clone().unwrap_or_default(),
        result: summary.result.clone().unwrap_or_default(),
        failed_task: summary.failed_task.clone().unwrap_or_default(),
        tests: (!summary.tests.is_empty())
            .then(|| RunTests { tasks: summary.tests.iter().map(task_tests).collect() }),
        usage: summary.usage.map(|used| RunUsage {
            cpu_seconds: used.cpu_micros.map(|micros| micros as f64 / 1e6),
            memory_peak_bytes: used.memory_peak_bytes,
            io_read_bytes: used.io_read_bytes,
            io_write_bytes: used.io_write_bytes,
        }),
    }
}

fn task_tests((task, tests): (&String, &TestSummary)) -> TaskTests {
    let failure = |it: &TestFailure| TestCase {
        name: it.name.clone(),
        file: it.file.clone().unwrap_or_default(),
        line: it.line,
        message: it.message.clone(),
        flaky: it.flaky,
    };
    TaskTests {
        task: task.clone(),
        passed: tests.passed,
        failed: tests.failed,
        skipped: tests.skipped,
        left_out: tests.left_out,
        failures: tests.failures.iter().map(failure).collect(),
    }
}

/// Converts the result of a cached task to the type that the API returns.
pub fn cached_task(known: &CachedResult) -> CachedTask {
    CachedTask {
        namespace: known.namespace.clone(),
        key: known.key.clone(),
        task: known.task.clone(),
        run_id: known.run.to_string(),
        task_run: known.task_run.clone(),
        stored_at: known.stored.to_string(),
        used_at: known.used.to_string(),
        hits: known.hits,
        snapshot_bytes: known.snapshot_bytes(),
        images: known.images.clone(),
    }
}
