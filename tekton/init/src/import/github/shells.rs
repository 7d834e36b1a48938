//! Translates the script of a `run` step, so that it runs with the shell and options of the step.

use super::context::{JobContext, Target};
use super::expression::split_template;
use super::steps::Omission;
use crate::import::yaml::Node;
use crate::render::has_placeholder;
use crate::{codes, shell};

const SECONDS_PER_MINUTE: f64 = 60.0;
const DEFAULT_SHELL: &str = "bash -e {0}";
/// The properties that contain the name of a branch or tag, which outsiders can choose.
const NAME_PROPERTIES: [&str; 6] = [
    "github.ref",
    "github.ref_name",
    "github.head_ref",
    "github.base_ref",
    "github.event.ref",
    "github.event.pull_request.head.ref",
];

/// Returns the shell commands that run the script of a step, in a shell with `set -e`.
pub fn translate(
    context: &mut JobContext<'_>,
    step: &Node,
    script: &str,
) -> Result<Vec<String>, Omission> {
    let owners = [context.job, context.workflow.root];
    let setting = |key: &str| {
        let default =
            |owner: &&'_ Node| owner.get("defaults")?.get("run")?.text_of(key).map(str::to_owned);
        step.text_of(key).map(str::to_owned).or_else(|| owners.iter().find_map(default))
    };
    let mut lines = Vec::new();
    if let Some(directory) = setting("working-directory") {
        lines.push(format!("cd {}", context.word(&directory)?));
    }
    let name = context.expand(&setting("shell").unwrap_or_default(), Target::Constant)?;
    let has_container = context.script.own_image.is_some();
    let template = shell_template(name.trim(), has_container)?;
    let is_shell = ["bash", "sh"].contains(&program(template));
    let script = &pass_names_as_variables(context, script, is_shell, &mut lines)?;
    // GitHub inserts values into the text of a script, before the shell reads it.
    // Quoting the whole script also protects text such as `{{ revision }}`.
    let is_quoted =
        context.is_dynamic(script) || has_placeholder(&context.expand(script, Target::Text)?);
    let target = if is_quoted { Target::Quoted } else { Target::Text };
    let text = context.expand(script.trim_end(), target)?;
    let timeout = timeout_seconds(context, step);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " ./_-=:".contains(c);
    let is_same_in_bash =
        template == "sh -e {0}" && text.chars().all(is_plain) && !text.starts_with("source");
    let options = if is_same_in_bash { Some(Vec::new()) } else { bash_options(template) };
    let needs_own_file = context.workflow.sets_startup_file;
    if let Some(options) = options.filter(|_| timeout.is_none() && !needs_own_file) {
        lines.extend(options);
        lines.push(if is_quoted { format!("eval \"\n{text}\n\"") } else { text });
        return Ok(lines);
    }
    if is_shell
        && !has_container
        && text.split(|c| !shell::is_name_character(c)).any(|word| word == "sudo")
    {
        lines.push("declare -f sudo > \"$_script\"".to_owned());
    }
    lines.push(append_to_script(&text, is_quoted));
    let limit = timeout.map(|seconds| format!("timeout -s KILL {seconds} ")).unwrap_or_default();
    lines.push(format!("{limit}{}", template.replace("{0}", "\"$_script\"")));
    Ok(lines)
}

/// Replaces the expressions for names of branches and tags with variables, so that a name cannot
/// become code. Adds the commands that must precede the script to `lines`.
fn pass_names_as_variables(
    context: &mut JobContext<'_>,
    mut rest: &str,
    is_shell: bool,
    lines: &mut Vec<String>,
) -> Result<String, Omission> {
    let mut script = String::new();
    let (mut is_expanded, mut may_contain_name) = (is_shell, false);
    while let Some((before, expression, after)) = split_template(rest) {
        script.push_str(before);
        // A shell may not expand a variable after these characters.
        is_expanded &=
            !before.contains('\'') && !before.contains("<<") && !before.ends_with(['\\', '$']);
        let template = &rest[before.len()..rest.len() - after.len()];
        let lowercase = expression.to_ascii_lowercase();
        let is_name = lowercase.split("||").all(|part| NAME_PROPERTIES.contains(&part.trim()));
        if !context.is_dynamic(template) {
            script.push_str(template);
        } else if !is_name {
            may_contain_name |= ["env", "outputs", "ref"].iter().any(|it| lowercase.contains(it));
            script.push_str(template);
        } else if is_expanded {
            let variable = format!("_name_{}", lines.len());
            lines.push(format!("export {variable}={}", context.word(template)?));
            script.extend(["${", variable.as_str(), "}"]);
        } else {
            let reason = format!(
                "`{}` would become code in its script; pass the value through `env`",
                expression.trim()
            );
            return Err(Omission::gap(codes::INIT_EVENT, reason));
        }
        rest = after;
    }
    if may_contain_name && context.event.is_none() {
        lines.push("require_plain_names".to_owned());
    }
    Ok(script + rest)
}

/// Returns the command line for the value of `shell`. `{0}` stands for the file with the script.
fn shell_template(name: &str, has_container: bool) -> Result<&str, Omission> {
    let unsupported = |reason: String| Err(Omission::gap(codes::INIT_SHELL, reason));
    match name {
        "" if !has_container => Ok(DEFAULT_SHELL),
        "" | "sh" => Ok("sh -e {0}"),
        "bash" => Ok("bash -eo pipefail {0}"),
        "python" => Ok("python {0}"),
        _ if ["pwsh", "powershell", "cmd"].contains(&program(name)) => {
            unsupported(format!("the images do not contain the shell {}", program(name)))
        }
        _ if name.contains("{0}") => Ok(name),
        _ => unsupported(format!("the shell `{name}` lacks the placeholder {{0}}")),
    }
}

fn program(template: &str) -> &str {
    template.split_whitespace().next().unwrap_or_default().rsplit('/').next().unwrap_or_default()
}

/// Returns the commands that give the task's own shell the options of a template for Bash. Returns
/// `None` if the template needs a separate process.
fn bash_options(template: &str) -> Option<Vec<String>> {
    let words: Vec<&str> = template.strip_suffix(" {0}")?.split_whitespace().skip(1).collect();
    let options: Vec<&str> =
        words.into_iter().filter(|word| !["--noprofile", "--norc"].contains(word)).collect();
    let is_known = |word: &&str| match word.strip_prefix('-') {
        Some(letters) => !letters.is_empty() && letters.chars().all(|c| "eouvx".contains(c)),
        None => ["errexit", "nounset", "pipefail", "xtrace"].contains(word),
    };
    if program(template) != "bash" || !options.iter().all(is_known) {
        return None;
    }
    Some(match options[..] {
        ["-e"] => Vec::new(),
        ["-eo", "pipefail"] => vec!["set -o pipefail".to_owned()],
        _ => vec![format!("set +e {}", options.join(" ")).trim_end().to_owned()],
    })
}

/// Returns the command that appends a text to the file `$_script`. If `is_quoted` is true, the text
/// is shell code for use between double quotes.
fn append_to_script(text: &str, is_quoted: bool) -> String {
    if is_quoted {
        // The line break lets `shell::commands` find the first command of the script.
        return format!("printf '%s\\n' >> \"$_script\" \"\n{text}\"");
    }
    // The delimiter is longer than each similar word in the text.
    let rests = text.split("END_OF_SCRIPT").skip(1);
    let longest = rests.map(|rest| 1 + rest.len() - rest.trim_start_matches('_').len()).max();
    let end = format!("END_OF_SCRIPT{}", "_".repeat(longest.unwrap_or(0)));
    format!("cat >> \"$_script\" <<'{end}'\n{text}\n{end}")
}

/// Returns the `timeout-minutes` of a step or job in seconds. An invalid value is a gap.
pub fn timeout_seconds(context: &mut JobContext<'_>, owner: &Node) -> Option<u32> {
    let minutes = context.setting(owner, "timeout-minutes")?.parse::<f64>().ok();
    let minutes = minutes.filter(|minutes| *minutes > 0.0 && *minutes < 100_000.0);
    if minutes.is_none() {
        let message = "`timeout-minutes` is ignored, because it is not a positive number";
        context.gap(owner.get("timeout-minutes")?, codes::INIT_FIELD, message);
    }
    Some((minutes? * SECONDS_PER_MINUTE).ceil() as u32)
}
