//! Converts the summaries of runs and the results of cached tasks to messages of the API. `tenon
//! run` and the coordinators of a cluster use this code.

use std::collections::BTreeMap;

use tenon_engine::failed_start::display_message;
use tenon_engine::origin::StarterKind;
use tenon_engine::task_cache::CachedResult;
use tenon_engine::test_summary::{TestFailure, TestSummary};
use tenon_engine::{Time, VerifiedOrigin};
use tenon_history::{CommitDetails, RunStatus, Summary};
use tenon_proto::control::v1::{
    CachedTask, Run, RunCancellation, RunOrigin, RunTests, RunUsage, TaskCounts, TaskTests,
    TestCase,
};
use tenon_proto::run_name::RunName;
use tenon_proto::test_names::has_passed;

/// Converts the summary of a run to the type that the API returns.
pub fn summary(summary: &Summary) -> Run {
    let origin = VerifiedOrigin::estimate_from_labels(&summary.namespace, &summary.labels, None);
    summary_with_origin(summary, &summary.labels, &origin)
}

/// Converts the summary of a cluster's run to the API type. The labels and the origin are
/// parameters, because a cluster stores them outside the summary.
pub fn summary_with_origin(
    summary: &Summary,
    labels: &BTreeMap<String, String>,
    origin: &VerifiedOrigin,
) -> Run {
    // The details of the commit come from annotations, which a manual run can set too.
    let has_commit = origin.has_repository() || origin.starter.kind == StarterKind::Unknown;
    let commit = if has_commit { summary.commit.clone() } else { CommitDetails::default() };
    let created = i64::try_from(summary.id.0.timestamp_ms()).unwrap_or(i64::MAX);
    let run = Run {
        id: summary.id.to_string(),
        namespace: summary.namespace.clone(),
        kind: summary.kind.clone(),
        name: summary.name.clone(),
        display_name: String::new(),
        url: None,
        pipeline: summary.pipeline.clone().unwrap_or_default(),
        status: summary.status.as_str().to_owned(),
        reason: summary.reason.clone().unwrap_or_default(),
        message: display_message(summary.message.as_deref().unwrap_or_default()).to_owned(),
        cancellation: summary.cancellation.as_deref().map(|cancellation| RunCancellation {
            cause: cancellation.cause.as_str().to_owned(),
            by: cancellation.by.clone(),
            message: cancellation.reason().to_owned(),
            replaced_by: cancellation.replaced_by.map(|run| run.to_string()),
        }),
        created_at: Time(created).to_string(),
        started_at: (summary.status != RunStatus::Pending).then(|| summary.started.to_string()),
        ended_at: summary.ended.map(|ended| ended.to_string()),
        duration_ms: summary.duration_ms(),
        tasks: Some(TaskCounts {
            succeeded: summary.tasks.succeeded.saturating_add(summary.tasks.reused),
            failed: summary.tasks.failed,
            skipped: summary.tasks.skipped.saturating_sub(summary.tasks.reused),
            running: summary.tasks.running,
            cancelled: summary.tasks.cancelled,
            reused: summary.tasks.reused,
        }),
        labels: labels.clone(),
        main_branch: origin.is_reported_by_default(),
        repository: origin.repository.clone(),
        branch: origin.branch().to_owned(),
        pull_request: origin.pull_request,
        pull_request_url: commit.pull_request_url,
        commit: origin.commit.clone(),
        commit_title: commit.title,
        commit_url: origin.commit_url.clone(),
        number: origin.number,
        pipeline_name: origin.pipeline_name(summary.pipeline_name()),
        needs_approval: false,
        agent_ms: summary.agent_ms,
        claim_wait_ms: Some(summary.claim_wait_ms).filter(|millis| *millis > 0),
        author: if commit.author.is_empty() { origin.actor.clone() } else { commit.author },
        origin: Some(RunOrigin {
            kind: origin.starter.kind.as_str().to_owned(),
            name: origin.starter.name.clone(),
            git_ref: origin.git_ref.clone(),
            from_fork: origin.from_fork,
            outdated: origin.is_outdated,
            submitter_params: origin.has_params_of_submitter,
            pipeline: origin.pipeline_in_repository().unwrap_or_default().to_owned(),
        }),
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
    };
    let display_name = RunName::of(&run).map_or_else(|| run.name.clone(), |name| name.to_string());
    Run { display_name, ..run }
}

fn task_tests((task, tests): (&String, &TestSummary)) -> TaskTests {
    let counts = TaskTests {
        task: task.clone(),
        passed: tests.passed,
        failed: tests.failed,
        skipped: tests.skipped,
        left_out: tests.left_out,
        failures: Vec::new(),
        passed_hashes: (!tests.passed_hashes.is_empty()).then(|| tests.passed_hashes.clone()),
    };
    let convert = |failure: &TestFailure| TestCase {
        name: failure.name.clone(),
        file: failure.file.clone().unwrap_or_default(),
        line: failure.line,
        message: failure.message.clone(),
        // The failure of an earlier attempt remains if the last attempt did not run the test.
        flaky: failure.flaky && has_passed(&counts, &failure.name) != Some(false),
        known_flaky: false,
    };
    let failures: Vec<TestCase> = tests.failures.iter().map(convert).collect();
    let named = failures.iter().filter(|failure| !failure.flaky).count() as u32;
    TaskTests { failed: counts.failed.max(named), failures, ..counts }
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
