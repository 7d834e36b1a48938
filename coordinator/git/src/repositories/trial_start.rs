//! Prepares the runs of a commit like a start does, but submits none of them. This finds the errors
//! that only the complete validation of a run reveals.

use std::time::{Duration, Instant};

use tenon_fault::Fault;
use tenon_forge::{Delivery, Event, Repository};
use tenon_proto::control::v1::{Detail, RepositoryCheck};
use tenon_service::cpu_budget;
use tenon_tekton::load::Source;

use super::annotation_event::AnnotationEvent;
use super::check::{check, unchecked};
use super::checkout::Checkout;
use super::commit_parser::CommitParser;
use super::outcome::{DeliveryOutcome, shorten};
use super::selection::{RunFilter, SelectRuns, SelectedRun, Selection};
use super::submit::{RunTrigger, explain_rejection, is_rejection};
use crate::GitService;

/// The time after which no further run is prepared.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of problems after which no further run is prepared.
const MAX_PROBLEMS: usize = 20;

impl GitService {
    /// Prepares each run in `files` for a push, regardless of its triggers. Returns a check for each
    /// problem.
    pub(super) async fn try_runs(
        &self,
        repository: &Repository,
        checkout: &Checkout,
        push: &Event,
        files: &[Source],
    ) -> Vec<RepositoryCheck> {
        let deadline = Instant::now() + TRIAL_TIMEOUT;
        let event = AnnotationEvent::new(repository, push);
        let load = SelectRuns { sources: files.to_vec(), event, filter: RunFilter::All };
        let (parser, Selection { runs, .. }) = match CommitParser::open(self, load) {
            Ok(opened) => opened,
            Err(error) => return vec![check("files", false, error.to_string())],
        };
        let trigger = RunTrigger {
            repository,
            delivery: &Delivery::default(),
            event: push,
            parser: &parser,
            checkout,
            main_branch: Some(&push.target_branch),
            request: None,
            refuses_comment_text: false,
            newer_commits: Default::default(),
            other_checkouts: Default::default(),
        };
        let mut problems = Vec::new();
        for (position, run) in runs.iter().enumerate() {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() || problems.len() >= MAX_PROBLEMS {
                let message = format!("{} further runs were not checked", runs.len() - position);
                problems.push(unchecked("files", message));
                break;
            }
            let trial = self.try_run(&trigger, run, files, remaining);
            problems.extend(cpu_budget::scope(TRIAL_TIMEOUT, trial).await);
        }
        problems
    }

    /// Prepares one run, and returns its first problem.
    async fn try_run(
        &self,
        trigger: &RunTrigger<'_>,
        run: &SelectedRun,
        files: &[Source],
        fetch_timeout: Duration,
    ) -> Option<RepositoryCheck> {
        let name = &run.name;
        let failed =
            |why: &str| check("files", false, shorten(&format!("{name} cannot start: {why}")));
        let unknown = |why: &str| {
            unchecked("files", shorten(&format!("{name} may be unable to start: {why}")))
        };
        let expanded =
            match self.expand_files(trigger, run, fetch_timeout, &mut DeliveryOutcome::default()) {
                Ok(Ok(expanded)) => expanded,
                Ok(Err(errors)) => return errors.first().map(|error| failed(&error.why)),
                Err(error) => return Some(unknown(&error.to_string())),
            };
        let fault = self.prepare_files(trigger, run, &expanded).await.err()?;
        let why = explain_rejection(name, &fault).into_iter().next()?.why;
        let is_certain = is_rejection(&fault) && !depends_on_event(&fault, files);
        Some(if is_certain { failed(&why) } else { unknown(&why) })
    }
}

/// Returns whether all errors are in lines with a placeholder, which another event may fill with a
/// valid value.
fn depends_on_event(fault: &Fault, files: &[Source]) -> bool {
    let has_placeholder = |error: &Detail| {
        let file = files.iter().find(|file| file.name == error.file);
        let line = file.and_then(|file| file.text.lines().nth(error.line.checked_sub(1)? as usize));
        line.is_some_and(|line| line.contains("{{"))
    };
    let mut errors = fault.0.details.iter().filter(|detail| detail.severity == "error").peekable();
    errors.peek().is_some() && errors.all(has_placeholder)
}
