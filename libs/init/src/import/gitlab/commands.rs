//! Translates the scripts of a GitLab job, and the transfers of artifacts around them.

use super::variables::to_shell_word;
use crate::import::script::JobScript;
use crate::import::yaml::Node;
use crate::project::is_inside;
use crate::render::has_placeholder;
use crate::{codes, shell};

/// Returns the commands in fields such as `script`.
pub fn commands(job: &Node, keys: &[&str]) -> String {
    let lines = keys.iter().flat_map(|key| job.texts_of(key));
    // GitLab prints each command before it runs, which resets `$?`.
    let reset = |line: &str| line.contains("$?").then_some("true");
    let lines = lines.flat_map(|line| reset(line).into_iter().chain([line.trim_end()]));
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the paths of the files that a job passes on to later jobs.
pub fn artifact_paths(job: &Node) -> Vec<&Node> {
    job.get("artifacts").map(|artifacts| artifacts.items_of("paths")).unwrap_or_default()
}

/// Returns the paths of the files with the variables that a job passes on to later jobs.
pub fn dotenv_paths(job: &Node) -> Vec<&Node> {
    let reports = job.get("artifacts").and_then(|artifacts| artifacts.get("reports"));
    reports.map(|reports| reports.items_of("dotenv")).unwrap_or_default()
}

/// Adds the job's scripts, and the commands that pass its files on. The commands in `on_success` run
/// last. `allow_failure` is the value of that key for this instance of the job.
pub fn add_scripts(
    job: &Node,
    allow_failure: Option<&Node>,
    on_success: Vec<String>,
    script: &mut JobScript,
) {
    let main = protect(commands(job, &["before_script", "script"]));
    let after = protect(commands(job, &["after_script"]));
    let mut epilogue = save_commands(job, script);
    let exit_codes = allow_failure.map(|node| node.texts_of("exit_codes")).unwrap_or_default();
    for code in exit_codes.into_iter().filter_map(|code| code.parse::<u8>().ok()) {
        let allow = format!("echo 'The exit code {code} is allowed.'; exit 0");
        epilogue.push(format!("[ $_status != {code} ] || {{ {allow}; }}"));
    }
    script.push("if (set -o pipefail) 2>/dev/null; then set -o pipefail; fi\n");
    if after.is_empty() && epilogue.is_empty() && on_success.is_empty() {
        return script.push(main);
    }
    // The subshell keeps `cd` and `exit` in the script from affecting the commands after it.
    script.push(format!("set +e\n(\nset -e\n{main}\n)\n_status=$?"));
    if !after.is_empty() {
        let status = "export CI_JOB_STATUS=success; [ $_status = 0 ] || CI_JOB_STATUS=failed";
        script.push(format!("\n# after_script\n{status}\n(\nset -e\n{after}\n)"));
    }
    script.push("\nset -e");
    script.lines.extend(epilogue);
    script.push("[ $_status = 0 ] || exit $_status");
    script.lines.extend(on_success);
}

/// Passes a script to `eval` if its text would not work as it is: Bash parses a subshell before
/// `shopt` in it has run, and unquoted placeholders such as `{{ revision }}` would be replaced.
fn protect(script: String) -> String {
    if script.contains("extglob") || has_placeholder(&script) {
        return format!("eval {}", shell::quote(&format!("\n{script}\n")));
    }
    script
}

/// Returns the commands that pass the artifacts and the dotenv report of a job on.
fn save_commands(job: &Node, script: &mut JobScript) -> Vec<String> {
    let mut commands = Vec::new();
    let Some(artifacts) = job.get("artifacts") else { return commands };
    let reports = to_patterns(&dotenv_paths(job), "", script);
    if !reports.is_empty() {
        commands.push(format!("save_dotenv {reports}"));
    }
    let included = to_patterns(&artifact_paths(job), "", script);
    let excluded = to_patterns(&artifacts.items_of("exclude"), "!", script);
    let guard = match artifacts.text_of("when") {
        Some("always") => "",
        Some("on_failure") => "[ $_status = 0 ] || ",
        _ => "[ $_status != 0 ] || ",
    };
    if !included.is_empty() {
        commands.push(format!("{guard}save_artifacts {included} {excluded}").trim_end().to_owned());
    }
    commands
}

/// Converts paths to shell words that start with `prefix`. A path that cannot be converted is a gap.
fn to_patterns(nodes: &[&Node], prefix: &str, script: &mut JobScript) -> String {
    let mut patterns = Vec::new();
    for node in nodes {
        let path = node.text().unwrap_or_default();
        let project_prefixes = ["$CI_PROJECT_DIR/", "${CI_PROJECT_DIR}/"];
        let path =
            project_prefixes.iter().find_map(|start| path.strip_prefix(start)).unwrap_or(path);
        if is_inside(path) && !path.replace("${", "").contains('{') {
            patterns.push(to_shell_word(&format!("{prefix}{path}")));
        } else {
            let message =
                "the path is ignored, because it is outside of the project or has alternatives";
            script.task.gaps.push(node.location.note(codes::INIT_FIELD, message));
        }
    }
    patterns.join(" ")
}
