//! Enforces `supplementalGroupsPolicy: Strict`. Docker and Podman only add the groups from the
//! image's `/etc/group` if the user of a container has no explicit primary group.

use bollard::query_parameters::ContainerArchiveInfoOptions;
use tenon_task::failure::Failure;
use tenon_task::pod::users::{ImageUsers, User};
use tenon_task::pod::{ContainerPlan, PodRefusal};

use crate::error::DockerFailure as _;
use crate::images::Image;
use crate::{DockerBackend, create, error};

const PASSWD: &str = "/etc/passwd";

impl DockerBackend {
    /// Returns the user of a container with its primary group, if it must not get the groups of its
    /// image. `None` if the usual setting is right.
    pub(super) async fn find_strict_user(
        &self,
        plan: &ContainerPlan,
        image: &Image,
    ) -> Result<Option<String>, Failure> {
        let identity = &plan.identity;
        let user = create::user(identity, image).unwrap_or_else(|| image.user.clone());
        let has_group = user.split_once(':').is_some_and(|(_, group)| !group.is_empty());
        if !identity.has_strict_groups || has_group {
            return Ok(None);
        }
        let what = format!("cannot read {PASSWD} of the image {}", plan.image);
        let failed = |error| Failure::from_docker(&what, &error);
        let container = self.create_for_reading(image).await.map_err(failed)?;
        let options = Some(ContainerArchiveInfoOptions { path: PASSWD.to_owned() });
        let passwd = match self.docker.get_container_archive_info(&container, options).await {
            Ok(found) if found.link_target.is_empty() => {
                Ok(self.read_file(&container, PASSWD).await)
            }
            Ok(link) => Ok(self.read_file(&container, &link.link_target).await),
            Err(error) if error::http_status(&error) == Some(404) => Ok(Some(String::new())),
            Err(error) => Err(failed(error)),
        };
        self.remove_after_reading(&container).await;
        let refuse = |why: String| PodRefusal {
            reason: "CreateContainerError",
            message: format!(
                "{}: {why}; with supplementalGroupsPolicy: Strict, set runAsUser and runAsGroup",
                plan.container
            ),
        };
        let passwd = passwd?.ok_or_else(|| refuse(what.clone()))?;
        let users = ImageUsers { default_user: image.user.clone(), passwd, group: String::new() };
        let user = User::resolve(identity, &users).map_err(refuse)?;
        Ok(Some(format!("{}:{}", user.uid, user.gid)))
    }
}
