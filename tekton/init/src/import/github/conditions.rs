//! Decides for which events a job runs.
//!
//! If a condition cannot be evaluated, a check runs, because skipping it could hide a failure.
//! A job that ordinary changes do not start may be a deployment. Such a job only runs if it seems
//! to be a check, or if it is for schedules and does not seem to publish.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::calls::is_called_by;
use super::context::{ANY_BRANCH, Event, JobContext, Status, only_lacks_results};
use super::value::Value;
use super::{Workflow, known};
use crate::deployment::{find_deployment_command, is_deployment_name};
use crate::import::exchange::directory_name;
use crate::import::guards::{Guard, RESULT};
use crate::import::jobs::{
    Disabled, Job, ONLY_FOR_SOME_EVENTS, UNKNOWN_CONDITION, may_run_undecided, seems_to_check,
};
use crate::import::yaml::Node;
use crate::pipeline::VARIABLE_MARK;
use crate::{Note, codes};

/// The values of the param `trigger-event`, each with GitHub's name of the event.
const EVENTS: [(&str, &str); 4] = [
    ("push", "push"),
    ("pull_request", "pull_request"),
    ("schedule", "schedule"),
    ("manual", "workflow_dispatch"),
];

/// Disables a job if its condition is false for the assumed event, unless the condition can safely
/// follow the real event.
pub fn disable_if_false(workflow: &Workflow<'_>, job: &mut Job, node: &Node, is_deployment: bool) {
    let mut context = JobContext::new(workflow, &job.id, node, Json::Null);
    let condition = node.text_of("if").unwrap_or("true");
    let status = workflow.needs_status(&job.id, node);
    let is_computable = matches!(context.condition(condition, status), Value::Dynamic { .. });
    let is_scheduled = context.holds_only_for_schedule(condition, status);
    let mut may_hold =
        |event| context.condition_for(event, condition, status).truth() != Some(false);
    if may_hold(workflow.event) {
        return;
    }
    let events: Vec<Event<'_>> =
        workflow.real_events.iter().copied().filter(|event| may_hold(*event)).collect();
    let is_any_push = |event: &Event<'_>| event.name == "push" && event.branch == ANY_BRANCH;
    let is_ordinary = events.iter().any(is_any_push) && may_hold(Event::on_feature_branch("push"));
    let is_for_tags = events.iter().all(is_any_push)
        && (condition.contains("tags") || condition.contains("'tag'"))
        && !condition.contains("refs/heads")
        && !is_ordinary
        && !may_hold(Event { name: "push", branch: workflow.default_branch().unwrap_or("main") });
    let publishes = is_deployment || node.items_of("steps").into_iter().any(publishes);
    let has_commands = node.items_of("steps").iter().any(|step| step.has("run"));
    let checks = seems_to_check(&job.id, node) && (has_commands || !publishes);
    job.disabled = if events.is_empty() && status == Status::Skipped {
        Some(Disabled::Skipped("it needs a job that does not run by default".to_owned()))
    } else if events.is_empty() || publishes && (is_for_tags || !checks) {
        Some(Disabled::Skipped(workflow.false_condition_reason()))
    } else if !publishes && (is_ordinary || (checks || is_scheduled) && is_computable) {
        job.needs_event = !is_ordinary;
        None
    } else {
        Some(Disabled::Uncertain(ONLY_FOR_SOME_EVENTS.to_owned()))
    };
}

/// Disables a job that GitHub might skip for unknown reasons, unless it is safe to run. Returns whether
/// it is unknown if GitHub runs the job for an ordinary change.
pub fn disable_if_unknown(workflow: &Workflow<'_>, job: &mut Job, node: &Node) -> bool {
    let mut context = JobContext::new(workflow, &job.id, node, Json::Null);
    let text = node.text_of("if").unwrap_or("true");
    let status = workflow.needs_status(&job.id, node);
    let is_unknown = context.evaluate_condition(text, status) == Value::Unknown;
    // The condition of a called job is evaluated again for each combination of its caller.
    let is_gate = is_unknown && context.needs_skipped_job(text, status);
    let is_likely = context.condition_for(workflow.event, text, status).truth() == Some(true)
        || only_lacks_results(text) && !is_gate
        || text.contains("matrix");
    let needs_undecided = job.needs.iter().any(|need| workflow.undecided.contains(need))
        && context.evaluate_condition(text, Status::Skipped).truth() == Some(false);
    let is_undecided = is_unknown && !is_likely || needs_undecided;
    let scripts: Vec<&Node> =
        node.items_of("steps").into_iter().filter(|step| step.has("run")).collect();
    let variables = [workflow.root, node].into_iter().filter_map(|owner| owner.get("env"));
    let has_secrets = variables.chain(scripts.iter().copied()).any(|part| part.mentions("secrets"));
    // The name of a gate suggests a check, so only its commands count.
    if (is_unknown || needs_undecided)
        && !scripts.is_empty()
        && !may_run_undecided(&job.id, node, has_secrets || is_gate, !is_undecided)
    {
        job.disabled = Some(Disabled::Uncertain(UNKNOWN_CONDITION.to_owned()));
    }
    is_undecided
}

fn publishes(step: &Node) -> bool {
    step.text_of("run").and_then(find_deployment_command).is_some()
        || known::action_of(step).is_some_and(|(name, _)| is_deployment_name(&name))
}

/// Sets the guard of a job whose variants have been translated.
pub fn add_guard(workflow: &Workflow<'_>, job: &mut Job, node: &Node, notes: &mut Vec<Note>) {
    let mut context = JobContext::new(workflow, &job.id, node, Json::Null);
    let text = node.text_of("if").unwrap_or("true");
    let status = workflow.needs_status(&job.id, node);
    let value = context.condition(text, status);
    job.runs_after_skip = context.condition(text, Status::Skipped).truth() != Some(false);
    let location = &node.get("if").unwrap_or(node).location;
    let runs_after_failure = node.has("needs")
        && context.condition_for(workflow.event, text, Status::Failure).truth() == Some(true);
    let message = match value {
        Value::Unknown if job.disabled.is_none() => {
            Some("the condition cannot be evaluated, so it counts as true")
        }
        _ => {
            runs_after_failure.then_some("the task does not run after a failure of an earlier task")
        }
    };
    let message = message.filter(|_| !job.variants.is_empty());
    notes.extend(message.map(|message| location.note(codes::INIT_CONDITION, message)));
    let value = if value == Value::Unknown { context.assume_true(text, status) } else { value };
    let Value::Dynamic { condition, .. } = value else { return };
    let stale = find_stale_jobs(workflow, &job.id);
    if stale.is_empty()
        && let Some(mut events) = find_skipping_events(&mut context, text, status)
    {
        events.extend(job.needs_event.then(String::new));
        job.guard = (!events.is_empty()).then_some(Guard::ExceptEvents(events));
        return;
    }
    job.needs_event = context.condition_for(workflow.event, text, status).truth() == Some(false);
    context.check_default_params(node);
    context.script.predefined = context.predefined_variables();
    // The job's image avoids another download.
    context.script.own_image = job.variants.first().map(|variant| variant.task.image.clone());
    context
        .script
        .lines
        .extend(stale.into_iter().map(|id| format!("forget_job {}", directory_name(id))));
    let result = format!("{VARIABLE_MARK}(results.{RESULT}.path)");
    context
        .script
        .push(format!("if {condition}; then printf true; else printf false; fi > {result}"));
    notes.append(&mut context.notes);
    let source = (workflow.project, workflow.root);
    let (mut task, _) = context.script.into_task(source, (&job.id, node), notes);
    job.gaps.append(&mut task.gaps);
    job.guard = Some(Guard::Computed(Box::new(task)));
}

/// Returns the events for which a condition is false, or `None` if it depends on more than the kind
/// of the event.
fn find_skipping_events(
    context: &mut JobContext<'_>,
    condition: &str,
    status: Status,
) -> Option<Vec<String>> {
    let mut skipping = Vec::new();
    for (value, name) in EVENTS {
        let holds = context.condition_for(Event { name, branch: ANY_BRANCH }, condition, status);
        skipping.extend((!holds.truth()?).then(|| value.to_owned()));
    }
    Some(skipping)
}

/// Returns the jobs whose files from an earlier run could reach another job if the job `id` is
/// skipped.
fn find_stale_jobs<'a>(workflow: &'a Workflow<'_>, id: &'a str) -> Vec<&'a str> {
    let jobs = workflow.root.entries_of("jobs");
    let (mut affected, mut pending) = (BTreeSet::from([id]), vec![id]);
    let mut has_reader = false;
    while let Some(skipped) = pending.pop() {
        for (other, node) in jobs {
            let needs = node.texts_of("needs");
            if workflow.project.budget.charge_operations(16 * (1 + needs.len())).is_err() {
                return Vec::new();
            }
            if needs.contains(&skipped) {
                // Only a function such as `always()` lets a job run after a skipped one.
                has_reader |= is_called_by(skipped, other)
                    || node.text_of("if").is_some_and(|condition| condition.contains("()"));
                pending.extend(affected.insert(other).then_some(other.as_str()));
            }
        }
    }
    let stale = jobs.iter().filter(|(other, node)| {
        has_reader
            && affected.contains(other.as_str())
            && (!node.entries_of("outputs").is_empty()
                || known::uses_action(node, "actions/upload-artifact"))
    });
    stale.map(|(other, _)| other.as_str()).collect()
}
