//! Translates the action `step-security/harden-runner` to the list of hosts of a task.

use tenon_tekton::hosts::HostList;

use super::context::JobContext;
use super::known;
use crate::codes;
use crate::import::yaml::Node;

const ACTION: &str = "step-security/harden-runner";
/// The inputs that are translated, or that protect nothing.
const INPUTS: [&str; 5] =
    ["egress-policy", "allowed-endpoints", "disable-telemetry", "disable-file-monitoring", "token"];

pub fn is_used_by(step: &Node) -> bool {
    known::action_of(step).is_some_and(|(name, _)| name == ACTION)
}

/// Limits the hosts of a job, regardless of the condition of the step. If a protection cannot be
/// translated, the job does not start.
pub fn translate(context: &mut JobContext<'_>) {
    let job = context.job;
    let steps = job.items_of("steps").into_iter();
    for step in steps.filter(|step| is_used_by(step)) {
        let no_inputs = Node::default();
        let inputs = step.get("with").unwrap_or(&no_inputs);
        let is_unknown = |(name, value): &&(String, Node)| {
            !INPUTS.contains(&name.as_str()) && value.text() != Some("false")
        };
        let unknown = inputs.entries().iter().filter(is_unknown);
        let mut problems: Vec<String> = unknown
            .map(|(name, _)| format!("the input `{name}` of {ACTION} is not translated"))
            .collect();
        // The default policy is `block`.
        if context.constant(inputs, "egress-policy").as_deref() != Some("audit") {
            let text = match inputs.get("allowed-endpoints") {
                Some(_) => context.constant(inputs, "allowed-endpoints"),
                None => Some(String::new()),
            };
            match text.map(|text| text.parse::<HostList>()) {
                Some(Ok(hosts)) => context.script.task.allowed_hosts = Some(hosts.to_string()),
                Some(Err(error)) => problems.push(format!("`allowed-endpoints` has an {error}")),
                None => problems.push("`allowed-endpoints` is not constant".to_owned()),
            }
        }
        for problem in problems {
            context.script.task.block(step.location.note(codes::INIT_ACTION, problem));
        }
    }
}
