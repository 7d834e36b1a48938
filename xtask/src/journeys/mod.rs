//! `cargo xtask journeys`: runs the projects in `examples/`, and the pipelines that `tenon init`
//! generates, as their users would.
//!
//! The steps use realistic images from a registry with TLS and a password, and download real
//! dependencies. A journey that this machine cannot run is reported as skipped, never as passed.

pub mod cases;
mod images;
mod machine;
pub mod process;
mod recipes;
pub mod session;
pub mod testbed;
pub mod toolchain;

use std::io::Read;
use std::path::Path;
use std::time::{Duration, Instant};

use self::cases::{Account, Backend, Case, Setup, list_cases, matches_filter};
use self::recipes::{Project, RecipeCase};
use self::session::Session;
use self::testbed::{Testbed, address_in_steps, port};
use crate::command::{Result, read_output};
use crate::docker_daemon;

/// A journey that runs in its own virtual machine. Its arguments are the path of `tenon`, the cache
/// directory, and whether to ask before installing packages.
type MachineCheck = fn(&Path, &Path, bool) -> Result;

/// The journeys in virtual machines, with their names.
const MACHINES: &[(&str, MachineCheck)] = &[("systemd", machine::check)];

enum Outcome {
    Passed,
    Failed(String),
    /// The journey did not run, because this machine lacks something.
    Skipped(String),
}

impl From<Result> for Outcome {
    fn from(result: Result) -> Outcome {
        result.map_or_else(Outcome::Failed, |()| Outcome::Passed)
    }
}

impl Outcome {
    fn label(&self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::Failed(_) => "FAILED",
            Outcome::Skipped(_) => "skipped",
        }
    }
}

/// The names, outcomes and durations of the finished journeys.
#[derive(Default)]
struct Report(Vec<(String, Outcome, Duration)>);

impl Report {
    /// Runs a journey, and prints its outcome.
    fn record(&mut self, name: String, journey: impl FnOnce() -> Outcome) {
        println!("==> {name}");
        let start = Instant::now();
        let outcome = journey();
        match &outcome {
            Outcome::Passed => println!("    {}", outcome.label()),
            Outcome::Failed(reason) | Outcome::Skipped(reason) => {
                println!("    {}: {}", outcome.label(), reason.replace('\n', "\n        "));
            }
        }
        self.0.push((name, outcome, start.elapsed()));
    }

    fn skip(&mut self, names: impl Iterator<Item = String>, reason: &str) {
        for name in names {
            self.record(name, || Outcome::Skipped(reason.to_owned()));
        }
    }

    /// Prints the table of results. Returns an error unless all journeys have passed.
    fn finish(self) -> Result {
        println!("\n{:<40} {:<8} {:>7}", "journey", "result", "seconds");
        for (name, outcome, duration) in &self.0 {
            println!("{name:<40} {:<8} {:>7.1}", outcome.label(), duration.as_secs_f64());
        }
        let outcomes = || self.0.iter().map(|(_, outcome, _)| outcome);
        let failed = outcomes().filter(|outcome| matches!(outcome, Outcome::Failed(_))).count();
        let skipped = outcomes().filter(|outcome| matches!(outcome, Outcome::Skipped(_))).count();
        let passed = self.0.len() - failed - skipped;
        let summary = format!("{passed} passed, {failed} failed, {skipped} skipped");
        if passed < self.0.len() {
            return Err(summary);
        }
        println!("{summary}");
        Ok(())
    }
}

/// Runs the journeys that the arguments select.
pub fn run(args: &[String], ask: bool) -> Result {
    let (options, filters): (Vec<String>, Vec<String>) =
        args.iter().cloned().partition(|arg| arg.starts_with('-'));
    crate::check_options(&options, &["--list", "--serve"])?;
    let cache = testbed::cache_dir()?;
    if options.iter().any(|option| option == "--serve") {
        return serve(&cache, ask);
    }
    let mut cases = list_cases();
    let mut edits = recipes::list_cases();
    let mut machines = MACHINES.to_vec();
    let is_selected = |name: &str| {
        filters.is_empty() || filters.iter().any(|filter| matches_filter(name, filter))
    };
    cases.retain(|case| is_selected(&case.name()));
    edits.retain(|case| is_selected(&case.name()));
    machines.retain(|(name, _)| is_selected(name));
    let machine_names = machines.iter().map(|(name, _)| (*name).to_owned());
    let names = cases.iter().map(Case::name).chain(edits.iter().map(RecipeCase::name));
    let names: Vec<String> = names.chain(machine_names).collect();
    let is_unused = |filter: &&String| !names.iter().any(|name| matches_filter(name, filter));
    if let Some(filter) = filters.iter().find(is_unused) {
        return Err(format!("no journey matches \"{filter}\"; --list prints their names"));
    }
    if options.iter().any(|option| option == "--list") {
        println!("{}", names.join("\n"));
        return Ok(());
    }

    let tenon = testbed::find_or_build_tenon("dev")?;
    let mut report = Report::default();
    if !cases.is_empty() {
        run_cases(&cases, &tenon, &cache, ask, &mut report);
    }
    if !edits.is_empty()
        && let Err(reason) = run_recipes(&edits, &tenon, &cache, ask, &mut report)
    {
        eprintln!("{reason}");
        report.skip(edits.iter().map(RecipeCase::name), "containers or images are not available");
    }
    for (name, check) in machines {
        report.record(name.to_owned(), || check(&tenon, &cache, ask).into());
    }
    report.finish()
}

fn run_cases(cases: &[Case], tenon: &Path, cache: &Path, ask: bool, report: &mut Report) {
    let needs_docker = cases.iter().any(|case| case.setup.backend == Backend::Docker);
    let docker = if needs_docker { docker_daemon::ensure_running(ask) } else { Ok(None) };
    let images: Vec<&str> = cases.iter().flat_map(|case| case.example.images).copied().collect();
    let testbed = Testbed::start(cache, &images, ask);
    let testbed = match testbed.and_then(|testbed| testbed.install(tenon).map(|()| testbed)) {
        Ok(testbed) => testbed,
        Err(error) => {
            eprintln!("{error}");
            return report.skip(
                cases.iter().map(Case::name),
                "the images or the registry are not available",
            );
        }
    };
    for cases in cases.chunk_by(|first, second| first.setup == second.setup) {
        let setup = cases[0].setup;
        let supported = match (&docker, setup.backend) {
            (Err(error), Backend::Docker) => Err(error.clone()),
            _ => check_machine(&testbed, setup),
        };
        if let Err(reason) = supported {
            report.skip(cases.iter().map(Case::name), &reason);
            continue;
        }
        let session = Session::start(&testbed, setup);
        for case in cases {
            report.record(case.name(), || match &session {
                Ok(session) => session.run(case).into(),
                Err(error) => Outcome::Failed(error.clone()),
            });
        }
    }
}

/// Runs the journeys of generated pipelines. Returns an error if this machine cannot run them.
fn run_recipes(
    cases: &[RecipeCase],
    tenon: &Path,
    cache: &Path,
    ask: bool,
    report: &mut Report,
) -> Result {
    let _daemon = docker_daemon::ensure_running(ask)?;
    let images: Vec<&str> = cases.iter().map(|case| case.recipe.image).collect();
    let testbed = Testbed::start(cache, &images, ask)?;
    testbed.install(tenon)?;
    let setup = Setup { backend: Backend::Containers, account: Account::Root, uses_cluster: false };
    check_machine(&testbed, setup)?;
    for cases in cases.chunk_by(|first, second| first.recipe == second.recipe) {
        let mut project = None;
        for case in cases {
            report.record(case.name(), || {
                match project.get_or_insert_with(|| Project::create(&testbed, case.recipe)) {
                    Ok(project) => project.check(case.edit).into(),
                    Err(error) => Outcome::Failed(error.clone()),
                }
            });
        }
    }
    Ok(())
}

/// Returns an error if the account cannot use the backend on this machine. The check does not
/// involve Tenon, so a fault of Tenon never causes a skipped journey.
fn check_machine(testbed: &Testbed, Setup { account, backend, .. }: Setup) -> Result {
    let (program, args): (&str, &[&str]) = match backend {
        Backend::Docker => ("docker", &["version"]),
        Backend::Containers => ("unshare", &["--map-root-user", "--mount", "--net", "true"]),
    };
    let mut probe = testbed.command_as(account, backend, Path::new(program));
    probe.args(args);
    read_output(probe).map(drop)
}

/// Serves the images until the standard input ends, and prints the settings for using them.
fn serve(cache: &Path, ask: bool) -> Result {
    let testbed = Testbed::start(cache, &images::list_stages(), ask)?;
    let mirror = testbed.start_mirror()?;
    for (name, value) in testbed.variables() {
        println!("export {name}='{}'", value.display());
    }
    println!("export TENON_IMAGES_DIR='{}'", testbed.image_store(Account::Root).display());
    for (registry, login) in [(testbed.registry(), "with"), (&mirror, "without")] {
        println!(
            "# {} serves the images {login} a password. In steps: {}, with --allow-host-port {}",
            registry.address,
            address_in_steps(registry),
            port(registry)
        );
    }
    println!("# The password: --secret registry:config.json=@{}", testbed.login_file().display());
    println!("# The registries run until standard input ends (Ctrl-D).");
    let input = std::io::stdin().read_to_end(&mut Vec::new());
    input.map(drop).map_err(|error| format!("cannot read the standard input: {error}"))
}
