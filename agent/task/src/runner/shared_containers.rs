//! Combines the steps that share a container, so that backends only see containers.
//!
//! Each step keeps its own record, post file and sockets. The container takes the position
//! and the name of its last step, so the last container of a plan is still the last to exit.

use std::borrow::Cow;

use crate::pod::{ContainerPlan, PodPlan, RECORD_DIR, SPEC_DIR};

/// Returns the plan that the backend executes, which has one entry for each container.
pub fn backend_plan(plan: &PodPlan) -> Cow<'_, PodPlan> {
    if plan.container_owners.is_empty() {
        return Cow::Borrowed(plan);
    }
    let mut merged = plan.clone();
    let owners = std::mem::take(&mut merged.container_owners);
    for (index, (step, &owner)) in plan.steps.iter().zip(&owners).enumerate() {
        if let Some(container) = merged.steps.get_mut(owner).filter(|_| owner != index) {
            add_earlier_step(container, step, index);
        }
    }
    merged.steps.retain(|step| plan.container_of(step) == step.container);
    Cow::Owned(merged)
}

/// Returns, for each step and sidecar, the index of its container in [`backend_plan`].
pub fn backend_indexes(plan: &PodPlan) -> Vec<usize> {
    let owner = |index: usize| plan.container_owners.get(index).copied().unwrap_or(index);
    let all = 0..plan.containers().count();
    let owners: Vec<usize> = all.clone().filter(|&index| owner(index) == index).collect();
    all.map(|index| owners.partition_point(|&other| other < owner(index))).collect()
}

fn add_earlier_step(container: &mut ContainerPlan, step: &ContainerPlan, index: usize) {
    let relocate = |path: &mut String| {
        if let Some(own) = [RECORD_DIR, SPEC_DIR].iter().find(|own| path.starts_with(**own)) {
            path.insert_str(own.len(), &format!("-{index}"));
        }
    };
    for mut bind in step.binds.iter().cloned() {
        relocate(&mut bind.target);
        if container.binds.iter().all(|other| other.target != bind.target) {
            container.binds.push(bind);
        }
    }
    container.binds.sort_by(|one, other| one.target.cmp(&other.target));
    let mut spec = step.spec.clone();
    spec.argv = step.entry.resolve(&[], &[]);
    spec.cwd.clone_from(&step.working_dir);
    // Only the first step writes the credentials, so that changes of `.gitconfig` remain.
    spec.credentials = std::mem::take(&mut container.spec.credentials);
    spec.certificates = None;
    relocate(&mut spec.record);
    spec.env.iter_mut().for_each(|(_, value)| relocate(value));
    if let Some(endpoint) = &mut spec.span_endpoint {
        relocate(&mut endpoint.socket);
    }
    if let Some(proxy) = &mut spec.proxy {
        relocate(&mut proxy.socket);
    }
    container.spec.cwd.clone_from(&container.working_dir);
    container.spec.earlier_steps.push(spec);
}
