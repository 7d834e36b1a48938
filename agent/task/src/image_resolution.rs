//! Resolves each image name once per attempt, so that the command, the files, the cache key and the
//! events all belong to the same image, even if its tag moves in the meantime.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::join_all;

use crate::failure::Failure;
use crate::image_failure::ImageError;
use crate::pod::{ContainerPlan, PodPlan, PullPolicy};
use crate::running_attempt::{Attempt, Sink};

/// A request for the image with a name.
#[derive(Clone, Copy)]
pub struct ImageRequest<'a> {
    /// The name in the Task, before `--image-map` is applied.
    pub name: &'a str,
    pub policy: PullPolicy,
    /// The image pull secrets, in the format of Docker's `config.json`.
    pub pull_configs: &'a [Vec<u8>],
    /// The receiver of the progress and of warnings.
    pub sink: &'a dyn Sink,
}

/// The images of a backend.
pub trait ImageSource: Sync {
    /// An image, which stays the same if its name is given to another image.
    type Image: Clone + Send + Sync + 'static;

    /// Returns the image that a name selects now, and pulls it if the policy requires this.
    fn resolve(
        &self,
        request: ImageRequest<'_>,
    ) -> impl Future<Output = Result<Self::Image, ImageError>> + Send;
}

/// The images of an attempt, by their names. Their type is the backend's [`ImageSource::Image`].
#[derive(Clone, Default)]
pub struct ResolvedImages(Arc<Mutex<HashMap<String, Box<dyn Any + Send>>>>);

impl ResolvedImages {
    fn get<I: Clone + 'static>(&self, name: &str) -> Option<I> {
        let images = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        images.get(name)?.downcast_ref().cloned()
    }

    fn insert(&self, name: &str, image: impl Any + Send) {
        let mut images = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        images.insert(name.to_owned(), Box::new(image));
    }
}

/// The two identifiers of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageIdentity {
    /// The `imageID` in the status of a TaskRun. Backends can have different IDs for one image.
    pub id: String,
    /// The hash of the image's content, which is the same on all backends. Empty if it is unknown.
    pub fingerprint: String,
}

impl ImageIdentity {
    /// Returns whether a cached result has recorded this image. It records the ID if its agent or
    /// the cluster did not support fingerprints.
    pub fn matches(&self, recorded: Option<&String>) -> bool {
        recorded.is_some_and(|recorded| {
            !recorded.is_empty() && [&self.id, &self.fingerprint].contains(&recorded)
        })
    }
}

/// Returns the policy for an image name. If the containers with this name have different policies,
/// the one with the most pulls applies to all of them.
pub fn common_pull_policy(plan: &PodPlan, container: &ContainerPlan) -> PullPolicy {
    let others = plan.containers().filter(|other| other.image == container.image);
    others.map(|other| other.pull_policy).fold(container.pull_policy, Ord::min)
}

/// Returns the image of each container in the plan. Only asks `source` for the names that the
/// attempt has not resolved before.
pub async fn resolve_images<S: ImageSource>(
    source: &S,
    attempt: &Attempt<'_>,
    plan: &PodPlan,
) -> Result<Vec<S::Image>, Failure> {
    let mut first_users: Vec<&ContainerPlan> = Vec::new();
    let mut lookups = Vec::new();
    for container in plan.containers() {
        let (name, sink) = (container.image.as_str(), attempt.sink);
        if attempt.images.get::<S::Image>(name).is_none()
            && first_users.iter().all(|other| other.image != name)
        {
            let (policy, pull_configs) = (common_pull_policy(plan, container), &plan.pull_configs);
            let request = ImageRequest { name, policy, pull_configs, sink };
            lookups.push(resolve_or_use_copy(source, request, attempt.options.owner.is_agent()));
            first_users.push(container);
        }
    }
    let results = tokio::select! {
        results = join_all(lookups) => results,
        () = attempt.cancel.stop.cancelled() => return Err(Failure::Stopped),
    };
    for (container, result) in first_users.into_iter().zip(results) {
        let image = result.map_err(|error| error.into_failure(attempt, container))?;
        attempt.images.insert(&container.image, image);
    }
    Ok(plan.containers().filter_map(|container| attempt.images.get(&container.image)).collect())
}

/// Resolves one name. If the registry does not say whether it has a newer image, a local run uses
/// the machine's copy, as `docker run` does. An agent fails, as the kubelet does.
async fn resolve_or_use_copy<S: ImageSource>(
    source: &S,
    request: ImageRequest<'_>,
    is_agent: bool,
) -> Result<S::Image, ImageError> {
    let (cause, mut message) = match source.resolve(request).await {
        Err(ImageError::Pull { cause, message })
            if request.policy == PullPolicy::Refresh && cause.is_inconclusive() =>
        {
            (cause, message)
        }
        result => return result,
    };
    match source.resolve(ImageRequest { policy: PullPolicy::Never, ..request }).await {
        Ok(copy) if !is_agent => {
            warn_of_outdated_image(request.sink, request.name, &message).await;
            return Ok(copy);
        }
        Ok(_) => message += "; `imagePullPolicy: IfNotPresent` uses the agent's copy",
        Err(_) => {}
    }
    Err(ImageError::Pull { cause, message })
}

/// Warns that a task uses the machine's copy of an image, because a pull has failed with `error`.
pub async fn warn_of_outdated_image(sink: &dyn Sink, name: &str, error: &str) {
    let warning = format!(
        "warning: the image {name} may be outdated: the task uses this machine's copy, because the \
         check for a newer one failed ({error}); `imagePullPolicy: IfNotPresent` skips the check"
    );
    sink.note(&warning).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_result_can_record_the_id_or_the_fingerprint() {
        let image = ImageIdentity { id: "sha256:1".into(), fingerprint: "content:1".into() };
        for (recorded, expected) in [("sha256:1", true), ("content:1", true), ("content:2", false)]
        {
            assert_eq!(image.matches(Some(&recorded.to_owned())), expected, "{recorded}");
        }
        assert!(!image.matches(None) && !ImageIdentity::default().matches(Some(&String::new())));
    }
}
