//! Prepares an attempt as an agent does, but only in a scratch directory, to find the refusals that
//! no option of an agent avoids.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tenon_tekton::pod::{DIRECTORY_DRIVER, Pod};

use super::{BuildError, Claims, MachineContext, PodDir, PodPlan, build};
use crate::policy::{Policy, UserIsolation};

/// The keys of ConfigMaps or Secrets, by the name of the object.
pub type KeysByName = BTreeMap<String, BTreeSet<String>>;

/// Plans the containers of a Pod for an agent that grants all its permissions. All files are created
/// in the empty directory `scratch`, and the values of ConfigMaps and Secrets are empty.
pub fn dry_run(
    scratch: &Path,
    pod: &Pod,
    config_maps: &KeysByName,
    secrets: &KeysByName,
) -> Result<PodPlan, BuildError> {
    let mut pod = pod.clone();
    // An agent would examine or create these paths on its machine.
    for volume in &mut pod.volumes {
        volume.host_path.take_if(|host| host.path.starts_with('/') || host.path.contains("$("));
        volume.csi.take_if(|csi| csi.driver == DIRECTORY_DRIVER);
    }
    let task = TaskInvocation {
        attempt: Some(AttemptId {
            run_id: "dry-run".to_owned(),
            task_run: pod.task_run.clone(),
            ..AttemptId::default()
        }),
        config_maps_json: with_empty_values("ConfigMap", config_maps),
        secrets_json: with_empty_values("Secret", secrets),
        ..TaskInvocation::default()
    };
    let grants = pod.required_permissions().into_iter().collect();
    let machine = MachineContext {
        entrypoint_dir: scratch.join("bin"),
        claims: Claims::new(&scratch.join("runs"), &task),
        policy: Policy { grants, ..Policy::default() },
        user_isolation: UserIsolation::PerTask,
        can_limit_hosts: true,
        ..MachineContext::default()
    };
    build(&PodDir::create_in(scratch)?, &machine, &task, &pod)
}

fn with_empty_values(kind: &str, objects: &KeysByName) -> Vec<String> {
    let to_json = |(name, keys): (&String, &BTreeSet<String>)| {
        let data: Value = keys.iter().map(|key| (key.as_str(), "")).collect();
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "data": data})
            .to_string()
    };
    objects.iter().map(to_json).collect()
}
