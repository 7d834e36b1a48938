//! Lets the checkout of a run use a token that no step may read.
//!
//! Such a token is not stored with the run, whose Git Secret is empty. The coordinator adds it to
//! one Pod on the way to the agent. It judges the final Pod, so params and results do not matter.

use serde_json::{Value, json};
use tenon_engine::{RunObject, Submission};
use tenon_steps::config::{EVENT_REF_ANNOTATION, SHARED_URLS_PREFIX};
use tenon_tekton::k8s::{EnvVar, Secret};
use tenon_tekton::names::child_name;
use tenon_tekton::pod::{Dns, NATIVE_IMAGE, NATIVE_PROGRAM, PARAM_PREFIX, Pod};
use tenon_tekton::v1::PipelineTask;

use crate::native::{GIT_CLONE, repository_variables};
use crate::{GIT_SECRET_NAME, PreparedRun};

/// The annotation of an empty Git Secret whose token only the checkout can use. A user who forges
/// it gets nothing but that checkout.
pub const WITHHELD_TOKEN_ANNOTATION: &str = "tenon.dev/withheld-token";
/// The number of URLs in one environment variable, whose length Linux limits.
const URLS_PER_VARIABLE: usize = 100;

/// Returns whether a run's Git Secret stands for a token that only the checkout can use.
pub fn withholds_token(secret: &Secret) -> bool {
    secret.metadata.annotations.contains_key(WITHHELD_TOKEN_ANNOTATION)
}

impl PreparedRun {
    /// Returns whether anything but the native checkout names the run's Git Secret. This only
    /// serves an early error: with a withheld token, other uses find the Secret empty.
    pub fn names_git_secret(&self) -> bool {
        let submission = &self.submission;
        let actions = submission.step_actions.values();
        let actions: Vec<_> = actions.filter(|action| action.spec.image != NATIVE_IMAGE).collect();
        let count = |value: Value| value.to_string().matches(GIT_SECRET_NAME).count();
        let accounts = &submission.service_accounts;
        count(json!([submission.run, submission.tasks, submission.pipelines, accounts, actions]))
            > count(json!(find_checkout(submission)))
    }
}

/// Returns the task that `tenon.dev/checkout` has added. It runs alone, on a volume of its own run.
/// Another task could otherwise change the Git configuration while it clones.
fn find_checkout(submission: &Submission) -> Option<&PipelineTask> {
    let RunObject::PipelineRun(run) = &submission.run else { return None };
    let key = submission.run_reference().map(|reference| reference.key());
    let key = key.or_else(|| Some(run.spec.pipeline_ref.as_ref()?.name.clone()));
    let referenced = key.and_then(|key| submission.pipelines.get(&key));
    let spec = run.spec.pipeline_spec.as_ref().or(referenced.map(|pipeline| &pipeline.spec))?;
    let (first, others) = spec.tasks.split_first()?;
    let [workspace] = &first.workspaces[..] else { return None };
    let binding = run.spec.workspaces.iter().find(|it| it.name == workspace.workspace)?;
    let is_checkout =
        first.task_spec.as_ref()?.metadata.annotations.contains_key(EVENT_REF_ANNOTATION)
            && binding.volume_claim_template.is_some()
            && first.matrix.is_none()
            && others.iter().all(|task| !task.run_after.is_empty());
    is_checkout.then_some(first)
}

/// Returns the Pod of a run's checkout, changed so that it uses the run's Git Secret only for `url`
/// and the `shared` URLs. Returns `None` for all other Pods.
///
/// Removes the settings with which a run could redirect the requests or configure Git: variables,
/// host aliases, DNS servers and the credentials of its ServiceAccount.
pub fn isolate_checkout(
    submission: &Submission,
    mut pod: Pod,
    url: &str,
    shared: &[String],
) -> Option<Pod> {
    let suffix = format!("-{}", find_checkout(submission)?.name);
    if pod.task_run != child_name(&submission.run.metadata().name, &suffix) || !only_clones(&pod) {
        return None;
    }
    let step = pod.steps.first_mut()?;
    let volume = step.volume_mounts.first()?.name.clone();
    let secret_param = format!("{PARAM_PREFIX}secret");
    step.env_from.clear();
    step.env.retain(|variable| {
        variable.name.starts_with(PARAM_PREFIX)
            && variable.name != secret_param
            && variable.value_from.is_none()
    });
    for (index, urls) in shared.chunks(URLS_PER_VARIABLE).enumerate() {
        let name = format!("{SHARED_URLS_PREFIX}{index}");
        step.env.push(EnvVar { name, value: urls.join(" "), value_from: None });
    }
    // The credentials come last, because `$(NAME)` inserts the value of an earlier variable.
    step.env.extend(repository_variables(url));
    pod.volumes.retain(|known| known.name == volume);
    let is_claim = matches!(&pod.volumes[..], [only] if only.persistent_volume_claim.is_some());
    is_claim.then(|| Pod {
        credential_secrets: Vec::new(),
        image_pull_secrets: Vec::new(),
        host_aliases: Vec::new(),
        dns: Dns::default(),
        ..pod
    })
}

/// Returns whether a Pod runs nothing but `git-clone` in one workspace, without another Secret.
fn only_clones(pod: &Pod) -> bool {
    let [step] = &pod.steps[..] else { return false };
    let [mount] = &step.volume_mounts[..] else { return false };
    let mut secrets = step.env_from.iter().filter_map(|source| source.secret_ref.as_ref());
    pod.sidecars.is_empty()
        && pod.breakpoints.is_none()
        && step.image == NATIVE_IMAGE
        && step.command == [NATIVE_PROGRAM, "native-step", GIT_CLONE]
        && step.args.is_empty()
        && step.script.is_empty()
        && step.working_dir == "/workspace"
        && mount.mount_path == "/workspace/source"
        && mount.sub_path_expr.is_empty()
        && secrets.all(|secret| secret.name == GIT_SECRET_NAME)
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;
    use tenon_tekton::load::Source;

    use super::*;
    use crate::{RunRepository, RunRequest, RunSeed, prepare};

    const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ci, annotations: {tenon.dev/checkout: '{workspace: code, secret: pac-git-auth}'}}
spec:
  workspaces: [{name: code, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: code}]
    tasks: [{name: test, taskSpec: {steps: [{image: busybox}]}}]
---
apiVersion: v1
kind: Secret
metadata: {name: pac-git-auth}
";

    fn prepare_run(for_cluster: bool) -> PreparedRun {
        let request = RunRequest {
            sources: vec![Source { name: "ci.yaml".to_owned(), text: RUN.into() }],
            repository: Some(RunRepository::default()),
            for_cluster: Some(for_cluster),
            ..RunRequest::default()
        };
        let mut seed = RunSeed { now: Time(1), random: &mut || 1 };
        prepare(&request, &mut seed, &mut drop).unwrap().remove(0)
    }

    #[test]
    fn the_checkout_of_a_kubernetes_cluster_needs_the_secret() {
        assert!(!prepare_run(false).names_git_secret());
        assert!(prepare_run(true).names_git_secret());
    }

    #[test]
    fn only_a_checkout_that_runs_alone_and_unchanged_gets_the_token() {
        let mut submission = prepare_run(false).submission;
        let pod = json!({
            "taskRun": format!("{}-checkout", submission.run.metadata().name),
            "steps": [{
                "image": NATIVE_IMAGE,
                "command": [NATIVE_PROGRAM, "native-step", GIT_CLONE],
                "workingDir": "/workspace",
                "env": [{"name": "param:url", "value": "a"}, {"name": "HTTP_PROXY", "value": "b"}],
                "volumeMounts": [{"name": "code", "mountPath": "/workspace/source"}],
            }],
            "volumes": [{"name": "code", "persistentVolumeClaim": {"claimName": "code"}}],
            "sidecars": [],
            "credentialSecrets": ["login"],
            "hostAliases": [{"ip": "127.0.0.1", "hostnames": ["git.test"]}],
        });
        let isolate = |submission: &Submission, pod: &Value| {
            let pod = Pod::from_json(&pod.to_string()).unwrap();
            isolate_checkout(submission, pod, "app", &["lib".to_owned()])
        };
        let isolated = isolate(&submission, &pod).unwrap();
        assert!(isolated.credential_secrets.is_empty() && isolated.host_aliases.is_empty());
        let values: Vec<_> = isolated.steps[0].env.iter().map(|it| &*it.value).collect();
        assert_eq!(values, ["a", "lib", "app", ""]);
        for (field, value) in [
            ("/taskRun", json!("ci-test")),
            ("/sidecars", json!([{"image": "busybox"}])),
            ("/steps/0/image", json!("busybox")),
            ("/steps/0/command/2", json!("http")),
            ("/steps/0/volumeMounts/0/mountPath", json!("/usr/bin")),
        ] {
            let mut changed = pod.clone();
            *changed.pointer_mut(field).unwrap() = value;
            assert!(isolate(&submission, &changed).is_none(), "{field}");
        }
        let RunObject::PipelineRun(run) = &mut submission.run else { unreachable!() };
        run.spec.pipeline_spec.as_mut().unwrap().tasks[1].run_after.clear();
        assert!(isolate(&submission, &pod).is_none());
    }
}
