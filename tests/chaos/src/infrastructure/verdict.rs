//! Decides from the events of all runs whether a broken machine has looked like a broken test, or
//! a broken test like a correct one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use super::faults::Fault;
use super::pipelines::{DEPLOYMENT, Pipeline, WRONG_FILES};
use crate::kinds::INFRAFAILED;

/// A run after its end, or after the test has stopped waiting for it.
pub struct FinishedRun {
    pub name: String,
    pub pipeline: Pipeline,
    pub events: Vec<Value>,
    /// The download of the run's artifact, if it has one.
    pub download: Option<Download>,
}

/// The result of downloading an artifact.
pub enum Download {
    Intact,
    /// The command has succeeded, but the files differ from those of the task.
    Wrong,
    /// The cluster knows no artifact of the run.
    Missing,
    /// The command has failed, as it may while the files are lost or unreachable.
    Failed,
}

impl FinishedRun {
    /// Returns the status of the run, or `None` if it has not ended.
    pub fn status(&self) -> Option<&str> {
        self.events_of("run-end").next()?["status"].as_str()
    }

    /// Returns a result of the first task that has ended, or an empty text.
    pub fn first_result(&self, name: &str) -> String {
        let end = self.events_of("task-end").next();
        end.map(|end| text(&end["results"][name]).to_owned()).unwrap_or_default()
    }

    fn events_of(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.events.iter().filter(move |event| event["kind"] == kind)
    }

    fn tasks_with(&self, status: &'static str) -> impl Iterator<Item = &Value> {
        self.events_of("task-end").filter(move |end| end["status"] == status)
    }

    /// Returns the end of the first task with the status `infrafailed`, if it names a cause.
    fn find_cause(&self) -> Option<&Value> {
        let has_cause =
            |end: &&Value| !text(&end["reason"]).is_empty() && !text(&end["message"]).is_empty();
        self.tasks_with(INFRAFAILED).find(has_cause)
    }

    /// Returns a description of the first rule that the run violates.
    fn find_violation(&self) -> Option<String> {
        let mut lines = self.events_of("step-log");
        if let Some(event) = lines.find(|event| text(&event["line"]).starts_with(WRONG_FILES)) {
            return Some(format!("{}: {}", describe_task(event), text(&event["line"])));
        }
        let is_broken = self.pipeline.is_broken();
        if is_broken && self.events_of("task-start").any(|start| start["task"] == DEPLOYMENT) {
            return Some("the deployment has started after a broken test".to_owned());
        }
        if !is_broken && let Some(end) = self.tasks_with("failed").next() {
            let (reason, message) = (text(&end["reason"]), text(&end["message"]));
            return Some(format!("{} ended as failed, {reason}: {message}", describe_task(end)));
        }
        match (self.status(), &self.download) {
            (None, _) => Some("the run has not ended".to_owned()),
            (_, Some(Download::Wrong)) => Some("its artifact has wrong files".to_owned()),
            (_, Some(Download::Missing)) => {
                Some("the run has succeeded without its artifact".to_owned())
            }
            (Some(INFRAFAILED), _) => {
                self.find_cause().is_none().then(|| "no task names the cause".to_owned())
            }
            (Some("succeeded"), _) if !is_broken => None,
            (Some("failed"), _) if is_broken => None,
            (Some(status), _) => Some(format!("the run ended as {status}")),
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn describe_task(event: &Value) -> String {
    format!("task {} on {}", text(&event["task"]), event["agent"].as_str().unwrap_or("no agent"))
}

/// Numbers of occurrences, by their description.
type Counts = BTreeMap<String, usize>;

fn count(counts: &mut Counts, key: &str) {
    *counts.entry(key.to_owned()).or_default() += 1;
}

/// Everything that the test has observed so far.
#[derive(Default)]
pub struct Verdict {
    /// The statuses of the runs of correct pipelines.
    correct: Counts,
    /// The statuses of the runs of broken pipelines.
    broken: Counts,
    /// The reasons of the runs that ended as `infrafailed`.
    causes: Counts,
    /// The reasons for which tasks have started again.
    restarts: Counts,
    downloads: Counts,
    faults: Counts,
    /// The pipelines that have succeeded at least once.
    succeeded: BTreeSet<&'static str>,
    violations: Vec<String>,
}

impl Verdict {
    /// Judges a run. Returns the rule that it violates, if any.
    pub fn add_run(&mut self, run: &FinishedRun) -> Option<String> {
        let status = run.status().unwrap_or("not ended");
        count(if run.pipeline.is_broken() { &mut self.broken } else { &mut self.correct }, status);
        if status == "succeeded" {
            self.succeeded.insert(run.pipeline.name());
        }
        if let Some(cause) = run.find_cause() {
            count(&mut self.causes, text(&cause["reason"]));
        }
        for lost in run.events_of("task-lost") {
            count(&mut self.restarts, text(&lost["reason"]));
        }
        match run.download {
            Some(Download::Intact) => count(&mut self.downloads, "intact"),
            Some(Download::Wrong) => count(&mut self.downloads, "wrong"),
            Some(Download::Missing) => count(&mut self.downloads, "missing"),
            Some(Download::Failed) => count(&mut self.downloads, "unavailable"),
            None => {}
        }
        let violation = format!("{}: {}", run.name, run.find_violation()?.escape_debug());
        self.violations.push(violation.clone());
        Some(violation)
    }

    pub fn add_fault(&mut self, fault: Fault) {
        count(&mut self.faults, fault.description());
    }

    /// Returns the number of finished runs of correct pipelines.
    pub fn correct_runs(&self) -> usize {
        self.correct.values().sum()
    }

    /// Returns a line with the numbers of runs and faults.
    pub fn summarize(&self) -> String {
        let [broken, faults] = [&self.broken, &self.faults].map(|all| all.values().sum::<usize>());
        let (correct, violations) = (self.correct_runs(), self.violations.len());
        format!(
            "{correct} correct and {broken} broken runs, {faults} faults, {violations} violations"
        )
    }

    /// Returns all violations, and the reasons why the test has proven too little.
    pub fn list_problems(&self, expected_faults: &[Fault]) -> Vec<String> {
        let mut problems = self.violations.clone();
        let faults = expected_faults.iter().map(|fault| fault.description());
        let missing = faults.filter(|fault| !self.faults.contains_key(*fault));
        problems.extend(missing.map(|fault| format!("never injected: {fault}; increase --runs")));
        let succeeded = self.correct.get("succeeded").copied().unwrap_or(0);
        if succeeded * 2 < self.correct_runs() {
            problems.push(format!("only {succeeded} of {} runs succeeded", self.correct_runs()));
        }
        let pipelines = Pipeline::CORRECT.map(Pipeline::name).into_iter();
        let missing = pipelines.filter(|name| !self.succeeded.contains(name));
        problems.extend(missing.map(|name| format!("the pipeline {name} never succeeded")));
        if !self.broken.contains_key("failed") {
            problems.push("no broken pipeline ended as failed".to_owned());
        }
        if !self.downloads.contains_key("intact") {
            problems.push("no artifact was downloaded".to_owned());
        }
        problems
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (heading, counts) in [
            ("injected faults", &self.faults),
            ("runs of correct pipelines", &self.correct),
            ("runs of broken pipelines", &self.broken),
            ("causes of infrafailed", &self.causes),
            ("tasks that started again", &self.restarts),
            ("downloads of artifacts", &self.downloads),
        ] {
            writeln!(out, "{heading}:{}", if counts.is_empty() { " none" } else { "" })?;
            counts.iter().try_for_each(|(key, number)| writeln!(out, "{number:>7}  {key}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Creates a run with one task that has the status of the run.
    fn create_run(pipeline: Pipeline, status: &str, cause: &str) -> FinishedRun {
        let events = vec![
            json!({"kind": "task-end", "status": status, "reason": cause, "message": cause}),
            json!({"kind": "run-end", "status": status}),
        ];
        FinishedRun { name: "run".to_owned(), pipeline, events, download: None }
    }

    #[test]
    fn only_broken_pipelines_may_fail_and_only_correct_ones_may_succeed() {
        for (pipeline, status, cause, is_allowed) in [
            (Pipeline::Relay, "succeeded", "", true),
            (Pipeline::Relay, "failed", "WorkspaceNotSaved", false),
            (Pipeline::Relay, "timeout", "", false),
            (Pipeline::Relay, INFRAFAILED, "WorkspaceNotSaved", true),
            (Pipeline::Relay, INFRAFAILED, "", false),
            (Pipeline::TrappingTest, "succeeded", "", false),
            (Pipeline::TrappingTest, "failed", "StepFailed", true),
            (Pipeline::TrappingTest, INFRAFAILED, "infra/docker-gone", true),
        ] {
            let violation = create_run(pipeline, status, cause).find_violation();
            assert_eq!(violation.is_none(), is_allowed, "{pipeline:?} {status}: {violation:?}");
        }
    }

    #[test]
    fn wrong_files_and_deployments_count_whatever_the_status_is() {
        let mut run = create_run(Pipeline::Relay, "succeeded", "");
        run.events.push(json!({"kind": "step-log", "line": "WRONG FILES: first is missing"}));
        assert!(run.find_violation().unwrap().ends_with("first is missing"));
        let mut run = create_run(Pipeline::Artifact, "succeeded", "");
        run.download = Some(Download::Wrong);
        assert!(run.find_violation().unwrap().contains("artifact"));
        let mut run = create_run(Pipeline::FailingTest, INFRAFAILED, "infra/disk-full");
        run.events.push(json!({"kind": "task-start", "task": DEPLOYMENT}));
        assert!(run.find_violation().unwrap().contains("deployment"));
    }

    #[test]
    fn a_test_without_faults_or_with_few_successes_proves_nothing() {
        let mut verdict = Verdict::default();
        for pipeline in Pipeline::CORRECT {
            let run = create_run(pipeline, "succeeded", "");
            verdict.add_run(&FinishedRun { download: Some(Download::Intact), ..run });
        }
        verdict.add_run(&create_run(Pipeline::FailingTest, "failed", "StepFailed"));
        assert!(verdict.list_problems(&[Fault::FullDisk])[0].starts_with("never injected"));
        verdict.add_fault(Fault::FullDisk);
        assert_eq!(verdict.list_problems(&[Fault::FullDisk]), [""; 0]);
        for _ in 0..6 {
            verdict.add_run(&create_run(Pipeline::Relay, INFRAFAILED, "infra/disk-full"));
        }
        assert_eq!(verdict.list_problems(&[Fault::FullDisk]), ["only 5 of 11 runs succeeded"]);
    }
}
