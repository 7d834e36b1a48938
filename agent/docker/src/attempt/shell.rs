//! Interactive containers in Docker.
//!
//! The entrypoint creates the terminal inside of the container. The daemon only transfers input
//! frames and output, so it cannot misinterpret the output of a program.

use std::collections::HashMap;
use std::future::ready;

use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::models::ContainerConfig;
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, CommitContainerOptionsBuilder, ContainerArchiveInfoOptions,
    InspectContainerOptions, ListImagesOptionsBuilder, RemoveImageOptionsBuilder,
    WaitContainerOptions,
};
use futures_util::StreamExt as _;
use tenon_task::failure::Failure;
use tenon_task::pod::PodPlan;
use tenon_task::runner::{Containers as _, InteractiveContainers};
use tenon_task::shell::{Streams, TerminalOutput, TerminalSize, transfer};

use super::{DockerContainers, InteractiveSettings, SavedImages, creation};
use crate::error::DockerFailure as _;
use crate::images::Image;
use crate::{DockerBackend, error, labels};

impl InteractiveContainers for DockerContainers<'_> {
    fn new_for_same_attempt(&self) -> Self {
        DockerContainers::new(self.backend, self.attempt.clone())
    }

    /// Saves the file system of a step's container as a temporary image, so that a shell can use
    /// it. The image has an owner label, so that it is removed even if this process is killed.
    async fn save_file_system(
        &mut self,
        key: &str,
        container: &str,
        is_held: bool,
    ) -> Option<String> {
        let docker = &self.backend.docker;
        let name = labels::container_name(key, container);
        let found = docker.inspect_container(&name, None::<InspectContainerOptions>).await.ok()?;
        let mode = found.host_config.as_ref().and_then(|host| host.network_mode.as_deref());
        let owner = mode.and_then(|mode| mode.strip_prefix("container:")).unwrap_or(&name);
        // Docker can still report a container as running after its step has ended, so its state is
        // not used here.
        self.joined_network = is_held.then(|| owner.to_owned());
        // Containers of earlier releases have an IPC namespace that cannot be joined.
        let ipc_mode = found.host_config.as_ref().and_then(|host| host.ipc_mode.as_deref());
        let ipc_owner = match ipc_mode {
            Some("shareable") => Some(name.as_str()),
            mode => mode.and_then(|mode| mode.strip_prefix("container:")),
        };
        self.joined_ipc = ipc_owner.filter(|_| is_held).map(str::to_owned);
        self.saved_user = found.config.and_then(|config| config.user).unwrap_or_default();
        self.attempt.sink.progress("saving the file system of the step", 0, 0);
        let options = CommitContainerOptionsBuilder::default().container(&name).build();
        let owner = (labels::OWNER.to_owned(), self.attempt.options.owner.name());
        let labels = Some(HashMap::from([owner]));
        let config = ContainerConfig { labels, ..ContainerConfig::default() };
        match docker.commit_container(options, config).await {
            Ok(made) => Some(made.id),
            Err(error) => {
                let why = error::error_message(&error);
                let note = format!("cannot save the file system of the step: {why}");
                self.attempt.sink.note(&note).await;
                None
            }
        }
    }

    async fn delete_file_system(&self, root: &str) {
        self.backend.delete_saved_image(root).await;
    }

    async fn converse(
        &mut self,
        plan: &PodPlan,
        root: Option<&str>,
        terminal: Option<TerminalSize>,
        streams: Streams,
    ) -> Result<i32, Failure> {
        self.interactive = Some(InteractiveSettings { terminal });
        let saved = match root {
            None => self.prepare(plan).await?,
            Some(id) => {
                let image = Image {
                    reference: id.to_owned(),
                    user: self.saved_user.clone(),
                    ..Image::default()
                };
                let images = vec![image];
                creation::write_specs(plan, &images)?;
                SavedImages { images }
            }
        };
        self.create(plan, saved).await?;
        let Some(container) = self.containers.first() else { return Err(Failure::Stopped) };
        let (docker, id) = (&self.backend.docker, &container.id);
        self.backend.check_account_files(id).await?;
        let options = AttachContainerOptionsBuilder::default()
            .stdin(true)
            .stdout(true)
            .stderr(true)
            .stream(true)
            .build();
        let failed = |error: Error| Failure::from_docker("cannot connect to the container", &error);
        let attached = docker.attach_container(id, Some(options)).await.map_err(failed)?;
        self.start(0).await?;
        let output = attached.output.filter_map(|one| {
            ready(match one {
                Ok(LogOutput::StdErr { message }) => Some(TerminalOutput::Error(message.to_vec())),
                Ok(other) => Some(TerminalOutput::Output(other.into_bytes().to_vec())),
                Err(_) => None,
            })
        });
        if !transfer(streams, attached.input, output).await {
            return Err(Failure::Stopped);
        }
        let mut ends = Box::pin(docker.wait_container(id, None::<WaitContainerOptions>));
        let code = match ends.next().await {
            Some(Ok(ended)) => ended.status_code,
            Some(Err(Error::DockerContainerWaitError { code, .. })) => code,
            Some(Err(error)) => return Err(failed(error)),
            None => {
                return Err(Failure::docker_unavailable(&"it did not return an exit code"));
            }
        };
        Ok(i32::try_from(code).unwrap_or(1))
    }
}

impl DockerBackend {
    /// Fails if `/etc/passwd` or `/etc/group` in a container is a named pipe, a device or a socket.
    /// Docker reads both files when it starts the container, and would block on such a file.
    async fn check_account_files(&self, container: &str) -> Result<(), Failure> {
        /// The bits of Go's `FileMode` for a device, a named pipe and a socket.
        const SPECIAL_FILES: u32 = 0b111 << 24;
        let stat = async |path: String| {
            let options = Some(ContainerArchiveInfoOptions { path });
            self.docker.get_container_archive_info(container, options).await.ok()
        };
        for path in ["/etc/passwd", "/etc/group"] {
            let mut found = stat(path.to_owned()).await;
            // The daemon reports the final target of a chain of links.
            if let Some(link) = found.take_if(|found| !found.link_target.is_empty()) {
                found = stat(link.link_target).await;
            }
            if found.is_some_and(|found| found.file_mode & SPECIAL_FILES != 0) {
                let message =
                    format!("{path} of the step is not a regular file, so no shell can start");
                let reason = "CreateContainerConfigError".to_owned();
                return Err(Failure::Refused { reason, message });
            }
        }
        Ok(())
    }

    async fn delete_saved_image(&self, image: &str) -> bool {
        let options = RemoveImageOptionsBuilder::default().force(true).build();
        let removed = self.docker.remove_image(image, Some(options), None).await;
        if let Err(error) = &removed {
            tracing::warn!(%image, %error, "cannot remove a saved file system");
        }
        removed.is_ok()
    }

    /// Removes the temporary images created for debug shells, if their owner matches the predicate.
    /// Returns the number of images removed.
    pub(crate) async fn delete_file_systems(&self, which: impl Fn(&str) -> bool) -> usize {
        let filters = HashMap::from([("label", vec![labels::OWNER])]);
        let options = ListImagesOptionsBuilder::default().filters(&filters).build();
        // Images that cannot be listed now will be removed next time.
        let found = self.docker.list_images(Some(options)).await.unwrap_or_default();
        let mut removed = 0;
        for image in
            found.iter().filter(|it| it.labels.get(labels::OWNER).is_some_and(|it| which(it)))
        {
            removed += usize::from(self.delete_saved_image(&image.id).await);
        }
        removed
    }
}
