//! Shell completion of commands and flags, and of names from runs and pipeline files.
//!
//! For each press of TAB, the script from `tenon completions` starts `tenon` with the words of the
//! command line. Errors are ignored, because messages would disturb the user while typing.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command, CommandFactory, ValueHint};
use clap_complete::CompleteEnv;
use clap_complete::engine::{
    ArgValueCandidates, ArgValueCompleter, CompletionCandidate, PathCompleter, ValueCompleter,
};
use clap_complete::env::Shells;
use tenon_intake::{LoadedDocuments, check, task_names};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{ListRunsRequest, Run};
use tenon_reporter::pretty::is_terminal_control;
use tenon_tekton::object::Object;

use crate::args::Cli;
use crate::{config, remote, run_source};

/// If a shell sets this environment variable, `tenon` prints completions instead of executing a
/// command. The value is the name of the shell.
const COMPLETION_VARIABLE: &str = "_TENON_COMPLETE";
/// The maximum number of runs that the shell completion offers.
const MAX_RUNS: usize = 50;
/// Timeout for fetching the list of runs from a cluster. The user is waiting for the completion
/// meanwhile.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// If a shell has started this process to get completions, prints them and exits. Otherwise does
/// nothing.
pub fn complete_if_requested() {
    if std::env::var_os(COMPLETION_VARIABLE).is_none() {
        return;
    }
    if let Ok(nowhere) = File::options().write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stderr(nowhere);
    }
    CompleteEnv::with_factory(|| add_candidates(Cli::command()))
        .var(COMPLETION_VARIABLE)
        .complete();
}

/// Returns the script that enables the completion of `tenon` commands in a shell.
pub fn completion_script(shell: &str) -> Result<String, Failure> {
    let wrong =
        |why: String| Failure::new(Exit::Internal, format!("cannot write the script: {why}"));
    let shells = Shells::builtins();
    let known = shells
        .completer(shell)
        .ok_or_else(|| wrong(format!("the shell {shell} is not supported")))?;
    let mut script = Vec::new();
    known
        .write_registration(COMPLETION_VARIABLE, "tenon", "tenon", "tenon", &mut script)
        .map_err(|error| wrong(error.to_string()))?;
    let script = String::from_utf8_lossy(&script).into_owned();
    Ok(match shell {
        "bash" => script + BASH_SCRIPT,
        // If the script is a file in a directory of `$fpath`, the first press of TAB executes the
        // file itself.
        "zsh" => {
            script
                + "if [ \"$funcstack[1]\" = _tenon ]; then _clap_dynamic_completer_tenon \"$@\"; fi\n"
        }
        _ => script,
    })
}

/// Additional functions for the completion script of bash.
///
/// They complete file names after `=`, where bash begins a new word, inside quotes, and wherever
/// there are no other candidates. Flags are only offered after a dash, or if there is nothing else.
/// Candidates are quoted, because a cloned repository chooses the names.
const BASH_SCRIPT: &str = r#"
_tenon() {
    local typed="${COMP_WORDS[COMP_CWORD]}"
    if [[ "$typed" == "=" || "$typed" == *[\"\']* || "${COMP_WORDS[COMP_CWORD-1]}" == "=" ]]; then
        compopt +o nospace 2> /dev/null
        return
    fi
    _clap_complete_tenon "$@"
    local word names=()
    for word in "${COMPREPLY[@]}"; do
        [[ "$word" == -* ]] || names+=("$word")
    done
    if [[ -z "$2" && ${#names[@]} -gt 0 ]]; then COMPREPLY=("${names[@]}"); fi
    names=()
    for word in "${COMPREPLY[@]}"; do
        if [[ "$word" == "~/"?* ]]; then printf -v word '~/%q' "${word:2}"; else printf -v word %q "$word"; fi
        names+=("$word")
    done
    COMPREPLY=("${names[@]}")
}
if [[ "${BASH_VERSINFO[0]}" -eq 4 && "${BASH_VERSINFO[1]}" -ge 4 || "${BASH_VERSINFO[0]}" -gt 4 ]]; then
    complete -o nospace -o bashdefault -o default -o nosort -F _tenon tenon
else
    complete -o nospace -o bashdefault -o default -F _tenon tenon
fi
"#;

/// Makes the shell complete arguments that are names of runs, tasks, pipelines, params or
/// workspaces.
fn add_candidates(command: Command) -> Command {
    let reads_files = command.get_arguments().any(|arg| arg.get_long() == Some("file"));
    let command = command.mut_args(|arg| match (arg.get_id().as_str(), arg.get_long()) {
        ("run" | "runs", None) => arg.add(ArgValueCandidates::new(run_names)),
        (_, Some("task")) if reads_files => {
            arg.add(ArgValueCandidates::new(|| candidates(defined_tasks)))
        }
        (_, Some("pipeline")) if reads_files => {
            arg.add(ArgValueCandidates::new(|| candidates(defined_pipelines)))
        }
        (_, Some("param")) if reads_files => complete_pair(arg, defined_params),
        (_, Some("workspace")) if reads_files => complete_pair(arg, defined_workspaces),
        _ => complete_path(arg),
    });
    command.mut_subcommands(add_candidates)
}

/// Completes the value of an argument, if it is a path.
fn complete_path(arg: Arg) -> Arg {
    let paths = match arg.get_value_hint() {
        ValueHint::AnyPath => PathCompleter::any(),
        ValueHint::FilePath => PathCompleter::file(),
        ValueHint::DirPath => PathCompleter::dir(),
        _ => return arg,
    };
    arg.add(ArgValueCompleter::new(move |word: &OsStr| find_paths(&paths, word)))
}

/// Returns the paths that begin with `word`. They only lead to the home directory if `word` does.
fn find_paths(paths: &PathCompleter, word: &OsStr) -> Vec<CompletionCandidate> {
    let to_literal = |path: CompletionCandidate| {
        let prefix = tenon_input::literal_prefix(path.get_value().as_ref());
        if word.is_empty() { path.add_prefix(prefix) } else { path }
    };
    paths.complete(word).into_iter().map(to_literal).collect()
}

type NameFinder = fn(&LoadedDocuments) -> Vec<String>;

/// Completes a flag value of the form `NAME=PATH`: first the name, and after `=` the path.
fn complete_pair(arg: Arg, known: NameFinder) -> Arg {
    arg.add(ArgValueCompleter::new(move |word: &OsStr| {
        let text = word.to_string_lossy();
        match text.split_once('=') {
            Some((name, path)) => {
                let paths = find_paths(&PathCompleter::any(), OsStr::new(path)).into_iter();
                paths.map(|path| path.add_prefix(format!("{name}="))).collect()
            }
            None => {
                let names = find_names(known).into_iter();
                let names = names.map(|name| CompletionCandidate::new("=").add_prefix(name));
                names.filter(|it| it.get_value().to_string_lossy().starts_with(&*text)).collect()
            }
        }
    }))
}

/// Parses the incomplete command line that the user is typing. Also applies environment variables
/// and config files.
fn parse_command_line() -> Option<ArgMatches> {
    let words: Vec<OsString> =
        std::env::args_os().skip_while(|word| word != "--").skip(1).collect();
    let files = config::read_config_files().unwrap_or_default();
    let command = config::apply_config(Cli::command(), &files).unwrap_or_else(|_| Cli::command());
    config::without_reading_files(command).ignore_errors(true).try_get_matches_from(words).ok()
}

/// Returns names from the pipeline files, such as those of tasks. Reads the files that the command
/// line selects, or the default files.
fn find_names(known: NameFinder) -> Vec<String> {
    let Some(line) = parse_command_line() else { return Vec::new() };
    let mut command = &line;
    while let Some((_, below)) = command.subcommand() {
        command = below;
    }
    let of = |id: &str| command.try_get_many::<PathBuf>(id).ok().flatten().into_iter().flatten();
    let paths = of("file").chain(of("path"));
    // Standard input belongs to the user who is typing.
    let paths: Vec<PathBuf> = paths.filter(|path| path.as_os_str() != "-").cloned().collect();
    let Ok(sources) = tenon_input::read_sources(&paths) else { return Vec::new() };
    let flags = tenon_tekton::flags::FeatureFlags::default();
    let mut names = known(&check(&sources, &flags));
    // The shell prints the names and inserts them into the command line.
    names.retain(|name| !name.contains(is_terminal_control));
    names.sort();
    names.dedup();
    names
}

fn candidates(known: NameFinder) -> Vec<CompletionCandidate> {
    find_names(known).into_iter().map(CompletionCandidate::new).collect()
}

fn defined_tasks(input: &LoadedDocuments) -> Vec<String> {
    task_names(&input.bundle)
}

fn defined_pipelines(input: &LoadedDocuments) -> Vec<String> {
    input.bundle.of_kind("Pipeline").map(|document| document.name().to_owned()).collect()
}

fn defined_params(input: &LoadedDocuments) -> Vec<String> {
    let of = |object: &Object| match object {
        Object::Pipeline(it) => it.spec.params.iter().map(|it| it.name.clone()).collect(),
        Object::Task(it) => it.spec.params.iter().map(|it| it.name.clone()).collect(),
        _ => Vec::new(),
    };
    input.bundle.documents.iter().flat_map(|document| of(&document.object)).collect()
}

fn defined_workspaces(input: &LoadedDocuments) -> Vec<String> {
    let of = |object: &Object| match object {
        Object::Pipeline(it) => it.spec.workspaces.iter().map(|it| it.name.clone()).collect(),
        Object::Task(it) => it.spec.workspaces.iter().map(|it| it.name.clone()).collect(),
        _ => Vec::new(),
    };
    input.bundle.documents.iter().flat_map(|document| of(&document.object)).collect()
}

/// Returns the completions for an argument that selects a run: `latest`, and the names of the
/// newest runs.
fn run_names() -> Vec<CompletionCandidate> {
    let (found, runs) = mpsc::channel();
    std::thread::spawn(move || found.send(newest_runs().unwrap_or_default()));
    let runs = runs.recv_timeout(CLUSTER_TIMEOUT).unwrap_or_default();
    let latest = (!runs.is_empty()).then(|| CompletionCandidate::new("latest"));
    let named = runs
        .into_iter()
        .map(|(name, status)| CompletionCandidate::new(name).help(Some(status.into())));
    latest.into_iter().chain(named).collect()
}

/// Returns the names of the newest runs with their status.
fn newest_runs() -> Option<Vec<(String, String)>> {
    let line = parse_command_line()?;
    let text = |name: &str| line.get_one::<String>(name).map(String::as_str);
    let ca = line.get_one::<PathBuf>("ca");
    remote::set_access(text("token"), ca.map(PathBuf::as_path), text("server")).ok()?;
    tenon_client::proxy::ProxySettings::new(text("proxy")).install();
    let state_dir = line.get_one::<PathBuf>("state_dir").cloned();
    let state_dir = state_dir.unwrap_or_else(tenon_history::default_state_dir);
    let server = text("server").filter(|server| !server.trim().is_empty());
    let runs = run_source::open(server, &state_dir).ok()?;
    let runs = runs.list(ListRunsRequest::default(), Some(MAX_RUNS)).ok()?;
    let mut seen = std::collections::HashSet::new();
    let describe = |run: Run| {
        let name = if run.shown_name() == run.name { run.name.clone() } else { run.argument() };
        (name, run.status)
    };
    Some(runs.into_iter().map(describe).filter(|(name, _)| seen.insert(name.clone())).collect())
}
