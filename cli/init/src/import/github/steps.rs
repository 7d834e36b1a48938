//! Translates the steps of a job into sections of one shell script.

use super::actions::{self, Action};
use super::context::{JobContext, Target, UnknownExpression, output_prefix};
use super::expression::{Value, split_template};
use crate::deployment::{find_deployment_command, is_deployment_name};
use crate::import::yaml::Node;
use crate::{codes, shell};

/// The reason for omitting a job that has nothing to run.
pub const NO_COMMANDS: &str = "none of its steps runs a command that can be translated";
/// Maximum length in characters of the title of a step in the log.
const MAX_TITLE_LENGTH: usize = 70;
/// Shell commands that change or end the shell, so that a step with them needs a subshell.
const SHELL_BUILTINS: [&str; 12] = [
    "cd", "pushd", "export", "unset", "set", "source", ".", "exit", "exec", "eval", "umask", "trap",
];

/// The shell code for a step.
#[derive(Default)]
struct Section {
    title: String,
    code: String,
    /// True if the code changes the environment of later steps, so that it must not be in a subshell.
    is_setup: bool,
    /// Shell commands that run after the step to load the variables it wrote to files such as
    /// `$GITHUB_ENV`.
    epilogue: Vec<String>,
    may_fail: bool,
    /// The shell condition for running the step when no earlier step has failed.
    on_success: String,
    on_failure: String,
}

/// Translates a job's steps and appends them to its script.
///
/// Steps that deploy are commented out unless `is_deployment` is true, which means that the whole
/// task is already disabled as a deployment.
pub fn translate(context: &mut JobContext<'_>, is_deployment: bool) -> Result<(), String> {
    let mut sections = Vec::new();
    let mut has_commands = false;
    for step in context.job.items_of("steps") {
        let title = title(step);
        let condition = step.text_of("if").unwrap_or("true");
        let conditions = [false, true].map(|has_failed| context.condition(condition, has_failed));
        if conditions.iter().all(|value| value.truth() == Some(false)) {
            if !condition.contains("matrix") && !condition.contains("runner.") {
                let reason = context.workflow.false_condition_reason();
                context.note(
                    step,
                    codes::INIT_CONDITION,
                    format!("step \"{title}\" is omitted, because {reason}"),
                );
            }
            continue;
        }
        let outer_env = context.env.clone();
        let result = match (conditions.each_ref().map(Value::to_condition), step.text_of("run")) {
            ([Some(on_success), Some(on_failure)], script) => {
                let section = match script {
                    Some(script) => translate_run(context, step, script, is_deployment).map(Some),
                    None => translate_action(context, step, &mut has_commands)?,
                };
                section.map(|it| {
                    it.map(|it| Section { title: title.clone(), on_success, on_failure, ..it })
                })
            }
            _ => Err((codes::INIT_CONDITION, UnknownExpression(condition.to_owned()).reason())),
        };
        context.env = outer_env;
        match result {
            Ok(None) => {}
            Ok(Some(mut section)) => {
                has_commands |= step.has("run");
                section.may_fail =
                    context.constant(step, "continue-on-error").is_some_and(|it| it == "true");
                section.epilogue = read_variable_files(context, step, &section.code);
                sections.push(section);
            }
            Err((code, reason)) => {
                context.note(step, code, format!("step \"{title}\" is omitted, because {reason}"));
                sections.push(omitted_section(step, &title));
            }
        }
    }
    if !has_commands {
        return Err(NO_COMMANDS.to_owned());
    }
    write_sections(context, &sections);
    Ok(())
}

/// The diagnostic code and the reason for omitting a step.
type Omission = (&'static str, String);

fn unknown(error: &UnknownExpression) -> Omission {
    (codes::INIT_EXPRESSION, error.reason())
}

/// Returns the name of a step, or else its action or its first command.
fn title(step: &Node) -> String {
    let action = step.text_of("uses").and_then(|it| it.split('@').next());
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

/// Returns a placeholder for an untranslated step. It only logs that the step was omitted and shows
/// the step's script.
fn omitted_section(step: &Node, title: &str) -> Section {
    let script = step.text_of("run").unwrap_or_default().replace("${{", "${ {");
    Section {
        title: format!("omitted: {title}"),
        code: shell::comment(&script),
        is_setup: true,
        on_success: "true".to_owned(),
        on_failure: "false".to_owned(),
        ..Section::default()
    }
}

/// Translates a `uses` step. An outer `Err` means that the job must be omitted for this matrix
/// combination.
fn translate_action(
    context: &mut JobContext<'_>,
    step: &Node,
    has_commands: &mut bool,
) -> Result<Result<Option<Section>, Omission>, String> {
    let (code, is_setup) = match actions::translate(context, step) {
        Ok(Action::Setup(commands)) if commands.is_empty() => return Ok(Ok(None)),
        Ok(Action::Setup(commands)) => (commands.join("\n"), true),
        Ok(Action::Run(command)) => {
            *has_commands = true;
            let mut lines = context.export_env(step, false);
            lines.push(command);
            (lines.join("\n"), false)
        }
        Ok(Action::Unsupported(reason)) => return Ok(Err((codes::INIT_ACTION, reason))),
        Ok(Action::NoImage(reason)) => return Err(reason),
        Err(error) => return Ok(Err(unknown(&error))),
    };
    Ok(Ok(Some(Section { code, is_setup, ..Section::default() })))
}

fn translate_run(
    context: &mut JobContext<'_>,
    step: &Node,
    script: &str,
    is_deployment: bool,
) -> Result<Section, Omission> {
    let owners = [context.job, context.workflow.root];
    let setting = |key: &str| {
        let default = || owners.iter().find_map(|it| it.get("defaults")?.get("run")?.text_of(key));
        step.text_of(key).or_else(default)
    };
    let mut lines = context.export_env(step, false);
    if let Some(directory) = setting("working-directory") {
        lines.push(format!("cd {}", context.word(directory).map_err(|it| unknown(&it))?));
    }
    let shell = context
        .expand(setting("shell").unwrap_or("sh"), Target::Constant)
        .map_err(|it| unknown(&it))?;
    let program =
        shell.split_whitespace().next().unwrap_or("sh").rsplit('/').next().unwrap_or_default();
    let is_shell = ["bash", "sh"].contains(&program);
    let target = if is_shell { Target::Script } else { Target::Text };
    let script = context.expand(script, target).map_err(|it| unknown(&it))?;
    let script = script.trim_end();
    if !is_deployment {
        let resolved = context.script.resolve(script);
        if let Some(command) = find_deployment_command(&resolved) {
            return Err((codes::INIT_DEPLOYMENT, format!("`{command}` may deploy or publish")));
        }
        if step.text_of("name").is_some_and(is_deployment_name) && !resolved.contains("--release") {
            return Err((
                codes::INIT_DEPLOYMENT,
                "its name suggests that it deploys or publishes".to_owned(),
            ));
        }
    }
    if is_shell {
        lines.extend(shell.ends_with("bash").then(|| "set -o pipefail".to_owned()));
        lines.push(script.to_owned());
        // A subshell must contain at least one command.
        lines.extend(
            script
                .lines()
                .all(|it| it.trim().is_empty() || it.trim().starts_with('#'))
                .then(|| ":".to_owned()),
        );
    } else if ["pwsh", "powershell", "cmd"].contains(&program) {
        return Err((codes::INIT_SHELL, format!("the images do not contain the shell {program}")));
    } else {
        let mut end = "END_OF_SCRIPT".to_owned();
        while script.contains(&end) {
            end.push('_');
        }
        let command = if shell.contains("{0}") { shell.clone() } else { format!("{shell} {{0}}") };
        lines.push(format!("cat > /tmp/step-script <<'{end}'\n{script}\n{end}"));
        lines.push(command.replace("{0}", "/tmp/step-script"));
    }
    Ok(Section { code: lines.join("\n"), ..Section::default() })
}

/// Returns commands that apply what a step writes to `$GITHUB_ENV`, `$GITHUB_PATH` and
/// `$GITHUB_OUTPUT`.
fn read_variable_files(context: &mut JobContext<'_>, step: &Node, code: &str) -> Vec<String> {
    let mut commands = Vec::new();
    if code.contains("GITHUB_ENV") {
        context.env.retain(|name, _| !code.contains(name.as_str()));
        commands.push("load_variables \"$GITHUB_ENV\" ''".to_owned());
    }
    if code.contains("GITHUB_PATH") {
        commands
            .push("while read -r _line; do PATH=$_line:$PATH; done < \"$GITHUB_PATH\"".to_owned());
    }
    let id = step.text_of("id").filter(|_| code.contains("GITHUB_OUTPUT"));
    if code.contains("GITHUB_OUTPUT") {
        commands.push(format!(
            "load_variables \"$GITHUB_OUTPUT\" {}",
            output_prefix(id.unwrap_or("unused"))
        ));
    }
    context.steps.extend(id.map(str::to_owned));
    commands
}

/// Returns whether code is a single command that cannot affect the shell of later steps.
fn is_simple_command(code: &str) -> bool {
    let first = code.split_whitespace().next().unwrap_or_default();
    !code.contains(['\n', ';', '&', '|', '#', '\\'])
        && shell::quote(first) == first
        && !first.contains('=')
        && !SHELL_BUILTINS.contains(&first)
}

fn write_sections(context: &mut JobContext<'_>, sections: &[Section]) {
    let script = &mut context.script;
    for name in ["GITHUB_ENV", "GITHUB_PATH", "GITHUB_OUTPUT"] {
        if sections.iter().any(|section| section.code.contains(name)) {
            script.push(format!("export {name}=\"$(mktemp)\""));
        }
    }
    // If a step runs after a failure, the script records the failure instead of ending at once.
    let continues = sections.iter().any(|section| section.on_failure != "false");
    if continues {
        script.push("set +e; _status=0");
    }
    for section in sections {
        let condition = match (section.on_success.as_str(), section.on_failure.as_str()) {
            (success, failure) if !continues || success == failure => success.to_owned(),
            ("true", "false") => "[ $_status = 0 ]".to_owned(),
            ("false", "true") => "[ $_status != 0 ]".to_owned(),
            (success, "false") => format!("[ $_status = 0 ] && {success}"),
            (success, failure) => {
                format!("if [ $_status = 0 ]; then {success}; else {failure}; fi")
            }
        };
        script.push("");
        script.lines.extend((condition != "true").then(|| format!("if {condition}; then")));
        script.push(format!("echo {}", shell::quote(&format!("--- {}", section.title))));
        script.lines.extend(section_code(section, continues));
        script.lines.extend(section.epilogue.iter().cloned());
        script.lines.extend((condition != "true").then(|| "fi".to_owned()));
    }
    if continues {
        script.push("\n[ $_status = 0 ] || exit $_status");
    }
    script.lines.append(&mut context.final_commands);
}

/// Returns the shell commands that run one translated step and handle its failure.
///
/// A subshell is never followed by `||`, because that would disable `set -e` inside it. Its lines
/// are not indented, because that would alter here-documents and strings.
fn section_code(section: &Section, continues: bool) -> Vec<String> {
    let Section { code, may_fail, .. } = section;
    let on_error = match (may_fail, continues) {
        (true, _) => " || true",
        (false, true) => " || _status=$?",
        (false, false) => "",
    };
    if section.is_setup || is_simple_command(code) {
        let handle =
            |line: &str| format!("{line}{}", if line.starts_with('#') { "" } else { on_error });
        return if on_error.is_empty() && !code.is_empty() {
            vec![code.clone()]
        } else {
            code.lines().map(handle).collect()
        };
    }
    vec![match (may_fail, continues) {
        (false, false) => format!("(\n{code}\n)"),
        (true, false) => format!("set +e\n(\nset -e\n{code}\n)\nset -e"),
        (true, true) => format!("(\nset -e\n{code}\n)"),
        (false, true) => {
            format!("(\nset -e\n{code}\n)\n_code=$?; [ $_code = 0 ] || _status=$_code")
        }
    }]
}
