//! `cargo xtask test --system`: runs the tests that need root, Docker, servers or a browser.
//!
//! Cargo leaves these tests out by default. They are either in a test program with `test = false`,
//! or have the attribute `#[ignore]` in a crate with `metadata.system-tests`.

use std::process::Command;

use crate::command::{Result, cargo, is_installed, read_output, run};
use crate::features::cargo_for;
use crate::test_environment::TestEnvironment;
use crate::test_programs::{self, TestProgram};
use crate::test_results::{TestResults, TestRunner, count_test_threads};
use crate::test_selection::{Need, TestArguments, TestSelection};
use crate::timings::Step;
use crate::workspace::crate_folder;
use crate::{python, web};

/// The packages whose programs and examples are started by the tests of other crates.
const PROGRAMS: [&str; 3] = ["tenon", "tenon-executor", "xtask"];
/// The ignored functions that are not tests. Other tests run them in child processes.
const CHILD_PROCESSES: [&str; 2] = ["play_role", "interrupted::child"];
/// The environment variables that select a service outside of the tests' sandbox.
const FOREIGN_VARIABLES: [&str; 4] =
    ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "TENON_TEST_KUBECONFIG"];

/// Fails if the system tests cannot run for this user or with these settings.
pub fn check_machine() -> Result {
    if !rustix::process::geteuid().is_root() {
        return Err("the system tests need root, because they install packages, start Docker and \
             mount file systems; start a shell with `sudo -E env \"PATH=$PATH\" bash`, and repeat \
             the command there"
            .to_owned());
    }
    match FOREIGN_VARIABLES.iter().find(|name| std::env::var_os(name).is_some()) {
        Some(name) => Err(format!(
            "{name} is set, but the system tests have a network and a Docker daemon of their own; \
             unset the variable"
        )),
        None => Ok(()),
    }
}

/// Builds the selected system tests, prepares everything that they need, and runs them.
pub fn run_all(
    selection: &TestSelection<'_>,
    arguments: &TestArguments,
    ask: bool,
    results: &mut TestResults,
) -> Result {
    let runner = find_test_runner();
    let mut environment = if ask {
        // The output of a parallel build would hide the questions.
        let environment = TestEnvironment::install(&selection.needs, ask)?;
        build(selection, runner)?;
        environment
    } else {
        install_during_build(selection, runner)?
    };
    if selection.needs.contains(&Need::Python) {
        results.run_check("Python package", python::check);
    }
    if arguments.selects_everything() {
        if is_installed("cargo-fuzz") {
            results.run_check("fuzzing", fuzz);
        } else {
            results.not_run.push("fuzzing, because cargo-fuzz is not installed".to_owned());
        }
    }

    // Nothing can be downloaded from here on.
    environment.start(&selection.needs)?;
    if selection.needs.contains(&Need::Browser) {
        results.run_check("web page", || web::check(&environment.variables));
    }
    let step = Step::start("system tests");
    let configure = |mut tests: Command| {
        tests.args(&arguments.words).envs(environment.variables.iter().cloned());
        tests
    };
    let ignored = create_ignored_tests(selection)?.into_iter();
    test_programs::run_all(
        ignored.map(|(name, tests)| (name, configure(tests))).collect(),
        results,
    )?;
    if let Some(tests) = create_program_tests(selection, runner, &[]) {
        results.run_tests("system tests", configure(tests), runner)?;
    }
    step.finish();
    Ok(())
}

/// Builds the tests in one thread, while another installs the programs that they need.
fn install_during_build(
    selection: &TestSelection<'_>,
    runner: TestRunner,
) -> Result<TestEnvironment> {
    std::thread::scope(|scope| {
        let build = scope.spawn(|| build(selection, runner));
        let environment = TestEnvironment::install(&selection.needs, false).map_err(|error| {
            // The build continues, because the next run can use its results.
            println!("    {error}");
            "cannot prepare the environment of the tests; see the message above".to_owned()
        });
        build.join().map_err(|_| "the build thread panicked".to_owned())??;
        environment
    })
}

/// Builds the selected system tests, and the programs that they start.
fn build(selection: &TestSelection<'_>, runner: TestRunner) -> Result {
    let step = Step::start("build of the system tests");
    let crates = list_crates_with_system_tests(selection);
    let ignored = (!crates.is_empty()).then(|| cargo_for(&["build", "--tests"], &crates));
    let programs = create_program_tests(selection, runner, &["--no-run"]);
    for build in ignored.into_iter().chain(programs) {
        run(build).map_err(|_| "cannot build the tests")?;
    }
    if selection.needs.contains(&Need::Programs) {
        run(cargo_for(&["build", "--bins", "--examples"], &PROGRAMS))?;
    }
    step.finish();
    Ok(())
}

fn list_crates_with_system_tests<'a>(selection: &TestSelection<'a>) -> Vec<&'a str> {
    let crates = selection.crates.iter().filter(|selected| selected.system_tests.is_some());
    crates.map(|selected| selected.name.as_str()).collect()
}

/// Returns the named commands that run the system tests with the attribute `#[ignore]`. Further
/// arguments select tests by their names.
fn create_ignored_tests(selection: &TestSelection<'_>) -> Result<Vec<(String, Command)>> {
    let crates = list_crates_with_system_tests(selection);
    if crates.is_empty() {
        return Ok(Vec::new());
    }
    let programs = test_programs::build(cargo_for(&["test", "--tests"], &crates))?;
    let create = |program: &TestProgram| {
        let mut tests = program.command();
        tests.arg("--ignored").args(CHILD_PROCESSES.iter().flat_map(|name| ["--skip", name]));
        (program.name(), tests)
    };
    Ok(programs.iter().map(create).collect())
}

/// Returns the command that runs the test programs with `test = false`, if there are any. `options`
/// are for the runner. Further arguments select tests by their names.
fn create_program_tests(
    selection: &TestSelection<'_>,
    runner: TestRunner,
    options: &[&str],
) -> Option<Command> {
    let owners = selection.crates.iter().filter(|owner| owner.system_programs().next().is_some());
    let names: Vec<&str> = owners.clone().map(|owner| owner.name.as_str()).collect();
    let subcommand: &[&str] = match runner {
        TestRunner::Cargo => &["test", "--no-fail-fast"],
        TestRunner::Nextest => &["nextest", "run"],
    };
    let mut tests = cargo_for(subcommand, &names);
    tests.args(owners.flat_map(|owner| owner.system_programs()).flat_map(|name| ["--test", name]));
    tests.args(options).args((runner == TestRunner::Cargo).then_some("--"));
    if options.is_empty() {
        tests.args(["--test-threads", &count_test_threads()]);
        // The words may only match tests of another kind.
        tests.args((runner == TestRunner::Nextest).then_some("--no-tests=pass"));
    }
    (!names.is_empty()).then_some(tests)
}

/// Runs each fuzz target for a few seconds. This requires cargo-fuzz.
fn fuzz() -> Result {
    let folder = crate_folder("tenon-tests")?.join("fuzz").display().to_string();
    for target in read_output(cargo(&["fuzz", "list", "--fuzz-dir", &folder]))?.lines() {
        let [corpus, seeds] = ["corpus", "seeds"].map(|kind| format!("{folder}/{kind}/{target}"));
        std::fs::create_dir_all(&corpus).map_err(|error| format!("{corpus}: {error}"))?;
        let mut fuzzer = cargo(&["fuzz", "run", "--fuzz-dir", &folder, "--sanitizer", "none"]);
        fuzzer.args([target, &corpus, &seeds, "--", "-max_total_time=5"]);
        // This variable lets a stable compiler accept the options of cargo-fuzz.
        fuzzer.env("RUSTC_BOOTSTRAP", "1");
        run(fuzzer)?;
    }
    Ok(())
}

/// Returns nextest if it is installed, and otherwise `cargo test`.
fn find_test_runner() -> TestRunner {
    let has_nextest =
        is_installed("cargo-nextest") && read_output(cargo(&["nextest", "--version"])).is_ok();
    if has_nextest { TestRunner::Nextest } else { TestRunner::Cargo }
}
