//! Replaces an image that came from a registry by the registry's current one.

use bollard::query_parameters::InspectImageOptions;
use serde_json::json;
use tenon_images::{Origin, UNKNOWN_ORIGIN};
use tenon_task::image_failure::{ImageError, PullCause};
use tenon_task::image_resolution::warn_of_outdated_image;

use super::{Image, Images, Pull, store_error};

impl Images {
    /// Pulls the current version of the image `local`, unless `local` was built or loaded on this
    /// machine.
    pub(super) async fn refresh(&self, local: Image, pull: Pull<'_>) -> Result<Image, ImageError> {
        if pull.reference.contains('@') || !self.is_from_registry(&local, pull).await? {
            return Ok(local);
        }
        self.keep_public(&local, pull)?;
        // A local run can use its copy, so it does not wait long for the registry.
        self.pull_and_record(Pull { is_optional: !self.is_agent, ..pull }).await
    }

    async fn is_from_registry(&self, local: &Image, pull: Pull<'_>) -> Result<bool, ImageError> {
        if self.pulls.is_last_pull(pull.reference, &local.id).map_err(store_error)? {
            return Ok(true);
        }
        let pinned = match self.find_origin(local, pull.reference).await {
            Origin::Machine => return Ok(false),
            Origin::Registry(_) => return Ok(true),
            Origin::Unknown(pinned) => pinned,
        };
        // This pull moves no tag, and the daemon already has all layers.
        let lookup = Pull { reference: &pinned, is_optional: true, ..pull };
        match self.pull(lookup, &mut false).await {
            Ok(_) => Ok(true),
            Err(ImageError::Pull { cause: cause @ PullCause::Image, .. }) if self.is_agent => {
                Err(ImageError::Pull { cause, message: UNKNOWN_ORIGIN.to_owned() })
            }
            Err(ImageError::Pull { cause: PullCause::Image, .. }) => Ok(false),
            Err(ImageError::Pull { message, .. }) if !self.is_agent => {
                warn_of_outdated_image(pull.sink, pull.reference, &message).await;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn find_origin(&self, local: &Image, reference: &str) -> Origin {
        if local.names.iter().all(|name| !name.contains('@')) {
            return Origin::Machine;
        }
        let is_podman = self.is_podman.get_or_init(|| crate::is_podman(&self.docker)).await;
        let inspection =
            match self.docker.inspect_image(&local.id, None::<InspectImageOptions>).await {
                Ok(found) => json!(found),
                // The containerd store cannot describe every image.
                Err(_) => {
                    let digests: Vec<_> =
                        local.names.iter().filter(|name| name.contains('@')).collect();
                    json!({"Id": local.id, "RepoDigests": digests})
                }
            };
        Origin::of(reference, &inspection, *is_podman)
    }

    /// Keeps an image available to all tasks, although it is about to be pulled with a secret.
    pub(super) fn keep_public(&self, image: &Image, pull: Pull<'_>) -> Result<(), ImageError> {
        let is_public = || self.pulls.allows(pull.reference, &image.id, &image.names, &[]);
        if !pull.pull_configs.is_empty() && is_public().map_err(store_error)? {
            self.pulls.record_public(&image.id).map_err(store_error)?;
        }
        Ok(())
    }
}
