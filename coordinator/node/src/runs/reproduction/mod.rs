//! Describes the input with which a task of an ended run has started (`tenon runs reproduce`).
//!
//! The description contains no value of a Secret. Each part of the input that cannot be restored is
//! either an error or a *difference*, which the client shows to the user.

mod secrets;
mod select_task;
mod task_run;

use std::collections::{BTreeMap, BTreeSet};

use tenon_engine::rerun::StartFiles;
use tenon_engine::{RunId, RunObject, Submission};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{Reproduction, ReproductionClaim};
use tenon_replica::replica::RunRecord;
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tenon_tekton::snapshots::initial_snapshots;
use tenon_tekton::v1::TaskRun;

use super::rerun_files::EndedRunFiles;
use crate::Handle;
use crate::membership::stopping_error;
use crate::workspaces::kept_until;
pub(super) use select_task::has_failed;
use select_task::select_task;
use task_run::FirstAttempt;
pub(super) use task_run::plan_pod;

/// The run of a reproduced task.
struct ReproducedRun {
    submission: Submission,
    record: RunRecord,
    files: EndedRunFiles,
}

fn not_reproducible(task: &str, why: &str) -> Fault {
    Fault::new(codes::CONFLICT_NOT_REPRODUCIBLE, format!("cannot reproduce task {task}: {why}"))
}

fn files_are_gone(run: RunId, task: &str) -> Fault {
    not_reproducible(task, "the files with which it started were deleted").hint(format!(
        "a cluster keeps them for a day after a failure; create them again with `tenon runs rerun {run}`"
    ))
}

impl Handle {
    /// Returns the input of a task. An empty `task` selects the first one that has failed.
    pub async fn describe_reproduction(&self, run: RunId, task: String) -> Result<Reproduction> {
        let handle = self.clone();
        let reproduction = blocking(move || handle.read_reproduction(run, &task)).await?;
        for claim in reproduction.claims.iter().filter(|claim| !claim.snapshot.is_empty()) {
            if !self.can_restore(&claim.snapshot).await? {
                return Err(files_are_gone(run, &reproduction.task));
            }
        }
        Ok(reproduction)
    }

    /// Returns the error for a submitter if only operators may get the files of a reproduction.
    pub async fn find_reproduction_refusal(
        &self,
        run: RunId,
        reproduction: &Reproduction,
    ) -> Result<Option<Fault>> {
        let saved = reproduction.claims.iter().filter(|claim| !claim.snapshot.is_empty());
        let snapshots = saved.map(|claim| (claim.name.clone(), claim.snapshot.clone())).collect();
        let handle = self.clone();
        let why = blocking(move || handle.find_written_credentials(run, snapshots)).await?;
        Ok(why.map(|why| {
            let message =
                format!("only an operator can reproduce task {}: {why}", reproduction.task);
            Fault::new(codes::DENIED_REPOSITORY_SECRETS, message).hint(
                "ask an operator of the run's namespace, or check out the commit and use \
                 `tenon run --server ''`",
            )
        }))
    }

    fn read_reproduction(&self, id: RunId, wanted: &str) -> Result<Reproduction> {
        let (submission, materials, record) = self.submission(id)?;
        let files = self.read_run_files(&submission, &record)?;
        let run = ReproducedRun { submission, record, files };
        let (task, original) = select_task(id, &run.files.objects, wanted)?;
        if run.submission.delegated {
            return Err(not_reproducible(&task, "its volumes were on a Kubernetes cluster")
                .hint("check out the commit, and use `tenon run --server '' --backend docker`"));
        }
        let attempt = FirstAttempt::new(&task, original, &run.submission)?;
        let (local, mut differences) = attempt.to_standalone(&run.submission);
        let mut claims = Vec::new();
        for (name, workspace) in workspaces_by_claim(&local) {
            let snapshot = self.find_start_files(&run, &task, original, &name, &mut differences)?;
            let history = &run.files.history;
            if let Some(writer) = history.find_concurrent_writer(&original.metadata.name, &name) {
                differences.push(format!(
                    "TaskRun {writer} could change workspace {workspace} while this task was running"
                ));
            }
            claims.push(ReproductionClaim { name, snapshot: snapshot.unwrap_or_default() });
        }
        let is_expired = kept_until(&run.record).is_some_and(|until| until < now());
        if is_expired && claims.iter().any(|claim| !claim.snapshot.is_empty()) {
            return Err(files_are_gone(id, &task));
        }
        let is_restored = |name: &str| claims.iter().any(|claim| claim.name == name);
        for name in attempt.pod.claims().into_keys().filter(|name| !is_restored(name)) {
            differences.push(format!("claim {name} is not a workspace, and starts empty"));
        }
        let task_run_json =
            secrets::to_json_without_secrets(&local, &run.submission.run, &materials)?;
        let placeholders = secrets::describe_placeholders(&task, &task_run_json, &materials)?;
        let account = attempt.service_account.map(serde_json::to_string).transpose();
        Ok(Reproduction {
            flags_json: serde_json::to_string(&run.submission.flags).map_err(Fault::internal)?,
            service_account_json: account.map_err(Fault::internal)?.unwrap_or_default(),
            config_maps_json: materials.select(&attempt.pod, &[]).config_maps_json,
            images: attempt.images(),
            secrets: secrets::describe_secrets(&attempt.pod, &materials, &placeholders),
            failed: has_failed(original),
            timed_out: attempt.has_timed_out(),
            failed_step: attempt.failed_step().unwrap_or_default().to_owned(),
            task,
            task_run_json,
            claims,
            placeholders,
            differences,
        })
    }

    /// Returns the snapshot with which a claim starts, or `None` if it starts empty.
    fn find_start_files(
        &self,
        run: &ReproducedRun,
        task: &str,
        task_run: &TaskRun,
        claim: &str,
        differences: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let key = format!("{}/{claim}", task_run.metadata.namespace);
        // The events of a nested run do not say which files its parent had written.
        let home = run.record.homes.get(&key);
        let is_lent = home.is_some_and(|home| home.lender.is_some() && !home.is_separate());
        match run.files.history.files_at_start(&task_run.metadata.name, claim) {
            Some(StartFiles::Saved(snapshot)) => Ok(Some(snapshot.to_owned())),
            Some(StartFiles::Initial) if is_lent => Err(not_reproducible(
                task,
                "its files came from the run that has started this one",
            )
            .hint("check out the commit, and start the outer run with `tenon run --server ''`")),
            Some(StartFiles::Initial) => Ok(initial_snapshot(&run.submission, &key)),
            Some(StartFiles::Unknown) => {
                let why = format!("no snapshot has the files of claim {claim} from its start");
                Err(not_reproducible(task, &why).hint(
                    "enable snapshots with the annotation tenon.dev/workspace-snapshots: task-end, \
                     or open a shell on the agent with `tenon shell`",
                ))
            }
            None => {
                let present = self.query_blocking(move |coordinator| {
                    let mut claims = coordinator.replica().engine().shared_claims();
                    let (_, shared) = claims.find(|(known, _)| *known == key)?;
                    shared.place.as_ref()?.snapshot().map(str::to_owned)
                });
                let present = present.ok_or_else(stopping_error)?;
                let files =
                    if present.is_some() { "has its present files" } else { "starts empty" };
                differences.push(format!("claim {claim} is shared with other runs, and {files}"));
                Ok(present)
            }
        }
    }
}

/// Maps the name of each claim of a TaskRun to a workspace that uses it.
fn workspaces_by_claim(task_run: &TaskRun) -> BTreeMap<String, String> {
    let bindings = task_run.spec.workspaces.iter().rev().filter_map(|binding| {
        Some((binding.persistent_volume_claim.as_ref()?.claim_name.clone(), binding.name.clone()))
    });
    bindings.collect()
}

/// Returns the snapshot with which the run has created the claim with this key.
fn initial_snapshot(submission: &Submission, key: &str) -> Option<String> {
    let earlier = submission.rerun.as_ref().and_then(|rerun| rerun.claims.as_ref());
    if let Some(claim) = earlier.and_then(|claims| claims.homes.get(key)) {
        return claim.snapshot().map(str::to_owned);
    }
    let of_claim = submission.claims().filter(|(_, claim)| claim == key);
    let workspaces: BTreeSet<&str> = of_claim.map(|(workspace, _)| workspace).collect();
    let bindings = match &submission.run {
        RunObject::PipelineRun(run) => &run.spec.workspaces,
        RunObject::TaskRun(run) => &run.spec.workspaces,
    };
    let mut uploads = initial_snapshots(bindings);
    let (_, snapshot) = uploads.find(|(binding, _)| workspaces.contains(binding.name.as_str()))?;
    Some(snapshot.to_owned())
}
