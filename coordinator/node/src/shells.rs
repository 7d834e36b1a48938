//! The configuration of a shell for a step (`tenon shell`), which is created from the stored data
//! of its run.
//!
//! A shell for an ended run has copies of the workspaces, and reports nothing. It can therefore change
//! no claim, cache or status. Submitters may open it unless the task or its files can contain
//! credentials.

use std::collections::BTreeMap;

use tenon_common::ended_run::{EndedRun, task_runs};
use tenon_common::rerun::StoredRunInput;
use tenon_consensus::Role;
use tenon_engine::rerun::StartFiles;
use tenon_engine::task_cache::HIDDEN_SECRET_MARK;
use tenon_engine::{Claim, RunId};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::{PreparedRun, RunMaterials};
use tenon_proto::agent::v1::{AttemptId, ShellFile, ShellOrder, TaskInvocation};
use tenon_replica::event_log::DocumentKind;
use tenon_service::documents::{document, objects_of};
use tenon_service::origins::trusted_origin;
use tenon_tekton::k8s::Secret;
use tenon_tekton::pod::{HostPermission, Pod};
use tenon_tekton::v1::TaskRun;

use super::Handle;
use super::membership::stopping_error;
use super::runs::written_credentials::has_id_token;

impl Handle {
    /// Returns the data that an agent needs to open a shell in the environment of an earlier
    /// attempt. The caller must fill in the agent and the placement. Blocks the thread.
    ///
    /// Fails with `unavailable/not-leader` if this coordinator is not the leader, or with
    /// `conflict/run-active` if the run has not ended. If `is_restricted`, fails with
    /// `denied/repository-secrets` except for a task without credentials in a pull request.
    pub fn shell_environment(
        &self,
        run: RunId,
        attempt: &AttemptId,
        is_restricted: bool,
    ) -> Result<ShellOrder> {
        let member = self.require_member()?;
        if member.standing.raft().role != Role::Leader {
            return Err(self.not_leader());
        }
        let (mut submission, materials, record) = self.submission(run)?;
        let origin = trusted_origin(&submission, &materials, &record);
        // The run can be older than the list of a Secret that the shell gets.
        submission.host_limits.add_lists(self.read_lists_of_run(&materials, &origin)?);
        let deny = |why: &str| {
            let message = format!("{why}, so only an operator can open this shell");
            Fault::new(codes::DENIED_REPOSITORY_SECRETS, message).hint(format!(
                "ask an operator of the namespace {}; unless a task with credentials could write \
                 to its files, you can repeat a task with `tenon runs reproduce {run}`",
                origin.namespace
            ))
        };
        if is_restricted && origin.pull_request.is_none() {
            let why = format!(
                "run {run} can use credentials of its repository, and is not for a pull request"
            );
            return Err(deny(&why));
        }
        if is_restricted && record.objects.is_none() {
            return Err(deny(&format!(
                "run {run} has not ended, and a shell could change its result"
            )));
        }
        if record.objects.is_none() {
            // The run is in progress. If a breakpoint holds one of its steps, the agent knows the
            // configuration.
            let attempt = Some(attempt.clone());
            let task = TaskInvocation { attempt, ..TaskInvocation::default() };
            return Ok(ShellOrder { task: Some(task), ..ShellOrder::default() });
        }
        let objects = document(&member.events, objects_of(&record)?, DocumentKind::Objects)?;
        let secrets = materials.available_secrets(&[]).into_iter();
        let secrets = secrets.map(|(name, secret)| (name.to_owned(), secret.clone())).collect();
        // A task can have got a limited Secret after an approval, so all Secrets count as available.
        let all_secrets = RunMaterials {
            secrets: materials
                .secrets
                .keys()
                .map(|name| (name.clone(), Secret::default()))
                .collect(),
            ..RunMaterials::default()
        };
        let is_separate = record.homes.values().any(Claim::is_separate);
        let files = is_separate.then(|| self.read_run_files(&submission, &record)).transpose()?;
        let original =
            StoredRunInput::new(&PreparedRun { submission, materials }, |_| String::new());
        let past = EndedRun::new(original, Some(&objects), "")?;
        let AttemptId { task_run: name, attempt: number, .. } = attempt;
        let task_run =
            task_runs(past.objects()).find(|it| it.metadata.name == *name).ok_or_else(|| {
                Fault::new(codes::NOT_FOUND_ATTEMPT, format!("run {run} has no TaskRun {name:?}"))
            })?;
        let mut configuration =
            past.attempt(task_run, (*number, 0), secrets, &[].into()).map_err(|why| {
                let message =
                    format!("cannot create the configuration of TaskRun {name}: {}", why.message);
                Fault::new(codes::CONFLICT_SURROUNDINGS, message)
            })?;
        let pod = Pod::from_json(&configuration.task.pod_json).map_err(Fault::internal)?;
        if is_restricted {
            if let Some(credentials) = find_credentials(task_run, &pod, &all_secrets)? {
                return Err(deny(&format!("TaskRun {name} has {credentials}")));
            }
            configuration.task.mask.clear();
        }
        let claims = pod
            .claims()
            .into_keys()
            .map(|name| (name.to_owned(), format!("{}/{name}", pod.namespace)));
        let claims: Vec<(String, String)> = claims.collect();
        let task_run_name = name.clone();
        let saved = self.query_blocking(move |it| {
            let shared = |key: &str| {
                let mut claims = it.replica().engine().shared_claims();
                claims.find(|(known, _)| *known == key)?.1.place.clone()
            };
            let claims = claims.into_iter().filter_map(|(name, key)| {
                let claim = record.homes.get(&key).cloned().or_else(|| shared(&key))?;
                // The final files of a separate claim contain changes that the task has never seen.
                if let Some(files) = files.as_ref().filter(|_| claim.is_separate()) {
                    return match files.history.files_at_start(&task_run_name, &name)? {
                        StartFiles::Saved(snapshot) => Some((name, snapshot.to_owned())),
                        StartFiles::Initial | StartFiles::Unknown => None,
                    };
                }
                Some((name, claim.snapshot()?.to_owned()))
            });
            claims.collect()
        });
        let snapshots: BTreeMap<String, String> = saved.ok_or_else(stopping_error)?;
        if is_restricted && let Some(why) = self.find_written_credentials(run, snapshots.clone())? {
            return Err(deny(&why));
        }
        let left =
            configuration.left.into_iter().map(|(path, content)| ShellFile { path, content });
        Ok(ShellOrder {
            task: Some(configuration.task),
            left: left.collect(),
            snapshots: snapshots.into_iter().collect(),
            request: None,
        })
    }
}

/// Describes something with which a shell in a task could reach credentials. Secrets for pulling
/// images do not count, because only the agent reads them.
fn find_credentials(
    task_run: &TaskRun,
    pod: &Pod,
    materials: &RunMaterials,
) -> Result<Option<String>> {
    let in_containers = Pod { image_pull_secrets: Vec::new(), ..pod.clone() };
    if let Some(name) = materials.select_secret_names(&in_containers, &[]).first() {
        return Ok(Some(format!("the Secret {name}")));
    }
    if has_id_token(pod) {
        return Ok(Some("an ID token".to_owned()));
    }
    if serde_json::to_string(task_run).map_err(Fault::internal)?.contains(HIDDEN_SECRET_MARK) {
        return Ok(Some("the value of a Secret in a param or result".to_owned()));
    }
    let permissions = pod.required_permissions();
    let reaches_machine = permissions.iter().any(|it| *it != HostPermission::HostNetwork);
    Ok(reaches_machine.then(|| "special permissions on the agent's machine".to_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_shell_could_reach_all_credentials_but_those_for_images() {
        let secrets = [("key".to_owned(), Secret::default())].into();
        let materials = RunMaterials { secrets, ..RunMaterials::default() };
        let find = |pod: Value| {
            let pod = serde_json::from_value(pod).unwrap();
            find_credentials(&TaskRun::default(), &pod, &materials).unwrap().unwrap_or_default()
        };
        assert_eq!(find(json!({"imagePullSecrets": [{"name": "key"}], "hostNetwork": true})), "");
        assert_eq!(find(json!({"credentialSecrets": ["key"]})), "the Secret key");
        let sidecar = json!({"envFrom": [{"secretRef": {"name": "key"}}]});
        assert_eq!(find(json!({"sidecars": [sidecar]})), "the Secret key");
        let token = json!({"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}});
        assert_eq!(find(json!({"volumes": [token]})), "an ID token");
        let step = json!({"securityContext": {"privileged": true}});
        assert!(find(json!({"steps": [step]})).starts_with("special permissions"));
    }
}
