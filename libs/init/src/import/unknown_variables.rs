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
/// The beginnings of names that count as variables even without `$`, as in `os.environ["NAME"]`.
const WELL_KNOWN_PREFIXES: &str = "CI_API_ CI_COMMIT_ CI_DEFAULT_BRANCH CI_JOB_ CI_MERGE_REQUEST_ \
    CI_PIPELINE_ CI_PROJECT_ CI_SERVER_ GITHUB_ACTOR GITHUB_BASE_REF GITHUB_EVENT_PATH \
    GITHUB_REPOSITORY GITHUB_RUN_NUMBER GITHUB_SERVER_URL RUNNER_TOOL_CACHE";
/// Texts with which a script changes later steps of a GitHub job, in a way that is only noticed in
/// the workflow itself.
const STEP_COMMANDS: [&str; 4] = ["::set-output", "::set-env", "::add-path", "BASH_ENV="];

/// The unknown variables in a text.
#[derive(Default)]
struct Uses<'a> {
    /// The variables that are read, each with the index of its first line.
    read: BTreeMap<&'a str, usize>,
    assigned: BTreeSet<&'a str>,
}

/// Returns a gap for each unknown variable that a job reads. `text` is the job's script.
pub fn find_gaps(script: &JobScript, text: &str, job: &Node, project: &Project<'_>) -> Vec<Note> {
    let (predefined, budget) = (&script.predefined, &project.budget);
    let own = find_uses(text, predefined);
    let defined: BTreeSet<&str> = script.task.env.iter().map(|(name, _)| name.as_str()).collect();
    let is_missing = |name: &str| !own.assigned.contains(name) && !defined.contains(name);
    let to_gap = |name: &str, location: &Location| {
        location.note(codes::INIT_VARIABLE, format!("the job reads ${name}, which is not set"))
    };
    let mut gaps = Vec::new();
    for name in own.read.keys().filter(|name| is_missing(name)) {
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
        let uses = if has_variables { find_uses(&text, predefined) } else { Uses::default() };
        for (name, index) in &uses.read {
            if is_missing(name) && !uses.assigned.contains(name) {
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

fn find_uses<'a>(text: &'a str, predefined: &Predefined) -> Uses<'a> {
    let mut uses = Uses::default();
    // Comments and the titles of steps read no variables.
    let is_code =
        |line: &str| !line.trim_start().starts_with('#') && !line.starts_with("echo '--- ");
    for (index, line) in text.lines().enumerate().filter(|(_, line)| is_code(line)) {
        let mut rest = line;
        while let Some(start) = rest.find(shell::is_name_character) {
            let (before, word) = rest.split_at(start);
            let name;
            (name, rest) =
                word.split_at(word.find(|c| !shell::is_name_character(c)).unwrap_or(word.len()));
            if !predefined.is_unknown(name) {
                continue;
            }
            let has_dollar = before.ends_with('$') || before.ends_with("${");
            if !has_dollar && is_assignment(name, rest) {
                uses.assigned.insert(name);
            } else if has_dollar
                || WELL_KNOWN_PREFIXES.split(' ').any(|start| name.starts_with(start))
            {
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
