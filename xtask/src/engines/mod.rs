//! `cargo xtask engines`: runs the conformance cases and the parity tests on current versions of
//! Docker and Podman, with and without root.

mod engine;
mod kind;
mod packages;
pub mod trial;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::Value;

use self::kind::{KINDS, Kind};
use self::trial::{Report, Work};
use crate::command::{Result, read_output};
use crate::heartbeat::Heartbeat;
use crate::timings::Step;
use crate::{debian_packages, features, images, test_sandbox};

/// The release of Debian whose packages are used by default. It has Docker 28 and Podman 5.
const DEFAULT_SUITE: &str = "forky";

#[derive(Debug, Default, PartialEq)]
struct Arguments {
    kinds: Vec<Kind>,
    suite: String,
    /// Words that select tests. If there are none, each engine runs its default tests.
    tests: Vec<String>,
    /// An existing program to test instead of a new build.
    tenon: Option<PathBuf>,
    /// A program and its arguments, which run instead of the tests.
    command: Vec<String>,
}

/// A row of the final table.
struct Row {
    kind: Kind,
    report: Result<Report>,
    duration: Duration,
}

/// Tests the engines that the arguments select, and prints a table of the results.
pub fn run(args: &[String], ask: bool) -> Result {
    let arguments = parse_arguments(args)?;
    test_sandbox::require_root("the engines run in namespaces of their own")?;
    debian_packages::install_missing(
        ask,
        // The parity tests also use the backend `containers` as an ordinary user.
        &[
            ("ip", "iproute2"),
            ("iptables", "iptables"),
            ("newuidmap", "uidmap"),
            ("pasta", "passt"),
        ],
    )?;
    let tenon = features::find_or_build_tenon(arguments.tenon.as_deref())?;
    let program = arguments.command.is_empty().then(build_tests).transpose()?;
    let heartbeat = program.is_some().then(Heartbeat::start);
    images::download_packages_only(&trial::IMAGES)?;
    let mut rows = Vec::new();
    for &kind in &arguments.kinds {
        let start = Instant::now();
        let work = match &program {
            Some(program) if arguments.tests.is_empty() => {
                Work::Tests { program, words: kind.default_tests() }
            }
            Some(program) => Work::Tests { program, words: arguments.tests.clone() },
            None => Work::Command(&arguments.command),
        };
        let report = packages::prepare(kind, &arguments.suite)
            .and_then(|root| trial::run_trial(kind, &root, &tenon, &work));
        rows.push(Row { kind, report, duration: start.elapsed() });
    }
    drop(heartbeat);
    print!("\n{}", format_table(&rows));
    match rows.iter().filter(|row| !list_problems(row).is_empty()).count() {
        0 => Ok(()),
        failed => Err(format!("{failed} of {} engines did not pass", rows.len())),
    }
}

fn parse_arguments(args: &[String]) -> Result<Arguments> {
    let mut arguments = Arguments { suite: DEFAULT_SUITE.to_owned(), ..Arguments::default() };
    let mut args = args.iter().cloned();
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "--suite" => arguments.suite = value()?,
            "--test" => arguments.tests.push(value()?),
            "--tenon" => arguments.tenon = Some(value()?.into()),
            "--" => arguments.command = std::iter::once(value()?).chain(args.by_ref()).collect(),
            option if option.starts_with('-') => {
                return Err(format!("unknown option {option}; `cargo xtask` lists the options"));
            }
            name => arguments.kinds.push(Kind::find(name)?),
        }
    }
    if arguments.suite.is_empty() || !arguments.suite.chars().all(|c| c.is_ascii_lowercase()) {
        return Err("--suite needs the name of a Debian release, such as trixie".to_owned());
    }
    if arguments.kinds.is_empty() {
        arguments.kinds = KINDS.to_vec();
    }
    Ok(arguments)
}

/// Builds the tests in `tests/tests/`, and returns the path of their program.
fn build_tests() -> Result<PathBuf> {
    let step = Step::start("build of the tests");
    let mut build = features::cargo_for(&["test", "--no-run"], &["tenon-tests"]);
    build.args(["--test", "stories", "--message-format", "json-render-diagnostics"]);
    let program = read_output(build)?.lines().find_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        let program = message["executable"].as_str()?;
        (message["target"]["name"] == "stories").then(|| PathBuf::from(program))
    });
    step.finish();
    program.ok_or_else(|| "cargo has not reported the test program `stories`".to_owned())
}

/// Returns the reasons why an engine has not passed.
fn list_problems(row: &Row) -> Vec<String> {
    match &row.report {
        Err(error) => vec![error.clone()],
        Ok(report) if report.passed == 0 && report.failures.is_empty() => {
            vec!["no test matches the selection".to_owned()]
        }
        Ok(report) => report.failures.clone(),
    }
}

fn format_table(rows: &[Row]) -> String {
    let format_row = |[engine, version, passed, failed, time]: [&str; 5]| {
        format!("{engine:<17}{version:<16}{passed:>6}{failed:>8}{time:>8}\n")
    };
    let mut table = format_row(["ENGINE", "VERSION", "PASSED", "FAILED", "TIME"]);
    for row in rows {
        let (name, time) = (row.kind.name, format!("{} s", row.duration.as_secs()));
        table += &match &row.report {
            Ok(Report { version, passed, failures }) => {
                format_row([name, version, &passed.to_string(), &failures.len().to_string(), &time])
            }
            Err(_) => format_row([name, "not started", "-", "-", &time]),
        };
    }
    for row in rows {
        let problems = list_problems(row).into_iter();
        table.extend(problems.map(|problem| format!("FAILED on {}: {problem}\n", row.kind.name)));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments> {
        parse_arguments(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_select_engines_and_their_work() {
        assert_eq!(parse("").unwrap().kinds, KINDS);
        let arguments = parse("podman --suite trixie -- tenon doctor --backend docker").unwrap();
        assert_eq!(arguments.kinds, [Kind::find("podman").unwrap()]);
        assert_eq!(arguments.suite, "trixie");
        assert_eq!(arguments.command, ["tenon", "doctor", "--backend", "docker"]);
        assert!(parse("lxc").unwrap_err().contains("the engines are containerd, docker"));
        for line in ["--test", "--", "--suite ../sid", "--quick"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn an_engine_only_passes_if_it_has_started_and_run_tests() {
        let report = |passed, failures: &[&str]| {
            let failures = failures.iter().map(ToString::to_string).collect();
            Ok(Report { version: "1.2".to_owned(), passed, failures })
        };
        let reports = [report(5, &[]), report(4, &["a::b"]), report(0, &[]), Err("no apt".into())];
        let rows = KINDS.into_iter().zip(reports);
        let rows = rows.map(|(kind, report)| Row { kind, report, duration: Duration::ZERO });
        let table = format_table(&rows.collect::<Vec<_>>());
        assert_eq!(
            table.lines().filter(|line| line.starts_with("FAILED")).collect::<Vec<_>>(),
            [
                "FAILED on docker: a::b",
                "FAILED on podman: no test matches the selection",
                "FAILED on rootless-docker: no apt",
            ]
        );
    }
}
