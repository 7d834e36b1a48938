//! `cargo xtask test`: prepares everything that the tests need, and runs them.
//!
//! To save time, a single build compiles the programs, the tests and the simulation, and reports
//! the lints as well. The simulation runs in the background, while other tests wait for services.

use std::process::{Child, Command, Stdio};

use crate::command::{Result, cargo, command, is_installed, read_output, run, target_dir};
use crate::scope::Scope;
use crate::test_environment::TestEnvironment;
use crate::test_results::{TestResults, TestRunner};
use crate::timings::{self, Step};
use crate::workspace::{Workspace, crate_folder};
use crate::{dependencies, lints, rules, verify, web};

/// The number of schedules that the simulation tries when all tests run.
const SIMULATED_SCHEDULES: &str = "1000";

/// Runs the tests whose names contain one of the `words`. Without words, runs all tests, and also
/// checks the source code.
pub fn test(words: &[String], ask: bool) -> Result {
    let mut results = TestResults::default();
    let runs_all = words.is_empty();
    let workspace = Workspace::load()?;
    let crates = Scope::everything(&workspace).changed;
    if runs_all {
        // These checks take seconds. Their errors should not appear after a long build.
        results.run_check("formatting", || verify::check_formatting(&crates));
        results.run_check("repository rules", || rules::check(&workspace, &crates));
        results.run_check("dependencies", dependencies::check);
    }
    let environment = if ask {
        // The output of a parallel build would hide the questions.
        let environment = TestEnvironment::prepare(&mut results, runs_all, ask)?;
        build()?;
        environment
    } else {
        prepare_during_build(&mut results, runs_all)?
    };
    if runs_all {
        results.run_check("lints", || lints::check(&crates));
    }
    let simulation = if runs_all { Some(Simulation::start()?) } else { None };
    if runs_all {
        results.run_check("web page", web::check);
    }

    let step = Step::start("tests");
    let (mut tests, runner) = create_test_command();
    tests.arg("--no-fail-fast");
    match runner {
        TestRunner::Nextest => {
            // Most tests spend their time waiting for services, so more tests than processors can
            // run at once.
            let processors = std::thread::available_parallelism().map_or(2, usize::from);
            let threads = processors + processors.div_ceil(2);
            tests.args(["--test-threads", &threads.to_string()]);
        }
        TestRunner::Cargo => drop(tests.arg("--")),
    }
    tests.args(words).envs(environment.variables());
    results.run_tests("tests", tests, runner)?;
    step.finish();

    if let Some(mut simulation) = simulation {
        let step = Step::start("remaining schedules of the simulation");
        let status = simulation.0.wait().map_err(|error| format!("simulation: {error}"))?;
        let name = format!("{SIMULATED_SCHEDULES} schedules of the simulation");
        results.add_check(&name, status.success());
        step.finish();
        if is_installed("cargo-fuzz") {
            results.run_check("fuzzing", fuzz);
        } else {
            println!("NOT RUN: fuzzing, because cargo-fuzz is not installed");
        }
    }
    drop(environment);
    if runs_all {
        timings::print_summary(runner == TestRunner::Nextest);
    }
    for failure in &results.failures {
        println!("FAILED: {failure}");
    }
    println!("{} passed, {} failed", results.passed, results.failed);
    if results.failed == 0 { Ok(()) } else { Err("some tests failed".to_owned()) }
}

/// Builds the tests, and prepares the services that they need at the same time.
fn prepare_during_build(results: &mut TestResults, runs_all: bool) -> Result<TestEnvironment> {
    std::thread::scope(|scope| {
        let build = scope.spawn(build);
        let environment = TestEnvironment::prepare(results, runs_all, false).map_err(|error| {
            // The build continues, because the next run can use its results.
            println!("    {error}");
            "cannot prepare the environment of the tests; see the message above".to_owned()
        });
        build.join().map_err(|_| "the build thread panicked".to_owned())??;
        environment
    })
}

/// Builds all programs and tests.
fn build() -> Result {
    let step = Step::start("build");
    let (mut build, _) = create_test_command();
    build.arg("--no-run");
    run(build).map_err(|_| "cannot build the tests".to_owned())?;
    step.finish();
    Ok(())
}

/// A simulation that runs in the background. It is killed when this value is dropped.
struct Simulation(Child);

impl Simulation {
    /// Starts the simulation with the lowest priority, so that it does not delay other tests.
    fn start() -> Result<Simulation> {
        let simulate = target_dir().join("debug/simulate").display().to_string();
        command("nice", ["-n", "19", &simulate, "--seeds", SIMULATED_SCHEDULES])
            .stdin(Stdio::null())
            .spawn()
            .map(Simulation)
            .map_err(|error| format!("cannot start the simulation: {error}"))
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        // Killing a process that has ended is an error, which does not matter here.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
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

/// Returns the command that builds and runs all tests. It uses nextest if it is installed, and
/// otherwise `cargo test`.
fn create_test_command() -> (Command, TestRunner) {
    let has_nextest =
        is_installed("cargo-nextest") && read_output(cargo(&["nextest", "--version"])).is_ok();
    if has_nextest {
        (cargo(&["nextest", "run", "--locked", "--workspace"]), TestRunner::Nextest)
    } else {
        (cargo(&["test", "--locked", "--workspace"]), TestRunner::Cargo)
    }
}
