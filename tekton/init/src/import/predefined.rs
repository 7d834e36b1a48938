//! Defines the variables that a CI system sets for every job, such as `GITHUB_WORKSPACE`.

use crate::pipeline::Task;
use crate::shell;

/// Shell code for the commit of the project.
pub const COMMIT: &str = "${TRIGGER_COMMIT:-$(git rev-parse HEAD 2>/dev/null || echo unknown)}";
/// The branch that is assumed if no push or pull request has started the run.
pub const BRANCH: &str = "local";
/// The line length above which an `export` command is continued in a new command.
const LINE_LENGTH: usize = 90;
/// The functions of the job shell that start a job, each with the variables that are its arguments.
const START_FUNCTIONS: [(&str, [&str; 3]); 2] = [
    ("start_github_job", ["GITHUB_EVENT_NAME", "GITHUB_JOB", "GITHUB_WORKFLOW"]),
    ("start_gitlab_job", ["CI_PIPELINE_SOURCE", "CI_JOB_NAME", "CI_JOB_STAGE"]),
];
/// The variables that the job shell derives from the assumed or the real event.
const EVENT_VARIABLES: &str = "CI_COMMIT_BRANCH CI_COMMIT_REF_NAME CI_COMMIT_REF_SLUG CI_COMMIT_SHA \
    CI_COMMIT_SHORT_SHA CI_COMMIT_TAG CI_MERGE_REQUEST_EVENT_TYPE CI_MERGE_REQUEST_ID \
    CI_MERGE_REQUEST_IID CI_MERGE_REQUEST_SOURCE_BRANCH_NAME CI_MERGE_REQUEST_TARGET_BRANCH_NAME \
    CI_PIPELINE_ID CI_PIPELINE_SOURCE GITHUB_ACTOR GITHUB_BASE_REF GITHUB_EVENT_NAME \
    GITHUB_HEAD_REF GITHUB_REF GITHUB_REF_NAME GITHUB_REF_TYPE GITHUB_RUN_ID GITLAB_USER_LOGIN";
/// The other variables that the [`START_FUNCTIONS`] set.
const FIXED_VARIABLES: &str = "CI_BUILDS_DIR CI_JOB_ID CI_JOB_NAME CI_JOB_STAGE CI_JOB_STATUS \
    CI_PROJECT_DIR CI_SERVER GITHUB_ACTIONS GITHUB_ENV GITHUB_JOB GITHUB_OUTPUT GITHUB_PATH \
    GITHUB_RUN_ATTEMPT GITHUB_SHA GITHUB_STEP_SUMMARY GITHUB_WORKFLOW GITHUB_WORKSPACE GITLAB_CI \
    RUNNER_ARCH RUNNER_OS RUNNER_TEMP";

/// Returns whether the job shell replaces a variable with a value of the event.
pub fn follows_event(name: &str) -> bool {
    EVENT_VARIABLES.split(' ').any(|known| known == name)
}

/// Returns whether the [`START_FUNCTIONS`] already give a variable this value.
fn is_set_by_shell(name: &str, value: &str) -> bool {
    match name {
        "CI_NODE_TOTAL" => value == "1",
        "GITHUB_BASE_REF" => value.is_empty(),
        "CI_COMMIT_TAG"
        | "CI_MERGE_REQUEST_TARGET_BRANCH_NAME"
        | "GITHUB_ACTOR"
        | "GITLAB_USER_LOGIN" => false,
        _ => follows_event(name) || FIXED_VARIABLES.split(' ').any(|known| known == name),
    }
}

/// The predefined variables of one job.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Predefined {
    /// The prefixes of all variables that the CI system defines.
    pub prefixes: &'static [&'static str],
    /// Names with their values, which are shell code for use between double quotes.
    pub values: Vec<(&'static str, String)>,
    /// The variables that the CI system does not set for this job either. A name that ends with `_`
    /// is a prefix.
    pub unset: Vec<&'static str>,
    /// The command that replaces the assumed values with those of the real event.
    pub event_reader: Option<&'static str>,
}

impl Predefined {
    /// Returns whether the CI system may set this variable, to a value that is not known here.
    pub fn is_unknown(&self, name: &str) -> bool {
        let is_match =
            |unset: &&str| name == *unset || unset.ends_with('_') && name.starts_with(unset);
        self.prefixes.iter().any(|prefix| name.starts_with(prefix))
            && self.values.iter().all(|(known, _)| *known != name)
            && !self.unset.iter().any(is_match)
    }

    /// Returns the commands that export the variables, except for those that the task sets itself.
    pub fn export_commands(&self, task: &Task) -> Vec<String> {
        let mut commands: Vec<String> = Vec::new();
        for (name, value) in &self.values {
            if task.has_env(name) || is_set_by_shell(name, value) {
                continue;
            }
            let assignment = format!("{name}={}", shell::to_word(value));
            match commands.last_mut().filter(|last| last.len() + assignment.len() < LINE_LENGTH) {
                Some(last) => last.extend([" ", &assignment]),
                None => commands.push(format!("export {assignment}")),
            }
        }
        self.start_command().into_iter().chain(commands).collect()
    }

    fn start_command(&self) -> Option<String> {
        let word = |name: &&str| {
            let (_, value) = self.values.iter().find(|(known, _)| known == name)?;
            Some(shell::to_word(value))
        };
        START_FUNCTIONS.iter().find_map(|(function, names)| {
            let arguments: Vec<String> = names.iter().map(word).collect::<Option<_>>()?;
            Some(format!("{function} {}", arguments.join(" ")))
        })
    }
}
