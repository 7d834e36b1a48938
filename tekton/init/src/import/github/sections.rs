//! Converts the translated steps of a job into steps of its task.

use std::collections::BTreeSet;

use super::context::JobContext;
use crate::pipeline::{Step, to_name};
use crate::shell;

/// The beginnings of setup commands that set no variables.
const PLAIN_COMMANDS: [&str; 9] = [
    "bundle ",
    "composer ",
    "download_artifact ",
    "git ",
    "if [ -d ",
    "pip ",
    "pipx ",
    "rustup ",
    "upload_artifact ",
];

/// The shell code for a step.
pub enum Code {
    /// Commands that may change the environment of later steps.
    Setup(Vec<String>),
    Script(String),
    /// The report and the comment that replace an omitted step.
    Omitted {
        report: String,
        comment: String,
    },
}

/// A step with its conditions.
pub struct Section {
    pub title: String,
    /// The step's ID, as a part of the names of shell variables.
    pub name: Option<String>,
    pub code: Code,
    pub may_fail: bool,
    /// The shell condition for running the step when no earlier step has failed.
    pub on_success: String,
    pub on_failure: String,
}

/// Adds the steps to the job. The commands in `outputs` run after the last step.
pub fn write(context: &mut JobContext<'_>, sections: &[Section], outputs: &[String]) {
    let scripts: Vec<Vec<String>> = sections.iter().map(commands).collect();
    let conditions: Vec<Option<String>> = sections.iter().map(skip_command).collect();
    let texts = scripts.iter().flatten().chain(conditions.iter().flatten()).chain(outputs);
    let variables: BTreeSet<&str> = texts.flat_map(|text| shell::variables(text)).collect();
    for ((section, script), condition) in sections.iter().zip(&scripts).zip(&conditions) {
        let is_read = |id: &&String| {
            let prefix = format!("_output_{id}__");
            let next = variables.range(prefix.as_str()..).next();
            context.observed_steps.contains(*id)
                || next.is_some_and(|name| name.starts_with(&prefix))
        };
        let option = if section.may_fail { " may-fail" } else { "" };
        let id = section.name.as_ref().filter(is_read).map(|id| format!("step_id {id}{option}"));
        let lines: Vec<&String> = condition.iter().chain(&id).chain(script).collect();
        let title = section.title.trim_start_matches("actions/");
        let loses_letters = title.contains(|c: char| c.is_alphabetic() && !c.is_ascii());
        context.script.add_step(Step {
            display_name: loses_letters.then(|| title.to_owned()),
            may_fail: section.may_fail,
            runs_after_failure: section.on_failure != "false",
            ..Step::new(&to_name(title, "step"), &lines)
        });
    }
    if !outputs.is_empty() {
        let runs_after_failure = context.script.task.may_fail;
        context.script.add_step(Step { runs_after_failure, ..Step::new("save-outputs", outputs) });
    }
    if !context.final_commands.is_empty() {
        context.script.add_step(Step::new("pass-on-caches", &context.final_commands));
    }
}

/// Returns the command that skips a step if its condition is false.
fn skip_command(section: &Section) -> Option<String> {
    let condition = match (section.on_success.as_str(), section.on_failure.as_str()) {
        (success, failure) if failure == "false" || failure == success => success.to_owned(),
        ("false", "true") => "job_failed".to_owned(),
        (success, failure) => format!("if job_failed; then {failure}; else {success}; fi"),
    };
    (condition != "true").then(|| format!("{condition} || skip_step"))
}

fn commands(section: &Section) -> Vec<String> {
    match &section.code {
        Code::Setup(lines) if lines.is_empty() => vec!["replaced_by_task".to_owned()],
        Code::Setup(lines) => {
            let is_plain =
                |line: &String| PLAIN_COMMANDS.iter().any(|start| line.starts_with(start));
            let keep = (!lines.iter().all(is_plain)).then(|| "keep_variables".to_owned());
            match (keep, &lines[..]) {
                (Some(keep), [only]) => vec![format!("{keep}; {only}")],
                (keep, _) => keep.into_iter().chain(lines.iter().cloned()).collect(),
            }
        }
        Code::Script(code) => vec![code.clone()],
        Code::Omitted { report, comment } => {
            let skip = format!("skip_step {}", shell::quote(report));
            [skip].into_iter().chain(comment.lines().map(str::to_owned)).collect()
        }
    }
}
