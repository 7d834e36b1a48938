//! The state of the translation of one job, and the values that its expressions can read.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::Workflow;
use super::expression::{Value, evaluate, select, split_template, to_text};
use super::matrix::to_json;
use crate::import::jobs::to_param;
use crate::import::script::{JobScript, PROJECT_DIRECTORY};
use crate::import::yaml::Node;
use crate::pipeline::EnvValue;
use crate::{Note, codes, shell};

/// The context into which a GitHub Actions expression is expanded.
#[derive(Clone, Copy, PartialEq)]
pub enum Target {
    /// A value that must be known at import time, such as a version.
    Constant,
    /// A text that can refer to params, but not to shell variables.
    Text,
    /// Shell code.
    Script,
    /// The text between the double quotes of a shell word.
    Quoted,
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
    pub id: &'a str,
    pub job: &'a Node,
    pub matrix: Json,
    pub script: JobScript,
    pub notes: Vec<Note>,
    /// The environment variables whose values are known at import time. All others are read when
    /// the script runs.
    pub env: BTreeMap<String, String>,
    /// The IDs of the translated steps whose outputs are available as shell variables.
    pub steps: Vec<String>,
    /// Commands that run after the last step.
    pub final_commands: Vec<String>,
    /// Whether to assume that an earlier step failed. Only set while an `if` condition is being
    /// evaluated.
    has_failed: Option<bool>,
}

impl<'a> JobContext<'a> {
    pub fn new(workflow: &'a Workflow<'a>, id: &'a str, job: &'a Node, matrix: Json) -> Self {
        JobContext {
            workflow,
            id,
            job,
            matrix,
            script: JobScript::default(),
            notes: Vec::new(),
            env: BTreeMap::new(),
            steps: Vec::new(),
            final_commands: Vec::new(),
            has_failed: None,
        }
    }

    pub fn note(&mut self, node: &Node, code: &'static str, message: impl AsRef<str>) {
        self.notes.push(node.location.note(code, message));
    }

    /// Evaluates an `if` condition. `has_failed` is whether to assume that an earlier step failed.
    pub fn condition(&mut self, condition: &str, has_failed: bool) -> Value {
        let expression = match split_template(condition.trim()) {
            Some(("", expression, "")) => expression,
            _ => condition,
        };
        let functions = ["always()", "failure()", "cancelled()", "success()"];
        if has_failed && !functions.iter().any(|name| expression.contains(name)) {
            return Value::Known(false.into());
        }
        self.has_failed = Some(has_failed);
        let value = evaluate(expression, &mut |path| self.lookup(path));
        self.has_failed = None;
        value
    }

    /// Returns the value of `key` with its expressions expanded, or `None` if any of them is not
    /// constant.
    pub fn constant(&mut self, node: &Node, key: &str) -> Option<String> {
        self.expand(node.text_of(key)?, Target::Constant).ok()
    }

    /// Replaces the expressions in a text.
    pub fn expand(&mut self, text: &str, target: Target) -> Result<String, UnknownExpression> {
        let literal =
            |it: &str| if target == Target::Quoted { shell::escape(it) } else { it.to_owned() };
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, expression, after)) = split_template(rest) {
            result.push_str(&literal(before));
            let part = match (evaluate(expression, &mut |path| self.lookup(path)), target) {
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
                (Value::Variable(name), Target::Script)
                    if shell::ends_in_single_quotes(&result) =>
                {
                    format!("'\"${{{name}}}\"'")
                }
                (Value::Variable(name), Target::Script | Target::Quoted) => format!("${{{name}}}"),
                _ => return Err(UnknownExpression(expression.to_owned())),
            };
            if self.workflow.project.budget.charge_size(part.len()).is_err() {
                return Err(UnknownExpression(expression.to_owned()));
            }
            result.push_str(&part);
            rest = after;
        }
        Ok(result + &literal(rest))
    }

    /// Converts text with `${{ … }}` expressions to a single shell word.
    pub fn word(&mut self, text: &str) -> Result<String, UnknownExpression> {
        let escaped = self.expand(text, Target::Quoted)?;
        Ok(if shell::quote(&escaped) == escaped { escaped } else { format!("\"{escaped}\"") })
    }

    /// Returns shell commands that export the `env` variables of a workflow, job or step. If
    /// `is_global` is true, variables with simple values are set on the task instead.
    pub fn export_env(&mut self, owner: &Node, is_global: bool) -> Vec<String> {
        let mut commands = Vec::new();
        if let Some(node) = owner.get("env").filter(|node| node.text().is_some()) {
            self.note(
                node,
                codes::INIT_EXPRESSION,
                "`env` is ignored, because it is not a mapping",
            );
        }
        for (name, node) in owner.entries_of("env") {
            let text = node.text().unwrap_or_default();
            let (constant, simple) =
                (self.expand(text, Target::Constant), self.expand(text, Target::Text));
            match (simple, self.word(text)) {
                _ if !shell::is_variable_name(name) => {
                    self.note(
                        node,
                        codes::INIT_VARIABLE,
                        format!("{name} is not set, because it is not a valid name in a shell"),
                    );
                }
                (Ok(value), _) if is_global && !value.contains('$') && !self.is_exported(name) => {
                    self.script.task.env.retain(|(other, _)| other != name);
                    self.script.task.env.push((name.clone(), EnvValue::Text(value)));
                }
                (_, Ok(word)) => commands.push(format!("export {name}={word}")),
                (_, Err(error)) => {
                    self.note(
                        node,
                        codes::INIT_EXPRESSION,
                        format!("{name} is not set, because {}", error.reason()),
                    );
                }
            }
            match constant {
                Ok(value) => self.env.insert(name.clone(), value),
                Err(_) => self.env.remove(name),
            };
        }
        commands
    }

    /// Returns whether the script already exports the variable `name`, which overrides the task's
    /// value.
    fn is_exported(&self, name: &str) -> bool {
        self.script.lines.iter().any(|line| line.starts_with(&format!("export {name}=")))
    }

    /// Returns a copy of the value of a variable, or `Unknown` if the budget is exceeded.
    fn lookup(&mut self, path: &[String]) -> Value {
        let budget = &self.workflow.project.budget;
        if budget.is_exceeded() {
            return Value::Unknown;
        }
        match self.find_variable(path) {
            Value::Known(value) if budget.charge(&value).is_err() => Value::Unknown,
            value => value,
        }
    }

    fn find_variable(&mut self, path: &[String]) -> Value {
        let names: Vec<&str> = path.iter().map(String::as_str).collect();
        match (&names[..], self.has_failed) {
            (["matrix", ..], _) => select(&self.matrix, &path[1..]),
            (["env", name], _) => match self.env.get(*name) {
                Some(value) => Value::text(value),
                None if shell::is_variable_name(name) => Value::Variable((*name).to_owned()),
                None => Value::Unknown,
            },
            (["secrets", name], _) => self.import_variable("SECRET", name, EnvValue::Secret),
            (["github", "token"], _) => {
                self.import_variable("SECRET", "GITHUB_TOKEN", EnvValue::Secret)
            }
            (["vars", name], _) => self.import_variable("VARS", name, EnvValue::Param),
            (["inputs", name] | ["github", "event", "inputs", name], _) => self.input(name),
            (["steps", id, "outputs", name], _) if self.steps.iter().any(|it| it == id) => {
                Value::Variable(output_prefix(id) + &shell::to_variable_name(name))
            }
            // Sidecars have no port mapping.
            (["job", "services", _, "ports", port], _) => Value::text(port),
            (["runner", "os"], _) => Value::text("Linux"),
            (["runner", "arch"], _) => Value::text("X64"),
            (["runner", "temp"], _) => Value::text("/tmp"),
            (["runner", "debug"], _) => Value::Known(Json::Null),
            (["github", "workspace"], _) => Value::text(PROJECT_DIRECTORY),
            (["github", "sha"], _) => Value::Variable("GITHUB_SHA".to_owned()),
            (["github", "job"], _) => Value::text(self.id),
            (["github", "workflow"], _) => {
                Value::text(self.workflow.root.text_of("name").unwrap_or("ci"))
            }
            (["github", "event_name"], _) => Value::text(self.workflow.event),
            (["github", "ref"], _) => Value::text("refs/heads/local"),
            (["github", "ref_name" | "head_ref"], _) => Value::text("local"),
            (["github", "ref_type"], _) => Value::text("branch"),
            (["github", "run_id" | "run_number" | "run_attempt"], _) => Value::text("1"),
            // For conditions, the event has no details such as labels or a commit message.
            (["github", "event", ..], Some(_)) => Value::Known(Json::Null),
            (["needs", _, "result"], _) => Value::text("success"),
            (["always()"], Some(_)) => Value::Known(true.into()),
            (["cancelled()"], Some(_)) => Value::Known(false.into()),
            (["failure()"], Some(has_failed)) => Value::Known(has_failed.into()),
            (["success()"], Some(has_failed)) => Value::Known((!has_failed).into()),
            _ => Value::Unknown,
        }
    }

    /// Adds an environment variable for a secret or a configuration variable to the task.
    fn import_variable(
        &mut self,
        prefix: &str,
        name: &str,
        source: fn(String) -> EnvValue,
    ) -> Value {
        if !shell::is_variable_name(name) {
            return Value::Unknown;
        }
        let name = name.to_ascii_uppercase();
        let variable = format!("{prefix}_{name}");
        self.script.task.set_default_env(&variable, source(name));
        Value::Variable(variable)
    }

    /// Returns the default value of an input of the workflow's event.
    fn input(&self, name: &str) -> Value {
        let event = self.workflow.root.get("on").and_then(|on| on.get(self.workflow.event));
        match event.and_then(|event| event.get("inputs")?.get(name)) {
            Some(input) if input.text_of("required") == Some("true") && !input.has("default") => {
                Value::Unknown
            }
            Some(input) => input
                .get("default")
                .map_or(Some(Json::Null), |default| to_json(default, &self.workflow.project.budget))
                .map_or(Value::Unknown, Value::Known),
            None => Value::Known(Json::Null),
        }
    }
}

/// Returns the prefix of the shell variables that contain the outputs of a step.
pub fn output_prefix(step_id: &str) -> String {
    format!("OUTPUT_{}_", shell::to_variable_name(step_id))
}
