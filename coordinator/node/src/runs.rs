//! Requests of clients about runs: starting, repeating, deleting and explaining them.

mod reproduction;
mod rerun_files;
pub(crate) mod written_credentials;

use std::collections::BTreeMap;

use crate::upgrade::old_member_error;
use serde_json::Value;
use tenon_common::rerun::{tasks_with_secret_results, tasks_with_workspaces};
use tenon_engine::explain::Explanation;
use tenon_engine::rerun::{Rerun, RerunError};
use tenon_engine::task_cache::recipe::{MODE, OFF, REFRESH};
use tenon_engine::{Rules, RunId, Submission, VerifiedOrigin};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::{PreparedRun, RequestOrigin, RunSeed};
use tenon_proto::control::v1::ExplainRunResponse;
use tenon_replica::command::{Command, Forget, IdempotencyKey, Submit, SubmitNumbered};
use tenon_replica::coordinator::KEEP_CLAIMS_MS;
use tenon_replica::history;
use tenon_replica::replica::{Reply, RunRecord};
use tenon_replica::wall_clock::now;
use tenon_service::activity::annotate_rerun;
use tenon_service::origins::{check_backend, check_namespace, trusted_origin};
use tenon_service::run_secrets::{check_placeholders_are_valid, repeat_approvals};
use tenon_service::{StartedRun, blocking, to_api_run, to_wall_clock};
use tenon_tekton::names::is_valid_prefix;
use tenon_tekton::snapshots::initial_snapshots;
use tokio::time::Instant;

use super::Handle;
use super::agents::explain_agents;
use super::membership::stopping_error;
use crate::api_types;

/// The options for rerunning a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RerunOptions {
    /// Reuse the results of the tasks that succeeded in the earlier run, instead of running them
    /// again.
    pub from_failed: bool,
    /// The workspaces to bind to a new source instead of reusing the earlier run's files, as
    /// `(name, source)` pairs.
    pub workspaces: Vec<(String, String)>,
    /// The name of the person who starts the rerun.
    pub by: String,
    /// Whether the run's pipeline has since started for another commit of the same branch or tag.
    pub has_newer_commit: bool,
    /// The value of the annotation `tenon.dev/cache-mode`, or `None` for that of the earlier run.
    pub cache: Option<String>,
}

impl RerunOptions {
    /// Changes the annotations and workspaces of the earlier run's submission. Returns the names of
    /// the workspaces that get other files, which excludes an upload without changes.
    fn apply(&self, submission: &mut Submission, has_repository: bool) -> Result<Vec<String>> {
        annotate_rerun(submission, &self.by);
        if let Some(mode) = &self.cache {
            if mode == REFRESH && has_repository {
                check_may_refresh(submission.run_id, submission)?;
            }
            submission.run.metadata_mut().annotations.insert(MODE.to_owned(), mode.clone());
        }
        let uploads = initial_snapshots(submission.run.workspaces());
        let uploads: Vec<_> = uploads.map(|(binding, _)| binding.clone()).collect();
        tenon_intake::rebind(RequestOrigin::Api, &self.workspaces, &mut submission.run)?;
        let is_named = |name: &str| self.workspaces.iter().any(|(named, _)| named == name);
        let bindings = submission.run.workspaces().iter();
        let replaced =
            bindings.filter(|binding| is_named(&binding.name) && !uploads.contains(binding));
        Ok(replaced.map(|binding| binding.name.clone()).collect())
    }
}

impl Handle {
    /// Starts a run. Returns when a majority of the coordinators has stored it. If `only` is set,
    /// fails with `conflict/run-exists` if there already is a run with the same kind, namespace and
    /// name.
    pub async fn submit_run(
        &self,
        prepared: Box<PreparedRun>,
        origin: VerifiedOrigin,
        key: Option<IdempotencyKey>,
        only: bool,
        deadline: Instant,
    ) -> Result<StartedRun> {
        self.check_snapshots(&prepared.submission, &origin, deadline).await?;
        self.start(*prepared, origin, key, only, deadline).await
    }

    /// Submits a run, and returns its current state on this node. All runs of a cluster start here.
    async fn start(
        &self,
        mut prepared: PreparedRun,
        origin: VerifiedOrigin,
        key: Option<IdempotencyKey>,
        only: bool,
        deadline: Instant,
    ) -> Result<StartedRun> {
        check_namespace(history::namespace_of(&prepared.submission).as_str(), &origin.namespace)?;
        check_backend(&prepared.submission, &origin)?;
        if origin.has_repository() {
            self.repositories().check_name_is_not_reused(self.as_cluster(), &origin).await?;
        } else {
            let (handle, namespace) = (self.clone(), origin.namespace.clone());
            let name = prepared.submission.run.metadata().name.clone();
            blocking(move || handle.check_name_is_free(&namespace, &name)).await?;
        }
        let values = prepared.materials.values_to_mask();
        self.repositories().apply_secret_limits(self.as_cluster(), &mut prepared, &origin).await?;
        check_placeholders_are_valid(&prepared, &values)?;
        self.check_secret_size(&prepared.materials).await?;
        let member = self.require_member()?;
        let rules = self.rules_of_new_runs(deadline).await?;
        if rules == Rules::Previous && prepared.submission.flags.require_git_ssh_secret_known_hosts
        {
            let message = "the flag require-git-ssh-secret-known-hosts needs this release on all \
coordinators, but one is older or has not responded";
            return Err(old_member_error(message.to_owned()));
        }
        let mut context = prepared.submission.context.take().unwrap_or_default();
        let run = prepared.submission.run_id;
        context.url = self.has_public_url().then(|| format!("{}/runs/{run}", self.public_url()));
        context.set_rules(rules);
        prepared.submission.context = Some(context);
        self.add_namespace_defaults(&mut prepared.submission).await?;
        self.add_host_lists(&mut prepared, &origin).await?;
        origin.correct_labels(&mut prepared.submission.run.metadata_mut().labels);
        let (is_pull_request, pool) = (origin.is_proposal(), origin.pool());
        self.shared.start_pauses.wait(&pool, deadline).await;
        prepared.submission.origin = Some(Box::new(origin));
        prepared.materials.origin = None;
        let namespace = history::namespace_of(&prepared.submission);
        if !prepared.submission.is_failed_schedule_start() {
            self.check_storage_quota(namespace, is_pull_request, key.as_ref()).await?;
        }
        self.add_policies(&mut prepared.submission, deadline).await?;
        // The stored settings have changed the flags of the run.
        prepared.check_settings()?;
        let handle = self.clone();
        let seal = move || Ok(Submit::new(now(), prepared, key, handle.options().key.as_ref())?);
        let mut submit = blocking(seal).await?;
        submit.only = only;
        let command = Command::from(SubmitNumbered { time: submit.time, submit });
        let began = Instant::now();
        let reply = self.request(command.into(), to_wall_clock(deadline)).await?;
        let Reply::Submitted { run, existing } = reply.into_result()? else {
            return Err(Fault::internal("unexpected response to the submission"));
        };
        self.pause_after_costly_start(run, pool, began.elapsed()).await;
        let record = member.index.get(run)?.ok_or_else(|| {
            Fault::new(
                codes::GONE_RUN,
                format!("this request has already started run {run}, which was deleted since"),
            )
            .hint("use a new idempotency key for each new run")
        })?;
        Ok(StartedRun { run: to_api_run(&record), replayed: existing })
    }

    /// Starts a new run with the specification of an earlier one. Fails with `conflict/run-active`
    /// if the earlier run has not ended.
    pub async fn rerun_run(
        &self,
        run: RunId,
        again: RerunOptions,
        key: Option<IdempotencyKey>,
        deadline: Instant,
    ) -> Result<StartedRun> {
        // Secrets and limits that were just set through another node must apply too.
        self.read_barrier(deadline).await?;
        let handle = self.clone();
        let (submission, materials, mut record) = blocking(move || handle.submission(run)).await?;
        let earlier = trusted_origin(&submission, &materials, &record);
        if submission.to_resolve {
            let message = format!(
                "the references of run {run} were not fetched yet, or could not be fetched"
            );
            return Err(Fault::new(codes::CONFLICT_UNRESOLVED, message)
                .hint("submit the original files again"));
        }
        let is_new = !again.workspaces.is_empty();
        let origin = if is_new {
            earlier.for_changed_rerun(&again.by)
        } else {
            let is_outdated = earlier.is_outdated || again.has_newer_commit;
            VerifiedOrigin { is_outdated, ..earlier.for_rerun(&again.by) }
        };
        let earlier_values = materials.values_to_mask();
        let mut prepared = PreparedRun { submission, materials };
        if is_new {
            self.repositories().prepare_rebinding(
                self.as_cluster(),
                run,
                &mut prepared,
                &again.workspaces,
            )?;
        }
        self.renew_settings(&mut prepared.submission).await?;
        self.repositories().renew_credentials(self.as_cluster(), &mut prepared, &origin).await?;
        let has_new_values = prepared.materials.values_to_mask() != earlier_values;
        let (handle, has_repository) = (self.clone(), origin.has_repository());
        let prepare = move || {
            let PreparedRun { submission, materials } = &mut prepared;
            let claims: BTreeMap<String, String> =
                submission.claims().map(|(name, claim)| (name.to_owned(), claim)).collect();
            let replaced = again.apply(submission, has_repository)?;
            for claim in replaced.iter().filter_map(|workspace| claims.get(workspace)) {
                record.homes.remove(claim);
            }
            check_uploads_are_kept(submission, &record)?;
            if !again.from_failed {
                return Ok((prepared, None));
            }
            let mut files = handle.read_run_files(submission, &record)?;
            repeat_approvals(materials, &mut files.objects);
            let mut rerun =
                Rerun::from_failed(submission, &files.objects).map_err(rerun_conflict)?;
            rerun.repeat(&tasks_with_workspaces(&files.objects, &replaced), &files.objects);
            if has_new_values {
                // The placeholders in these results refer to the earlier values.
                rerun.repeat(&tasks_with_secret_results(&rerun), &files.objects);
            }
            Ok((prepared, Some((rerun, files))))
        };
        let (mut prepared, failed_part) = blocking(prepare).await?;
        // The rerun is then a manual run, which cannot have the name of a repository's run.
        let needs_new_name = is_new && earlier.has_repository();
        // Older coordinators would give the repeated tasks another identity than the kept ones.
        let can_keep = self.rules_of_new_runs(deadline).await? == Rules::Current
            && !(needs_new_name && prepared.submission.reads_run_name());
        let rerun = match failed_part.filter(|_| can_keep) {
            Some((rerun, files)) => self.select_rerun_files(rerun, files).await?,
            None => Rerun::whole(run),
        };
        let id = RunSeed { now: now(), random: &mut || self.shared.disk.entropy() }.run_id();
        prepared.submission = prepared.submission.again(id, rerun);
        if needs_new_name {
            let metadata = prepared.submission.run.metadata_mut();
            if !is_valid_prefix(&metadata.generate_name) {
                metadata.generate_name = format!("{}-", metadata.name);
            }
            metadata.name = id.generated_name(&metadata.generate_name);
        }
        check_placeholders_are_valid(&prepared, &earlier_values)?;
        if is_new {
            self.check_snapshots(&prepared.submission, &origin, deadline).await?;
        }
        self.start(prepared, origin, key, false, deadline).await
    }

    /// Deletes a run from the history.
    ///
    /// Fails with `not-found/run` if the run does not exist, with `conflict/run-active` if it has
    /// not ended, or with `conflict/run-in-use` if an active run uses its workspaces.
    ///
    /// Unless `force` is set, also fails with `conflict/run-resumable` if its workspaces could
    /// still be used to resume it.
    pub async fn remove_run(&self, run: RunId, force: bool, deadline: Instant) -> Result<()> {
        let record =
            self.require_member()?.index.get(run)?.ok_or_else(|| Fault::no_such_run(run))?;
        if !force && record.keeps_claims(KEEP_CLAIMS_MS, now()) {
            return Err(resumable(run));
        }
        let forget = Forget { time: now(), runs: vec![run], keep_from: 0 };
        self.perform(forget.into(), deadline).await
    }

    /// Filters `runs` down to the runs that [`Handle::remove_run`] would refuse to delete without
    /// `force`. Each run is paired with its error code, such as `conflict/run-active`.
    pub async fn undeletable_runs(&self, runs: Vec<RunId>) -> Result<Vec<(RunId, String)>> {
        let index = self.require_member()?.index.clone();
        let look = move |it: &tenon_replica::Coordinator| {
            let used = it.replica().owners_of_used_claims();
            let why = |run| (run, it.replica().why_it_stays(run, &used));
            runs.into_iter().map(why).collect::<Vec<_>>()
        };
        let looked = self.query(look).await.ok_or_else(stopping_error)?;
        blocking(move || {
            let mut stay = Vec::new();
            for (run, why) in looked {
                let record = index.get(run)?;
                let is_resumable = record.is_some_and(|it| it.keeps_claims(KEEP_CLAIMS_MS, now()));
                let fault = match is_resumable {
                    true => Some(resumable(run)),
                    false => why.and_then(|reply| reply.into_result().err()),
                };
                stay.extend(fault.map(|fault| (run, fault.code().to_owned())));
            }
            Ok(stay)
        })
        .await
    }

    /// Explains for each task of a run what it is doing or waiting for. Returns `None` if the run
    /// does not exist. Blocks.
    pub fn explain_run(&self, run: RunId) -> Result<Option<ExplainRunResponse>> {
        self.explain_run_with(run, |_| Ok(()))
    }

    /// Like [`Handle::explain_run`], but also names the runs that use a quota if this node is not
    /// the leader. This measures the usage of the namespace.
    pub fn explain_run_with_holders(&self, run: RunId) -> Result<Option<ExplainRunResponse>> {
        self.explain_run_with(run, |explanation| self.add_quota_holders(explanation))
    }

    /// Returns the advantage in the queue that the tasks of a run have because it has begun.
    pub fn head_start(&self, run: RunId) -> Option<tenon_engine::plan::HeadStart> {
        self.query_blocking(move |it| it.replica().engine().head_start(run)).flatten()
    }

    /// Explains a run. `complete` adds details if this node has no explanations from a scheduler.
    fn explain_run_with(
        &self,
        run: RunId,
        complete: impl FnOnce(&mut Explanation) -> Result<()>,
    ) -> Result<Option<ExplainRunResponse>> {
        let Some(record) = self.require_member()?.index.get(run)? else { return Ok(None) };
        let look = self.query_blocking(move |it| {
            let mut explanation = it.replica().engine().explain(run)?;
            explain_agents(&mut explanation, &it.replica().meta().agents);
            Some((explanation, it.explain_waiting(run)))
        });
        let (mut explanation, waiting) = match look.ok_or_else(stopping_error)? {
            Some((explanation, waiting)) => (Some(explanation), waiting),
            None => (None, Vec::new()),
        };
        if let Some(explanation) = explanation.as_mut().filter(|_| waiting.is_empty()) {
            complete(explanation)?;
        }
        let mut response = api_types::to_api_explanation(&record, explanation, &waiting);
        self.correct_deadlines(run, &mut response.tasks)?;
        Ok(Some(response))
    }
}

/// Fails if a rerun needs a directory that was uploaded for the earlier run, and has expired.
fn check_uploads_are_kept(submission: &Submission, record: &RunRecord) -> Result<()> {
    let is_old = |snapshot: &str| record.snapshots.iter().any(|old| old == snapshot);
    let ended = record.summary.ended.filter(|_| submission.snapshots().any(is_old));
    if ended.is_none_or(|ended| ended.plus_millis(KEEP_CLAIMS_MS) >= now()) {
        return Ok(());
    }
    let run = submission.run_id;
    let message =
        format!("the initial directory of run {run} was deleted a day after the end of the run");
    Err(Fault::new(codes::GONE_DIRECTORY, message)
        .hint("start a new run with the directory: tenon run -w NAME=DIR"))
}

/// Fails if any part of a run has the annotation `tenon.dev/cache-mode: off`. A rerun with
/// `--refresh-cache` would override the annotation, and write caches that pull requests can read.
fn check_may_refresh(run: RunId, submission: &Submission) -> Result<()> {
    fn disables_caches(value: &Value) -> bool {
        match value {
            Value::Object(fields) => {
                fields.get(MODE).and_then(Value::as_str).is_some_and(|mode| mode.trim() == OFF)
                    || fields.values().any(disables_caches)
            }
            Value::Array(items) => items.iter().any(disables_caches),
            _ => false,
        }
    }
    if !disables_caches(&serde_json::to_value(submission).map_err(Fault::internal)?) {
        return Ok(());
    }
    let message = format!(
        "run {run} belongs to a repository and has the annotation {MODE}: {OFF}, so its rerun cannot \
         write to the caches"
    );
    Err(Fault::new(codes::INVALID_CACHE, message)
        .hint("rerun it without --refresh-cache, or choose a run that uses the caches")
        .field("cache"))
}

fn rerun_conflict(error: RerunError) -> Fault {
    let code = match error {
        RerunError::TaskRun => codes::CONFLICT_RERUN_TASK_RUN,
        RerunError::Cluster => codes::CONFLICT_RERUN_ON_CLUSTER,
        RerunError::NotOver => codes::CONFLICT_RERUN_NOT_OVER,
        RerunError::Succeeded => codes::CONFLICT_RERUN_SUCCEEDED,
    };
    Fault::new(code, error.to_string())
}

fn resumable(run: RunId) -> Fault {
    let message = format!("run {run} did not succeed, and can still be resumed");
    Fault::new(codes::CONFLICT_RUN_RESUMABLE, message)
        .hint("wait until a day after the run has ended, or force the deletion")
}
