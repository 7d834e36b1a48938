//! Joins the translated steps of a job into one shell script.

use super::context::JobContext;
use crate::shell;

/// Shell commands that change or end the shell, so that a step with them needs a subshell.
const SHELL_BUILTINS: &str = ". alias builtin cd command declare eval exec exit export popd pushd \
    read readonly return set shopt source trap typeset ulimit umask unset wait";

/// The shell code for a step.
pub enum Code {
    /// Commands that may change the environment of later steps, so that they need no subshell.
    Setup(Vec<String>),
    Script(String),
    /// The comment that replaces an omitted step.
    Comment(String),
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

/// Appends the steps to the job's script. The commands in `outputs` run after the last step.
pub fn write(context: &mut JobContext<'_>, sections: &[Section], outputs: Vec<String>) {
    // If anything runs after a failure, the script records the failure instead of ending at once.
    let records = sections.iter().any(|section| section.may_fail || section.on_failure != "false")
        || !context.observed_steps.is_empty()
        || context.script.task.may_fail && !outputs.is_empty();
    let lines = &mut context.script.lines;
    if records {
        lines.push("set +e; _status=0".to_owned());
    }
    for section in sections {
        let condition = match (section.on_success.as_str(), section.on_failure.as_str()) {
            (success, failure) if !records || success == failure => success.to_owned(),
            ("true", "false") => "[ $_status = 0 ]".to_owned(),
            ("false", "true") => "[ $_status != 0 ]".to_owned(),
            (success, "false") => format!("[ $_status = 0 ] && {success}"),
            (success, failure) => {
                format!("if [ $_status = 0 ]; then {success}; else {failure}; fi")
            }
        };
        lines.push(String::new());
        lines.extend((condition != "true").then(|| format!("if {condition}; then")));
        lines.push(format!("echo {}", shell::quote(&format!("--- {}", section.title))));
        if records {
            let observed = section.name.as_ref().filter(|id| context.observed_steps.contains(*id));
            lines.extend(recording_commands(section, observed));
        } else {
            lines.extend(plain_commands(section));
        }
        lines.extend((condition != "true").then(|| "fi".to_owned()));
    }
    lines.extend(outputs);
    if records {
        lines.push("\n[ $_status = 0 ] || exit $_status".to_owned());
    }
    lines.append(&mut context.final_commands);
}

/// Returns the commands for a step in a script that ends at the first failure.
fn plain_commands(section: &Section) -> Vec<String> {
    match &section.code {
        Code::Setup(commands) => commands.clone(),
        Code::Comment(text) => text.lines().map(str::to_owned).collect(),
        Code::Script(code) => vec![isolate(code, ""), end_step(section)],
    }
}

/// Returns the commands for a step in a script that continues after a failure. `observed` is the
/// step's name if an expression reads its outcome.
fn recording_commands(section: &Section, observed: Option<&String>) -> Vec<String> {
    let mut lines = match &section.code {
        Code::Comment(_) => return plain_commands(section),
        Code::Setup(commands) => {
            let groups: Vec<String> =
                commands.iter().map(|line| format!("{{ {line}; }}")).collect();
            let chain = if groups.is_empty() { "true".to_owned() } else { groups.join(" &&\n") };
            vec![chain, "_code=$?".to_owned()]
        }
        // A subshell is never followed by `||`, because that would disable `set -e` inside it.
        Code::Script(code) => {
            vec![isolate(code, "set -e\n"), format!("_code=$?; {} || _code=1", end_step(section))]
        }
    };
    if let Some(name) = observed {
        lines.push(format!("_outcome_{name}=success; [ $_code = 0 ] || _outcome_{name}=failure"));
        let conclusion = if section.may_fail { "success" } else { &format!("$_outcome_{name}") };
        lines.push(format!("_conclusion_{name}={conclusion}"));
    }
    lines.extend((!section.may_fail).then(|| "[ $_code = 0 ] || _status=$_code".to_owned()));
    lines
}

fn end_step(section: &Section) -> String {
    format!("end_step {}", section.name.as_deref().unwrap_or_default()).trim_end().to_owned()
}

/// Puts code into a subshell, unless it cannot affect the shell of later steps. The lines are not
/// indented, because that would alter here-documents and strings.
fn isolate(code: &str, prologue: &str) -> String {
    let first = code.split_whitespace().next().unwrap_or_default();
    let is_simple = !code.contains(['\n', ';', '&', '|', '#', '\\', '<'])
        && shell::quote(first) == first
        && !first.contains('=')
        && SHELL_BUILTINS.split_whitespace().all(|builtin| builtin != first);
    if is_simple { code.to_owned() } else { format!("(\n{prologue}{code}\n)") }
}
