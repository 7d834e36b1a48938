//! Translates the scripts of a GitLab job, and the transfers of artifacts around them.

use super::variables::to_shell_word;
use crate::import::script::JobScript;
use crate::import::yaml::Node;
use crate::pipeline::Step;
use crate::project::is_inside;
use crate::render::has_placeholder;
use crate::{codes, shell};

/// The beginning of a command that only runs if the script has succeeded.
const ON_SUCCESS: &str = "job_failed || ";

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
    let codes = allow_failure.map(|node| node.texts_of("exit_codes")).unwrap_or_default();
    let codes: Vec<String> =
        codes.iter().filter_map(|code| Some(code.parse::<u8>().ok()?.to_string())).collect();
    let mut main = Vec::new();
    // GitLab runs both keys in one shell, so they are only separate steps if that makes no difference.
    let before = job.texts_of("before_script");
    let is_separate = !before.is_empty()
        && before.iter().all(|command| shell::is_self_contained(command.trim_end()));
    if is_separate && codes.is_empty() {
        let mut lines = vec![protect(commands(job, &["before_script"]))];
        // A list with `&&` only fails a script if it is the last command.
        lines.extend(before.last().filter(|last| last.contains("&&")).map(|_| "true".to_owned()));
        script.add_step(Step::new("before-script", &lines));
        main.push(protect(commands(job, &["script"])));
    } else {
        main.extend((!codes.is_empty()).then(|| format!("allow_exit_codes {}", codes.join(" "))));
        main.push(protect(commands(job, &["before_script", "script"])));
    }
    script.add_step(Step::new("script", &main));
    let after = protect(commands(job, &["after_script"]));
    if !after.is_empty() {
        let step = Step::new("after-script", &["set_job_status", &after]);
        script.add_step(Step { may_fail: true, runs_after_failure: true, ..step });
    }
    let saving = save_commands(job, script);
    if !saving.is_empty() {
        let runs_after_failure = !saving.iter().all(|command| command.starts_with(ON_SUCCESS));
        script.add_step(Step { runs_after_failure, ..Step::new("save-artifacts", &saving) });
    }
    if !on_success.is_empty() {
        let skip = (!codes.is_empty()).then(|| "! job_failed || skip_step".to_owned());
        let lines: Vec<String> = skip.into_iter().chain(on_success).collect();
        script.add_step(Step::new("pass-on-caches", &lines));
    }
}

/// Passes a script to `eval` if it has placeholders such as `{{ revision }}`, which would be replaced.
fn protect(script: String) -> String {
    if has_placeholder(&script) {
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
        Some("on_failure") => "! job_failed || ",
        _ => ON_SUCCESS,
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
