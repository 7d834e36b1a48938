//! Repeats the tasks whose files are in a claim that a rerun cannot reset.
//!
//! A failed task, a `finally` task or another run may have changed or deleted these files. If a
//! repeated task uses such a claim, the tasks that could write to it therefore run again, unless
//! the claim is known to be unchanged.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tenon_tekton::Object;
use tenon_tekton::v1::{PipelineRun, PipelineTask, TaskRun, WorkspaceBinding};

use super::files::{find_bound_claims, find_claims};
use super::identity::depends_on_identity;
use super::{Rerun, run_starters_by_task, task_runs_by_task};

/// A TaskRun or nested run of the earlier run.
struct User<'a> {
    task: &'a str,
    name: &'a str,
    /// The shared claims that it mounts, and whether it may have written to each.
    claims: Vec<(String, bool)>,
    /// Whether it may have changed a directory that a fresh run would not use.
    may_change_directory_of_run: bool,
}

impl Rerun {
    /// Stops keeping the tasks whose files in shared claims a repeated task needs. `objects` are those
    /// of the earlier run, and `is_shared` returns whether a claim keeps its current files.
    /// `is_latest` is true if no other run can have used these claims since.
    pub fn repeat_writers_of_shared_claims(
        &mut self,
        objects: &[Object],
        is_shared: &dyn Fn(&str) -> bool,
        is_latest: bool,
    ) {
        let Some(Object::PipelineRun(run)) = objects.first() else { return };
        let Some(identity) = &self.identity else { return };
        let users = find_users(run, objects, &identity.uid, is_shared);
        // Each round stops keeping at least one user.
        for _ in 0..=users.len() {
            let sources: BTreeSet<_> = self.sources().collect();
            let (kept, repeated): (Vec<&User<'_>>, Vec<&User<'_>>) =
                users.iter().partition(|user| {
                    self.keep.contains_key(user.task) || sources.contains(&(self.of, user.name))
                });
            if repeated.iter().any(|user| user.may_change_directory_of_run) {
                // Only a new identity leads to an unused directory.
                self.keep.clear();
                return self.rows.clear();
            }
            let mounted = repeated.iter().flat_map(|user| &user.claims);
            let in_doubt = mounted.filter(|(_, writes)| *writes || !is_latest);
            let mut needed: BTreeSet<&str> = in_doubt.map(|(name, _)| name.as_str()).collect();
            if !is_latest {
                needed.extend(self.find_needed_bindings(run));
            }
            let has_variable = needed.iter().any(|name| name.contains("$("));
            let is_needed = |name: &str| has_variable || needed.contains(name);
            let writers = kept
                .iter()
                .filter(|user| user.claims.iter().any(|(name, writes)| *writes && is_needed(name)));
            let tasks: BTreeSet<String> = writers.map(|user| user.task.to_owned()).collect();
            if tasks.is_empty() {
                return;
            }
            self.repeat(&tasks, objects);
        }
    }

    /// Returns the claims in the workspaces of all repeated tasks, including those that never started.
    fn find_needed_bindings<'a>(&self, run: &'a PipelineRun) -> Vec<&'a str> {
        let specs = run.status.iter().flat_map(|status| &status.pipeline_spec);
        let tasks = specs.flat_map(|spec| spec.tasks.iter().chain(&spec.finally));
        let repeated: Vec<&PipelineTask> =
            tasks.filter(|task| !self.keep.contains_key(&task.name)).collect();
        let to_needed_claim = |binding: &'a WorkspaceBinding| {
            let claim = binding.persistent_volume_claim.as_ref()?;
            let is_needed = repeated.iter().any(|task| may_use_workspace(task, &binding.name));
            is_needed.then_some(claim.claim_name.as_str())
        };
        run.spec.workspaces.iter().filter_map(to_needed_claim).collect()
    }
}

/// Returns whether a task binds a workspace of its run, or inherits it by using its variables.
fn may_use_workspace(task: &PipelineTask, name: &str) -> bool {
    let is_bound = task.workspaces.iter().any(|binding| {
        binding.workspace == name || binding.workspace.is_empty() && binding.name == name
    });
    is_bound || json!(task).to_string().contains(&format!("$(workspaces.{name}."))
}

/// Returns false if the only attempt of a TaskRun was refused before its first step, for example
/// because of a missing Secret.
fn may_have_run(task_run: &TaskRun) -> bool {
    task_run.status.as_ref().is_none_or(|status| {
        let mut reasons = status.steps.iter().map(|step| &step.termination_reason);
        status.steps.is_empty()
            || !status.retries_status.is_empty()
            || reasons.any(|reason| reason != "CreateContainerConfigError")
    })
}

/// Returns the TaskRuns and nested runs that use shared claims, or a directory for each run.
fn find_users<'a>(
    run: &PipelineRun,
    objects: &'a [Object],
    uid: &str,
    is_shared: &dyn Fn(&str) -> bool,
) -> Vec<User<'a>> {
    let mut users = Vec::new();
    let mut add = |(task, name): (&'a str, &'a str),
                   mut claims: Vec<(String, bool)>,
                   bindings: &[WorkspaceBinding],
                   definition: &dyn Fn() -> Value| {
        claims.retain(|(claim, _)| is_shared(claim));
        // The directories of a local run are volumes of a CSI driver.
        let mut directories = bindings.iter().filter(|binding| binding.csi.is_some());
        let may_change_directory_of_run = directories
            .any(|binding| depends_on_identity(&binding.sub_path, run, uid))
            || claims.iter().any(|(_, writes)| *writes)
                && depends_on_identity(&definition().to_string(), run, uid);
        if may_change_directory_of_run || !claims.is_empty() {
            users.push(User { task, name, claims, may_change_directory_of_run });
        }
    };
    for (task, task_run) in task_runs_by_task(objects) {
        let executed = task_run.status.as_ref().and_then(|status| status.task_spec.as_ref());
        let claims = find_claims(task_run).into_iter();
        let claims =
            claims.map(|(name, writes)| (name, writes && may_have_run(task_run))).collect();
        let definition = || json!([task_run.spec, executed]);
        add(
            (task, task_run.metadata.name.as_str()),
            claims,
            &task_run.spec.workspaces,
            &definition,
        );
    }
    for (task, starter) in run_starters_by_task(objects) {
        let bindings = &starter.spec.workspaces;
        let claims = find_bound_claims(bindings).into_iter().collect();
        add((task, starter.metadata.name.as_str()), claims, bindings, &|| json!(starter.spec));
    }
    users
}
