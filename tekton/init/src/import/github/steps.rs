//! Decides for each step of a job whether it runs, and translates it.

use std::collections::BTreeSet;

use super::actions::{self, Action};
use super::context::{JobContext, Status, StepState, Target, UnknownExpression, step_name};
use super::expression::split_template;
use super::sections::{self, Code, Section};
use super::value::Value;
use super::{allowed_hosts, known, shells};
use crate::deployment::{
    find_deployment_command, is_coverage_upload, is_deployment_name, runs_checks,
};
use crate::gaps::to_script_line;
use crate::import::jobs::ONLY_FOR_SOME_EVENTS;
use crate::import::limits::charge_script;
use crate::import::yaml::Node;
use crate::{codes, shell};

/// The reason for omitting a job that has nothing to run.
pub const NO_COMMANDS: &str = "none of its steps runs a command that can be translated";
/// Maximum length in characters of the title of a step.
const MAX_TITLE_LENGTH: usize = 70;

/// The reason why a step is not translated.
pub enum Omission {
    /// The step can affect the result. The fields are the code of the note and the reason.
    Gap(&'static str, String),
    /// The step cannot affect the result.
    Harmless(&'static str, String),
    /// The whole job must be omitted for this combination of the matrix.
    Job(String),
}

impl Omission {
    pub fn gap(code: &'static str, reason: impl Into<String>) -> Omission {
        Omission::Gap(code, reason.into())
    }
}

impl From<UnknownExpression> for Omission {
    fn from(error: UnknownExpression) -> Omission {
        Omission::Gap(codes::INIT_EXPRESSION, error.reason())
    }
}

/// Translates a job's steps and appends them to its script.
///
/// Steps that deploy are commented out unless `is_deployment` is true, which means that the whole
/// task is already disabled as a deployment.
pub fn translate(context: &mut JobContext<'_>, is_deployment: bool) -> Result<(), String> {
    let mut sections = Vec::new();
    let mut has_commands = false;
    let budget = &context.workflow.project.budget;
    for step in context.job.items_of("steps").into_iter().take_while(|_| !budget.is_exceeded()) {
        let task = &context.script.task;
        let before = (task.env.len(), task.gaps.len(), context.notes.len());
        let result = translate_step(context, step, is_deployment);
        context.step_env.clear();
        // A step that does not run needs no secrets, and its details do not matter.
        if !matches!(result, Ok(Some(_))) {
            context.script.task.env.truncate(before.0);
            context.script.task.gaps.truncate(before.1);
            context.notes.truncate(before.2);
        }
        let state = match result {
            Ok(Some(section)) => {
                has_commands |= matches!(section.code, Code::Script(_));
                let is_empty = matches!(&section.code, Code::Setup(lines) if lines.is_empty());
                context.has_used_directory |= !is_empty;
                sections.push(section);
                // Outputs that a script prints to its log are not collected.
                match step.text_of("run").filter(|script| !script.contains("::set-output")) {
                    Some(_) => StepState::WithOutputs,
                    None => StepState::WithoutOutputs,
                }
            }
            Ok(None) => {
                note_false_condition(context, step);
                StepState::Skipped
            }
            Err(Omission::Job(reason)) => return Err(reason),
            Err(Omission::Gap(code, reason)) => {
                sections.push(omit(context, step, code, &reason, true));
                StepState::Omitted
            }
            Err(Omission::Harmless(code, reason)) => {
                sections.push(omit(context, step, code, &reason, false));
                StepState::Omitted
            }
        };
        context.steps.extend(step.text_of("id").map(|id| (step_name(id), state)));
    }
    let outputs = save_outputs(context);
    let transfers = known::uses_action(context.job, "actions/download-artifact")
        || context.workflow.is_needed(context.id)
            && known::uses_action(context.job, "actions/upload-artifact");
    if !has_commands && !context.has_checking_action && !transfers && outputs.is_empty() {
        return Err(NO_COMMANDS.to_owned());
    }
    sections::write(context, &sections, &outputs);
    Ok(())
}

/// Translates a step. Returns `None` if its condition is always false.
fn translate_step<'a>(
    context: &mut JobContext<'a>,
    step: &'a Node,
    is_deployment: bool,
) -> Result<Option<Section>, Omission> {
    if allowed_hosts::is_used_by(step) {
        let reason = match context.script.task.allowed_hosts {
            Some(_) => "the annotation tenon.dev/allowed-hosts replaces it",
            None => "the task has no list of hosts",
        };
        return Err(Omission::Harmless(codes::INIT_ACTION, reason.to_owned()));
    }
    if known::is_without_effect(step) {
        let reason = "it does not check the project".to_owned();
        return Err(Omission::Harmless(codes::INIT_ACTION, reason));
    }
    let script = step.text_of("run");
    let keys = if script.is_some() { known::RUN_STEP_KEYS } else { known::ACTION_STEP_KEYS };
    context.check_keys(Some(step), keys);
    // The condition of a step can read the step's own variables.
    let definitions = context.evaluate_env(step);
    for definition in &definitions {
        let value = match (&definition.plain, &definition.constant) {
            (Some(_), Some(constant)) => Value::text(constant),
            _ => Value::dynamic_text(definition.quoted.clone()),
        };
        context.step_env.insert(definition.name.clone(), value);
    }
    let condition = step.text_of("if").unwrap_or("true");
    let statuses = [Status::Success, Status::Failure];
    let assumed = context.workflow.event;
    let is_skipped = (statuses.iter())
        .all(|status| context.condition_for(assumed, condition, *status).truth() == Some(false));
    let deployment =
        script.filter(|_| !is_deployment).and_then(|text| deployment(context, step, text));
    if is_skipped {
        let is_check = script.is_some_and(runs_checks);
        let mut names = ["uses", "name"].into_iter().filter_map(|key| step.text_of(key));
        let publishes = deployment.is_some() || script.is_none() && names.any(is_deployment_name);
        if is_deployment || publishes && !is_check || !context.may_hold(condition) {
            return Ok(None);
        }
        // Any other step that a feature branch skips may be a deployment, so it must not run.
        let stores_files = known::action_of(step).is_some_and(|(name, _)| {
            name.starts_with("actions/cache") || name == "actions/upload-artifact"
        });
        let is_scheduled = context.holds_only_for_schedule(condition, Status::Success);
        if !is_check && !stores_files && !is_scheduled {
            return Err(Omission::gap(codes::INIT_CONDITION, ONLY_FOR_SOME_EVENTS));
        }
    }
    if let Some(omission) = deployment {
        return Err(omission);
    }
    let values = statuses.map(|status| context.step_condition(step, status));
    let [Some(on_success), Some(on_failure)] = values.each_ref().map(Value::to_condition) else {
        let reason = UnknownExpression(condition.to_owned()).reason();
        return Err(Omission::Gap(codes::INIT_CONDITION, reason));
    };
    context.check_default_params(step);
    let may_fail = context.is_enabled(step, "continue-on-error");
    // A single `export` command computes all values before it changes a variable.
    let assignments: Vec<String> = (definitions.iter())
        .map(|definition| format!("{}={}", definition.name, shell::to_word(&definition.quoted)))
        .collect();
    let export =
        (!assignments.is_empty()).then(|| format!("export {}", assignments.join(" \\\n  ")));
    let with_env = |lines: Vec<String>| {
        Code::Script(export.into_iter().chain(lines).collect::<Vec<_>>().join("\n"))
    };
    let code = match script {
        Some(script) => with_env(translate_script(context, step, script)?),
        None => match actions::translate(context, step)? {
            Action::Setup(commands) => Code::Setup(commands),
            Action::Run(command) => with_env(vec![command]),
        },
    };
    let name = step.text_of("id").map(step_name);
    Ok(Some(Section { title: title(step), name, code, may_fail, on_success, on_failure }))
}

fn translate_script(
    context: &mut JobContext<'_>,
    step: &Node,
    script: &str,
) -> Result<Vec<String>, Omission> {
    // The script starts after the step's variables have been exported.
    for (name, value) in &mut context.step_env {
        if !matches!(value, Value::Known(_)) {
            *value = Value::variable(name);
        }
    }
    for command in ["::set-env", "::add-path"].iter().filter(|command| script.contains(**command)) {
        context.gap(
            step,
            codes::INIT_COMMAND,
            format!("the command `{command}` is not translated"),
        );
    }
    let lines = shells::translate(context, step, script)?;
    context.has_run_script = true;
    if script.contains("GITHUB_ENV") {
        let words: BTreeSet<&str> = script.split(|c| !shell::is_name_character(c)).collect();
        let env = context.env.iter_mut().flatten();
        for (name, value) in env.filter(|(name, _)| words.contains(name.as_str())) {
            *value = Value::variable(name);
        }
    }
    Ok(lines)
}

/// Returns why a `run` step must not run by default, or `None` if it does not seem to deploy.
fn deployment(context: &mut JobContext<'_>, step: &Node, script: &str) -> Option<Omission> {
    let expanded = expand_constants(context, script);
    charge_script(&expanded, 4, &context.workflow.project.budget).ok()?;
    if let Some(command) = find_deployment_command(&expanded) {
        return Some(if is_coverage_upload(&expanded) {
            Omission::Harmless(codes::INIT_DEPLOYMENT, "it only uploads coverage".to_owned())
        } else {
            Omission::gap(codes::INIT_DEPLOYMENT, format!("`{command}` may deploy or publish"))
        });
    }
    let is_named = step.text_of("name").is_some_and(is_deployment_name);
    let reason = "its name suggests that it deploys or publishes";
    (is_named && !expanded.contains("--release"))
        .then(|| Omission::gap(codes::INIT_DEPLOYMENT, reason))
}

/// Replaces the constant expressions in a text with their values, and all others with `...`.
fn expand_constants(context: &mut JobContext<'_>, mut text: &str) -> String {
    let mut result = String::new();
    while let Some((before, expression, after)) = split_template(text) {
        let value = context.expand(&format!("${{{{ {expression} }}}}"), Target::Constant);
        result.extend([before, value.as_deref().unwrap_or("...")]);
        text = after;
    }
    result + text
}

/// Reports a step whose condition is false, unless only the matrix or the runner causes that.
fn note_false_condition(context: &mut JobContext<'_>, step: &Node) {
    let condition = step.text_of("if").unwrap_or_default();
    if !condition.contains("matrix") && !condition.contains("runner.") {
        let reason = context.workflow.false_condition_reason();
        let message = format!("step \"{}\" is omitted, because {reason}", title(step));
        context.note(step, codes::INIT_CONDITION, message);
    }
}

/// Reports an omitted step, and returns its placeholder. The placeholder prints the report, which
/// explains why a later step may fail, and shows the step's script as a comment.
fn omit(
    context: &mut JobContext<'_>,
    step: &Node,
    code: &'static str,
    reason: &str,
    is_gap: bool,
) -> Section {
    let message = format!("step \"{}\" is omitted, because {reason}", title(step));
    let suffix = checksum(step).filter(|_| is_gap).map(|sum| format!(" (checksum {sum:08x})"));
    let note = step.location.note(code, message + &suffix.unwrap_or_default());
    let report = to_script_line(&note);
    if is_gap { &mut context.script.task.gaps } else { &mut context.notes }.push(note);
    let script = shell::separate_braces(step.text_of("run").unwrap_or_default(), " ");
    Section {
        title: title(step),
        name: None,
        code: Code::Omitted { report, comment: shell::comment(&script) },
        may_fail: false,
        on_success: "true".to_owned(),
        on_failure: "false".to_owned(),
    }
}

/// Returns a checksum of a step's script and inputs, if it has any. Accepting the omission of a step
/// must not accept another step with the same title.
fn checksum(step: &Node) -> Option<u32> {
    let inputs = step.entries_of("with").iter();
    let inputs = inputs.flat_map(|(name, value)| [name, value.text().unwrap_or_default()]);
    let bytes = inputs.chain(step.text_of("run")).flat_map(str::bytes).map(u32::from);
    bytes.reduce(|sum, byte| sum.wrapping_mul(16_777_619) ^ byte)
}

/// Returns the commands that pass the outputs of the job on to the jobs that need it.
fn save_outputs(context: &mut JobContext<'_>) -> Vec<String> {
    let mut commands = Vec::new();
    if !context.workflow.is_needed(context.id) {
        return commands;
    }
    for (name, node) in context.job.entries_of("outputs") {
        match context.word(node.text().unwrap_or_default()) {
            Ok(value) => {
                commands.push(format!("save_output {} {value}", shell::quote(&step_name(name))));
            }
            Err(error) => {
                let message = format!("the output {name} is unknown, because {}", error.reason());
                context.note(node, codes::INIT_EXPRESSION, message);
            }
        }
    }
    commands
}

/// Returns the name of a step, or else its action or its first command.
fn title(step: &Node) -> String {
    let action = step.text_of("uses").and_then(|uses| uses.split('@').next());
    let text = step.text_of("name").or(action).or(step.text_of("run")).unwrap_or("unnamed");
    // A title with the values of a matrix would prevent the combinations from sharing a script.
    let (mut line, mut rest) = (String::new(), text.trim().lines().next().unwrap_or_default());
    while let Some((before, _, after)) = split_template(rest) {
        line.extend([before, "..."]);
        rest = after;
    }
    line.push_str(rest);
    line.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_TITLE_LENGTH).collect()
}
