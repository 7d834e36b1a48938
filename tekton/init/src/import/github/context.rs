//! The state of the translation of one job, and the expansion of its expressions.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::Workflow;
use super::expression::{evaluate, split_template};
use super::value::{Value, combine, compare, to_text};
use crate::deployment::runs_checks;
use crate::import::jobs::to_param;
use crate::import::predefined::BRANCH;
use crate::import::script::JobScript;
use crate::import::yaml::Node;
use crate::pipeline::EnvValue;
use crate::{Note, codes, shell};

/// The branch of an [`Event`] that stands for all pushes or all pull requests.
pub const ANY_BRANCH: &str = "*";

/// The context into which a GitHub Actions expression is expanded.
#[derive(Clone, Copy, PartialEq)]
pub enum Target {
    /// A value that must be known at import time, such as a version.
    Constant,
    /// A text that can refer to params, but not to shell variables.
    Text,
    /// The text between the double quotes of a shell word.
    Quoted,
}

/// The assumed result of the earlier steps or jobs, for which a condition is evaluated.
#[derive(Clone, Copy, PartialEq)]
pub enum Status {
    Success,
    Failure,
    /// A job that this job needs was skipped.
    Skipped,
}

/// The event for which expressions are evaluated.
#[derive(Clone, Copy)]
pub struct Event<'a> {
    pub name: &'a str,
    pub branch: &'a str,
}

impl<'a> Event<'a> {
    pub fn on_feature_branch(name: &'a str) -> Event<'a> {
        Event { name, branch: BRANCH }
    }

    /// Returns the event of a schedule, which always runs on the default branch.
    pub fn of_schedule(project: &'a crate::Project<'_>) -> Event<'a> {
        let branch = project.repository().default_branch.as_deref().unwrap_or("main");
        Event { name: "schedule", branch }
    }

    pub fn is_schedule(&self) -> bool {
        self.name == "schedule"
    }
}

/// What later expressions can read of a step.
#[derive(Clone, Copy, PartialEq)]
pub enum StepState {
    /// The condition of the step is always false.
    Skipped,
    /// The step is not translated.
    Omitted,
    /// The step has an outcome, but its outputs are not translated.
    WithoutOutputs,
    WithOutputs,
}

/// An expression that cannot be translated.
pub struct UnknownExpression(pub String);

impl UnknownExpression {
    /// Describes why the expression cannot be translated, phrased to follow the word "because".
    pub fn reason(&self) -> String {
        let expression = self.0.trim().trim_start_matches("${{").trim_end_matches("}}");
        let words: Vec<&str> = expression.split_whitespace().collect();
        format!("`{}` cannot be evaluated outside of GitHub", words.join(" "))
    }
}

/// The state for translating a GitHub Actions job for one matrix combination.
pub struct JobContext<'a> {
    pub workflow: &'a Workflow<'a>,
    /// The event for which expressions are evaluated, or `None` if they follow the real event.
    pub event: Option<Event<'a>>,
    pub id: &'a str,
    pub job: &'a Node,
    pub matrix: Json,
    /// The number of combinations in the matrix.
    pub instances: usize,
    pub script: JobScript,
    pub notes: Vec<Note>,
    /// The variables of the workflow and the job. `None` while they are being defined, because
    /// GitHub does not let them refer to each other.
    pub env: Option<BTreeMap<String, Value>>,
    /// The variables of the current step.
    pub step_env: BTreeMap<String, Value>,
    /// True after the first `run` step, which may change variables through `$GITHUB_ENV`.
    pub has_run_script: bool,
    /// True after the first step with commands, which may read or write the working directory.
    pub has_used_directory: bool,
    /// True after the step that checks out the project.
    pub has_checkout: bool,
    /// True if an action fails when the project is broken, so that the job needs no `run` step.
    pub has_checking_action: bool,
    /// The earlier steps, by the result of [`step_name`].
    pub steps: BTreeMap<String, StepState>,
    /// The steps whose outcome is read by an expression.
    pub observed_steps: BTreeSet<String>,
    /// Commands that run after the last step, if the job succeeds.
    pub final_commands: Vec<String>,
    /// Only set while an `if` condition is being evaluated.
    pub status: Option<Status>,
    /// True if the current condition has called a function such as `always()`.
    pub has_read_status: bool,
    /// True while variables are read when the task runs, even if their first value is known.
    pub is_env_dynamic: bool,
    /// True while a condition is evaluated for a run that passes no values for GitHub's `vars`.
    pub has_default_params: bool,
    /// True while a condition is evaluated that does not name this repository. The project may be a
    /// fork, whose name must not turn off the checks.
    pub is_repository_hidden: bool,
    /// True while jobs that some runs skip count as successful, for example in an expression that only
    /// asks whether they have failed.
    pub ignores_skips: bool,
    /// The variables that are not set, because their values cannot be translated.
    pub unknown_env: BTreeSet<String>,
}

impl<'a> JobContext<'a> {
    pub fn new(workflow: &'a Workflow<'a>, id: &'a str, job: &'a Node, matrix: Json) -> Self {
        JobContext {
            workflow,
            event: workflow.real_events.is_empty().then_some(workflow.event),
            id,
            job,
            matrix,
            instances: 1,
            script: JobScript::default(),
            notes: Vec::new(),
            env: None,
            step_env: BTreeMap::new(),
            has_run_script: false,
            has_used_directory: false,
            has_checkout: false,
            has_checking_action: false,
            steps: BTreeMap::new(),
            observed_steps: BTreeSet::new(),
            final_commands: Vec::new(),
            status: None,
            has_read_status: false,
            is_env_dynamic: false,
            has_default_params: false,
            is_repository_hidden: false,
            ignores_skips: false,
            unknown_env: BTreeSet::new(),
        }
    }

    /// Reports a difference that cannot make a failing job succeed.
    pub fn note(&mut self, node: &Node, code: &'static str, message: impl AsRef<str>) {
        self.notes.push(node.location.note(code, message));
    }

    /// Reports a difference that can affect the result, and thereby makes the task fail.
    pub fn gap(&mut self, node: &Node, code: &'static str, message: impl AsRef<str>) {
        self.script.task.gaps.push(node.location.note(code, message));
    }

    /// Adds a gap for each key of a mapping that is not in the list `known`.
    pub fn check_keys(&mut self, node: Option<&Node>, known: &str) {
        self.script.task.gaps.extend(node.into_iter().flat_map(|node| node.unknown_keys(known)));
    }

    /// Evaluates an `if` condition so that it follows the real event. If that is not possible, a
    /// condition that is true for the assumed event counts as true.
    pub fn condition(&mut self, condition: &str, status: Status) -> Value {
        let value = self.evaluate_condition(condition, status);
        let is_true = value == Value::Unknown
            && self.condition_for(self.workflow.event, condition, status).truth() == Some(true);
        if is_true { self.assume_true(condition, status) } else { value }
    }

    /// Replaces an unknown condition with one that only excludes the kinds of events for which it is
    /// certainly false.
    pub fn assume_true(&mut self, condition: &str, status: Status) -> Value {
        let workflow = self.workflow;
        let mut value = Value::Known(true.into());
        for events in workflow.real_events.chunk_by(|one, next| one.name == next.name) {
            let is_false = |event: &Event<'a>| {
                self.condition_for(*event, condition, status).truth() == Some(false)
            };
            if events.iter().all(is_false) {
                let name = Value::variable("GITHUB_EVENT_NAME");
                let is_other = compare(&name, "!=", &Value::text(events[0].name));
                value = combine(value, "&&", is_other.unwrap_or(Value::Unknown));
            }
        }
        value
    }

    /// Evaluates the condition of a step. If it is unknown, a step runs if it checks the project, or
    /// if it depends on the result of something that is not translated.
    pub fn step_condition(&mut self, step: &Node, status: Status) -> Value {
        let condition = step.text_of("if").unwrap_or("true");
        let value = self.condition(condition, status);
        let is_check = || step.text_of("run").is_some_and(runs_checks);
        if value != Value::Unknown {
            return value;
        }
        let is_likely = only_lacks_results(condition) && !self.needs_skipped_job(condition, status);
        if !is_likely && !is_check() {
            return value;
        }
        let message = "the condition cannot be evaluated, so it counts as true";
        self.note(step, codes::INIT_CONDITION, message);
        self.assume_true(condition, status)
    }

    /// Returns whether an unknown condition is false if no needed job is skipped. A gate fails under
    /// such a condition, so it must not count as true.
    pub fn needs_skipped_job(&mut self, condition: &str, status: Status) -> bool {
        let outer = std::mem::replace(&mut self.ignores_skips, true);
        let value = self.evaluate_condition(condition, status);
        self.ignores_skips = outer;
        value.truth() == Some(false)
    }

    /// Evaluates an `if` condition for one event.
    pub fn condition_for(&mut self, event: Event<'a>, condition: &str, status: Status) -> Value {
        let previous = self.event.replace(event);
        let value = self.evaluate_condition(condition, status);
        self.event = previous;
        value
    }

    /// Evaluates an `if` condition without assumptions.
    pub fn evaluate_condition(&mut self, condition: &str, status: Status) -> Value {
        self.status = Some(status);
        self.has_read_status = false;
        let repository = self.workflow.project.repository();
        let mut names = repository.path.as_deref().into_iter().chain(repository.owner());
        self.is_repository_hidden =
            !names.any(|name| condition.split('\'').any(|text| text.eq_ignore_ascii_case(name)));
        let value = match split_template(condition) {
            None => self.evaluate(condition, Target::Quoted),
            Some(("", expression, "")) => self.evaluate(expression, Target::Quoted),
            // With text around an expression, the condition is a string that is never empty.
            Some(_) => match self.expand(condition, Target::Quoted) {
                Ok(text) if !text.is_empty() => Value::Known(true.into()),
                _ => Value::Unknown,
            },
        };
        self.status = None;
        self.is_repository_hidden = false;
        if status == Status::Success || self.has_read_status {
            value
        } else {
            Value::Known(false.into())
        }
    }

    /// Returns whether a condition may be true for the assumed event, or for any push, pull request or
    /// schedule that starts the workflow.
    pub fn may_hold(&mut self, condition: &str) -> bool {
        let workflow = self.workflow;
        workflow.real_events.iter().chain([&workflow.event]).any(|event| {
            self.condition_for(*event, condition, Status::Success).truth() != Some(false)
        })
    }

    /// Returns whether a schedule of the workflow meets a condition, but no push or pull request does.
    pub fn holds_only_for_schedule(&mut self, condition: &str, status: Status) -> bool {
        let workflow = self.workflow;
        let events = &workflow.real_events;
        events.iter().any(Event::is_schedule)
            && events.iter().all(|event| {
                self.condition_for(*event, condition, status).truth() == Some(event.is_schedule())
            })
    }

    /// Adds a gap if a job or step is skipped only because the values of GitHub's `vars` are missing.
    pub fn check_default_params(&mut self, owner: &Node) {
        let Some(node) = owner.get("if").filter(|node| node.mentions("vars")) else { return };
        let condition = node.text().unwrap_or_default();
        let is_undecided = self.may_hold(condition);
        self.has_default_params = true;
        let is_skipped = !self.may_hold(condition);
        self.has_default_params = false;
        if is_undecided && is_skipped {
            let message = "the condition is false, unless you set the params that replace `vars`";
            self.gap(node, codes::INIT_CONDITION, message);
        }
    }

    fn evaluate(&mut self, expression: &str, target: Target) -> Value {
        let text = expression.to_ascii_lowercase();
        let names = |results: [&str; 2]| results.iter().any(|result| text.contains(result));
        let asks = names(["'failure'", "'cancelled'"]) && !names(["success", "skipped"]);
        let outer = self.ignores_skips;
        self.ignores_skips |= asks;
        let value = self.evaluate_for_target(expression, target);
        self.ignores_skips = outer;
        value
    }

    fn evaluate_for_target(&mut self, expression: &str, target: Target) -> Value {
        let budget = &self.workflow.project.budget;
        if target == Target::Quoted && self.has_run_script {
            self.is_env_dynamic = true;
            let value = evaluate(expression, budget, &mut |path| self.lookup(path));
            self.is_env_dynamic = false;
            if value != Value::Unknown {
                return value;
            }
        }
        evaluate(expression, budget, &mut |path| self.lookup(path))
    }

    /// Returns the value of `key` with its expressions expanded, or `None` if any of them is not
    /// constant.
    pub fn constant(&mut self, node: &Node, key: &str) -> Option<String> {
        self.expand(node.text_of(key)?, Target::Constant).ok()
    }

    /// Like [`Self::constant`], but adds a gap if the key has a value that is not constant.
    pub fn setting(&mut self, node: &Node, key: &str) -> Option<String> {
        let value = self.constant(node, key);
        if let (Some(node), None) = (node.get(key), &value) {
            let message = format!("`{key}` is ignored, because its value is not constant");
            self.gap(node, codes::INIT_EXPRESSION, message);
        }
        value
    }

    /// Returns whether the [`Self::setting`] `key` is true.
    pub fn is_enabled(&mut self, node: &Node, key: &str) -> bool {
        self.setting(node, key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns whether a text has an expression whose value is only known when the task runs.
    pub fn is_dynamic(&mut self, mut text: &str) -> bool {
        while let Some((_, expression, after)) = split_template(text) {
            if matches!(self.evaluate(expression, Target::Quoted), Value::Dynamic { .. }) {
                return true;
            }
            text = after;
        }
        false
    }

    /// Replaces the expressions in a text.
    pub fn expand(&mut self, text: &str, target: Target) -> Result<String, UnknownExpression> {
        let literal = |text: &str| {
            if target == Target::Quoted { shell::escape(text) } else { text.to_owned() }
        };
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, expression, after)) = split_template(rest) {
            result.push_str(&literal(before));
            let part = match (self.evaluate(expression, target), target) {
                (Value::Known(value), _)
                    if target != Target::Constant && expression.contains("matrix") =>
                {
                    let name = expression.split_once("matrix.").map_or("", |(_, name)| name);
                    let name = name.split([' ', ',', ')']).next().unwrap_or_default();
                    let is_plain = expression.strip_prefix("matrix.") == Some(name);
                    let name = if is_plain { name.to_owned() } else { format!("from {name}") };
                    literal(&to_param(&name, &to_text(&value), &mut self.script.params))
                }
                (Value::Known(value), _) => literal(&to_text(&value)),
                (Value::Dynamic { text, .. }, Target::Quoted) => text,
                _ => return Err(UnknownExpression(expression.to_owned())),
            };
            if self.workflow.project.budget.charge_size(part.len()).is_err() {
                return Err(UnknownExpression(expression.to_owned()));
            }
            result.push_str(&part);
            rest = after;
        }
        if rest.contains("${{") {
            return Err(UnknownExpression(rest.to_owned()));
        }
        Ok(result + &literal(rest))
    }

    /// Converts text with `${{ … }}` expressions to a single shell word.
    pub fn word(&mut self, text: &str) -> Result<String, UnknownExpression> {
        Ok(shell::to_word(&self.expand(text, Target::Quoted)?))
    }

    /// Evaluates the `env` mapping of a workflow, job or step. No entry sees the other entries.
    pub fn evaluate_env(&mut self, owner: &Node) -> Vec<Definition> {
        if let Some(node) = owner.get("env").filter(|node| node.text().is_some()) {
            self.gap(node, codes::INIT_EXPRESSION, "`env` is ignored, because it is not a mapping");
        }
        let mut definitions = Vec::new();
        for (name, node) in owner.entries_of("env") {
            let text = node.text().unwrap_or_default();
            let quoted = match self.expand(text, Target::Quoted) {
                Ok(quoted) if shell::is_variable_name(name) => quoted,
                Ok(_) => {
                    let message = format!("{name} is not set, because a shell rejects this name");
                    // Workflows use such names for constants that only expressions read.
                    if self.env.is_none()
                        && self.named_constant(name).is_some()
                        && self.workflow.root.mentions(&format!("env.{name}"))
                    {
                        self.note(node, codes::INIT_VARIABLE, message);
                    } else {
                        self.unknown_env.insert(name.clone());
                        self.gap(node, codes::INIT_VARIABLE, message);
                    }
                    continue;
                }
                Err(error) => {
                    self.unknown_env.insert(name.clone());
                    let message = format!("{name} is not set, because {}", error.reason());
                    self.gap(node, codes::INIT_EXPRESSION, message);
                    continue;
                }
            };
            let constant = self.expand(text, Target::Constant).ok();
            let plain = self.expand(text, Target::Text).ok().filter(|_| !self.is_dynamic(text));
            definitions.push(Definition { name: name.clone(), quoted, plain, constant });
        }
        definitions
    }

    /// Sets the variables of the workflow, the job and its container, in this order.
    pub fn define_job_env(&mut self, container: Option<&Node>) {
        let mut definitions = self.evaluate_env(self.workflow.root);
        definitions.extend(self.evaluate_env(self.job));
        let values = definitions.iter().map(|definition| {
            let value = definition.constant.as_deref().map(Value::text);
            (definition.name.clone(), value.unwrap_or_else(|| Value::variable(&definition.name)))
        });
        self.env = Some(values.collect());
        // The variables of the container have the lowest precedence.
        let mut all = container.map(|container| self.evaluate_env(container)).unwrap_or_default();
        all.extend(definitions);
        let last: BTreeMap<&String, usize> =
            all.iter().enumerate().map(|(index, definition)| (&definition.name, index)).collect();
        for (index, Definition { name, quoted, plain, .. }) in all.iter().enumerate() {
            match plain {
                _ if last.get(name) != Some(&index) => {}
                Some(text) if !text.contains('$') && !text.contains("{{") => {
                    self.script.task.env.push((name.clone(), EnvValue::Text(text.clone())));
                }
                _ => self.script.push(format!("export {name}={}", shell::to_word(quoted))),
            }
        }
    }
}

/// Returns whether an unknown condition reads results of other jobs or steps, but no details of the
/// event.
pub fn only_lacks_results(condition: &str) -> bool {
    let reads = |parts: &[&str]| parts.iter().any(|part| condition.contains(part));
    reads(&["outputs", "env.", ".outcome", ".conclusion", ".result"])
        && !reads(&["actor", "github.event.", "github.repository"])
}

/// An entry of an `env` mapping.
pub struct Definition {
    pub name: String,
    /// The value as shell code for use between double quotes.
    pub quoted: String,
    /// The value with references to params, or `None` if it is only known when the task runs.
    pub plain: Option<String>,
    /// The value, if it is known at import time.
    pub constant: Option<String>,
}

/// Converts the ID of a step, or the name of an output, for use in the name of a shell variable.
pub fn step_name(id: &str) -> String {
    shell::to_variable_name(&id.to_ascii_lowercase())
}

/// Returns the name of the shell variable that contains an output of a step.
pub fn output_variable(step_id: &str, name: &str) -> String {
    format!("_output_{}__{}", step_name(step_id), step_name(name))
}
