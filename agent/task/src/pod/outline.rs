//! Plans only the images, users and rights of a Pod's containers, so that the agent can create files
//! for these users before it plans the rest.

use std::path::PathBuf;

use tenon_proto::agent::v1::TaskInvocation;
use tenon_tekton::k8s::VolumeMount;
use tenon_tekton::pod::Pod;

use super::build::pull_configs;
use super::container::{identity, pull_policy, rights, step_identity};
use super::container_names::container_name;
use super::{
    Bind, BuildError, ContainerCommand, ContainerKind, ContainerPlan, Materials, PodPlan,
    check_container_names,
};

/// Returns a plan that cannot run, and creates no files. The source of each mount is the name of its
/// volume.
pub fn outline(task: &TaskInvocation, pod: &Pod) -> Result<PodPlan, BuildError> {
    super::size::check_size(pod)?;
    check_container_names(pod)?;
    let pull_configs = pull_configs(pod, &Materials::decode(task)?);
    let mut plan = PodPlan { host_network: pod.host_network, pull_configs, ..PodPlan::default() };
    for (index, step) in pod.steps.iter().enumerate() {
        let kind = ContainerKind::Step { index };
        plan.steps.push(ContainerPlan {
            identity: step_identity(pod, step)?,
            rights: rights(pod, step.security_context.as_ref())?,
            ..container(
                kind,
                &step.name,
                (&step.image, &step.image_pull_policy),
                &step.volume_mounts,
            )
        });
    }
    for (index, sidecar) in pod.sidecars.iter().enumerate() {
        let image = (&*sidecar.image, &*sidecar.image_pull_policy);
        plan.sidecars.push(ContainerPlan {
            identity: identity(pod, sidecar.security_context.as_ref())?,
            rights: rights(pod, sidecar.security_context.as_ref())?,
            ..container(
                ContainerKind::Sidecar { index },
                &sidecar.name,
                image,
                &sidecar.volume_mounts,
            )
        });
    }
    Ok(plan)
}

fn container(
    kind: ContainerKind,
    name: &str,
    (image, policy): (&str, &str),
    mounts: &[VolumeMount],
) -> ContainerPlan {
    let prefix = if matches!(kind, ContainerKind::Step { .. }) { "step" } else { "sidecar" };
    let bind = |mount: &VolumeMount| Bind::new((&mount.name).into(), &mount.mount_path, false);
    ContainerPlan {
        container: container_name(prefix, name),
        name: name.to_owned(),
        kind,
        image: image.to_owned(),
        pull_policy: pull_policy(policy, image),
        entry: ContainerCommand::Argv(Vec::new()),
        env: Default::default(),
        binds: mounts.iter().map(bind).collect(),
        tmpfs: Vec::new(),
        working_dir: None,
        identity: Default::default(),
        rights: Default::default(),
        resources: Default::default(),
        probes: Default::default(),
        spec: Default::default(),
        spec_dir: PathBuf::new(),
        record: PathBuf::new(),
    }
}
