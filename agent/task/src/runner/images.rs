//! Rules for the images of containers, which all backends that run images share.

use tenon_entrypoint::signal;
use tenon_tekton::pod::NATIVE_IMAGE;

use crate::failure::Failure;
use crate::image_resolution::ImageIdentity;
use crate::pod::{ContainerPlan, PodPlan};
use crate::running_attempt::Attempt;

/// Writes a container's spec file, which tells the entrypoint to run the step's command or the
/// image's default command. The other arguments come from the image configuration.
pub fn write_spec(
    plan: &ContainerPlan,
    entrypoint: &[String],
    cmd: &[String],
    stop_signal: &str,
) -> Result<(), Failure> {
    let mut plan = plan.clone();
    plan.spec.stop_signal = signal::parse(stop_signal).unwrap_or_default();
    if let Some(certificates) = &mut plan.spec.certificates {
        // The image of native steps must not be changed, because it can consist of the machine's
        // own files.
        certificates.may_change_image = plan.image != NATIVE_IMAGE;
    }
    let argv = plan.entry.resolve(entrypoint, cmd);
    if argv.is_empty() {
        return Err(Failure::Refused {
            reason: "CreateContainerError".to_owned(),
            message: format!(
                "{}: no command specified: neither the step nor the image {:?} has one",
                plan.container, plan.image
            ),
        });
    }
    Ok(plan.write_spec(argv, true)?)
}

/// Returns whether the task has a cached result that was produced with the same images. `images`
/// holds the image of each container.
pub fn has_cached_result(plan: &PodPlan, images: impl Iterator<Item = ImageIdentity>) -> bool {
    let cached = plan.remembering.as_ref().filter(|cached| !cached.is_empty());
    cached.is_some_and(|cached| {
        plan.containers().zip(images).all(|(plan, image)| image.matches(cached.get(&plan.image)))
    })
}

/// Returns Tekton's error for a container whose image cannot be pulled.
pub(crate) fn pull_refusal(attempt: &Attempt<'_>, plan: &ContainerPlan, message: &str) -> Failure {
    Failure::Refused {
        reason: "TaskRunImagePullFailed".to_owned(),
        message: format!(
            "{} failed to pull the image {:?}. The pod errored with the message: \"{message}.\"",
            describe_container(attempt, plan),
            plan.image
        ),
    }
}

/// Returns Tekton's error for a container that has `runAsNonRoot`, but would run as root.
pub fn root_refusal(attempt: &Attempt<'_>, plan: &ContainerPlan) -> Failure {
    Failure::Refused {
        reason: "CreateContainerConfigError".to_owned(),
        message: format!(
            "{} failed to start. The pod errored with the message: \"container has runAsNonRoot \
             and image will run as root.\"",
            describe_container(attempt, plan)
        ),
    }
}

fn describe_container(attempt: &Attempt<'_>, plan: &ContainerPlan) -> String {
    let kind = if plan.is_sidecar() { "sidecar" } else { "step" };
    format!("the {kind} {:?} in TaskRun {:?}", plan.name, attempt.id.task_run)
}
