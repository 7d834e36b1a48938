//! A shortcut gives the result of a plain run, or is not taken.
//!
//! These tests run generated pipelines plainly, and with separate workspaces, cached directories,
//! declared inputs and reruns. The files and the verdict must be equal, unless Tenon reports a
//! conflict that the generator has added.
//!
//! `SEED=7` repeats one pipeline, and `SEEDS=200` tries the seeds 0 to 199:
//! `SEED=7 cargo xtask test --system -p tenon-tests shortcuts::`.

mod definition;
mod files;
mod operation;
mod outcome;
mod scenario;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon};

use self::definition::OUTAGE_FILE;
use self::files::Listing;
use self::outcome::Outcome;
use self::scenario::{Round, Scenario, Setting, Sources};

#[test]
fn separate_workspaces_and_reruns_give_the_result_of_a_plain_run() {
    // With one slot, the tasks run in the same order whenever a seed is repeated.
    let tenon = Tenon::host().with_empty_disk().with_env("TENON_AGENT_SLOTS", "1");
    let fleet = Fleet::start_on(tenon.allowing_its_directory(), 1, &[]);
    check_seeds(&[8, 17, 30], &[Shortcut::KeptTask, Shortcut::Conflict], |seed| {
        Trial::new(&fleet.tenon, Some(&fleet), Scenario::generate(seed, Setting::HostCluster)).run()
    });
}

#[test]
fn caches_on_a_cluster_give_the_result_of_a_plain_run() {
    let tenon = Tenon::containers().with_empty_disk().allowing_its_directory();
    let fleet = Fleet::start_on(tenon, 1, &[]);
    check_seeds(&[1], &[Shortcut::CacheHit], |seed| {
        let scenario = Scenario::generate(seed, Setting::ContainerCluster);
        Trial::new(&fleet.tenon, Some(&fleet), scenario).run()
    });
}

#[test]
fn caches_in_a_directory_of_the_user_give_the_result_of_a_plain_run() {
    check_seeds(&[0, 3], &[Shortcut::CacheHit], |seed| {
        let tenon = Tenon::containers().with_empty_disk().allowing_its_directory();
        Trial::new(&tenon, None, Scenario::generate(seed, Setting::OwnDirectory)).run()
    });
}

/// An effect of a shortcut that the events of a run show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shortcut {
    CacheHit,
    KeptTask,
    Conflict,
}

/// Checks the seeds from the environment, or `default_seeds`. Each default seed has revealed another
/// fault. Together they must show the `expected` shortcuts, because a Tenon that takes none would
/// pass all other checks.
fn check_seeds(
    default_seeds: &[u64],
    expected: &[Shortcut],
    check: impl Fn(u64) -> Result<BTreeSet<Shortcut>, String>,
) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = match (number("SEED"), number("SEEDS")) {
        (Some(seed), _) => vec![seed],
        (None, Some(count)) => (0..count).collect(),
        (None, None) => default_seeds.to_vec(),
    };
    let mut seen = BTreeSet::new();
    let mut failed = Vec::new();
    for &seed in &seeds {
        match check(seed) {
            Ok(shortcuts) => {
                println!("SEED={seed} has passed with {shortcuts:?}");
                seen.extend(shortcuts);
            }
            Err(report) => {
                println!("SEED={seed} has failed {report}\n");
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "these seeds have failed; repeat one with SEED=n: {failed:?}");
    let is_covered = expected.iter().all(|shortcut| seen.contains(shortcut));
    assert!(is_covered || seeds != default_seeds, "expected {expected:?}, but only saw {seen:?}");
}

/// The runs of one scenario.
struct Trial<'a> {
    tenon: &'a Tenon,
    /// `None` runs the pipeline locally.
    fleet: Option<&'a Fleet>,
    scenario: Scenario,
    /// The user's directory with the sources.
    project: PathBuf,
    /// The directory that stands for a service outside the workspace.
    service: PathBuf,
}

impl<'a> Trial<'a> {
    fn new(tenon: &'a Tenon, fleet: Option<&'a Fleet>, scenario: Scenario) -> Trial<'a> {
        let directory = tenon.dir().join(format!("seed-{}", scenario.seed));
        let (project, service) = (directory.join("project"), directory.join("service"));
        fs::create_dir_all(&service).unwrap();
        Trial { tenon, fleet, scenario, project, service }
    }

    /// Runs all rounds. Returns the shortcuts that Tenon has taken, or a report of the first fault.
    fn run(&self) -> Result<BTreeSet<Shortcut>, String> {
        let mut seen = BTreeSet::new();
        let mut plain = None;
        let rounds = &self.scenario.rounds;
        for (index, round) in rounds.iter().enumerate() {
            let is_changed = index == 0 || rounds[index - 1].sources != round.sources;
            if is_changed {
                plain = Some(self.run_plainly(&round.sources));
            }
            // A local run changes the sources themselves.
            if is_changed || self.fleet.is_none() {
                files::write_sources(&self.project, &round.sources);
            }
            let mut outcomes = Vec::new();
            if let Some(fault) = self.run_round(round, plain.as_ref().unwrap(), &mut outcomes) {
                return Err(self.report(index, &fault, &outcomes));
            }
            seen.extend(outcomes.iter().flat_map(find_shortcuts));
        }
        Ok(seen)
    }

    /// Runs each task once, in the order of its dependencies, in a fresh directory.
    fn run_plainly(&self, sources: &Sources) -> Outcome {
        let tenon = Tenon::host();
        let directory = tenon.dir().join("project");
        files::write_sources(&directory, sources);
        let task = definition::plain_task(&self.scenario);
        let events = events_of(&tenon.run(&task, &["-w", "w=project", "-o", "json"]));
        let plain = Outcome { events, files: Ok(files::list(&directory)), run_names: Vec::new() };
        let is_broken = sources.values().any(|text| text == operation::BROKEN);
        assert!(
            plain.has_succeeded() || is_broken,
            "SEED={} generates an invalid pipeline:\n{}\n{}",
            self.scenario.seed,
            definition::describe(&self.scenario),
            plain.describe()
        );
        plain
    }

    /// Runs the pipeline with shortcuts, and repeats it with `--from-failed` if it fails. Adds the
    /// runs to `outcomes`, and returns the first fault.
    fn run_round(
        &self,
        round: &Round,
        plain: &Outcome,
        outcomes: &mut Vec<Outcome>,
    ) -> Option<String> {
        let outage = self.service.join(OUTAGE_FILE);
        if round.has_outage {
            fs::write(&outage, "").unwrap();
        }
        outcomes.push(self.run_with_shortcuts());
        let first = &outcomes[0];
        let fault = if round.has_outage {
            fs::remove_file(outage).unwrap();
            let success = first.has_succeeded().then(|| "success during the outage".to_owned());
            success.or_else(|| first.find_false_conflict(&self.scenario))
        } else {
            first.find_fault(plain, &self.scenario)
        };
        // A rerun does not reset a user's directory, so there the failed tasks must have changed
        // nothing.
        let is_only_outage = round.has_outage
            && plain.has_succeeded()
            && !self.scenario.tasks.iter().any(|task| task.has_ignored_failure);
        let can_rerun = self.fleet.is_some() || is_only_outage;
        if fault.is_some() || first.has_succeeded() || !can_rerun {
            return fault;
        }
        let rerun = self.rerun(first);
        let fault = rerun.find_fault(plain, &self.scenario);
        let fault = fault.or_else(|| rerun.find_needless_repetition(first, &self.scenario));
        outcomes.push(rerun);
        fault
    }

    fn run_with_shortcuts(&self) -> Outcome {
        let pipeline = definition::pipeline(&self.scenario, &self.service);
        let workspace = format!("w={}", self.project.display());
        let args = ["-w", &workspace, "-o", "json"];
        let output = match self.fleet {
            Some(fleet) => fleet.run(&pipeline, &args),
            None => self.tenon.run(&pipeline, &args),
        };
        self.collect(&output, Vec::new())
    }

    fn rerun(&self, first: &Outcome) -> Outcome {
        let args = ["runs", "rerun", start_of(&first.events, "runId"), "--from-failed"];
        let output = match self.fleet {
            Some(fleet) => {
                let run = fleet.json(&args);
                fleet.ask(&["events", run["id"].as_str().unwrap(), "--follow"])
            }
            None => self.tenon.tenon(&[&args[..], &["-o", "json"]].concat()),
        };
        self.collect(&output, first.run_names.clone())
    }

    /// Reads the events and the final files of a run.
    fn collect(&self, output: &CommandOutput, mut run_names: Vec<String>) -> Outcome {
        let events = events_of(output);
        run_names.push(start_of(&events, "pipelineRun").to_owned());
        let files = match self.fleet {
            _ if !outcome::has_succeeded(&events) => Ok(Listing::new()),
            Some(fleet) => self.download(fleet, start_of(&events, "runId")),
            None => Ok(files::list(&self.project)),
        };
        Outcome { events, files, run_names }
    }

    fn download(&self, fleet: &Fleet, run: &str) -> Result<Listing, String> {
        let directory = self.project.with_file_name(run);
        let output = fleet.ask(&["runs", "files", run, "w", "--to", directory.to_str().unwrap()]);
        if output.code == 0 { Ok(files::list(&directory)) } else { Err(output.stderr) }
    }

    fn report(&self, round: usize, fault: &str, outcomes: &[Outcome]) -> String {
        let mut lines = vec![format!("in round {round}: {fault}")];
        lines.push(format!("--- pipeline\n{}", definition::describe(&self.scenario)));
        for (index, round) in self.scenario.rounds[..=round].iter().enumerate() {
            let outage = if round.has_outage { ", with an outage" } else { "" };
            lines.push(format!("--- sources of round {index}{outage}\n{:?}", round.sources));
        }
        for (title, outcome) in ["run", "rerun"].iter().zip(outcomes) {
            lines.push(format!("--- {title}\n{}", outcome.describe()));
        }
        let pipeline = definition::pipeline(&self.scenario, &self.service);
        lines.push(format!("--- pipeline for `tenon run -f`\n{pipeline}"));
        lines.join("\n")
    }
}

/// Returns the events of a run, which must have ended.
fn events_of(output: &CommandOutput) -> Vec<Value> {
    let events = output.events();
    assert!(events.iter().any(|event| event["kind"] == "run-end"), "{output:?}");
    events
}

/// Returns a value of the event `run-start`.
fn start_of<'a>(events: &'a [Value], key: &str) -> &'a str {
    let start = events.iter().find(|event| event["kind"] == "run-start");
    start.unwrap()[key].as_str().unwrap()
}

fn find_shortcuts(outcome: &Outcome) -> Vec<Shortcut> {
    let mut shortcuts = Vec::new();
    if outcome.task_ends().any(|end| end["cache"]["status"] == "hit") {
        shortcuts.push(Shortcut::CacheHit);
    }
    if outcome.events.iter().any(|event| event["reason"] == "rerun/kept") {
        shortcuts.push(Shortcut::KeptTask);
    }
    if !outcome.conflicts().is_empty() {
        shortcuts.push(Shortcut::Conflict);
    }
    shortcuts
}
