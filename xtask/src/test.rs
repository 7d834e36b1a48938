//! `cargo xtask test`: builds the selected tests, prepares everything that they need, and runs them.

use std::process::Command;

use crate::changes::Changes;
use crate::command::{Result, cargo, is_installed, read_output, repository, run};
use crate::features::cargo_for;
use crate::test_environment::TestEnvironment;
use crate::test_results::{TestResults, TestRunner};
use crate::test_selection::{Need, TestArguments, TestSelection};
use crate::timings::{self, Step};
use crate::workspace::{Workspace, crate_folder};
use crate::{python, web};

/// The packages whose programs and examples are started by the tests of other crates.
const PROGRAMS: [&str; 3] = ["tenon", "tenon-executor", "xtask"];

/// Runs the tests that the arguments select.
pub fn test(args: &[String], ask: bool) -> Result {
    let arguments = TestArguments::parse(args)?;
    let workspace = Workspace::load()?;
    let changes =
        arguments.only_changed.then(|| Changes::find(repository(), arguments.base.as_deref()));
    let changes = changes.transpose()?;
    let changed_files = changes.as_ref().map_or(&[][..], |changes| &changes.files);
    let selection = TestSelection::new(&workspace, &arguments, changed_files)?;
    if let Some(changes) = &changes {
        print_selection(&selection, &changes.base);
    }
    if selection.crates.is_empty() {
        return Ok(());
    }
    let runner = find_test_runner();
    let environment = if ask {
        // The output of a parallel build would hide the questions.
        let environment = TestEnvironment::prepare(&selection.needs, ask)?;
        build(&selection)?;
        environment
    } else {
        prepare_during_build(&selection)?
    };

    let mut results = TestResults::default();
    if selection.needs.contains(&Need::Python) {
        results.run_check("Python package", python::check);
    }
    if selection.needs.contains(&Need::Browser) {
        results.run_check("web page", web::check);
    }
    let step = Step::start("tests");
    let mut tests = create_test_command(runner, &selection);
    tests.args(&arguments.words).envs(environment.variables.iter().cloned());
    results.run_tests("tests", tests, runner)?;
    step.finish();
    drop(environment);

    if args.is_empty() {
        if is_installed("cargo-fuzz") {
            results.run_check("fuzzing", fuzz);
        } else {
            println!("NOT RUN: fuzzing, because cargo-fuzz is not installed");
        }
        timings::print_summary(runner == TestRunner::Nextest);
    }
    for failure in &results.failures {
        println!("FAILED: {failure}");
    }
    println!("{} passed, {} failed", results.passed, results.failed);
    match (results.passed, results.failed) {
        (0, 0) => Err("no test matches the selection".to_owned()),
        (_, 0) => Ok(()),
        _ => Err("some tests failed".to_owned()),
    }
}

fn print_selection(selection: &TestSelection<'_>, base: &str) {
    if selection.crates.is_empty() {
        println!(
            "no crate differs from {base}, so no tests run; `--changed BASE` compares with another commit"
        );
    } else {
        println!("crates to test for the changes since {base}: {}", selection.crates.join(", "));
    }
    for file in &selection.ignored_files {
        println!("NOT TESTED: {}, because it belongs to no crate", file.display());
    }
}

/// Builds the tests, and prepares the services that they need at the same time.
fn prepare_during_build(selection: &TestSelection<'_>) -> Result<TestEnvironment> {
    std::thread::scope(|scope| {
        let build = scope.spawn(|| build(selection));
        let environment = TestEnvironment::prepare(&selection.needs, false).map_err(|error| {
            // The build continues, because the next run can use its results.
            println!("    {error}");
            "cannot prepare the environment of the tests; see the message above".to_owned()
        });
        build.join().map_err(|_| "the build thread panicked".to_owned())??;
        environment
    })
}

/// Builds the selected tests, and the programs that they start.
fn build(selection: &TestSelection<'_>) -> Result {
    let step = Step::start("build");
    run(cargo_for(&["build", "--tests"], &selection.crates))
        .map_err(|_| "cannot build the tests")?;
    if selection.needs.contains(&Need::Programs) {
        run(cargo_for(&["build", "--bins", "--examples"], &PROGRAMS))?;
    }
    step.finish();
    Ok(())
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

/// Returns the command that runs the selected tests. Further arguments select tests by their names.
fn create_test_command(runner: TestRunner, selection: &TestSelection<'_>) -> Command {
    if runner == TestRunner::Cargo {
        let mut tests = cargo_for(&["test", "--tests", "--no-fail-fast"], &selection.crates);
        tests.arg("--");
        return tests;
    }
    // Many tests spend their time waiting for services, so more tests than processors run at once.
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    let threads = (processors + processors.div_ceil(2)).to_string();
    cargo_for(&["nextest", "run", "--tests", "--test-threads", &threads], &selection.crates)
}
