//! Runs native steps inside of their container.
//!
//! The command of a native step is Tenon itself. The entrypoint handles it like any other step.
//! This module reads the params, executes the step with retries, and writes the results.

pub(crate) mod clone_access;
mod git;
mod git_clone;
mod git_fetch;
mod git_lfs;
mod git_merge;
mod git_modes;
mod git_remote;
mod git_revision;
mod http;
pub(crate) mod machine_errors;
pub(crate) mod mirror;
pub(crate) mod plan;
pub mod programs;
mod submodules;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};
use tenon_backoff::Backoff;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::step_files::{NOT_A_FILE, read_confined};
use tenon_steps::{
    Count, Definition, DurationParam, Error, Outcome, Result, TaskDirectories, definition,
};
use tenon_tekton::pod::{NATIVE_EXIT_UNREACHABLE, restore_native_params};

use crate::codes;

/// The name of the native step that only the [self-check](crate::self_check) runs.
pub(crate) const SELF_CHECK_STEP: &str = "self-check";
/// The errors of Git, SSH and the HTTP client for a host name that cannot be resolved.
const UNKNOWN_HOST_ERRORS: [&str; 3] =
    ["Could not resolve host", "dns error", "failed to lookup address"];
/// The advice for a host name that cannot be resolved.
const UNKNOWN_HOST_HELP: &str = "; if only the machine's /etc/hosts knows this name, add it to \
    podTemplate.hostAliases, because containers have their own file";

/// The environment variable with the directories that a native step can access, separated by
/// colons.
const ROOTS_VARIABLE: &str = "TENON_STEP_ROOTS";
/// The environment variable with the directory to which a native step writes its results.
const RESULTS_VARIABLE: &str = "TENON_STEP_RESULTS";
/// The environment variable with the full ref of the Git event whose commit `git-clone` checks out.
const EVENT_REF_VARIABLE: &str = "TENON_STEP_EVENT_REF";
/// The base directory for relative paths in the params of native (built-in) steps.
const BASE_DIR: &str = "/workspace";
/// A writable directory that only the native step itself can access. It also contains the
/// credentials.
const PRIVATE_DIR: &str = "/tekton/creds";

/// The backoff between retries of a native (built-in) step.
const BACKOFF: Backoff = Backoff::from_millis(2_000, 30_000);

/// Runs the native step with this name, and returns its exit code.
pub fn run(name: &str) -> u8 {
    let ran = if name == SELF_CHECK_STEP { check_git() } else { try_run(name) };
    match ran {
        Ok(outcome) => {
            outcome.output.iter().for_each(|line| println!("{line}"));
            0
        }
        Err(error) => {
            let is_unknown_host = error.code == codes::STEP_UNREACHABLE
                && UNKNOWN_HOST_ERRORS.iter().any(|text| error.message.contains(text));
            let help = if is_unknown_host { UNKNOWN_HOST_HELP } else { "" };
            eprintln!("{name}: {error}{help} ({})", error.code);
            let is_outage = name == "git-clone" && error.is_retryable;
            if is_outage && !machine_errors::is_of_machine(&error) {
                return NATIVE_EXIT_UNREACHABLE;
            }
            machine_errors::exit_code(&error)
        }
    }
}

fn create_runtime() -> Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Error::new(codes::STEP_INTERNAL, error.to_string()))
}

/// Creates a repository in the working directory. The output is the reason if Git cannot do this.
fn check_git() -> Result<Outcome> {
    let (git, args) = (git::local_git(), ["init", "--quiet", "--template="]);
    let created = create_runtime()?.block_on(git::run_checked(&git, Path::new("."), &args));
    let output = created.err().map(|error| error.message).into_iter().collect();
    Ok(Outcome { output, results: BTreeMap::new() })
}

fn try_run(name: &str) -> Result<Outcome> {
    let definition = definition(name).ok_or_else(|| {
        let message =
            format!("this agent does not support the native step \"{name}\": update the agent");
        Error::new(codes::STEP_UNKNOWN, message)
    })?;
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let roots = variable(ROOTS_VARIABLE);
    let place = Arc::new(TaskDirectories::new(roots.split(':'), BASE_DIR));
    roots.split(':').try_for_each(|root| place.check_mount_path(root))?;
    let mut params = read_params()?;
    let limits = Limits::take(definition, &mut params)?;
    let runtime = create_runtime()?;
    let done = runtime.block_on(async {
        let params = params.into();
        let attempts = run_with_retries(definition, &params, &place, limits.error_threshold);
        tokio::time::timeout(limits.timeout, attempts).await.unwrap_or_else(|_| {
            let after = limits.timeout.as_secs_f32();
            let message = format!(
                "the step has not finished after {after} s; set the param timeout to allow more \
                 time"
            );
            Err(Error::new(codes::STEP_TIMEOUT, message))
        })
    });
    // Do not wait for file operations that are still running on other threads.
    runtime.shutdown_background();
    let outcome = done?;
    write_results(definition, &variable(RESULTS_VARIABLE), &outcome.results)?;
    Ok(outcome)
}

/// Reads the params from the environment, and inserts the array results of earlier steps.
fn read_params() -> Result<Map<String, Value>> {
    let failure = Cell::new(None);
    let params = restore_native_params(std::env::vars(), &|from| {
        array_result(from).map_err(|error| failure.set(Some(error))).unwrap_or_default()
    });
    failure.take().map_or(Ok(params), Err)
}

/// Returns the items of an array that an earlier step has returned as a result. `from` has the form
/// `STEP/RESULT`. A missing result has no items.
fn array_result(from: &str) -> Result<Vec<String>> {
    let Some((step, result)) = from.split_once('/') else { return Ok(Vec::new()) };
    let step_dir = format!("/tekton/steps/step-{step}");
    match read_confined(step_dir.as_ref(), &Path::new("results").join(result)) {
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            let message = format!("cannot read the result {from}: {NOT_A_FILE}");
            Err(Error::new(codes::STEP_FILE, message))
        }
        bytes => Ok(serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default()),
    }
}

/// The limits for the execution of a native step, including its retries.
struct Limits {
    timeout: Duration,
    error_threshold: u32,
}

impl Limits {
    /// Extracts the execution limits, such as `timeout`, from a step's params and removes them
    /// there. Missing limits use the step's defaults.
    fn take(definition: &Definition, params: &mut Map<String, Value>) -> Result<Limits> {
        let mut text = |name: &str| {
            let value = params.remove(name);
            value.and_then(|it| it.as_str().map(str::to_owned)).filter(|it| !it.is_empty())
        };
        let wrong =
            |name: &str, why: String| Error::new(codes::STEP_CONFIG, format!("{name}: {why}"));
        let timeout = match text("timeout") {
            Some(text) => DurationParam::parse(&text).map_err(|why| wrong("timeout", why))?.0,
            None => Duration::from_secs(definition.timeout.into()),
        };
        let error_threshold = match text("errorThreshold") {
            Some(text) => Count::parse(&text).map_err(|why| wrong("errorThreshold", why))?.0.max(1),
            None => definition.error_threshold,
        };
        Ok(Limits { timeout, error_threshold })
    }
}

/// Runs a native (built-in) step, retrying until it succeeds, fails permanently, or hits too many
/// consecutive temporary errors.
async fn run_with_retries(
    definition: &Definition,
    params: &Value,
    place: &Arc<TaskDirectories>,
    error_threshold: u32,
) -> Result<Outcome> {
    let mut errors = 0;
    loop {
        let error = match attempt(definition.name, params.clone(), place, errors).await {
            Err(error) if error.is_retryable && !machine_errors::is_of_machine(&error) => error,
            ended => return ended,
        };
        errors += 1;
        if errors >= error_threshold {
            let times =
                if errors == 1 { "once".to_owned() } else { format!("{errors} times in a row") };
            return Err(Error { message: format!("{error}; it was tried {times}"), ..error });
        }
        let pause = BACKOFF.delay(errors - 1);
        eprintln!("{error}; trying again in {} s", pause.as_secs());
        tokio::time::sleep(pause).await;
    }
}

async fn attempt(
    name: &str,
    params: Value,
    place: &Arc<TaskDirectories>,
    errors: u32,
) -> Result<Outcome> {
    match name {
        "git-clone" => {
            git_clone::clone(place, &tenon_steps::parse_params(params)?, errors > 0).await
        }
        "git-commit" => git::commit(place, &tenon_steps::parse_params(params)?).await,
        "git-push" => git::push(place, &tenon_steps::parse_params(params)?).await,
        "http" => http::request_until_expected(&tenon_steps::parse_params(params)?).await,
        _ => {
            let (name, place) = (name.to_owned(), Arc::clone(place));
            let done = tokio::task::spawn_blocking(move || {
                tenon_steps::run_local_step(&name, params, &place)
            });
            done.await.ok().flatten().unwrap_or_else(|| {
                Err(Error::new(codes::STEP_INTERNAL, "the step has ended unexpectedly".to_owned()))
            })
        }
    }
}

/// Writes the results of a native step to the directory from which the entrypoint reads them. The
/// results of `compose-output` are also written as results of the task.
fn write_results(
    definition: &Definition,
    to: &str,
    results: &BTreeMap<String, String>,
) -> Result<()> {
    let of_task = (definition.name == "compose-output").then_some("/tekton/results");
    for directory in [Some(to), of_task].into_iter().flatten() {
        for (name, text) in results {
            let written = ConfinedDir::open(Path::new(directory))
                .and_then(|directory| directory.write(name, text.as_bytes(), 0o666));
            written.map_err(|error| {
                Error::new(
                    codes::STEP_RESULT,
                    format!("cannot write the result {directory}/{name}: {error}"),
                )
            })?;
        }
    }
    Ok(())
}
