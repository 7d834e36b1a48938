//! The self-check: runs a real step on a backend, to prove that the machine can run tasks. Agents
//! and `tenon doctor` use it.
//!
//! Its steps run in the image of native steps, so the check needs no registry.

use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::json;
use tenon_proto::agent::v1::{AttemptId, Ending, StepEnded, TaskInvocation, ended, report::What};
use tenon_tekton::pod::{HostPermission, NATIVE_IMAGE, NATIVE_PROGRAM};

use crate::backend::{Backend, BackendOptions, Sink};
use crate::cancel::Cancel;
use crate::codes;
use crate::doctor::{RESOLVER_OPTIONS, resolve_arguments};
use crate::native::SELF_CHECK_STEP;
use crate::owner::Owner;
use crate::pod::{ENTRYPOINT, attempt_key};
use crate::record::{self, PendingMark};

/// The maximum duration of a test task, including the creation of its image.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The name of the test task.
const TASK_NAME: &str = "self-check";
/// The mount point of the test task's volume.
const VOLUME_PATH: &str = "/workspace/check";

/// The result of the self-check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All kinds of steps can run.
    Works,
    /// Only the native steps that need Git cannot run, for this reason.
    NoGit(String),
    /// Native steps cannot run, for this reason. Nothing shows that other steps are affected.
    NoNativeSteps(String),
    /// No step can run, for this reason.
    Broken(String),
}

/// The reason why a test task has failed.
struct TestFailure {
    /// Whether the image of native steps could not be created.
    lacks_image: bool,
    message: String,
}

/// Runs a native step, and an ordinary one if that fails. `cancel` ends the check early, which
/// makes its result meaningless.
pub async fn run(backend: &dyn Backend, cancel: &Cancel) -> Verdict {
    let native = [NATIVE_PROGRAM, "native-step", SELF_CHECK_STEP];
    let failure = match run_step(backend, &native, cancel).await {
        // The step only prints something if Git does not work.
        Ok(output) if output.is_empty() => return Verdict::Works,
        Ok(output) => return Verdict::NoGit(output),
        Err(failure) => failure,
    };
    // An address is resolved without a network.
    match run_step(backend, &[ENTRYPOINT, "resolve", "127.0.0.1"], cancel).await {
        Err(TestFailure { lacks_image: false, message }) => Verdict::Broken(message),
        _ => Verdict::NoNativeSteps(failure.message),
    }
}

/// Resolves a host name in a step. The error is the message for the user.
pub async fn resolve_name(backend: &dyn Backend, host: &str) -> Result<(), String> {
    let [subcommand, host] = resolve_arguments(host);
    let ran = run_step(backend, &[ENTRYPOINT, &subcommand, &host], &Cancel::default()).await;
    ran.map(drop).map_err(|failure| failure.message)
}

/// Returns the options with which a backend runs a test task. The task belongs to the process, so
/// that a restarted agent removes it instead of continuing it.
pub fn test_options(options: &BackendOptions) -> BackendOptions {
    let mut policy = options.policy.clone();
    policy.grants.push(HostPermission::HostNetwork);
    let owner = Owner::Process;
    BackendOptions { owner, policy, keep: false, on_failure: None, ..options.clone() }
}

/// Runs a task with one step, and returns the last line of its output.
async fn run_step(
    backend: &dyn Backend,
    command: &[&str],
    outer: &Cancel,
) -> Result<String, TestFailure> {
    let run_id = ulid::Ulid::generate().to_string();
    let attempt = AttemptId { run_id, task_run: TASK_NAME.to_owned(), attempt: 1, placement: 1 };
    let key = attempt_key(&attempt);
    let task = TaskInvocation {
        attempt: Some(attempt),
        pod_json: describe_pod(backend, command),
        ..TaskInvocation::default()
    };
    let (sink, cancel) = (TestReports::default(), Cancel::default());
    let Some(running) = backend.run_test_task(&task, &sink, &cancel) else {
        return Ok(String::new());
    };
    let mut running = pin!(running);
    let limited = tokio::time::timeout(TIMEOUT, outer.stop.run_until_cancelled(&mut running));
    let outcome = if let Ok(Some(outcome)) = limited.await {
        outcome
    } else {
        cancel.kill.cancel();
        cancel.stop.cancel();
        running.await
    };
    let result = sink.0.lock().unwrap_or_else(PoisonError::into_inner).judge(outcome);
    // Without the random ID, the message stays the same as long as its cause does.
    result.map_err(|failure| TestFailure {
        message: failure.message.replace(&key, TASK_NAME),
        ..failure
    })
}

fn describe_pod(backend: &dyn Backend, command: &[&str]) -> String {
    let pod = json!({
        "name": TASK_NAME,
        "taskRun": TASK_NAME,
        // Tenon's own containers can change the firewall to connect a task. They also work
        // without a separate network, so it does not affect the verdict.
        "hostNetwork": backend.name() == "containers",
        "volumes": [{"name": "check", "emptyDir": {}}],
        "steps": [{
            "name": "test",
            "image": NATIVE_IMAGE,
            "command": command,
            "env": [{"name": "RES_OPTIONS", "value": RESOLVER_OPTIONS}],
            "workingDir": VOLUME_PATH,
            "volumeMounts": [{"name": "check", "mountPath": VOLUME_PATH}],
            // This proves that the step can write to its volume.
            "stdoutConfig": {"path": format!("{VOLUME_PATH}/output")},
        }],
    });
    pod.to_string()
}

/// The reports of a test task that determine its result.
#[derive(Default)]
struct TestResult {
    last_line: String,
    step: Option<StepEnded>,
}

impl TestResult {
    fn judge(&self, outcome: ended::Outcome) -> Result<String, TestFailure> {
        let failed = |message| Err(TestFailure { lacks_image: false, message });
        match (outcome, &self.step) {
            (ended::Outcome::Infra(infra), _) => Err(TestFailure {
                lacks_image: infra.reason == codes::INFRA_NATIVE_IMAGE,
                message: infra.message,
            }),
            (ended::Outcome::Refused(refused), _) => failed(refused.message),
            (ended::Outcome::Ran(_), Some(step)) if step.ending() == Ending::Completed => {
                Ok(self.last_line.clone())
            }
            (ended::Outcome::Ran(_), Some(step)) if self.last_line.is_empty() => {
                let (ending, code) = (step.ending(), step.exit_code);
                failed(format!("the step ended with exit code {code} ({ending:?}) and no output"))
            }
            (ended::Outcome::Ran(_), _) => failed(self.last_line.clone()),
            _ => failed(format!("the step has not finished within {} s", TIMEOUT.as_secs())),
        }
    }
}

#[derive(Default)]
struct TestReports(Mutex<TestResult>);

impl Sink for TestReports {
    fn report(&self, _time_ms: i64, what: What, marked: Option<PendingMark>) -> BoxFuture<'_, ()> {
        marked.iter().for_each(PendingMark::keep);
        let mut result = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match what {
            What::Output(output) => record::keep_last_line(&output.chunk, &mut result.last_line),
            What::StepEnded(step) => result.step = Some(step),
            _ => {}
        }
        Box::pin(async {})
    }

    fn progress(&self, _what: &str, _done: u64, _total: u64) {}

    fn note<'a>(&'a self, _what: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}
