//! Conversion between the protobuf messages of agents and the types of the engine. A message
//! without a required field is refused.

use tenon_engine::cluster_run::{DelegatedTask, LogCursor, Observation, ObservedTaskRun, Verdict};
use tenon_engine::directory_cache::{DirectoryCacheStatus, DirectoryCacheUse, SavedDirectoryCache};
use tenon_engine::host_use::{HostUse, RefusedHost};
use tenon_engine::preparation::{Preparation, Pull};
use tenon_engine::report::{ArtifactFiles, Ending, Outcome, StepEnd, Transfer, WorkspaceUse};
use tenon_engine::task_cache::{CachedResult, InputsRequest, InputsUse, Snapshot};
use tenon_engine::test_summary::{TestFailure, TestSummary};
use tenon_engine::usage::ResourceUsage;
use tenon_engine::{AttemptId, Report, RunId, Time};
use tenon_proto::agent::v1 as proto;
use tenon_tekton::hosts::HostLimits;

/// The error for an agent message that lacks a required field. Contains the field name. It
/// indicates a buggy agent or one from a newer release.
#[derive(Debug, thiserror::Error)]
#[error("{0} is missing in a message of an agent")]
pub struct MissingField(&'static str);

/// Converts the ID of an attempt to its protobuf form.
pub fn attempt_to_wire(attempt: &AttemptId) -> proto::AttemptId {
    proto::AttemptId {
        run_id: attempt.run.to_string(),
        task_run: attempt.task_run.clone(),
        attempt: attempt.attempt,
        placement: attempt.placement,
    }
}

/// Converts the ID of an attempt from its protobuf form.
pub fn attempt_from_wire(attempt: Option<proto::AttemptId>) -> Result<AttemptId, MissingField> {
    let attempt = attempt.ok_or(MissingField("the attempt"))?;
    let run: RunId = attempt.run_id.parse().map_err(|_| MissingField("a valid run ID"))?;
    Ok(AttemptId {
        run,
        task_run: attempt.task_run,
        attempt: attempt.attempt,
        placement: attempt.placement,
    })
}

/// Converts an agent's report from its protobuf form to the engine's type.
pub fn report_from_wire(report: proto::Report) -> Result<(AttemptId, Report), MissingField> {
    use proto::report::What;
    let time = Time(report.time_ms);
    let attempt = attempt_from_wire(report.attempt)?;
    let report = match report.what.ok_or(MissingField("the content of the report"))? {
        What::Started(proto::Started {}) => Report::Started { time },
        What::StepStarted(started) => Report::StepStarted { time, step: started.step },
        What::Output(output) => Report::Output {
            time,
            container: output.container,
            sidecar: output.sidecar,
            lines: output.lines,
            chunk: output.chunk,
        },
        What::StepEnded(ended) => Report::StepEnded { time, end: step_end_from_wire(ended) },
        What::SidecarStarted(started) => Report::SidecarStarted { time, sidecar: started.sidecar },
        What::SidecarEnded(ended) => Report::SidecarEnded {
            time,
            sidecar: ended.sidecar,
            exit_code: ended.exit_code,
            stopped: ended.stopped,
            oom_killed: ended.oom_killed,
            image_id: ended.image_id,
            image_fingerprint: ended.image_fingerprint,
            container_id: ended.container_id,
            usage: ended.usage.map(usage_from_wire),
        },
        What::Prepared(prepared) => {
            Report::Prepared { time, prepared: Box::new(prepared_from_wire(prepared)) }
        }
        What::Warning(warning) => Report::Warning { time, message: warning.message },
        What::Tested(tested) => Report::Tested { time, tests: Box::new(tested_from_wire(tested)) },
        What::Hosts(hosts) => Report::Hosts { time, hosts: Box::new(hosts_from_wire(hosts)) },
        What::Observed(observed) => {
            Report::Observed { time, observation: Box::new(observation_from_wire(observed)?) }
        }
        What::ArtifactsSaved(saved) => {
            let duration_ms = saved.duration_ms.and_then(|millis| u32::try_from(millis).ok());
            let artifacts = crate::artifacts::wire::saved_from_wire(saved);
            Report::ArtifactsSaved { time, artifacts, duration_ms }
        }
        What::DirectoryCachesSaved(saved) => {
            let caches = saved.caches.into_iter().map(saved_directory_from_wire).collect();
            Report::DirectoryCachesSaved { time, caches }
        }
        What::Ended(ended) => {
            use proto::ended::Outcome as Wire;
            let outcome = match ended.outcome.ok_or(MissingField("the outcome"))? {
                Wire::Ran(proto::Ran {}) => Outcome::Ran,
                Wire::Stopped(proto::Stopped {}) => Outcome::Stopped,
                Wire::Known(proto::Known {}) => Outcome::Known,
                Wire::Refused(refused) => {
                    Outcome::Refused { reason: refused.reason, message: refused.message }
                }
                Wire::Infra(infra) => {
                    Outcome::Infra { reason: infra.reason, message: infra.message }
                }
            };
            let workspaces = ended.workspaces.into_iter().map(use_from_wire).collect();
            let directory_caches =
                ended.directory_caches.into_iter().map(directory_use_from_wire).collect();
            let inputs = ended.inputs.map(|inputs| Box::new(inputs_use_from_wire(inputs)));
            Report::Ended { time, outcome, workspaces, directory_caches, inputs }
        }
    };
    Ok((attempt, report))
}

fn observation_from_wire(observed: proto::Observed) -> Result<Observation, MissingField> {
    use proto::observed::Fact;
    // A TaskRun or verdict must not be lost because one of its values has an unknown form.
    let values = |json: &str| tenon_tekton::json::from_str(json).unwrap_or_default();
    Ok(match observed.fact.ok_or(MissingField("the observed fact"))? {
        Fact::Created(_) => Observation::Created,
        Fact::TaskRun(task_run) => Observation::TaskRun(ObservedTaskRun {
            name: task_run.name,
            task: task_run.pipeline_task,
            index: task_run.index,
            count: task_run.count,
            display_name: task_run.display_name,
            params: values(&task_run.params_json),
            steps: task_run.steps,
            sidecars: task_run.sidecars,
        }),
        Fact::Skip(skip) => Observation::Skip { task: skip.pipeline_task, reason: skip.reason },
        Fact::Verdict(verdict) => Observation::Verdict(Verdict {
            succeeded: verdict.succeeded,
            reason: verdict.reason,
            message: verdict.message,
            results: values(&verdict.results_json),
            is_retried: verdict.retried,
        }),
    })
}

/// Converts the object that an attempt follows on a Kubernetes cluster to its protobuf form.
pub(crate) fn delegated_task_to_wire(
    task: DelegatedTask,
    cursors: impl IntoIterator<Item = (String, LogCursor)>,
) -> proto::DelegatedTask {
    let cursors = cursors.into_iter().map(|(container, LogCursor { lines, first, last })| {
        (container, proto::LogCursor { lines, first_ms: first.map(|time| time.0), last_ms: last.0 })
    });
    let empty = proto::DelegatedTask { log_cursors: cursors.collect(), ..Default::default() };
    match task {
        DelegatedTask::Run => proto::DelegatedTask { observes_run: true, ..empty },
        DelegatedTask::TaskRun(task_run) => proto::DelegatedTask { task_run, ..empty },
    }
}

/// Converts the declared inputs of an attempt to their protobuf form, without a local directory.
pub(crate) fn inputs_request_to_wire(request: InputsRequest<'_>) -> proto::InputsRequest {
    let candidate = |known: &CachedResult| {
        let snapshots = known.workspaces.iter();
        Some(proto::CachedInputs {
            key: known.key.clone(),
            digest: known.inputs.as_ref()?.digest.clone(),
            images: known.image_identities().into_iter().collect(),
            snapshots: snapshots.map(|(name, it)| (name.clone(), it.id.clone())).collect(),
        })
    };
    proto::InputsRequest {
        patterns: request.patterns,
        volumes: request.volumes,
        candidates: request.candidates.iter().filter_map(candidate).collect(),
        save: request.saves,
        local_directory: String::new(),
        task: request.task,
        shared_claims: request.shared_claims,
        comparison: request.compared_homes.map(|homes| proto::Comparison { homes }),
    }
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

fn inputs_use_from_wire(used: proto::InputsUse) -> InputsUse {
    let snapshots = used.snapshots.into_iter();
    let snapshots = snapshots.map(|(name, it)| (name, Snapshot { id: it.id, bytes: it.bytes }));
    InputsUse {
        digest: used.digest,
        used_key: non_empty(used.used_key),
        miss: non_empty(used.miss),
        snapshots: snapshots.collect(),
        problem: non_empty(used.problem),
    }
}

fn directory_use_from_wire(used: proto::DirectoryCacheUse) -> DirectoryCacheUse {
    let is_hit = !used.snapshot.is_empty();
    DirectoryCacheUse {
        path: used.path,
        status: if is_hit { DirectoryCacheStatus::Hit } else { DirectoryCacheStatus::Miss },
        source: non_empty(used.source).filter(|_| is_hit),
        snapshot: non_empty(used.snapshot),
        bytes: used.bytes,
        new_bytes: used.new_bytes,
        duration_ms: i64::try_from(used.duration_ms).unwrap_or(i64::MAX),
        message: non_empty(used.problem),
        cold_task_ms: None,
    }
}

fn saved_directory_from_wire(saved: proto::SavedDirectoryCache) -> SavedDirectoryCache {
    SavedDirectoryCache {
        key: saved.key,
        snapshot: non_empty(saved.snapshot),
        bytes: saved.bytes,
        files: saved.files,
        problem: non_empty(saved.problem),
    }
}

fn prepared_from_wire(prepared: proto::Prepared) -> Preparation {
    let millis = |millis| i64::try_from(millis).unwrap_or(i64::MAX);
    let pull = |it: proto::Pull| Pull {
        image: it.image,
        after_ms: millis(it.after_ms),
        duration_ms: millis(it.duration_ms),
        failed: it.failed,
    };
    let pulls = prepared.pulls.into_iter().map(pull).collect();
    Preparation { duration_ms: millis(prepared.duration_ms), pulls }
}

fn hosts_from_wire(hosts: proto::HostUse) -> HostUse {
    let to_refusal = |proto::RefusedHost { host, message }| RefusedHost { host, message };
    HostUse {
        contacted: hosts.contacted,
        refused: hosts.refused.into_iter().map(to_refusal).collect(),
        truncated: hosts.truncated,
        recorded: hosts.is_recording.then_some(hosts.recorded),
    }
}

/// Describes the run that a rerun continues. Returns `None` if the rerun keeps nothing.
pub fn continued_run_to_wire(rerun: &tenon_engine::Rerun) -> Option<proto::ContinuedRun> {
    let identity = rerun.identity.as_ref()?;
    let periods = rerun.kept_periods().into_iter();
    Some(proto::ContinuedRun {
        run_id: identity.run.to_string(),
        reruns: identity.reruns,
        kept_periods: periods
            .map(|(from, until)| proto::KeptPeriod { from_ms: from.0, until_ms: until.0 })
            .collect(),
    })
}

/// Encodes the value of `TaskInvocation.host_limits_json`.
pub fn host_limits_to_wire(limits: &HostLimits) -> String {
    if limits.is_default() {
        return String::new();
    }
    serde_json::to_string(limits).expect("the limits have only string keys, so they are valid JSON")
}

fn tested_from_wire(tested: proto::Tested) -> TestSummary {
    let failure = |it: proto::TestFailure| TestFailure {
        name: it.name,
        file: Some(it.file).filter(|file| !file.is_empty()),
        line: it.line,
        message: it.message,
        flaky: it.flaky,
    };
    TestSummary {
        passed: tested.passed,
        failed: tested.failed,
        skipped: tested.skipped,
        left_out: tested.left_out,
        failures: tested.failures.into_iter().map(failure).collect(),
        warnings: tested.warnings,
        passed_hashes: tested.passed_hashes,
        incomplete: tested.incomplete,
    }
}

fn use_from_wire(used: proto::WorkspaceUse) -> WorkspaceUse {
    let transfer = |it: proto::Transfer| Transfer {
        snapshot: it.snapshot,
        bytes: it.bytes,
        new_bytes: it.new_bytes,
        duration_ms: i64::try_from(it.duration_ms).unwrap_or(i64::MAX),
    };
    WorkspaceUse {
        claim: used.claim,
        restored: used.restored.map(transfer),
        // A transfer without a snapshot name means that the files were not saved.
        saved: used.saved.map(transfer).filter(|saved| !saved.snapshot.is_empty()),
        message: Some(used.message).filter(|message| !message.is_empty()),
    }
}

fn usage_from_wire(used: proto::ResourceUsage) -> ResourceUsage {
    ResourceUsage {
        cpu_micros: used.cpu_micros,
        memory_peak_bytes: used.memory_peak_bytes,
        io_read_bytes: used.io_read_bytes,
        io_write_bytes: used.io_write_bytes,
    }
}

fn step_end_from_wire(ended: proto::StepEnded) -> StepEnd {
    let ending = match ended.ending() {
        proto::Ending::Completed => Ending::Completed,
        proto::Ending::Error => Ending::Error,
        proto::Ending::Continued => Ending::Continued,
        proto::Ending::OomKilled => Ending::OomKilled,
        proto::Ending::Skipped => Ending::Skipped,
        proto::Ending::TimeoutExceeded => Ending::TimeoutExceeded,
        proto::Ending::Cancelled => Ending::Cancelled,
    };
    let artifacts = ArtifactFiles { step: ended.step_artifacts, task: ended.task_artifacts };
    StepEnd {
        step: ended.step,
        exit_code: ended.exit_code,
        ending,
        started_at: ended.started_at_ms.map(Time),
        task_results: ended.task_results.into_iter().collect(),
        step_results: ended.step_results.into_iter().collect(),
        message: ended.message,
        image_id: ended.image_id,
        image_fingerprint: ended.image_fingerprint,
        container_id: ended.container_id,
        usage: ended.usage.map(usage_from_wire),
        artifacts: (!artifacts.step.is_empty() || !artifacts.task.is_empty())
            .then(|| Box::new(artifacts)),
    }
}
