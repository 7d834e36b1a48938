//! Records the failed run of a schedule that cannot start.
//!
//! The run is listed with the schedule's other runs. Its origin comes from stored data, because the
//! repository may be unreadable. It therefore has no commit.

use std::ops::ControlFlow;

use tenon_engine::origin::{Starter, StarterKind, VerifiedOrigin};
use tenon_fault::{Fault, Result};
use tenon_history::CommitDetails;
use tenon_replica::command::IdempotencyKey;
use tenon_schedule::Schedule;
use tenon_service::{ReadState as _, StartedRun, blocking};

use crate::GitService;
use crate::failed_starts::FailedStart;
use crate::repositories::repository_path;

/// The maximum number of a namespace's runs that are searched for the name of a main branch.
const MAX_SEARCHED_RUNS: usize = 20_000;

impl GitService {
    pub(super) async fn record_schedule_failure(
        &self,
        schedule: &Schedule,
        fault: &Fault,
        key: IdempotencyKey,
    ) -> Result<StartedRun> {
        let origin = self.find_schedule_origin(schedule).await?;
        self.record_failed_start(FailedStart {
            name: origin.pipeline.clone(),
            origin,
            message: describe_problem(fault),
            details: CommitDetails::default(),
            context: None,
            key: Some(key),
        })
        .await
    }

    async fn find_schedule_origin(&self, schedule: &Schedule) -> Result<VerifiedOrigin> {
        let starter = Starter::new(StarterKind::Schedule, &schedule.name);
        let mut origin = VerifiedOrigin::manual(&schedule.namespace, starter);
        origin.pipeline.clone_from(&schedule.name);
        let handle = self.clone();
        let Some(source) = &schedule.source else {
            if let Some(id) = schedule.run.as_ref().and_then(|run| run.parse().ok())
                && let Some(previous) = blocking(move || handle.state()?.get_run(id)).await?
            {
                origin.pipeline = previous.pipeline_name;
            }
            return Ok(origin);
        };
        let Some(repository) = self.find_source_repository(schedule, source).await? else {
            return Ok(origin);
        };
        let path = repository_path(&repository);
        let origin = VerifiedOrigin {
            repository: repository.name,
            registered_ms: Some(repository.created_ms),
            path,
            git_ref: source.git_ref.clone(),
            pipeline: source.pipeline.clone(),
            has_params_of_submitter: !source.is_from_operator && !schedule.params.is_empty(),
            ..origin
        };
        blocking(move || handle.add_main_branch(origin)).await
    }

    /// Completes an origin with the main branch that the latest runs of its repository name. An
    /// empty ref stands for that branch. Blocks the thread.
    fn add_main_branch(&self, mut origin: VerifiedOrigin) -> Result<VerifiedOrigin> {
        let mut main_ref = None;
        let mut searched = 0;
        let is_wanted = |namespace: &str| namespace == origin.namespace;
        self.state()?.index.visit_namespaces(&is_wanted, None, &mut |record| {
            searched += 1;
            let is_of_main = |other: &VerifiedOrigin| {
                other.is_main_branch
                    && other.is_representative()
                    && (&other.repository, &other.path) == (&origin.repository, &origin.path)
            };
            main_ref =
                record.stored_origin.filter(|other| is_of_main(other)).map(|main| main.git_ref);
            if main_ref.is_some() || searched >= MAX_SEARCHED_RUNS {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        match main_ref {
            Some(main_ref) if origin.git_ref.is_empty() || origin.git_ref == main_ref => {
                origin.git_ref = main_ref;
                origin.is_main_branch = true;
            }
            Some(_) => {}
            None => origin.is_main_branch = origin.has_usual_main_branch_name(),
        }
        Ok(origin)
    }
}

/// Describes why a schedule cannot start, with the first error in its files and the remedy.
pub(crate) fn describe_problem(fault: &Fault) -> String {
    let mut details = fault.0.details.iter();
    let (problem, hint) = match details
        .find(|detail| detail.severity == "error" && !detail.file.is_empty())
    {
        Some(error) => (format!("{}:{}: {}", error.file, error.line, error.message), &error.hint),
        None => (fault.0.message.clone(), &fault.0.hint),
    };
    if hint.is_empty() { problem } else { format!("{problem}; {hint}") }
}
