//! Converts the cluster's description of a task to a run for this machine.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use tenon_engine::{RunId, RunObject, Submission};
use tenon_intake::{PreparedRun, RunMaterials};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::Reproduction;
use tenon_tekton::duration::GoDuration;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::{ConfigMap, ServiceAccount};
use tenon_tekton::pod::NATIVE_IMAGE;
use tenon_tekton::v1::{Task, TaskRef, TaskRun};

use super::secrets::GivenSecrets;
use crate::args::{ReproductionBackend, RunsReproduceArgs};
use crate::codes;

/// A reproduced task, whose claims are not bound to directories yet.
pub struct LocalRun {
    id: RunId,
    pub task_run: TaskRun,
    flags: FeatureFlags,
    service_accounts: BTreeMap<String, ServiceAccount>,
    materials: RunMaterials,
    /// The option that has created each Secret, by the name of the Secret.
    pub secret_sources: BTreeMap<String, String>,
    /// Texts for the user about everything that is not as on the cluster.
    pub differences: Vec<String>,
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot read the task of the cluster: {error}"))
            .hint("use the same release of Tenon as the cluster")
    })
}

impl LocalRun {
    /// Fails if the task needs a Secret that the user has not given, or if a fork could choose an
    /// image that only the user can read.
    pub fn new(
        id: RunId,
        reproduction: &Reproduction,
        is_of_fork: bool,
        args: &RunsReproduceArgs,
    ) -> Result<LocalRun, Failure> {
        let mut differences = reproduction.differences.clone();
        let given = GivenSecrets::read(&args.secrets, reproduction, &mut differences)?;
        let mut task_run: TaskRun = parse(&reproduction.task_run_json)?;
        if args.backend == ReproductionBackend::Host {
            differences.push("the steps use the programs of this machine, not images".to_owned());
        } else if args.image_tags {
            differences.push("images are selected by their names, not by digests".to_owned());
        } else {
            let unknown = pin_images(&mut task_run, &reproduction.images);
            if let Some(image) = unknown.first().filter(|_| is_of_fork) {
                return Err(unknown_image_of_fork(image));
            }
            for image in unknown.iter().filter(|image| !image.contains('@')) {
                differences.push(format!("the agent has recorded no digest of the image {image}"));
            }
        }
        if args.image_map.is_some() {
            differences.push("--image-map can replace the images".to_owned());
        }
        if args.shell && !reproduction.timed_out {
            // Time spent in the shell would count towards the timeout.
            task_run.spec.timeout = Some(GoDuration(0));
        }
        let json =
            serde_json::to_string(&task_run).map_err(|it| Failure::new(Exit::Internal, it))?;
        let task_run = parse(&given.fill_placeholders(&json, reproduction))?;
        let mut materials = given.materials;
        for json in &reproduction.config_maps_json {
            let map: ConfigMap = parse(json)?;
            materials.config_maps.insert(map.metadata.name.clone(), map);
        }
        let mut service_accounts = BTreeMap::new();
        if !reproduction.service_account_json.is_empty() {
            let mut account: ServiceAccount = parse(&reproduction.service_account_json)?;
            account.secrets.retain(|secret| materials.secrets.contains_key(&secret.name));
            account.image_pull_secrets.retain(|it| materials.secrets.contains_key(&it.name));
            service_accounts.insert(account.metadata.name.clone(), account);
        }
        let (flags, secret_sources) = (parse(&reproduction.flags_json)?, given.sources);
        Ok(LocalRun {
            id,
            task_run,
            flags,
            service_accounts,
            materials,
            secret_sources,
            differences,
        })
    }

    pub fn into_prepared(self) -> PreparedRun {
        let LocalRun { id, mut task_run, flags, service_accounts, materials, .. } = self;
        // Events name a standalone TaskRun after the Task to which it refers.
        let metadata = &task_run.metadata;
        let name = metadata.labels.get("tekton.dev/pipelineTask").unwrap_or(&metadata.name).clone();
        let mut task = Task::default();
        task.metadata.name.clone_from(&name);
        task.spec = task_run.spec.task_spec.take().unwrap_or_default();
        let kind = "Task".to_owned();
        task_run.spec.task_ref = Some(TaskRef { name: name.clone(), kind, ..TaskRef::default() });
        let submission = Submission {
            run_id: id,
            run: RunObject::TaskRun(Box::new(task_run)),
            tasks: [(name, task)].into(),
            pipelines: BTreeMap::new(),
            step_actions: BTreeMap::new(),
            service_accounts,
            flags,
            parallel: None,
            rerun: None,
            can_be_released: false,
            host_limits: Default::default(),
            resolved: BTreeMap::new(),
            to_resolve: false,
            delegated: false,
            origin: None,
            materials_size: None,
            context: None,
        };
        PreparedRun { submission, materials }
    }
}

fn unknown_image_of_fork(image: &str) -> Failure {
    let message = format!(
        "the task is from a fork, and the agent has recorded no digest of its image {image:?}; the \
         task could read a private image of yours with this name"
    );
    Failure::new(Exit::Usage, message)
        .code(codes::REPRODUCE_IMAGE)
        .hint("if the author may read all images that the task names, add --image-tags")
}

/// Makes the steps and sidecars use the images in `pinned`. Returns the images that it lacks.
fn pin_images(task_run: &mut TaskRun, pinned: &BTreeMap<String, String>) -> BTreeSet<String> {
    let mut unknown = BTreeSet::new();
    let Some(spec) = &mut task_run.spec.task_spec else { return unknown };
    let steps = spec.steps.iter_mut().map(|step| (&mut step.image, &mut step.image_pull_policy));
    let sidecars = spec.sidecars.iter_mut().map(|it| (&mut it.image, &mut it.image_pull_policy));
    for (image, policy) in steps.chain(sidecars) {
        if let Some(reference) = pinned.get(image.as_str()) {
            // No registry can provide an image by the ID that a Docker daemon has given it.
            let can_be_pulled = reference.contains('@');
            (if can_be_pulled { "IfNotPresent" } else { "Never" }).clone_into(policy);
            image.clone_from(reference);
        } else if image != NATIVE_IMAGE {
            unknown.insert(image.clone());
        }
    }
    unknown
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: RunsReproduceArgs,
    }

    #[test]
    fn a_fork_only_gets_the_images_that_the_agent_had() {
        let refusal = |image: &str, is_of_fork: bool, more: &[&str]| {
            let task_run = json!({"spec": {"taskSpec": {"steps": [{"image": image}]}}});
            let reproduction = Reproduction {
                task_run_json: task_run.to_string(),
                flags_json: serde_json::to_string(&FeatureFlags::default()).unwrap(),
                images: [("public".to_owned(), "public@sha256:1".to_owned())].into(),
                ..Reproduction::default()
            };
            let args = Line::parse_from([&["reproduce", "latest"], more].concat()).args;
            LocalRun::new(RunId::default(), &reproduction, is_of_fork, &args).err()
        };
        for image in ["private", "private@sha256:2"] {
            assert!(refusal(image, true, &[]).unwrap().hint.unwrap().contains("--image-tags"));
            assert!(refusal(image, true, &["--image-tags"]).is_none());
            assert!(refusal(image, false, &[]).is_none());
        }
        assert!(refusal("public", true, &[]).is_none());
    }
}
