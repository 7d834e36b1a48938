//! Lists everything that is waiting in all runs: for an agent, for a quota, for the decision of a
//! person, or for other runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::de::IntoDeserializer;
use serde::de::value::StrDeserializer;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::codes::INFRA_NO_STORE;
use tenon_engine::plan::{Claimant, QUOTA_REASON_PREFIX, in_turns, turn};
use tenon_engine::{RunId, Time};
use tenon_fault::Result;
use tenon_git::repositories::{OpenApproval, describe_starter};
use tenon_node::Handle;
use tenon_proto::control::v1::{ExplainRunResponse, Run, TaskExplanation};
use tenon_service::blocking;
use tokio::time::Instant;

use crate::access::{Caller, now};
use crate::api::{Api, RequestContext};

/// Maximum number of active runs that are searched for waiting tasks, beginning with the oldest
/// run.
const MAX_RUNS: usize = 2000;

/// The runs and tasks that are waiting. Tasks without an agent are in the order in which they will
/// get one. The others are sorted by the age of their run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueView {
    /// One entry for each waiting TaskRun, and for each run that has not started.
    pub waiting: Vec<WaitingView>,
    /// Whether some runs were not examined, because there are too many.
    pub more: bool,
}

/// A run or task that is waiting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WaitingView {
    /// The ID of the run.
    pub run_id: String,
    /// The namespace of the run.
    pub namespace: String,
    /// The name of the run.
    pub run: String,
    /// The `displayName` of the run, such as `shop/ci #4`.
    pub run_display_name: String,
    /// The name of the Pipeline, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pipeline: String,
    /// The name of the task. Empty if the whole run is waiting.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub task: String,
    /// The name of the TaskRun or CustomRun. Empty if the whole run is waiting.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub task_run: String,
    /// The reason for waiting: `agent` (no agent is free), `quota` (the namespace has reached a
    /// limit), `storage` (the store for files fails), `approval` (a user must approve), `release` (a
    /// user must start the pending run) or `runs` (other runs must end first).
    pub waits_for: String,
    /// The time when the wait began (RFC 3339).
    pub since: String,
    /// The priority of a task that is waiting for an agent, from 0 to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u32>,
    /// The reason for waiting, as a message for users.
    pub why: String,
    /// The question and the approvers, if the task waits for an approval.
    #[serde(skip)]
    pub approval: OpenApproval,
    /// The time at which an Approval task fails, because of its deadline or a timeout (RFC 3339).
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expires_at: String,
    /// The reason why the caller's answer to an Approval task would not count.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub refusal: String,
    /// A description of a limited Secret that the caller's approval would not unlock.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warning: String,
    /// The origin of the run, if it waits for a person.
    #[serde(skip)]
    pub origin: Option<Arc<WaitingOrigin>>,
}

/// The details of a run that help a person to decide about it. All its waiting tasks share them.
#[derive(Debug, PartialEq)]
pub struct WaitingOrigin {
    pub started_by: String,
    /// The branch, or the number of the pull request.
    pub git_ref: String,
    pub repository: String,
    pub commit: String,
    pub commit_title: String,
}

impl WaitingOrigin {
    fn of(run: &Run) -> Arc<WaitingOrigin> {
        let pull_request = run.pull_request.map(|number| format!("pull request {number}"));
        Arc::new(WaitingOrigin {
            started_by: describe_starter(run),
            git_ref: pull_request.unwrap_or_else(|| run.branch.clone()),
            repository: run.repository.clone(),
            commit: run.commit.clone(),
            commit_title: run.commit_title.clone(),
        })
    }
}

impl Api {
    /// Returns the runs and tasks that are waiting in the namespaces of the caller.
    pub async fn queue(&self, context: RequestContext) -> Result<QueueView> {
        self.barrier(&context).await?;
        let (node, caller) = (self.node.clone(), context.caller.clone());
        let until = context.deadline - context.deadline.duration_since(Instant::now()) / 4;
        self.before_deadline(&context, blocking(move || collect_waiting(&node, &caller, until)))
            .await
    }
}

fn collect_waiting(node: &Handle, caller: &Caller, until: Instant) -> Result<QueueView> {
    let mut runs = node.live_runs()?;
    runs.sort_unstable();
    let mut queue = QueueView { more: runs.len() > MAX_RUNS, ..QueueView::default() };
    let mut claimants = Vec::new();
    let mut unplaced = Vec::new();
    for id in runs.into_iter().take(MAX_RUNS) {
        if Instant::now() >= until {
            queue.more = true;
            break;
        }
        // The run may have been deleted since the list was read.
        let Some(ExplainRunResponse { run: Some(run), why, tasks }) = node.explain_run(id)? else {
            continue;
        };
        if !caller.can_access(&run.namespace) {
            continue;
        }
        if run.status == "pending" {
            let is_pending = |object: &Value| {
                object["spec"]["status"].as_str().is_some_and(|status| status.ends_with("Pending"))
            };
            let held = node.run_objects_as_json(id, Some(&run.kind))?;
            let held = held.is_some_and(|found| found.objects.iter().any(is_pending));
            let waits_for = if held { "release" } else { "runs" };
            let since = run.created_at.clone();
            queue.waiting.push(WaitingView {
                waits_for: waits_for.to_owned(),
                since,
                why,
                origin: held.then(|| WaitingOrigin::of(&run)),
                ..waiting_view(&run)
            });
            continue;
        }
        let origin = WaitingOrigin::of(&run);
        let (mut warning, mut head_start) = (None, None);
        let mut approvals =
            if tasks.iter().any(is_custom) { find_approvals(node, id)? } else { BTreeMap::new() };
        let pending =
            if approvals.is_empty() { Vec::new() } else { node.find_pending_approvals(id, "")? };
        for task in tasks {
            let waits_for = match task.state.as_str() {
                "unplaced" if task.wait_reason().starts_with(QUOTA_REASON_PREFIX) => "quota",
                "unplaced" if task.wait_reason() == INFRA_NO_STORE => "storage",
                "unplaced" => "agent",
                "running" if approvals.contains_key(&task.task_run) => "approval",
                _ => continue,
            };
            let mut waiting = WaitingView {
                approval: approvals.remove(&task.task_run).unwrap_or_default(),
                task: task.task,
                task_run: task.task_run,
                waits_for: waits_for.to_owned(),
                since: if task.since.is_empty() { run.created_at.clone() } else { task.since },
                why: task.why,
                ..waiting_view(&run)
            };
            if waits_for == "approval" {
                waiting.origin = Some(Arc::clone(&origin));
            }
            if let Some(approval) =
                pending.iter().flatten().find(|found| found.name == waiting.task_run)
            {
                let (name, roles) = caller.in_namespace(&run.namespace)?.name_and_roles();
                let refusal = approval.check_answer(&name, &roles, Time(now())).err();
                waiting.refusal = refusal.map(|fault| fault.0.message).unwrap_or_default();
                if waiting.refusal.is_empty() && !run.repository.is_empty() {
                    let find = || node.find_approval_warning(id, &name, &roles).unwrap_or_default();
                    waiting.warning.clone_from(warning.get_or_insert_with(find));
                }
                waiting.expires_at =
                    approval.expires.map(Time::to_seconds_string).unwrap_or_default();
            }
            if waits_for == "agent" {
                waiting.priority = Some(task.priority);
                let priority = u8::try_from(task.priority).unwrap_or(u8::MAX);
                let since = parse_time(&waiting.since);
                let head_start = head_start.get_or_insert_with(|| node.head_start(id));
                claimants.push(Claimant {
                    namespace: run.namespace.clone(),
                    turn: turn(priority, head_start.map_or(since, |start| start.backdate(since))),
                    cpu_millis: task.cpu_millis,
                });
                unplaced.push(waiting);
            } else {
                queue.waiting.push(waiting);
            }
        }
    }
    let next = in_turns(&claimants).into_iter().map(|at| std::mem::take(&mut unplaced[at]));
    queue.waiting.extend(next);
    Ok(queue)
}

fn parse_time(text: &str) -> Time {
    let text: StrDeserializer<'_, serde::de::value::Error> = text.into_deserializer();
    Time::deserialize(text).unwrap_or_default()
}

fn waiting_view(run: &Run) -> WaitingView {
    WaitingView {
        run_id: run.id.clone(),
        namespace: run.namespace.clone(),
        run: run.name.clone(),
        run_display_name: run.display_name.clone(),
        pipeline: run.pipeline.clone(),
        ..WaitingView::default()
    }
}

/// Returns whether a task is a custom task. Other running tasks have an agent.
fn is_custom(task: &TaskExplanation) -> bool {
    task.state == "running" && task.agent.is_empty()
}

/// Returns the CustomRuns of a run that wait for the approval of a person, by their names.
pub fn find_approvals(node: &Handle, run: RunId) -> Result<BTreeMap<String, OpenApproval>> {
    let found = node.run_objects_as_json(run, Some("CustomRun"))?;
    let objects = found.map(|found| found.objects).unwrap_or_default();
    let asks = |object: &Value| {
        ["customRef", "customSpec"].iter().any(|key| object["spec"][key]["kind"] == "Approval")
    };
    let entry = |object: &Value| {
        let name = object["metadata"]["name"].as_str()?.to_owned();
        Some((name, OpenApproval::from_custom_run(object).unwrap_or_default()))
    };
    Ok(objects.iter().filter(|object| asks(object)).filter_map(entry).collect())
}
