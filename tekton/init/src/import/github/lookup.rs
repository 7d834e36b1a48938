//! The values of the contexts that expressions can read, such as `github.ref`, and the predefined
//! variables of scripts. Every value that is not listed here is unknown.

use serde_json::{Value as Json, json};

use super::Workflow;
use super::context::{
    ANY_BRANCH, Event, JobContext, Status, StepState, output_variable, step_name,
};
use super::expression::select;
use super::matrix::to_json;
use super::value::{Value, to_text};
use crate::import::exchange::directory_name;
use crate::import::predefined::{BRANCH, COMMIT, Predefined};
use crate::import::script::PROJECT_DIRECTORY;
use crate::pipeline::EnvValue;
use crate::{codes, shell};

/// The predefined variables that have the same value as a property of a context.
const VARIABLES: [(&str, [&str; 2]); 16] = [
    ("GITHUB_REPOSITORY", ["github", "repository"]),
    ("GITHUB_REPOSITORY_OWNER", ["github", "repository_owner"]),
    ("GITHUB_WORKSPACE", ["github", "workspace"]),
    ("GITHUB_EVENT_NAME", ["github", "event_name"]),
    ("GITHUB_WORKFLOW", ["github", "workflow"]),
    ("GITHUB_JOB", ["github", "job"]),
    ("GITHUB_REF", ["github", "ref"]),
    ("GITHUB_REF_NAME", ["github", "ref_name"]),
    ("GITHUB_REF_TYPE", ["github", "ref_type"]),
    ("GITHUB_HEAD_REF", ["github", "head_ref"]),
    ("GITHUB_BASE_REF", ["github", "base_ref"]),
    ("GITHUB_RUN_ID", ["github", "run_id"]),
    ("GITHUB_RUN_ATTEMPT", ["github", "run_attempt"]),
    ("RUNNER_OS", ["runner", "os"]),
    ("RUNNER_ARCH", ["runner", "arch"]),
    ("RUNNER_TEMP", ["runner", "temp"]),
];
/// The predefined variables that name a file to which steps write. The job shell sets them.
const FILE_VARIABLES: [&str; 4] =
    ["GITHUB_ENV", "GITHUB_PATH", "GITHUB_OUTPUT", "GITHUB_STEP_SUMMARY"];
/// The properties of the context `github` that `read_github_event` sets as variables.
const EVENT_PROPERTIES: [&str; 7] =
    ["event_name", "ref", "ref_name", "ref_type", "head_ref", "base_ref", "run_id"];

impl JobContext<'_> {
    /// Returns the variables that GitHub sets for every step.
    pub fn predefined_variables(&mut self) -> Predefined {
        let mut values = vec![("GITHUB_ACTIONS", "true".to_owned()), ("GITHUB_SHA", COMMIT.into())];
        let previous = self.event.replace(self.workflow.event);
        for (name, path) in VARIABLES {
            if let Value::Known(value) = self.lookup(&path.map(str::to_owned)) {
                values.push((name, shell::escape(&to_text(&value))));
            }
        }
        self.event = previous;
        let event_reader = previous.is_none().then_some("read_github_event");
        values.extend(FILE_VARIABLES.map(|name| (name, String::new())));
        let unset = vec!["GITHUB_TOKEN", "RUNNER_DEBUG"];
        Predefined { prefixes: &["GITHUB_", "RUNNER_"], values, unset, event_reader }
    }

    /// Returns a copy of the value of a property, or `Unknown` if the budget is exceeded.
    pub fn lookup(&mut self, path: &[String]) -> Value {
        let budget = &self.workflow.project.budget;
        if budget.is_exceeded() {
            return Value::Unknown;
        }
        let value = self.find_property(path);
        let charged = match &value {
            Value::Known(value) => budget.charge(value).is_ok(),
            Value::Dynamic { text, .. } => budget.charge_size(text.len()).is_ok(),
            Value::Unknown => true,
        };
        if charged { value } else { Value::Unknown }
    }

    fn find_property(&mut self, path: &[String]) -> Value {
        let lowercase: Vec<String> = path.iter().map(|key| key.to_ascii_lowercase()).collect();
        let names: Vec<&str> = lowercase.iter().map(String::as_str).collect();
        let repository = self.workflow.project.repository();
        let is_known = !self.is_repository_hidden;
        let identity =
            |name: Option<&str>| name.filter(|_| is_known).map_or(Value::Unknown, Value::text);
        match names[..] {
            // The condition of a called job can read the matrix of its caller.
            ["matrix", ..] if self.matrix.is_null() => Value::Unknown,
            ["matrix", ..] => select(&self.matrix, &path[1..]),
            ["strategy", "job-index"] => Value::Known(self.script.instance.into()),
            ["strategy", "job-total"] => Value::Known(self.instances.into()),
            ["env", _] => self.env_variable(&path[1]),
            ["secrets", name] => self.import_variable("SECRET", name, EnvValue::Secret),
            ["github", "token"] => self.import_variable("SECRET", "GITHUB_TOKEN", EnvValue::Secret),
            ["vars", _] if self.has_default_params => Value::text(""),
            ["vars", name] => {
                let name = name.to_ascii_uppercase();
                let message = format!("`vars.{name}` is empty unless you pass `-p {name}=VALUE`");
                self.note(self.job, codes::INIT_VARIABLE, message);
                self.import_variable("VARS", &name, EnvValue::Param)
            }
            ["inputs", _] | ["github", "event", "inputs", _] => self.input(&path[path.len() - 1]),
            ["steps", id, ref property @ ..] if id != "*" => self.step_property(id, property),
            ["needs", id, ref property @ ..] => self.needed_job_property(id, property),
            // Sidecars have no port mapping.
            ["job", "services", _, "ports", port] => Value::text(port),
            ["runner", "os"] => Value::text("Linux"),
            ["runner", "arch"] => Value::text("X64"),
            ["runner", "temp"] => Value::text("/tmp"),
            ["runner", "debug"] => Value::Known(Json::Null),
            ["github", "repository"] | ["github", "event", "repository", "full_name"] => {
                identity(repository.path.as_deref())
            }
            ["github", "repository_owner"] => identity(repository.owner()),
            ["github", "event", "repository", "name"] => identity(repository.name()),
            ["github", "event", "repository", "default_branch"] => {
                self.workflow.default_branch().map_or(Value::Unknown, Value::text)
            }
            ["github", "event", "pull_request", "base", "ref"] => {
                self.find_property(&["github", "base_ref"].map(str::to_owned))
            }
            ["github", "event", ref property @ ..] => match self.event {
                Some(event) => self.event_property(event, property),
                None => self.real_event_property(property),
            },
            ["github", name] => {
                let value = self.github_property(self.event.unwrap_or(self.workflow.event), name);
                let follows = self.event.is_none() && EVENT_PROPERTIES.contains(&name);
                if follows && value != Value::Unknown {
                    Value::variable(&format!("GITHUB_{}", name.to_ascii_uppercase()))
                } else {
                    value
                }
            }
            ["job", "status"] if self.status == Some(Status::Success) => Value::text("success"),
            ["job", "status"] if self.status == Some(Status::Failure) => Value::text("failure"),
            [function] => self.status_function(function),
            _ => Value::Unknown,
        }
    }

    fn status_function(&mut self, function: &str) -> Value {
        let result = match (function, self.status) {
            ("always()", Some(_)) => true,
            ("cancelled()", Some(_)) => false,
            ("failure()", Some(status)) => status == Status::Failure,
            ("success()", Some(status)) => status == Status::Success,
            _ => return Value::Unknown,
        };
        self.has_read_status = true;
        Value::Known(result.into())
    }

    fn github_property(&self, event: Event<'_>, name: &str) -> Value {
        let branch = event.branch;
        match (name, event.name == "pull_request") {
            ("ref" | "ref_name" | "ref_type", false) | ("head_ref" | "base_ref", true)
                if branch == ANY_BRANCH =>
            {
                Value::Unknown
            }
            ("workspace", _) => Value::text(PROJECT_DIRECTORY),
            ("sha", _) => Value::variable("GITHUB_SHA"),
            ("job", _) => Value::text(self.id),
            ("workflow", _) => {
                let root = self.workflow.root;
                Value::text(root.text_of("name").unwrap_or(&root.location.file))
            }
            ("event_name", _) => Value::text(event.name),
            ("ref", true) => Value::text("refs/pull/1/merge"),
            ("ref", false) => Value::text(&format!("refs/heads/{branch}")),
            ("ref_name", true) => Value::text("1/merge"),
            ("ref_name", false) | ("head_ref", true) => Value::text(branch),
            ("head_ref" | "base_ref", false) => Value::text(""),
            ("base_ref", true) => {
                self.workflow.default_branch().map_or(Value::Unknown, Value::text)
            }
            ("ref_type", _) => Value::text("branch"),
            ("run_id" | "run_attempt", _) => Value::text("1"),
            _ => Value::Unknown,
        }
    }

    /// Returns a property of the event that starts the run. It is unknown unless the task receives
    /// it, or all events of the workflow have the same value.
    fn real_event_property(&self, property: &[&str]) -> Value {
        let assumed = self.event_property(self.workflow.event, property);
        let mut events = self.workflow.real_events.iter();
        let shell_code = match property {
            _ if events.all(|event| self.event_property(*event, property) == assumed) => {
                return assumed;
            }
            ["pull_request", "head", "ref"] => "${GITHUB_HEAD_REF-}",
            ["pull_request", "head", "sha"] => "${GITHUB_HEAD_REF:+${TRIGGER_COMMIT:-$GITHUB_SHA}}",
            ["schedule"] => {
                let Some(cron) = self.only_cron() else { return Value::Unknown };
                let is_other = "[ \"$GITHUB_EVENT_NAME\" != schedule ]";
                return Value::dynamic_text(format!("$({is_other} || printf %s '{cron}')"));
            }
            ["ref"] if self.workflow.real_events.iter().any(Event::is_schedule) => {
                "$([ \"$GITHUB_EVENT_NAME\" != push ] || printf %s \"$GITHUB_REF\")"
            }
            ["ref"] => "$([ -n \"$GITHUB_HEAD_REF\" ] || printf %s \"$GITHUB_REF\")",
            _ => return Value::Unknown,
        };
        Value::dynamic_text(shell_code.to_owned())
    }

    /// Returns the cron expression of a workflow that has exactly one. A run does not know which of
    /// several has started it.
    fn only_cron(&self) -> Option<&str> {
        let [entry] = self.workflow.root.get("on")?.get("schedule")?.items() else { return None };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || " */,-".contains(c);
        entry.text_of("cron").filter(|cron| cron.chars().all(is_plain))
    }

    /// Returns a property of an event. The assumed pull request is open, comes from the repository
    /// itself, and has no labels. Its title and the commit message contain no keywords.
    fn event_property(&self, event: Event<'_>, property: &[&str]) -> Value {
        let is_condition = self.status.is_some();
        let is_assumed = event.branch == BRANCH;
        match (event.name, property) {
            ("pull_request", ["pull_request", "merged"])
            | ("push" | "schedule", ["deleted"])
            | (_, ["repository", "fork"]) => Value::Known(false.into()),
            ("pull_request", ["pull_request", "head", "sha"]) => {
                Value::dynamic_text("${TRIGGER_COMMIT:-$GITHUB_SHA}".to_owned())
            }
            ("pull_request", ["pull_request", "head", "ref"]) => {
                self.github_property(event, "head_ref")
            }
            ("push", ["ref"]) => self.github_property(event, "ref"),
            ("schedule", ["schedule"]) => self.only_cron().map_or(Value::Unknown, Value::text),
            ("pull_request" | "schedule", ["ref" | "head_commit" | "commits" | "label", ..])
            | ("push", ["pull_request" | "action" | "number" | "label", ..])
            | (
                "schedule",
                ["pull_request" | "action" | "number" | "release" | "workflow_run", ..],
            )
            | ("push" | "pull_request", ["release" | "schedule" | "workflow_run", ..]) => {
                Value::Known(Json::Null)
            }
            _ if !is_assumed => Value::Unknown,
            ("pull_request", ["pull_request", "draft"])
            | ("pull_request", ["pull_request", "head", "repo", "fork"]) => {
                Value::Known(false.into())
            }
            ("pull_request", ["pull_request", "labels", "*", "name"]) => Value::Known(json!([])),
            ("pull_request", ["action"]) => Value::text("synchronize"),
            ("pull_request", ["pull_request", "title" | "body"])
            | ("push", ["head_commit", "message"])
                if is_condition =>
            {
                Value::text("")
            }
            _ => Value::Unknown,
        }
    }

    /// Returns the value of a variable of the job or the workflow, if it contains no expression.
    pub fn named_constant(&self, name: &str) -> Option<&str> {
        let Workflow { project, root, .. } = self.workflow;
        project.budget.check().and_then(|()| project.budget.charge_operations(root.size())).ok()?;
        let node = [self.job, root].into_iter().find_map(|owner| owner.get("env")?.get(name))?;
        node.text().filter(|text| !text.contains("${{"))
    }

    fn env_variable(&self, name: &str) -> Value {
        let Some(env) = self.env.as_ref().filter(|_| !self.unknown_env.contains(name)) else {
            return Value::Unknown;
        };
        if !shell::is_variable_name(name) {
            return self.named_constant(name).map_or(Value::Unknown, Value::text);
        }
        match (self.step_env.get(name), env.get(name)) {
            (Some(value), _) => value.clone(),
            (None, Some(_)) if self.is_env_dynamic => Value::variable(name),
            (None, Some(value)) => value.clone(),
            // Setup actions define these variables.
            _ if ["JAVA_HOME", "CARGO_HOME"].contains(&name) => Value::variable(name),
            _ if name == "pythonLocation" => Value::Unknown,
            // An omitted step may have set the variable.
            _ if self.is_condition_after_gap() => Value::Unknown,
            // The context does not contain the variables of the machine, such as HOME.
            _ if self.has_run_script => Value::variable(&format!("_env_{name}")),
            _ => Value::Known(Json::Null),
        }
    }

    /// Returns whether a condition is being evaluated, and an earlier part of the job is missing.
    fn is_condition_after_gap(&self) -> bool {
        self.status.is_some() && !self.script.task.gaps.is_empty()
    }

    fn step_property(&mut self, id: &str, property: &[&str]) -> Value {
        let name = step_name(id);
        match (self.steps.get(&name), property) {
            (Some(StepState::Omitted), _) | (_, [] | ["outputs", "*"]) => Value::Unknown,
            (Some(StepState::Skipped), ["outcome" | "conclusion"]) => Value::text("skipped"),
            (None | Some(StepState::Skipped), _) => Value::Known(Json::Null),
            (Some(StepState::WithOutputs), ["outputs", _]) if self.is_condition_after_gap() => {
                Value::Unknown
            }
            (Some(StepState::WithOutputs), ["outputs", output])
            | (Some(_), ["outputs", output @ "cache-hit"]) => {
                Value::variable(&output_variable(id, output))
            }
            (Some(_), [result @ ("outcome" | "conclusion")]) => {
                let text = format!("${{_{result}_{name}:-skipped}}");
                self.observed_steps.insert(name);
                Value::dynamic_text(text)
            }
            _ => Value::Unknown,
        }
    }

    /// Returns a property of a job that this job needs. Such a job has not failed, because the task
    /// would not start otherwise.
    fn needed_job_property(&self, id: &str, property: &[&str]) -> Value {
        let needs = self.job.texts_of("needs");
        if self.workflow.project.budget.charge_operations(16 * needs.len()).is_err() {
            return Value::Unknown;
        }
        let is_skipped = |job: &str| self.workflow.skipped.contains(job);
        let result = |job: &&str| if is_skipped(job) { "skipped" } else { "success" };
        // Only a function such as `always()` lets a job run after a skipped one.
        let sees_skips = self.job.text_of("if").is_some_and(|condition| condition.contains("()"));
        let is_open = |job: &&str| {
            sees_skips && !self.ignores_skips && self.workflow.conditional.contains(*job)
        };
        match (needs.iter().find(|job| job.eq_ignore_ascii_case(id)), property) {
            (_, ["result"]) if id == "*" && needs.iter().any(is_open) => Value::Unknown,
            (_, ["result"]) if id == "*" => Value::Known(needs.iter().map(result).collect()),
            (Some(job), ["result"]) if is_open(job) => Value::Unknown,
            (Some(job), ["result"]) => Value::text(result(job)),
            (_, ["outputs", name]) if id == "*" || *name == "*" => Value::Unknown,
            (Some(job), ["outputs", name]) if self.is_output_unknown(job, name) => Value::Unknown,
            (Some(job), ["outputs", name]) if !is_skipped(job) => Value::dynamic_text(format!(
                "$(read_output {} {})",
                directory_name(job),
                step_name(name)
            )),
            (_, ["result"] | ["outputs", _]) => Value::Known(Json::Null),
            _ => Value::Unknown,
        }
    }

    /// Returns whether an output is not translated, or is too uncertain to skip a job or a step.
    fn is_output_unknown(&self, job: &str, name: &str) -> bool {
        let Workflow { outputs, skipped, incomplete, .. } = self.workflow;
        let is_translated = outputs.get(job).is_some_and(|names| names.contains(name));
        !is_translated && !skipped.contains(job)
            || self.status.is_some() && incomplete.contains(job)
    }

    /// Adds an environment variable for a secret or a configuration variable to the task.
    fn import_variable(
        &mut self,
        prefix: &str,
        name: &str,
        source: fn(String) -> EnvValue,
    ) -> Value {
        let searched =
            self.workflow.project.budget.charge_operations(8 * self.script.task.env.len());
        if searched.is_err() || !shell::is_variable_name(name) {
            return Value::Unknown;
        }
        let name = name.to_ascii_uppercase();
        let variable = format!("{prefix}_{name}");
        self.script.task.set_default_env(&variable, source(name));
        Value::variable(&variable)
    }

    /// Returns the default value of an input of the workflow's event.
    fn input(&self, name: &str) -> Value {
        let trigger = self.event.unwrap_or(self.workflow.event).name;
        let event = self.workflow.root.get("on").and_then(|on| on.get(trigger));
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
