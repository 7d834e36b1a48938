//! Conversion of a node's data to the types that the API returns.

use tenon_consensus::{PeerState, Role, Status};
use tenon_engine::explain::Explanation;
use tenon_engine::plan;
use tenon_proto::control::v1::{ExplainRunResponse, Member as WireMember, TaskExplanation};
use tenon_replica::replica::{Member, RunRecord};
use tenon_service::to_api_run;

/// Returns the state of each task of a run, and what it is waiting for.
pub(crate) fn to_api_explanation(
    record: &RunRecord,
    explanation: Option<Explanation>,
    waiting: &[plan::WaitExplanation],
) -> ExplainRunResponse {
    let Some(explanation) = explanation else {
        return ExplainRunResponse {
            run: Some(to_api_run(record)),
            why: "the run has ended".to_owned(),
            ..ExplainRunResponse::default()
        };
    };
    let mut tasks = Vec::new();
    for task in &explanation.tasks {
        if task.task_runs.is_empty() {
            tasks.push(TaskExplanation {
                task: task.task.clone(),
                state: json_name(&task.state),
                why: task.message.clone(),
                ..TaskExplanation::default()
            });
        }
        for task_run in &task.task_runs {
            let plan = waiting.iter().find(|plan| plan.attempt.task_run == task_run.task_run);
            let needs = task_run.requirements.as_ref();
            tasks.push(TaskExplanation {
                task: task.task.clone(),
                task_run: task_run.task_run.clone(),
                state: json_name(&task_run.state),
                why: plan.map_or_else(|| task_run.message.clone(), ToString::to_string),
                attempt: task_run.attempt,
                placement: task_run.placement,
                agent: task_run.agent.clone().unwrap_or_default(),
                since: task_run.since.map(|since| since.to_string()).unwrap_or_default(),
                priority: needs.map(|needs| needs.priority.into()).unwrap_or_default(),
                cpu_millis: needs.map(|needs| needs.cpu_millis).unwrap_or_default(),
                wait_reason: plan
                    .map(plan::WaitExplanation::reason)
                    .or(task_run.wait_reason.clone()),
            });
        }
    }
    ExplainRunResponse { run: Some(to_api_run(record)), why: explanation.message, tasks }
}

/// Returns the name that an enum variant has in JSON.
fn json_name<T: serde::Serialize>(state: &T) -> String {
    match serde_json::to_value(state) {
        Ok(serde_json::Value::String(json_name)) => json_name,
        _ => String::new(),
    }
}

/// Returns the name of this node's Raft role.
pub(crate) fn role_name(status: &Status) -> &'static str {
    match status.role {
        Role::Leader => "leader",
        Role::Candidate | Role::PreCandidate => "candidate",
        Role::Follower if status.conf_state.learners.contains(&status.id) => "learner",
        Role::Follower => "follower",
    }
}

/// Converts a member of the cluster to the type that the API returns.
pub(crate) fn to_api_member(
    id: u64,
    known: Member,
    status: &Status,
    unreachable: bool,
) -> WireMember {
    let configuration = &status.conf_state;
    let votes = configuration.voters.contains(&id);
    let voted = configuration.voters_outgoing.contains(&id);
    let role = match (votes, voted) {
        (true, _) if configuration.is_joint() && !voted => "joining",
        (true, _) => "voter",
        (false, true) => "leaving",
        (false, false) if configuration.learners.contains(&id) => "learner",
        (false, false) => "joining",
    };
    let peer = status.peers.iter().find(|peer| peer.id == id);
    let progress = peer.map_or("", |peer| match peer.state {
        PeerState::Probe => "probe",
        PeerState::Replicate => "replicate",
        PeerState::Snapshot => "snapshot",
    });
    WireMember {
        id,
        name: known.name,
        url: known.url,
        role: role.to_owned(),
        matched: peer.map_or(0, |peer| peer.matched),
        active: peer.is_some_and(|peer| peer.recent_active || peer.id == status.id),
        progress: progress.to_owned(),
        unreachable,
        files: None,
    }
}
