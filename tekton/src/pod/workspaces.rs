//! Adds the workspaces of a TaskRun to its Pod as volumes, variables and mounts.
//!
//! If a step or sidecar lists a workspace, only these containers can access the workspace. All
//! other workspaces are mounted in all steps, through the `stepTemplate`, and in all sidecars.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::budget::{Budget, Exceeded};
use crate::k8s::{PersistentVolumeClaimVolumeSource, Volume, VolumeMount};
use crate::names::{claim_name, workspace_volume_name};
use crate::settings::Defaults;
use crate::substitute::{Replacements, apply_to_sidecar, apply_to_step, apply_to_task_spec};
use crate::v1::{TaskRun, TaskSpec, WorkspaceBinding, WorkspaceDeclaration, WorkspaceUsage};

/// The number of operations to process one workspace for one other workspace, volume or container.
const OPERATIONS_PER_PAIR: usize = 128;

/// Charges the functions of this module, which go through the whole Task for each workspace.
pub(super) fn charge(
    spec: &TaskSpec,
    bindings: &[WorkspaceBinding],
    budget: &Budget,
) -> Result<(), Exceeded> {
    let workspaces = spec.workspaces.len().max(bindings.len());
    let of_steps = spec.steps.iter().map(|step| &step.workspaces);
    let containers = of_steps.chain(spec.sidecars.iter().map(|sidecar| &sidecar.workspaces));
    let usages: usize = containers.map(|usages| usages.len().max(1)).sum();
    let parts = workspaces + spec.volumes.len() + usages;
    budget.charge_operations(workspaces.saturating_mul(parts).saturating_mul(OPERATIONS_PER_PAIR))
}

/// Replaces each `volumeClaimTemplate` of a workspace with a reference to the PersistentVolumeClaim
/// that is created from it. `owner_uid` is the UID of the run that owns the claim.
pub fn claim_templates(bindings: &mut [WorkspaceBinding], owner_uid: &str) {
    for binding in bindings {
        if let Some(template) = binding.volume_claim_template.take() {
            *binding = WorkspaceBinding {
                persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                    claim_name: claim_name(&template, &binding.name, owner_uid),
                    ..PersistentVolumeClaimVolumeSource::default()
                }),
                name: std::mem::take(&mut binding.name),
                sub_path: std::mem::take(&mut binding.sub_path),
                ..WorkspaceBinding::default()
            };
        }
    }
}

/// Binds each required but unbound workspace to the default volume from Tekton's settings.
pub(super) fn with_defaults<'a>(
    task_run: &'a TaskRun,
    spec: &TaskSpec,
    defaults: &Defaults,
    budget: &Budget,
) -> Result<Cow<'a, TaskRun>, Exceeded> {
    let Some(binding) = &defaults.default_task_run_workspace_binding else {
        return Ok(Cow::Borrowed(task_run));
    };
    budget.charge_copies(binding, spec.workspaces.len())?;
    let bound = &task_run.spec.workspaces;
    let is_bound = |name: &str| bound.iter().any(|binding| binding.name == name);
    let unbound = spec.workspaces.iter().filter(|it| !it.optional && !is_bound(&it.name));
    let added: Vec<WorkspaceBinding> =
        unbound.map(|it| WorkspaceBinding { name: it.name.clone(), ..binding.clone() }).collect();
    let mut task_run = task_run.clone();
    task_run.spec.workspaces.extend(added);
    Ok(Cow::Owned(task_run))
}

/// Returns the volume for each workspace, by the name of the workspace. Workspaces with the same
/// PersistentVolumeClaim share a volume.
pub(super) fn volumes(
    bindings: &[WorkspaceBinding],
    budget: &Budget,
) -> Result<BTreeMap<String, Volume>, Exceeded> {
    let mut of_workspace: BTreeMap<String, Volume> = BTreeMap::new();
    let mut of_claim: BTreeMap<&str, Volume> = BTreeMap::new();
    let mut used = Vec::with_capacity(bindings.len());
    for binding in bindings {
        let name = workspace_volume_name(&binding.name, &used);
        used.push(name.clone());
        let volume = Volume {
            name,
            persistent_volume_claim: binding.persistent_volume_claim.clone(),
            empty_dir: binding.empty_dir.clone(),
            config_map: binding.config_map.clone(),
            secret: binding.secret.clone(),
            projected: binding.projected.clone(),
            csi: binding.csi.clone(),
            ..Volume::default()
        };
        let volume = match &binding.persistent_volume_claim {
            Some(claim) => of_claim.entry(&claim.claim_name).or_insert(volume).clone(),
            None => volume,
        };
        budget.charge(&volume)?;
        of_workspace.insert(binding.name.clone(), volume);
    }
    Ok(of_workspace)
}

/// Adds declarations for the workspaces that the run provides but the Task does not declare. A Task
/// inside a run can use them without a declaration.
pub(super) fn declare_bound(spec: &mut TaskSpec, bindings: &[WorkspaceBinding]) {
    for binding in bindings {
        if !spec.workspaces.iter().any(|w| w.name == binding.name) {
            spec.workspaces.push(WorkspaceDeclaration {
                name: binding.name.clone(),
                ..WorkspaceDeclaration::default()
            });
        }
    }
}

fn mount_path(declaration: &WorkspaceDeclaration) -> String {
    match declaration.mount_path.as_str() {
        "" => format!("/workspace/{}", declaration.name),
        path => path.to_owned(),
    }
}

fn own_mount_path<'a>(usages: &'a [WorkspaceUsage], workspace: &str) -> Option<&'a str> {
    usages
        .iter()
        .find(|usage| usage.name == workspace && !usage.mount_path.is_empty())
        .map(|usage| usage.mount_path.as_str())
}

/// Replaces variables with information about workspaces, such as `$(workspaces.W.path)`.
pub(super) fn apply_variables(
    spec: &mut TaskSpec,
    bindings: &[WorkspaceBinding],
    volumes: &BTreeMap<String, Volume>,
    budget: &Budget,
) -> Result<(), Exceeded> {
    let mut with = Replacements::new(budget);
    for declaration in &spec.workspaces.clone() {
        budget.check()?;
        let name = &declaration.name;
        let variable = format!("workspaces.{name}.path");
        let is_bound = bindings.iter().any(|binding| binding.name == *name);
        if declaration.optional && !is_bound {
            with.set(format!("workspaces.{name}.bound"), "false");
            with.set(variable, "");
            continue;
        }
        with.set(format!("workspaces.{name}.bound"), "true");
        let path = |path: &str| {
            let mut with = Replacements::new(budget);
            with.set(variable.clone(), path);
            with
        };
        for step in &mut spec.steps {
            if let Some(own) = own_mount_path(&step.workspaces, name).map(path) {
                apply_to_step(step, &own);
            }
        }
        for sidecar in &mut spec.sidecars {
            if let Some(own) = own_mount_path(&sidecar.workspaces, name).map(path) {
                apply_to_sidecar(sidecar, &own);
            }
        }
        apply_to_task_spec(spec, &path(&mount_path(declaration)));
    }
    for (name, volume) in volumes {
        with.set(format!("workspaces.{name}.volume"), volume.name.clone());
    }
    for binding in bindings {
        let claim = binding.persistent_volume_claim.as_ref();
        with.set(
            format!("workspaces.{}.claim", binding.name),
            claim.map_or("", |claim| claim.claim_name.as_str()),
        );
    }
    apply_to_task_spec(spec, &with);
    budget.check()
}

/// Adds the volumes of all workspaces to the Task, and mounts them in its steps and sidecars.
pub(super) fn mount(
    spec: &mut TaskSpec,
    bindings: &[WorkspaceBinding],
    volumes: &BTreeMap<String, Volume>,
    budget: &Budget,
) -> Result<(), Exceeded> {
    if bindings.is_empty() {
        return Ok(());
    }
    declare_bound(spec, bindings);
    let usages = |spec: &TaskSpec, name: &str| {
        let of_steps = spec.steps.iter().flat_map(|step| &step.workspaces);
        let of_sidecars = spec.sidecars.iter().flat_map(|sidecar| &sidecar.workspaces);
        of_steps.chain(of_sidecars).any(|usage| usage.name == name)
    };
    for binding in bindings {
        let declared = spec.workspaces.iter().find(|w| w.name == binding.name);
        let (Some(declaration), Some(volume)) = (declared, volumes.get(&binding.name)) else {
            continue;
        };
        let mount = VolumeMount {
            name: volume.name.clone(),
            mount_path: mount_path(declaration),
            sub_path: binding.sub_path.clone(),
            read_only: declaration.read_only,
            ..VolumeMount::default()
        };
        if usages(spec, &binding.name) {
            budget.charge_copies(&mount, spec.steps.len() + spec.sidecars.len())?;
            for step in &mut spec.steps {
                mount_isolated(&step.workspaces, &binding.name, &mount, &mut step.volume_mounts);
            }
            for sidecar in &mut spec.sidecars {
                mount_isolated(
                    &sidecar.workspaces,
                    &binding.name,
                    &mount,
                    &mut sidecar.volume_mounts,
                );
            }
        } else {
            budget.charge_copies(&mount, spec.sidecars.len() + 1)?;
            for sidecar in &mut spec.sidecars {
                let mounts = &mut sidecar.volume_mounts;
                if !mounts.iter().any(|own| own.mount_path == mount.mount_path) {
                    mounts.push(mount.clone());
                }
            }
            let template = spec.step_template.get_or_insert_default();
            template.volume_mounts.push(mount);
        }
        if !spec.volumes.iter().any(|known| known.name == volume.name) {
            spec.volumes.push(volume.clone());
        }
    }
    Ok(())
}

fn mount_isolated(
    usages: &[WorkspaceUsage],
    workspace: &str,
    mount: &VolumeMount,
    to: &mut Vec<VolumeMount>,
) {
    let Some(usage) = usages.iter().find(|usage| usage.name == workspace) else {
        return;
    };
    let mut own = mount.clone();
    if !usage.mount_path.is_empty() {
        own.mount_path.clone_from(&usage.mount_path);
    }
    to.push(own);
}
