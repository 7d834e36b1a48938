//! The configuration of a shell for a step (`tenon shell`), which is created from the stored data
//! of its run.

use tenon_common::ended_run::{EndedRun, task_runs};
use tenon_common::rerun::StoredRunInput;
use tenon_consensus::Role;
use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::PreparedRun;
use tenon_proto::agent::v1::{AttemptId, ShellFile, ShellOrder, TaskInvocation};
use tenon_replica::event_log::DocumentKind;
use tenon_tekton::pod::Pod;

use super::Handle;
use super::documents::document;
use super::membership::stopping_error;

impl Handle {
    /// Returns the data that an agent needs to open a shell in the environment of an earlier
    /// attempt. The caller must fill in the agent and the placement. Blocks the thread.
    ///
    /// Fails with `unavailable/not-leader` if this coordinator is not the leader, or with
    /// `conflict/run-active` if the run has not ended.
    pub fn shell_environment(&self, run: RunId, attempt: &AttemptId) -> Result<ShellOrder> {
        let member = self.require_member()?;
        if member.standing.raft().role != Role::Leader {
            return Err(self.not_leader());
        }
        let (submission, materials, record) = self.submission(run)?;
        if record.objects.is_none() {
            // The run is in progress. If a breakpoint holds one of its steps, the agent knows the
            // configuration.
            let attempt = Some(attempt.clone());
            let task = TaskInvocation { attempt, ..TaskInvocation::default() };
            return Ok(ShellOrder { task: Some(task), ..ShellOrder::default() });
        }
        let objects =
            document(&member.events, Handle::objects_of(&record)?, DocumentKind::Objects)?;
        let secrets = materials.available_secrets(&[]).into_iter();
        let secrets = secrets.map(|(name, secret)| (name.to_owned(), secret.clone())).collect();
        let original =
            StoredRunInput::new(&PreparedRun { submission, materials }, |_| String::new());
        let past = EndedRun::new(original, Some(&objects), "")?;
        let AttemptId { task_run: name, attempt: number, .. } = attempt;
        let task_run =
            task_runs(past.objects()).find(|it| it.metadata.name == *name).ok_or_else(|| {
                Fault::new(codes::NOT_FOUND_ATTEMPT, format!("run {run} has no TaskRun {name:?}"))
            })?;
        let configuration =
            past.attempt(task_run, (*number, 0), secrets, &[].into()).map_err(|why| {
                let message =
                    format!("cannot create the configuration of TaskRun {name}: {}", why.message);
                Fault::new(codes::CONFLICT_SURROUNDINGS, message)
            })?;
        let pod = Pod::from_json(&configuration.task.pod_json).map_err(Fault::internal)?;
        let claims = pod
            .claims()
            .into_keys()
            .map(|name| (name.to_owned(), format!("{}/{name}", pod.namespace)));
        let claims: Vec<(String, String)> = claims.collect();
        let saved = self.query_blocking(move |it| {
            let shared = |key: &str| {
                let mut claims = it.replica().engine().shared_claims();
                claims.find(|(known, _)| *known == key)?.1.place.clone()
            };
            let claims = claims.into_iter().filter_map(|(name, key)| {
                let claim = record.homes.get(&key).cloned().or_else(|| shared(&key))?;
                Some((name, claim.snapshot()?.to_owned()))
            });
            claims.collect()
        });
        let left =
            configuration.left.into_iter().map(|(path, content)| ShellFile { path, content });
        Ok(ShellOrder {
            task: Some(configuration.task),
            left: left.collect(),
            snapshots: saved.ok_or_else(stopping_error)?,
            request: None,
        })
    }
}
