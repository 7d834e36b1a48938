//! The executors of the built-in custom tasks. They read the clock, send HTTP requests and start
//! runs. The pure modules of this crate make all decisions. The coordinator calls these executors
//! through the same interface as external ones.

mod approval;
mod run;
mod wait;

use std::time::{Duration, SystemTime};

use tenon_engine::Time;
use tenon_executor::{Answer, Executors, Outcome};
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_webclient::AllowedHosts;

use crate::fields::FieldError;
use crate::run_tree::RunTrees;

pub use run::{ChildRun, ChildRunControl, ChildRunOutcome};

/// The name under which the coordinator knows the executor of all built-in tasks.
pub const EXECUTOR_NAME: &str = "tenon";
/// Maximum number of concurrent calls to the executor. It is high, because most calls return
/// immediately.
const MAX_PARALLEL_CALLS: u32 = 256;

/// The permissions of built-in custom tasks, such as the hosts that they may contact.
#[derive(Clone, Debug)]
pub struct ExecutorPermissions {
    /// The hosts to which `Wait` tasks can send requests.
    pub hosts: AllowedHosts,
    /// Whether the run was started by `tenon run` on the user's own machine. In this case, the user
    /// can approve everything, and tasks can wait for files.
    pub is_own_machine: bool,
}

/// Creates the executors of all built-in tasks. `runs` starts and cancels runs for the task `Run`.
pub fn executors(runs: impl ChildRunControl, surroundings: ExecutorPermissions) -> Executors {
    let ExecutorPermissions { hosts, is_own_machine } = surroundings;
    Executors::new(EXECUTOR_NAME)
        .parallel(MAX_PARALLEL_CALLS)
        .with(TENON_API_VERSION, "Approval", approval::ApprovalExecutor { is_own_machine })
        .with(TENON_API_VERSION, "Run", run::RunExecutor { runs, trees: RunTrees::default() })
        .with(TENON_API_VERSION, "Wait", wait::WaitExecutor::new(hosts, is_own_machine))
}

/// Builds the response for a task that is still waiting. `message` is shown to users whenever it
/// changes.
fn still_waiting(message: String, check_after: Duration) -> Outcome {
    Ok(Answer::running(message).reason("Waiting").check_after(check_after))
}

/// Builds the response for a task with invalid fields. Most such errors are caught before the run
/// starts, unless the value comes from a variable.
fn invalid_task(errors: &[FieldError]) -> Outcome {
    let describe = |error: &FieldError| match error.field.as_str() {
        "" => error.message.clone(),
        field => format!("{field}: {}", error.message),
    };
    let errors: Vec<String> = errors.iter().map(describe).collect();
    Ok(Answer::failed_for_good(errors.join("; ")).reason("InvalidTask"))
}

fn now() -> Time {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The remaining time until `time`, or zero if it has passed.
fn time_until(time: Time) -> Duration {
    Duration::from_millis(u64::try_from(time.0 - now().0).unwrap_or_default())
}
