//! Tests of the scheduler with fixed examples and with random input.

mod clusters;
mod examples;
mod properties;
mod quotas;
mod store;

use std::sync::Arc;

use super::*;
use crate::{RunId, Time};

fn agent(name: &str, slots: u32, attempts: u32) -> Agent {
    let used = Usage { attempts, ..Usage::default() };
    Agent { name: name.to_owned(), slots, used, ..Agent::default() }
}

fn waiting(run: u128, requirements: Requirements) -> WaitingAttempt {
    let run = RunId(ulid::Ulid(run));
    let attempt = AttemptId { run, task_run: "t".to_owned(), attempt: 1, placement: 1 };
    let since = Time(0);
    WaitingAttempt {
        attempt,
        since,
        not_before: since,
        head_start: None,
        requirements: Arc::new(requirements),
    }
}

fn needs() -> Requirements {
    Requirements { namespace: "ns".to_owned(), ..Requirements::default() }
}

fn snapshot(agents: Vec<Agent>, waiting: Vec<WaitingAttempt>) -> SchedulerInput {
    SchedulerInput { agents, waiting, ..SchedulerInput::default() }
}

/// Returns the run and the agent of each placement, in the order of the decisions.
fn placed(plan: &Plan) -> Vec<(u128, &str)> {
    plan.placements.iter().map(|it| (it.attempt.run.0.0, it.agent.as_str())).collect()
}

/// Returns the message for an attempt that cannot be placed on any of the agents.
fn why(agents: Vec<Agent>, requirements: Requirements) -> String {
    let plan = plan(&snapshot(agents, vec![waiting(1, requirements)]));
    assert_eq!(plan.placements, []);
    plan.explanations[0].message.clone()
}
