//! Asks the Docker daemon which image a reference selects, and reads the settings of that image.

use std::collections::HashMap;

use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, ImageConfig, ImageInspect};
use bollard::query_parameters::{
    CreateContainerOptions, InspectContainerOptions, InspectImageOptions, ListImagesOptions,
    RemoveContainerOptionsBuilder,
};
use tenon_task::image_failure::ImageError;
use tenon_task::image_map::full_name;

use super::{Image, Images, daemon_error};
use crate::{error, helper, labels};

impl Images {
    /// Returns the image that a reference selects on this machine, regardless of who pulled it.
    pub(super) async fn inspect(&self, reference: &str) -> Result<Option<Image>, ImageError> {
        let found = match self.docker.inspect_image(reference, None::<InspectImageOptions>).await {
            Err(Error::JsonDataError { .. }) | Ok(ImageInspect { root_fs: None, .. }) => {
                self.inspect_through_container(reference).await
            }
            found => found,
        };
        match found {
            Ok(found) if is_saved_step(&found) => Ok(None),
            Ok(found) => Ok(Some(describe(reference, found))),
            Err(error) if error::http_status(&error) == Some(404) => Ok(None),
            Err(error) => Err(daemon_error(reference, &error)),
        }
    }

    /// Reads the settings of an image from a container that is never started.
    ///
    /// Docker's containerd store describes an image without its layers and settings if another
    /// image has brought one of these layers in another compression. Containers still get them.
    async fn inspect_through_container(&self, reference: &str) -> Result<ImageInspect, Error> {
        let mut body = ContainerCreateBody {
            image: Some(reference.to_owned()),
            labels: Some(HashMap::from([
                (labels::OWNER.to_owned(), self.owner.clone()),
                (labels::CONTAINER.to_owned(), helper::HELPER_NAME.to_owned()),
            ])),
            ..ContainerCreateBody::default()
        };
        let none = || None::<CreateContainerOptions>;
        let mut created = self.docker.create_container(none(), body.clone()).await;
        // The daemon refuses a container without any command.
        let has_command = !created.as_ref().is_err_and(|error| {
            error::error_message(error).to_lowercase().contains("no command specified")
        });
        if !has_command {
            body.cmd = Some(vec!["none".to_owned()]);
            created = self.docker.create_container(none(), body).await;
        }
        let container = created?.id;
        let found =
            self.docker.inspect_container(&container, None::<InspectContainerOptions>).await;
        let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
        // If this fails, the container is removed together with other abandoned ones.
        let _ = self.docker.remove_container(&container, Some(options)).await;
        let found = found?;
        let (id, config) = (found.image.unwrap_or_default(), found.config.unwrap_or_default());
        let listed = self.docker.list_images(None::<ListImagesOptions>).await?;
        let listed = listed.into_iter().find(|image| image.id == id);
        let mut names = listed.map(|image| image.repo_tags).unwrap_or_default();
        names.extend(reference.contains('@').then(|| reference.to_owned()));
        // In this store, the ID of an image is the digest of its manifest.
        let digests = names.iter().map(|name| format!("{}@{id}", repository(name))).collect();
        let config = ImageConfig {
            entrypoint: config.entrypoint,
            cmd: config.cmd.filter(|_| has_command),
            env: config.env,
            user: config.user,
            stop_signal: config.stop_signal,
            // They include the owner, so that an image without a name counts as a saved step.
            labels: config.labels,
            ..ImageConfig::default()
        };
        Ok(ImageInspect {
            id: Some(id),
            repo_tags: Some(names),
            repo_digests: Some(digests),
            config: Some(config),
            ..ImageInspect::default()
        })
    }
}

/// Returns whether Tenon has created an image from a step's container, in order to open a shell.
/// Tasks must not use such an image, because it can contain Secrets, and its ID is easy to guess:
/// Docker accepts any prefix.
fn is_saved_step(image: &ImageInspect) -> bool {
    let labels = image.config.as_ref().and_then(|config| config.labels.as_ref());
    labels.is_some_and(|labels| labels.contains_key(labels::OWNER))
        && image.repo_tags.as_ref().is_none_or(Vec::is_empty)
}

/// Returns an image name without its tag and digest.
fn repository(name: &str) -> &str {
    let name = name.split('@').next().unwrap_or_default();
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(start, _)| start)
}

fn describe(reference: &str, found: ImageInspect) -> Image {
    let (id, config) = (found.id.unwrap_or_default(), found.config.unwrap_or_default());
    let config = tenon_images::ImageConfig {
        entrypoint: config.entrypoint.unwrap_or_default(),
        cmd: config.cmd.unwrap_or_default(),
        env: config.env.unwrap_or_default(),
        user: config.user.unwrap_or_default(),
        working_dir: config.working_dir.unwrap_or_default(),
        stop_signal: config.stop_signal.unwrap_or_default(),
        volumes: config.volumes.unwrap_or_default(),
    };
    let layers = found.root_fs.and_then(|root| root.layers).unwrap_or_default();
    let digests = found.repo_digests.unwrap_or_default();
    // An image has a digest for each repository from which it was pulled.
    let wanted = full_name(repository(reference));
    let digest = digests.iter().find(|digest| full_name(repository(digest)) == wanted);
    let home = config.env.iter().rev().find_map(|variable| variable.strip_prefix("HOME="));
    Image {
        home: home.unwrap_or_default().to_owned(),
        reference: id.clone(),
        image_id: digest.or(digests.first()).unwrap_or(&id).clone(),
        fingerprint: tenon_images::fingerprint(&layers, &config).unwrap_or_default(),
        entrypoint: config.entrypoint,
        cmd: config.cmd,
        user: config.user,
        id,
        stop_signal: config.stop_signal,
        names: found.repo_tags.into_iter().flatten().chain(digests).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_id_names_the_repository_that_the_task_has_asked_for() {
        let digests = ["mirror:5000/app@sha256:1", "docker.io/library/app@sha256:2"];
        let found = ImageInspect {
            id: Some("sha256:0".to_owned()),
            repo_digests: Some(digests.map(str::to_owned).to_vec()),
            ..ImageInspect::default()
        };
        for (reference, expected) in [("app:1", 1), ("mirror:5000/app", 0), ("alias", 0)] {
            let image = describe(reference, found.clone());
            assert_eq!((&*image.image_id, &*image.reference), (digests[expected], "sha256:0"));
        }
    }
}
