//! Finds the uses of predefined variables that have no value outside of their CI system: in the
//! script of a job, and in the scripts and build files of the project that the job runs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Location;
use super::limits::charge_script;
use super::predefined::Predefined;
use super::script::{JobScript, PROJECT_DIRECTORY};
use super::yaml::Node;
use crate::detect::task_runner::{JUSTFILES, MAKEFILES};
use crate::project::Project;
use crate::{Note, codes, shell};

/// Maximum number of paths that are tried for each job.
const MAX_PATHS: usize = 200;
/// Maximum size in bytes of a file that is searched for the names of further files.
const MAX_CALLER_SIZE: usize = 64 << 10;
/// The number of characters after `=` in which a variable may refer to its own value.
const MAX_VALUE_LENGTH: usize = 200;
/// Programs whose first argument is a script.
const INTERPRETERS: &str = ". bash dash node perl php python python3 ruby sh source zsh";
/// The names that count as variables even without `$`, as in `os.environ["NAME"]`. A name that ends
/// with `_` is a prefix.
const WELL_KNOWN_NAMES: &str = "CI_API_ CI_COMMIT_ CI_CONCURRENT_ CI_CONFIG_PATH CI_DEFAULT_BRANCH \
    CI_DEFAULT_BRANCH_SLUG CI_JOB_ CI_MERGE_REQUEST_ CI_OPEN_MERGE_REQUESTS CI_PIPELINE_ \
    CI_PROJECT_ CI_REPOSITORY_URL CI_RUNNER_ CI_SERVER_ GITHUB_ACTOR GITHUB_ACTOR_ID \
    GITHUB_BASE_REF GITHUB_EVENT_PATH GITHUB_REF_PROTECTED GITHUB_REPOSITORY GITHUB_REPOSITORY_ID \
    GITHUB_REPOSITORY_OWNER GITHUB_REPOSITORY_OWNER_ID GITHUB_RUN_NUMBER GITHUB_SERVER_URL \
    GITHUB_TRIGGERING_ACTOR GITHUB_WORKFLOW_REF GITHUB_WORKFLOW_SHA GITLAB_USER_EMAIL \
    GITLAB_USER_ID GITLAB_USER_LOGIN GITLAB_USER_NAME RUNNER_ENVIRONMENT RUNNER_NAME \
    RUNNER_TOOL_CACHE";
/// Each well-known name starts with one of these prefixes.
const WELL_KNOWN_PREFIXES: [&str; 4] = ["CI_", "GITHUB_", "GITLAB_", "RUNNER_"];
/// Texts with which a script changes later steps of a GitHub job, in a way that is only noticed in
/// the workflow itself.
const STEP_COMMANDS: [&str; 4] = ["::set-output", "::set-env", "::add-path", "BASH_ENV="];

/// The uses of variables in a text.
#[derive(Default)]
struct Uses<'a> {
    /// The variables that are read, each with the index of its first line.
    read: BTreeMap<&'a str, usize>,
    assigned: BTreeSet<&'a str>,
}

/// The variables that a job passes to the programs that it starts.
#[derive(Clone, Debug, PartialEq)]
pub struct JobVariables {
    predefined: Predefined,
    /// The predefined variables that the job sets itself.
    defined: BTreeSet<String>,
}

impl JobVariables {
    /// Collects the variables of a job. `text` is the job's script.
    pub fn new(script: &JobScript, text: &str) -> JobVariables {
        let predefined = script.predefined.clone();
        let assigned = find_uses(text, &|name| predefined.is_unknown(name)).assigned;
        let in_task = script.task.env.iter().map(|(name, _)| name.as_str());
        let in_task = in_task.filter(|name| predefined.is_unknown(name));
        let defined = in_task.chain(assigned).map(str::to_owned).collect();
        JobVariables { predefined, defined }
    }

    /// Returns whether the CI system may set this variable, while the task does not.
    pub fn is_missing(&self, name: &str) -> bool {
        self.predefined.is_unknown(name) && !self.defined.contains(name)
    }
}

/// Returns a gap for each unknown variable that a job reads. `text` is the job's script.
pub fn find_gaps(
    variables: &JobVariables,
    text: &str,
    job: &Node,
    project: &Project<'_>,
) -> Vec<Note> {
    let (predefined, budget) = (&variables.predefined, &project.budget);
    let is_missing = |name: &str| variables.is_missing(name);
    let to_gap = |name: &str, location: &Location| {
        location.note(codes::INIT_VARIABLE, format!("the job reads ${name}, which is not set"))
    };
    let mut gaps = Vec::new();
    for name in find_uses(text, &is_missing).read.into_keys() {
        if budget.charge_operations(job.size()).is_err() {
            return gaps;
        }
        gaps.push(to_gap(name, &job.find_text(name).unwrap_or(job).location));
    }
    let mut pending = VecDeque::from(find_started_files(text));
    let mut tried = BTreeSet::new();
    while let Some(file) =
        pending.pop_front().filter(|_| tried.len() < MAX_PATHS && !budget.is_exceeded())
    {
        let text = if tried.insert(file.clone()) { project.text(&file) } else { continue };
        let has_variables = predefined.prefixes.iter().any(|prefix| text.contains(prefix));
        let is_small = text.len() <= MAX_CALLER_SIZE;
        if (has_variables || is_small) && charge_script(&text, 3, budget).is_err() {
            break;
        }
        let locate = |index: usize| Location { file: file.as_str().into(), line: index + 1 };
        let uses = if has_variables { find_uses(&text, &is_missing) } else { Uses::default() };
        for (name, index) in &uses.read {
            if !uses.assigned.contains(name) {
                let gap = to_gap(name, &locate(*index));
                gaps.extend(budget.charge(&gap).is_ok().then_some(gap));
            }
        }
        for command in STEP_COMMANDS.iter().filter(|_| predefined.prefixes.contains(&"GITHUB_")) {
            if let Some((before, _)) = text.split_once(command) {
                let location = locate(before.matches('\n').count());
                let message = format!("`{command}` is not translated");
                gaps.push(location.note(codes::INIT_COMMAND, message));
            }
        }
        if is_small {
            // A build file names scripts relative to its own directory.
            let parent = file.rsplit_once('/').map(|(parent, _)| parent);
            for path in find_started_files(&text) {
                let beside = parent.map(|parent| format!("{parent}/{path}"));
                pending.extend(beside.filter(|path| project.has(path)));
                pending.push_back(path);
            }
        }
    }
    gaps
}

/// Returns the well-known variables that a file reads, each with the index of its first line.
/// Tokens do not count, because an imported job has no credentials by default.
pub fn find_well_known_reads(text: &str) -> BTreeMap<&str, usize> {
    if !WELL_KNOWN_PREFIXES.iter().any(|prefix| text.contains(prefix)) {
        return BTreeMap::new();
    }
    let Uses { mut read, assigned } =
        find_uses(text, &|name| is_well_known(name) && !name.ends_with("_TOKEN"));
    read.retain(|name, _| !assigned.contains(name));
    read
}

fn is_well_known(name: &str) -> bool {
    let is_match = |known: &str| name == known || known.ends_with('_') && name.starts_with(known);
    WELL_KNOWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && WELL_KNOWN_NAMES.split(' ').any(is_match)
}

fn find_uses<'a>(text: &'a str, is_wanted: &dyn Fn(&str) -> bool) -> Uses<'a> {
    let mut uses = Uses::default();
    // Comments and the titles of steps read no variables.
    let is_code = |line: &str| {
        let code = line.trim_start();
        !code.starts_with('#') && !code.starts_with("//") && !line.starts_with("echo '--- ")
    };
    for (index, line) in text.lines().enumerate().filter(|(_, line)| is_code(line)) {
        let mut rest = line;
        while let Some(start) = rest.find(shell::is_name_character) {
            let (before, word) = rest.split_at(start);
            let name;
            (name, rest) =
                word.split_at(word.find(|c| !shell::is_name_character(c)).unwrap_or(word.len()));
            if !is_wanted(name) {
                continue;
            }
            let has_dollar = before.ends_with('$') || before.ends_with("${");
            // A fallback such as `A ?= b` or `[ -n "$A" ] || A=b` does not replace the real value.
            let is_fallback = (rest.trim_start().starts_with("?=") || uses.read.contains_key(name))
                && is_well_known(name);
            if !has_dollar && !is_fallback && is_assignment(name, rest) {
                uses.assigned.insert(name);
            } else if has_dollar || is_well_known(name) {
                uses.read.entry(name).or_insert(index);
            }
        }
    }
    uses
}

/// Returns whether `rest`, which follows the name of a variable, gives it a value. An assignment
/// such as `A=$A` only passes the unknown value on.
fn is_assignment(name: &str, rest: &str) -> bool {
    let operator = rest.trim_start().trim_start_matches([':', '?']);
    let Some(value) = operator.strip_prefix('=').filter(|value| !value.starts_with('=')) else {
        return false;
    };
    // In a shell, a space ends the value.
    let is_in_value = |c: &char| !rest.starts_with('=') || !c.is_whitespace();
    !value.chars().take(MAX_VALUE_LENGTH).take_while(is_in_value).collect::<String>().contains(name)
}

/// Returns the possible paths of the scripts and build files that a script runs.
fn find_started_files(script: &str) -> Vec<String> {
    let mut paths = BTreeSet::new();
    let mut directory = String::new();
    let is_interpreter = |word: &str| INTERPRETERS.split(' ').any(|name| name == word);
    for words in shell::commands(script) {
        let program = words[0].trim_start_matches('@');
        let argument = words[1..].iter().map(String::as_str).find(|word| !word.starts_with('-'));
        let mut files: Vec<&str> = match program {
            "make" => MAKEFILES.to_vec(),
            "just" => JUSTFILES.to_vec(),
            "npm" | "pnpm" | "yarn" => vec!["package.json"],
            "nox" => vec!["noxfile.py"],
            "pytest" => vec!["conftest.py", "tests/conftest.py"],
            "rake" => vec!["Rakefile"],
            "tox" => vec!["tox.ini"],
            _ if is_interpreter(program) => Vec::from_iter(argument),
            _ => Vec::from_iter(program.contains('/').then_some(program)),
        };
        // A script can also follow a wrapper such as `uv run`, or a key in `package.json`.
        for pair in words.windows(2) {
            let path = pair[1].trim_end_matches(['"', ',', '}']);
            let is_script = path.ends_with(".sh")
                || path.ends_with(".py")
                || path.starts_with("./") && pair[0].ends_with(':');
            files.extend((is_script || is_interpreter(&pair[0])).then_some(path));
        }
        files.extend(program.ends_with(".sh").then_some(program));
        if program == "cd" || program == "make" && words.iter().any(|word| word == "-C") {
            directory =
                format!("{}/", relative(argument.unwrap_or_default()).trim_end_matches('/'));
        }
        for file in files.into_iter().map(relative).filter(|file| !file.contains('$')) {
            if paths.len() < MAX_PATHS {
                paths.extend([file.to_owned(), format!("{directory}{file}")]);
            }
        }
    }
    paths.into_iter().collect()
}

/// Removes the project directory from the start of a path.
fn relative(path: &str) -> &str {
    let is_project =
        |part: &str| part.contains("GITHUB_WORKSPACE") || part.contains("CI_PROJECT_DIR");
    let path = match path.split_once('/') {
        Some((first, rest)) if is_project(first) => rest,
        _ => path.strip_prefix(PROJECT_DIRECTORY).map_or(path, |rest| rest.trim_start_matches('/')),
    };
    path.trim_start_matches("./")
}
