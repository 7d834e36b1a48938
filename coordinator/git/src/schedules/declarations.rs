//! Reads the schedules that the files of a commit declare, and decides which schedules follow from them.
//!
//! A schedule is only removed if the files show that it is no longer wanted. If an error hides its
//! declaration, it keeps its times and names the error.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_forge::Repository;
use tenon_intake::as_code::{CronLine, find_schedules, run_name};
use tenon_schedule::{Declaration, RepositorySource, Schedule, check_cron};
use tenon_service::parser::{Job, NoQuestion, Worker};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Diagnostic, Severity, Source, load};
use tenon_tekton::names::child_name;

use super::shorten;

/// The job that reads the declarations in the files of a commit.
#[derive(Serialize, Deserialize)]
pub struct ReadDeclarations(pub Vec<Source>);

/// The schedules that the files of a commit declare.
#[derive(Default, Serialize, Deserialize)]
pub struct Declarations {
    /// All runs that could be loaded, by their names.
    runs: BTreeMap<String, DeclaredRun>,
    /// The first error in the files. It may hide further runs.
    error: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct DeclaredRun {
    file: String,
    lines: Result<Vec<CronLine>, String>,
}

impl Job for ReadDeclarations {
    const NAME: &str = "schedules";
    type Question = NoQuestion;
    type Output = Declarations;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> Declarations {
        let loaded = load(&self.0, &FeatureFlags::default());
        let mut runs = BTreeMap::new();
        for (run, lines) in find_schedules(&loaded.bundle.documents, check_cron) {
            let lines = lines.map_err(|error| describe_error(&error));
            let name = run_name(run);
            // Of several runs with one name, one with schedules counts. Its starts report the conflict.
            if !runs.contains_key(name) || !lines.as_ref().is_ok_and(Vec::is_empty) {
                runs.insert(name.to_owned(), DeclaredRun { file: run.source.name.clone(), lines });
            }
        }
        let error = loaded.diagnostics.iter().find(|found| found.severity == Severity::Error);
        Declarations { runs, error: error.map(describe_error) }
    }
}

fn describe_error(error: &Diagnostic) -> String {
    shorten(&format!(
        "keeps its earlier times, because the main branch has an error: {}:{}: {}",
        error.source.name, error.span.line, error.message
    ))
}

impl Declarations {
    /// Returns the declared schedules that a repository must have instead of `stored`. A schedule
    /// keeps its state, such as a pause, if its line moves or changes.
    pub fn plan(&self, repository: &Repository, stored: &[Schedule], now_ms: i64) -> Vec<Schedule> {
        let mut planned = Vec::new();
        for schedule in stored {
            let problem = match self.runs.get(pipeline_of(schedule)) {
                Some(run) => run.lines.as_ref().err(),
                None => self.error.as_ref(),
            };
            if let (Some(problem), Some(declaration)) = (problem, &schedule.declaration) {
                let declaration = Declaration { problem: problem.clone(), ..declaration.clone() };
                planned.push(Schedule { declaration: Some(declaration), ..schedule.clone() });
            }
        }
        for (pipeline, run) in &self.runs {
            let Ok(lines) = &run.lines else { continue };
            let own = || stored.iter().filter(|schedule| pipeline_of(schedule) == pipeline);
            let is_dropped =
                |schedule: &&Schedule| !lines.iter().any(|line| has_times(schedule, line));
            let mut dropped = own().filter(is_dropped);
            let mut names: BTreeSet<String> = own().map(|schedule| schedule.name.clone()).collect();
            for line in lines {
                let mut schedule = match own().find(|schedule| has_times(schedule, line)) {
                    Some(unchanged) => unchanged.clone(),
                    None => {
                        let create = || create_schedule(repository, pipeline, &mut names, now_ms);
                        let base = dropped.next().cloned().unwrap_or_else(create);
                        let CronLine { cron, zone } = line.clone();
                        // The past times of the new expression do not count as missed.
                        Schedule { cron, zone, done_ms: base.done_ms.max(now_ms), ..base }
                    }
                };
                schedule.declaration = Some(Declaration {
                    file: run.file.clone(),
                    registered_ms: repository.created_ms,
                    problem: String::new(),
                });
                planned.push(schedule);
            }
        }
        planned
    }
}

fn pipeline_of(schedule: &Schedule) -> &str {
    schedule.source.as_ref().map_or("", |source| &source.pipeline)
}

fn has_times(schedule: &Schedule, line: &CronLine) -> bool {
    schedule.cron == line.cron && schedule.zone == line.zone
}

/// Creates a schedule without times, and adds its name to `used_names`. The name contains a colon,
/// which the names of other schedules cannot.
fn create_schedule(
    repository: &Repository,
    pipeline: &str,
    used_names: &mut BTreeSet<String>,
    now_ms: i64,
) -> Schedule {
    let first_name = format!("{}:{}", repository.name, child_name(pipeline, ""));
    let mut name = first_name.clone();
    let mut number = 1;
    while !used_names.insert(name.clone()) {
        number += 1;
        name = format!("{first_name}:{number}");
    }
    let source = RepositorySource {
        repository: repository.name.clone(),
        pipeline: pipeline.to_owned(),
        ..RepositorySource::default()
    };
    Schedule {
        name,
        namespace: repository.namespace.clone(),
        source: Some(source),
        created_ms: now_ms,
        ..Schedule::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(crons: &[&str], stored: &[Schedule], now_ms: i64) -> Vec<Schedule> {
        let line = |cron: &&str| CronLine { cron: (*cron).to_owned(), zone: String::new() };
        let run =
            DeclaredRun { file: "a.yaml".into(), lines: Ok(crons.iter().map(line).collect()) };
        let declarations = Declarations { runs: [("nightly".to_owned(), run)].into(), error: None };
        declarations.plan(
            &Repository { name: "app".into(), ..Repository::default() },
            stored,
            now_ms,
        )
    }

    #[test]
    fn a_pause_follows_its_line() {
        let describe = |all: &[Schedule]| -> Vec<String> {
            let describe = |one: &Schedule| {
                format!(
                    "{} {} {} {} {}",
                    one.name, one.cron, one.paused, one.created_ms, one.done_ms
                )
            };
            all.iter().map(describe).collect()
        };
        let mut stored = plan(&["daily", "weekly"], &[], 1);
        stored[1].paused = true;
        assert_eq!(plan(&["daily", "weekly"], &stored, 2), stored);

        let stored = plan(&["weekly"], &stored, 2);
        assert_eq!(describe(&stored), ["app:nightly:2 weekly true 1 1"]);
        let stored = plan(&["monthly", "daily"], &stored, 3);
        assert_eq!(
            describe(&stored),
            ["app:nightly:2 monthly true 1 3", "app:nightly daily false 3 3"]
        );
    }
}
