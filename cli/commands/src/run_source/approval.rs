//! The decisions with which users approve or reject a task.
//!
//! A run of this machine belongs to another process. The decision is stored next to the events of
//! the run, and a signal notifies the process. The process then stores its response in the same
//! directory.

use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tenon_engine::custom::Decision;
use tenon_engine::{RunId, Time};
use tenon_history::{RunFile, Store};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{RunActivity, RunDecision};

/// How long to wait for the run's process to respond to an approval decision.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval for polling the run's process for its response to an approval decision.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The roles granted to the user for local runs. They cover all permissions, because the user could
/// edit the run's files directly anyway.
const LOCAL_USER_ROLES: [&str; 4] = ["viewer", "submitter", "operator", "admin"];

/// The decision of a user to approve or reject a task that waits for approval.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ApprovalDecision {
    /// The unique ID of the decision. The response to the decision contains the same ID.
    pub id: String,
    /// The name of the task. Empty if only one task waits for approval.
    pub task: String,
    /// Whether the task is approved, and may continue.
    pub approved: bool,
    /// Only a cluster has runs for tags, so this is not stored.
    #[serde(skip)]
    pub accepts_moved_tag: bool,
    /// The reason for the decision, as shown to other users.
    pub message: String,
    pub by: String,
    pub time: Time,
}

/// The response of the run's process to an approval decision.
#[derive(Debug, Serialize, Deserialize)]
struct DecisionResponse {
    id: String,
    /// The reason why the decision was rejected, for example because no task waits for it. `None`
    /// if it was accepted.
    refused: Option<String>,
}

impl ApprovalDecision {
    /// Converts the decision to the format of the coordinator.
    pub fn to_decision(&self) -> Decision {
        Decision {
            by: self.by.clone(),
            roles: LOCAL_USER_ROLES.map(str::to_owned).to_vec(),
            time: self.time,
            approved: self.approved,
            message: self.message.clone(),
        }
    }

    /// Loads all decisions that users have made for a run. The process that executes the run calls
    /// this function.
    pub fn load_all(store: &Store, run: RunId) -> Vec<ApprovalDecision> {
        read_json_lines(store, run, RunFile::Words)
    }

    /// Stores whether the approval decision was accepted, for the waiting `tenon` command to
    /// report. `refused` is the rejection reason, if any.
    pub fn store_result(&self, store: &Store, run: RunId, refused: Option<String>) {
        let response = DecisionResponse { id: self.id.clone(), refused };
        // If this fails, the other process reports a timeout.
        let _ = store.add(run, RunFile::Heard, &to_json_line(&response));
    }

    /// Stores the decision in the directory of the run, where the process that executes the run
    /// reads it.
    pub fn store(&self, store: &Store, run: RunId) -> Result<(), Failure> {
        Ok(store.add(run, RunFile::Words, &to_json_line(self))?)
    }

    /// Waits until the process that executes the run has accepted or rejected the decision. Fails
    /// if it was rejected.
    pub fn wait_for_response(&self, store: &Store, run: RunId) -> Result<(), Failure> {
        let began = Instant::now();
        while began.elapsed() < RESPONSE_TIMEOUT {
            let response: Vec<DecisionResponse> = read_json_lines(store, run, RunFile::Heard);
            match response.into_iter().find(|it| it.id == self.id) {
                Some(DecisionResponse { refused: None, .. }) => return Ok(()),
                Some(DecisionResponse { refused: Some(why), .. }) => {
                    return Err(Failure::new(Exit::Usage, why)
                        .hint("`tenon runs explain` shows what each task waits for"));
                }
                None => thread::park_timeout(CHECK_INTERVAL),
            }
        }
        Err(Failure::new(Exit::Environment, format!("the process of run {run} does not respond")))
    }
}

/// Returns the decisions that the process of a local run has accepted.
pub fn load_activity(store: &Store, run: RunId) -> RunActivity {
    let responses: Vec<DecisionResponse> = read_json_lines(store, run, RunFile::Heard);
    let is_accepted = |decision: &ApprovalDecision| {
        responses.iter().any(|response| response.id == decision.id && response.refused.is_none())
    };
    let convert = |decision: ApprovalDecision| RunDecision {
        subject: match &*decision.task {
            "" => "the waiting task".to_owned(),
            task => format!("task {task}"),
        },
        task: decision.task,
        by: decision.by,
        time: decision.time.to_seconds_string(),
        approved: decision.approved,
        message: decision.message,
        ignored: false,
    };
    let decisions = ApprovalDecision::load_all(store, run).into_iter().filter(is_accepted);
    RunActivity { decisions: decisions.map(convert).collect(), ..RunActivity::default() }
}

fn to_json_line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value)
        .expect("it has strings and numbers only, which are always valid JSON");
    line.push(b'\n');
    line
}

fn read_json_lines<T: for<'de> Deserialize<'de>>(
    store: &Store,
    run: RunId,
    part: RunFile,
) -> Vec<T> {
    let content = store.get(run, part).ok().flatten().unwrap_or_default();
    content.split(|byte| *byte == b'\n').filter_map(|it| serde_json::from_slice(it).ok()).collect()
}
