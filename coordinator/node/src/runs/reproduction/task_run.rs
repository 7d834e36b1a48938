//! Converts the first attempt of a TaskRun to a standalone TaskRun for another machine.
//!
//! Later attempts start with the files that the failed ones have left, so only the first attempt
//! shows the original failure.

use std::collections::BTreeMap;

use tenon_common::ended_run::status_of;
use tenon_engine::Submission;
use tenon_engine::declared_paths::{BUILD_CACHE_PATHS, CACHE_PATHS, INPUTS};
use tenon_engine::task_cache::recipe::{MODE, OFF, REFRESH};
use tenon_fault::Result;
use tenon_tekton::budget::Budget;
use tenon_tekton::hosts::ALLOWED_HOSTS;
use tenon_tekton::k8s::{ObjectMeta, ServiceAccount};
use tenon_tekton::pod::{NATIVE_IMAGE, PlanInput, Pod, claim_templates, plan};
use tenon_tekton::v1::{TaskRun, TaskRunSpec, TaskRunStatus, TaskSpec};

use super::not_reproducible;
use crate::runs::written_credentials::has_id_token;

/// The prefixes of the labels and annotations that only concern the run on the cluster.
const CLUSTER_KEYS: [&str; 7] = [
    "tenon.dev/backend",
    "tenon.dev/cache-key",
    "tenon.dev/cache-run",
    "tenon.dev/cache-status",
    "tenon.dev/concurrency-",
    "tenon.dev/priority",
    "tenon.dev/private-claims",
];
const TEST_REPORTS: &str = "tenon.dev/test-reports";
const INCOMPLETE_TEST_REPORTS: &str = "tenon.dev/incomplete-test-reports";

/// The first attempt of a TaskRun.
pub(super) struct FirstAttempt<'a> {
    task_run: &'a TaskRun,
    status: &'a TaskRunStatus,
    /// The executed Task, whose StepActions and variables are replaced.
    spec: &'a TaskSpec,
    pub service_account: Option<&'a ServiceAccount>,
    /// The Pod of the attempt. It contains placeholders instead of the Secrets in results.
    pub pod: Pod,
}

fn find_service_account<'a>(
    task_run: &TaskRun,
    submission: &'a Submission,
) -> Option<&'a ServiceAccount> {
    let name = task_run.spec.service_account_name.as_str();
    submission.service_accounts.get(if name.is_empty() { "default" } else { name })
}

/// Creates the Pod of a TaskRun from the Task in its status, or says why this is not possible.
pub(crate) fn plan_pod(
    task_run: &TaskRun,
    task_spec: &TaskSpec,
    submission: &Submission,
) -> std::result::Result<Pod, String> {
    let planned = plan(&PlanInput {
        task_run,
        task_spec,
        task_name: &task_run.metadata.name,
        step_actions: &BTreeMap::new(),
        service_account: find_service_account(task_run, submission),
        retry_count: 0,
        run_uid: &task_run.metadata.uid,
        flags: &submission.flags,
        budget: &Budget::new(),
    });
    planned.map(|planned| planned.pod).map_err(|why| why.message)
}

impl<'a> FirstAttempt<'a> {
    /// Fails unless an agent has received the attempt.
    pub fn new(
        task: &str,
        task_run: &'a TaskRun,
        submission: &'a Submission,
    ) -> Result<FirstAttempt<'a>> {
        let status = status_of(task_run, 1)
            .filter(|status| status.steps.iter().any(|step| !step.container.is_empty()));
        let Some((status, spec)) = status.and_then(|it| Some((it, it.task_spec.as_ref()?))) else {
            let hint = format!("`tenon runs explain {}` shows the reason", submission.run_id);
            return Err(not_reproducible(task, "no agent has executed it").hint(hint));
        };
        let service_account = find_service_account(task_run, submission);
        let pod =
            plan_pod(task_run, spec, submission).map_err(|why| not_reproducible(task, &why))?;
        Ok(FirstAttempt { task_run, status, spec, service_account, pod })
    }

    fn reason(&self) -> &str {
        self.status.conditions.first().map_or("", |condition| condition.reason.as_str())
    }

    pub fn has_timed_out(&self) -> bool {
        self.reason() == "TaskRunTimeout"
    }

    pub fn failed_step(&self) -> Option<&str> {
        let mut steps = self.status.steps.iter();
        let failed = steps.find(|step| {
            step.terminated.as_ref().is_some_and(|end| end.exit_code != 0)
                && !matches!(step.termination_reason.as_str(), "Continued" | "Skipped")
        });
        failed.map(|step| step.name.as_str())
    }

    /// Returns a reference that selects exactly the image that the agent has used, by the name of
    /// the image in the task.
    pub fn images(&self) -> BTreeMap<String, String> {
        let steps = self.pod.steps.iter().zip(&self.status.steps);
        let steps = steps.map(|(step, state)| (&step.image, &state.image_id, &state.terminated));
        let sidecars = self.pod.sidecars.iter().zip(&self.status.sidecars);
        let sidecars = sidecars.map(|(it, state)| (&it.image, &state.image_id, &state.terminated));
        let known = steps.chain(sidecars).filter_map(|(name, id, end)| {
            let is_docker = end.as_ref()?.container_id.starts_with("docker://");
            Some((name.clone(), pin_image(name, id, is_docker)?))
        });
        known.collect()
    }

    /// Returns the standalone TaskRun, and the settings of the original that it lacks.
    pub fn to_standalone(&self, submission: &Submission) -> (TaskRun, Vec<String>) {
        let mut differences = Vec::new();
        let mut task_spec = self.spec.clone();
        // An image can come from the `stepTemplate`.
        for (step, planned) in task_spec.steps.iter_mut().zip(&self.pod.steps) {
            step.image.clone_from(&planned.image);
        }
        let mut spec = TaskRunSpec {
            task_spec: Some(task_spec),
            task_ref: None,
            debug: None,
            retries: 0,
            status: String::new(),
            status_message: String::new(),
            ..self.task_run.spec.clone()
        };
        claim_templates(&mut spec.workspaces, &self.task_run.metadata.uid);
        if let Some(template) = &mut spec.pod_template {
            let selector = std::mem::take(&mut template.node_selector);
            if !template.affinity.take().is_null() || !selector.is_empty() {
                differences.push("the task selects its agents by their labels".to_owned());
            }
        }
        if has_id_token(&self.pod) {
            differences.push("the task gets no ID token of the cluster".to_owned());
        }
        let metadata = self.to_local_metadata(submission, &mut differences);
        let (api_version, kind) = ("tekton.dev/v1".to_owned(), "TaskRun".to_owned());
        (TaskRun { api_version, kind, metadata, spec, status: None }, differences)
    }

    fn to_local_metadata(
        &self,
        submission: &Submission,
        differences: &mut Vec<String>,
    ) -> ObjectMeta {
        let ObjectMeta { name, namespace, mut labels, mut annotations, .. } =
            self.task_run.metadata.clone();
        for entries in [&mut labels, &mut annotations] {
            entries.retain(|key, _| !CLUSTER_KEYS.iter().any(|prefix| key.starts_with(prefix)));
        }
        let uses_caches = annotations.get(MODE).is_none_or(|mode| mode.trim() != OFF);
        let lists = |key: &str| annotations.get(key).is_some_and(|paths| !paths.trim().is_empty());
        let has_directories = uses_caches && (lists(CACHE_PATHS) || lists(BUILD_CACHE_PATHS));
        let has_inputs = uses_caches && lists(INPUTS);
        if has_directories {
            differences.push("the task's cached directories start without a cache".to_owned());
        }
        if has_directories && has_inputs {
            differences.push("the task sees files that it does not declare as inputs".to_owned());
        }
        // Only a task that is cached is limited to its inputs. But it must not fill the user's
        // cached directories, which their own runs would then use.
        let mode = if has_inputs && !has_directories { REFRESH } else { OFF };
        annotations.insert(MODE.to_owned(), mode.to_owned());
        // A task needs no reports if it only inherits their paths, but a standalone TaskRun does.
        let of_run = submission.run.metadata();
        let is_inherited = of_run.name != name
            && annotations.contains_key(TEST_REPORTS)
            && annotations.get(TEST_REPORTS) == of_run.annotations.get(TEST_REPORTS);
        if is_inherited && self.reason() != "TestReportsIncomplete" {
            annotations.entry(INCOMPLETE_TEST_REPORTS.to_owned()).or_insert("warn".to_owned());
        }
        let mut limits = submission.host_limits_of(&self.pod);
        // An invalid list stays in the annotation, so that the task is refused again.
        if self.pod.add_own_hosts(&mut limits).is_ok() {
            annotations.remove(ALLOWED_HOSTS);
            annotations
                .extend(limits.to_list().map(|list| (ALLOWED_HOSTS.to_owned(), list.into())));
        }
        ObjectMeta { name, namespace, labels, annotations, ..ObjectMeta::default() }
    }
}

/// Converts the image ID that an agent has reported to a reference. Docker reports a bare ID for an
/// image without a registry, and Tenon's own containers report the digest of the manifest.
fn pin_image(name: &str, id: &str, is_docker: bool) -> Option<String> {
    if name == NATIVE_IMAGE || !id.contains("sha256:") {
        return None;
    }
    if id.contains('@') || is_docker {
        return Some(id.to_owned());
    }
    let tag = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    Some(format!("{}@{id}", tag.map_or(name, |(repository, _)| repository)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_ids_of_all_backends_become_references() {
        for (name, id, is_docker, expected) in [
            ("app:1", "mirror/app@sha256:1", true, Some("mirror/app@sha256:1")),
            ("app:1", "sha256:1", true, Some("sha256:1")),
            ("host:5000/app:1", "sha256:1", false, Some("host:5000/app@sha256:1")),
            ("host:5000/app", "sha256:1", false, Some("host:5000/app@sha256:1")),
            ("app", "", false, None),
            (NATIVE_IMAGE, "sha256:1", true, None),
        ] {
            assert_eq!(pin_image(name, id, is_docker).as_deref(), expected);
        }
    }
}
