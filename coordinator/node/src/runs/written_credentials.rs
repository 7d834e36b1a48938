//! Finds a task that could have written credentials of a repository to the snapshots of a run.
//!
//! A pipeline can delete such a file before it ends, but earlier snapshots still contain it. Only
//! operators may therefore get their files.

use std::collections::{BTreeMap, BTreeSet};

use tenon_common::ended_run::task_runs;
use tenon_engine::task_cache::HIDDEN_SECRET_MARK;
use tenon_engine::{Rerun, RunId, VerifiedOrigin};
use tenon_fault::{Fault, Result};
use tenon_intake::{GIT_SECRET_NAME, RunMaterials};
use tenon_replica::event_log::DocumentKind;
use tenon_replica::history::objects_from_json;
use tenon_replica::replica::RunRecord;
use tenon_service::documents::{document, objects_of};
use tenon_service::origins::trusted_origin;
use tenon_service::run_secrets::is_of_repository;
use tenon_tekton::Object;
use tenon_tekton::k8s::Secret;
use tenon_tekton::pod::{NATIVE_IMAGE, Pod};
use tenon_tekton::v1::TaskRun;

use super::reproduction::plan_pod;
use crate::Handle;
use crate::trace_export::span_source::replay_run;

/// The maximum length of a chain of reruns that is examined.
const MAX_RERUNS: usize = 32;

/// The name of a claim, and the ID of one of its snapshots or layers.
type ClaimSnapshot = (String, String);

/// The credentials of a run that submitters must not get.
struct GuardedCredentials {
    /// The Secrets, without their values.
    secrets: RunMaterials,
    includes_id_tokens: bool,
}

impl GuardedCredentials {
    fn of(origin: &VerifiedOrigin, materials: &RunMaterials) -> GuardedCredentials {
        // The author of a pull request can read everything that needs no approval anyway.
        let is_request = origin.pull_request.is_some();
        let is_guarded = |name: &str, secret: &Secret| match materials.limited.get(name) {
            Some(limited) => limited.secret.is_some(),
            None if is_request => false,
            None => is_of_repository(secret) || name == GIT_SECRET_NAME,
        };
        let guarded = materials.secrets.iter().filter(|(name, secret)| is_guarded(name, secret));
        let secrets = guarded.map(|(name, _)| (name.clone(), Secret::default())).collect();
        GuardedCredentials {
            secrets: RunMaterials { secrets, ..RunMaterials::default() },
            includes_id_tokens: origin.has_repository() && !is_request,
        }
    }

    fn is_empty(&self) -> bool {
        self.secrets.secrets.is_empty() && !self.includes_id_tokens
    }

    /// Describes a credential that a task could have written to a file.
    fn find_in(&self, task_run: &TaskRun, pod: &Pod) -> Result<Option<String>> {
        let mut pod = Pod { image_pull_secrets: Vec::new(), ..pod.clone() };
        // The native checkout keeps its credentials out of the workspace.
        pod.steps.retain(|step| {
            step.image != NATIVE_IMAGE || step.command.last().is_none_or(|it| it != "git-clone")
        });
        if pod.steps.is_empty() && pod.sidecars.is_empty() {
            return Ok(None);
        }
        if let Some(name) = self.secrets.select_secret_names(&pod, &[]).first() {
            return Ok(Some(format!("the Secret {name}")));
        }
        if self.includes_id_tokens && has_id_token(&pod) {
            return Ok(Some("an ID token".to_owned()));
        }
        let json = serde_json::to_string(&task_run.spec).map_err(Fault::internal)?;
        let has_value = !self.secrets.secrets.is_empty() && json.contains(HIDDEN_SECRET_MARK);
        Ok(has_value.then(|| "the value of a Secret in a param".to_owned()))
    }

    /// Describes a task with credentials that could write to the claims in `sources`. Adds the claims
    /// from which other tasks could have copied files to them.
    fn find_writer(
        &self,
        mut tasks: Vec<(&TaskRun, Pod)>,
        sources: &mut BTreeSet<String>,
    ) -> Result<Option<String>> {
        loop {
            let is_writer = |(_, pod): &(&TaskRun, Pod)| {
                pod.claims().iter().any(|(name, access)| access.writes && sources.contains(*name))
            };
            let writers;
            (writers, tasks) = tasks.into_iter().partition::<Vec<_>, _>(is_writer);
            if writers.is_empty() {
                return Ok(None);
            }
            for (task_run, pod) in writers {
                if let Some(credential) = self.find_in(task_run, &pod)? {
                    let name = &task_run.metadata.name;
                    return Ok(Some(format!(
                        "TaskRun {name} had {credential}, and could have written it to the files"
                    )));
                }
                sources.extend(pod.claims().into_keys().map(str::to_owned));
            }
        }
    }
}

/// Returns whether a Pod requests an ID token.
pub(crate) fn has_id_token(pod: &Pod) -> bool {
    let projected = pod.volumes.iter().filter_map(|volume| volume.projected.as_ref());
    projected.flat_map(|it| &it.sources).any(|source| source.service_account_token.is_some())
}

/// Returns whether these claims all belong to the run, and not, for example, to its parent.
fn is_only_own(record: &RunRecord, snapshots: &[ClaimSnapshot]) -> bool {
    let own = record.homes.iter().filter(|(_, claim)| claim.lender.is_none());
    let own = own.filter_map(|(key, _)| Some(key.split_once('/')?.1));
    let own: BTreeSet<&str> = own.collect();
    snapshots.iter().all(|(name, _)| own.contains(name.as_str()))
}

/// Returns the name of a custom task that could pass one of these claims to a child run.
fn find_custom_run<'a>(objects: &'a [Object], claims: &BTreeSet<String>) -> Option<&'a str> {
    objects.iter().find_map(|object| {
        let Object::CustomRun(run) = object else { return None };
        let bindings = run.spec.workspaces.iter();
        let mut bound = bindings.filter_map(|it| it.persistent_volume_claim.as_ref());
        bound.any(|claim| claims.contains(&claim.claim_name)).then_some(run.metadata.name.as_str())
    })
}

/// Returns the snapshots that a rerun has taken from the earlier run for these claims.
fn inherited_snapshots(rerun: Option<&Rerun>, claims: &BTreeSet<String>) -> Vec<ClaimSnapshot> {
    let homes = rerun.into_iter().flat_map(|rerun| &rerun.claims).flat_map(|it| &it.homes);
    let inherited = homes.filter_map(|(key, claim)| {
        let name = claims.get(key.split_once('/')?.1)?;
        Some(claim.snapshots().map(|snapshot| (name.clone(), snapshot.to_owned())))
    });
    inherited.flatten().collect()
}

impl Handle {
    /// Returns why snapshots of an ended run, given by the names of their claims, could contain
    /// credentials that submitters must not get. Blocks the thread.
    pub(crate) fn find_written_credentials(
        &self,
        run: RunId,
        snapshots: BTreeMap<String, String>,
    ) -> Result<Option<String>> {
        let mut snapshots = Vec::from_iter(snapshots);
        let (mut submission, mut materials, mut record) = self.submission(run)?;
        for _ in 0..MAX_RERUNS {
            let origin = trusted_origin(&submission, &materials, &record);
            let guarded = GuardedCredentials::of(&origin, &materials);
            if snapshots.is_empty() || guarded.is_empty() {
                return Ok(None);
            }
            if origin.is_nested && !is_only_own(&record, &snapshots) {
                break;
            }
            let member = self.require_member()?;
            let content = document(&member.events, objects_of(&record)?, DocumentKind::Objects)?;
            let objects = objects_from_json(&content)?;
            let later = self.find_later_task_runs(submission.run_id, &snapshots)?;
            // A task without a valid Pod has not run.
            let tasks = task_runs(&objects).filter(|it| !later.contains(&it.metadata.name));
            let tasks = tasks.filter_map(|task_run| {
                let spec = task_run.status.as_ref()?.task_spec.as_ref()?;
                Some((task_run, plan_pod(task_run, spec, &submission).ok()?))
            });
            let mut sources = snapshots.into_iter().map(|(name, _)| name).collect();
            if let Some(why) = guarded.find_writer(tasks.collect(), &mut sources)? {
                return Ok(Some(why));
            }
            if let Some(name) = find_custom_run(&objects, &sources) {
                return Ok(Some(format!(
                    "CustomRun {name} could have started a run that wrote credentials to the files"
                )));
            }
            snapshots = inherited_snapshots(submission.rerun.as_ref(), &sources);
            let rerun = submission.rerun.as_ref().filter(|_| !snapshots.is_empty());
            let Some(earlier) = rerun.map(|rerun| rerun.of) else { return Ok(None) };
            if member.index.get(earlier)?.is_none() {
                break;
            }
            (submission, materials, record) = self.submission(earlier)?;
        }
        Ok(Some("the files are from another run, whose credentials are unknown".to_owned()))
    }

    /// Returns the TaskRuns whose first event follows the creation of all these snapshots.
    fn find_later_task_runs(
        &self,
        run: RunId,
        snapshots: &[ClaimSnapshot],
    ) -> Result<BTreeSet<String>> {
        let mut missing: BTreeSet<&str> = snapshots.iter().map(|(_, id)| id.as_str()).collect();
        let mut is_later = BTreeMap::new();
        replay_run(&self.events(), run, u64::MAX, &mut |event| {
            if let Some(task_run) = &event.task_run {
                is_later.entry(task_run.clone()).or_insert(missing.is_empty());
            }
            for used in &event.workspaces {
                let saved = used.saved.as_ref().map(|it| &*it.snapshot);
                for snapshot in
                    saved.into_iter().chain(used.restored.iter().map(|it| &*it.snapshot))
                {
                    missing.remove(snapshot);
                }
            }
        })?;
        Ok(is_later.into_iter().filter_map(|(name, is_later)| is_later.then_some(name)).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Creates a Pod with a step that reads one claim, and writes to another.
    fn pod(reads: &str, writes: &str, mut step: Value) -> Pod {
        step["volumeMounts"] = json!([
            {"name": "in", "mountPath": "/in", "readOnly": true},
            {"name": "out", "mountPath": "/out"},
        ]);
        let volumes = json!([
            {"name": "in", "persistentVolumeClaim": {"claimName": reads}},
            {"name": "out", "persistentVolumeClaim": {"claimName": writes}},
        ]);
        serde_json::from_value(json!({"steps": [step], "volumes": volumes})).unwrap()
    }

    #[test]
    fn a_credential_reaches_the_claims_to_which_other_tasks_can_copy_it() {
        let secrets = [("key".to_owned(), Secret::default())].into();
        let secrets = RunMaterials { secrets, ..RunMaterials::default() };
        let guarded = GuardedCredentials { secrets, includes_id_tokens: true };
        let env = json!([{"secretRef": {"name": "key"}}]);
        let clone = json!({"image": NATIVE_IMAGE, "command": ["git-clone"], "envFrom": env});
        let mut with_token = pod("source", "cloud", json!({}));
        let token = json!({"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}});
        with_token.volumes.push(serde_json::from_value(token).unwrap());
        let pods = [
            pod("none", "source", clone),
            pod("source", "login", json!({"envFrom": env})),
            pod("login", "copy", json!({})),
            with_token,
        ];
        let task_run = TaskRun::default();
        let find = |claim: &str| {
            let tasks = pods.iter().map(|pod| (&task_run, pod.clone())).collect();
            guarded.find_writer(tasks, &mut [claim.to_owned()].into()).unwrap()
        };
        assert_eq!(find("source"), None);
        assert!(find("login").unwrap().contains("the Secret key"));
        assert!(find("copy").unwrap().contains("the Secret key"));
        assert!(find("cloud").unwrap().contains("an ID token"));
    }

    #[test]
    fn a_rerun_inherits_all_layers_of_a_separate_workspace() {
        let layer = |id| {
            let writer =
                json!({"run": "01MARJSXWZ63ZEQJB6JJJGASQQ", "task": id, "taskRun": id, "name": id});
            json!({"writer": writer, "snapshot": id, "bytes": 0, "seen": []})
        };
        let history =
            json!({"layers": [layer("checkout"), layer("login")], "merges": [], "starts": {}});
        let claim = json!({"home": "", "moves": 0, "files": "none", "history": history});
        let claims = json!({"run": "01MARJSXWZ63ZEQJB6JJJGASQQ", "uid": "", "homes": {"default/source": claim}});
        let rerun =
            serde_json::from_value(json!({"of": "01MARJSXWZ63ZEQJB6JJJGASQQ", "claims": claims}))
                .unwrap();
        let inherited = inherited_snapshots(Some(&rerun), &["source".to_owned()].into());
        assert_eq!(Vec::from_iter(inherited.iter().map(|(_, id)| id)), ["checkout", "login"]);
    }

    #[test]
    fn a_pull_request_only_guards_the_limited_secrets_that_it_gets() {
        let materials = json!({"config_maps": {}, "secrets": {"approved": {}, "denied": {},
            "plain": {"metadata": {"annotations": {"tenon.dev/repository-secret": "app"}}}},
            "limited": {"approved": {"limits": {}, "secret": {}}, "denied": {"limits": {}}}});
        let materials: RunMaterials = serde_json::from_value(materials).unwrap();
        let names = |pull_request| {
            let origin = VerifiedOrigin { pull_request, ..VerifiedOrigin::default() };
            Vec::from_iter(GuardedCredentials::of(&origin, &materials).secrets.secrets.into_keys())
        };
        assert_eq!(names(Some(1)), ["approved"]);
        assert_eq!(names(None), ["approved", "plain"]);
    }
}
