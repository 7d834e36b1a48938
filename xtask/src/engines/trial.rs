//! Runs the tests on one engine. xtask starts itself for this in a new PID namespace, so that the
//! engine, its helpers and its containers all end with the trial.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::engine::{self, DIR, USER};
use super::kind::Kind;
use crate::command::{Result, command, read_output, repository, run};
use crate::debian_packages::cache_dir;
use crate::files::{create_dir, read_file, remove_dir, write_file};
use crate::test_results::{TestResults, TestRunner};
use crate::timings::Step;
use crate::{images, test_sandbox};

/// The internal task that calls [`run_in_namespace`].
pub const TASK: &str = "engine-trial";
/// The images that the conformance cases and the parity tests use.
pub const IMAGES: [&str; 3] = ["busybox", "alpine/git", "python"];
/// The first argument of a trial that runs the tests of `tests/tests/`.
const TESTS: &str = "--tests";

/// The tests or the command to run on a container engine.
pub enum Work<'a> {
    /// Runs the tests of this program whose names contain one of the words.
    Tests { program: &'a Path, words: Vec<String> },
    /// Runs a program with its arguments, as the user of the engine.
    Command(&'a [String]),
}

/// The result of a trial.
pub struct Report {
    /// The version of the engine.
    pub version: String,
    pub passed: u64,
    /// The names of the failed tests.
    pub failures: Vec<String>,
}

/// Starts the engine in the packages' directory `root`, and does the work with the program `tenon`.
/// Only the engine's log remains.
pub fn run_trial(kind: Kind, root: &Path, tenon: &Path, work: &Work<'_>) -> Result<Report> {
    let dir = work_dir(kind);
    remove_dir(&dir)?;
    create_dir(&dir.join("bin"))?;
    // The tests keep their image stores beside the program, so each engine gets new ones.
    for (name, program) in [("tenon", tenon), ("docker", &root.join("usr/bin/docker"))] {
        let copy = dir.join("bin").join(name);
        fs::canonicalize(program)
            .and_then(|file| {
                fs::hard_link(&file, &copy).or_else(|_| fs::copy(&file, &copy).map(drop))
            })
            .map_err(|error| format!("cannot copy {}: {error}", program.display()))?;
    }
    let xtask = std::env::current_exe().map_err(|error| format!("cannot find xtask: {error}"))?;
    let mut trial = test_sandbox::command_in_pid_namespace(&xtask);
    trial.args([TASK, kind.name]).arg(root);
    match work {
        Work::Tests { program, words } => trial.arg(TESTS).arg(program).args(words),
        Work::Command(words) => trial.arg("--").args(*words),
    };
    let path = std::env::var("PATH").unwrap_or_default();
    trial.env("PATH", format!("{DIR}/bin:{path}")).env("TENON_BIN", format!("{DIR}/bin/tenon"));
    trial
        .env("DOCKER_HOST", engine::host(kind))
        .env("TENON_STATE_DIR", format!("{DIR}/home/state"));
    for name in ["DOCKER_CONTEXT", "DOCKER_CONFIG", "DOCKER_TLS_VERIFY", "XDG_RUNTIME_DIR"] {
        trial.env_remove(name);
    }
    let log = dir.with_extension("log");
    let report = run(trial)
        .map_err(|_| format!("see the message above, and the engine's log {}", log.display()))
        .and_then(|()| read_report(&dir.join("report.json")));
    // There is no log if the trial has failed before it started the engine.
    let _ = fs::rename(dir.join("engine.log"), &log);
    remove_dir(&dir)?;
    report
}

/// Performs the trial that [`run_trial`] has described in the arguments.
pub fn run_in_namespace(args: &[String]) -> Result {
    let [kind, root, mode, program, words @ ..] = args else {
        return Err("this task is internal; use `cargo xtask engines`".to_owned());
    };
    let kind = Kind::find(kind)?;
    test_sandbox::enter()?;
    create_dir(Path::new(DIR))?;
    read_output(command("mount", [Path::new("--bind"), &work_dir(kind), Path::new(DIR)]))?;
    fs::set_permissions(DIR, fs::Permissions::from_mode(0o755))
        .map_err(|error| format!("cannot share {DIR}: {error}"))?;
    let step = Step::start(&format!("engine {}", kind.name));
    let version = engine::start(kind, Path::new(root))?;
    step.report(&format!("version {version} responds"));
    images::build_only(&IMAGES)?;

    let mut results = TestResults::default();
    if mode == TESTS {
        let step = Step::start(&format!("tests on {}", kind.name));
        results.run_tests("tests", create_tests(kind, program, words), TestRunner::Cargo)?;
        step.finish();
    } else {
        let mut command = engine::command_of_user(kind, program);
        command.args(words).current_dir(repository());
        results.run_check(program, || run(command));
    }
    let report =
        json!({"version": version, "passed": results.passed, "failures": results.failures});
    write_file(&Path::new(DIR).join("report.json"), &report.to_string())
}

fn create_tests(kind: Kind, program: &str, words: &[String]) -> Command {
    let mut tests = command(program, words);
    tests.current_dir(repository().join("tests")).args(["--test-threads", "2"]);
    tests.env("TENON_TEST_ENGINE", kind.name);
    tests.envs(kind.is_rootless.then(|| ("TENON_TEST_ENGINE_USER", USER.to_string())));
    tests
}

/// Returns the directory with the data of an engine, as seen from outside of the sandbox.
fn work_dir(kind: Kind) -> PathBuf {
    cache_dir().join("engines").join(kind.name)
}

fn read_report(file: &Path) -> Result<Report> {
    let report: Value = serde_json::from_str(&read_file(file)?)
        .map_err(|error| format!("cannot parse {}: {error}", file.display()))?;
    let failures = report["failures"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Ok(Report {
        version: report["version"].as_str().unwrap_or_default().to_owned(),
        passed: report["passed"].as_u64().unwrap_or_default(),
        failures: failures.map(str::to_owned).collect(),
    })
}
