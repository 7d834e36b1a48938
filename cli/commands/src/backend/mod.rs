//! Starts the backend that executes the steps of runs, such as Docker. If the user has not selected
//! one, chooses one that works.

pub mod host_fallback;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenon_agent::detect::{self, detect};
use tenon_process::exit::{Exit, Failure, is_disk_full, state_directory_failure};
use tenon_process::terminal;
use tenon_task::ImageMap;
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::error::BackendError;
use tenon_task::housekeeping::HousekeepingOptions;
use tenon_task::owner::Owner;
use tenon_task::policy::Policy;
use tenon_task::shell::OnFailure;
use tenon_tekton::pod::HostPermission;

use crate::args::{BackendChoice, KubeArgs};

/// The configuration of the backend that executes the steps of runs.
#[derive(Clone)]
pub struct BackendConfig<'a> {
    /// The directory in which the backend stores its files.
    pub data_dir: PathBuf,
    /// The process or agent to which the containers and directories of this backend belong.
    pub owner: Owner,
    /// Whether the containers and directories of steps are kept after a run, so that the user can
    /// inspect them.
    pub keep: bool,
    /// The path of a file that maps image names to their replacements.
    pub image_map: Option<&'a Path>,
    /// The kind of backend that the user has selected, such as Docker.
    pub backend: BackendChoice,
    /// The Kubernetes cluster that executes the steps, if this kind of backend is used.
    pub kube: KubeArgs,
    /// Defines what tasks may access on this machine.
    pub policy: Policy,
    /// The settings for cleaning up unused images and workspaces on this machine.
    pub house: HousekeepingOptions,
    /// Whether to tell the user which backend was chosen, and why.
    pub tell: bool,
    /// Called when a step fails, for example to open a shell.
    pub on_failure: Option<Arc<dyn OnFailure>>,
}

/// Starts the backend that the user has selected, or one that works on this machine.
pub async fn open_backend(config: &BackendConfig<'_>) -> Result<Arc<dyn Backend>, Failure> {
    open_backend_or(detect::BackendChoice::Auto, config).await
}

/// Starts the backend that the user has selected. If there is none, `default` determines it.
pub async fn open_backend_or(
    default: detect::BackendChoice,
    config: &BackendConfig<'_>,
) -> Result<Arc<dyn Backend>, Failure> {
    // The proxy of a task needs two descriptors for each connection.
    tenon_process::machine::raise_open_file_limit();
    let options = BackendOptions {
        data_dir: config.data_dir.clone(),
        images_dir: Some(images_dir(&config.data_dir, &config.owner)),
        owner: config.owner.clone(),
        keep: config.keep,
        image_map: read_image_map(config.image_map)?,
        policy: config.policy.clone(),
        house: config.house.clone(),
        on_failure: config.on_failure.clone(),
        ..BackendOptions::default()
    };
    let needs_own_containers = !config.policy.host_ports.is_empty()
        || config.policy.grants.contains(&HostPermission::UserNamespaces);
    let choice = match config.backend {
        BackendChoice::Auto if needs_own_containers => detect::BackendChoice::Containers,
        BackendChoice::Auto => default,
        BackendChoice::Docker => detect::BackendChoice::Docker,
        BackendChoice::Containers => detect::BackendChoice::Containers,
        BackendChoice::Host if default == detect::BackendChoice::Isolated => {
            detect::BackendChoice::UnprivilegedHost
        }
        BackendChoice::Host => detect::BackendChoice::Host,
        BackendChoice::Cluster => detect::BackendChoice::Cluster(config.kube.options()),
    };
    let (backend, why) = detect(choice, options).await.map_err(backend_failure)?;
    if config.tell {
        terminal::note(&format!("steps run on {why}"));
    }
    Ok(backend)
}

/// Returns the directory of the image store. Each agent has its own store. Local runs share the
/// `tenon images` store in the parent of `data_dir`.
fn images_dir(data_dir: &Path, owner: &Owner) -> PathBuf {
    let state_dir = data_dir.parent().filter(|_| !owner.is_agent());
    tenon_images::store_directory(state_dir.unwrap_or(data_dir))
}

#[expect(clippy::needless_pass_by_value, reason = "the function converts errors in `map_err`")]
fn backend_failure(error: BackendError) -> Failure {
    let of_directory = error.code.starts_with("agent/");
    let message = error.to_string();
    if of_directory && is_disk_full(&message) {
        return state_directory_failure(Exit::Environment, message);
    }
    let failure = Failure::new(Exit::Environment, message);
    match of_directory {
        true => failure.hint("--state-dir or TENON_STATE_DIR selects another directory"),
        // The error of the backend already contains a solution.
        false => failure,
    }
}

/// Reads the file of the option `--image-map`. Without a file, no image is replaced.
pub fn read_image_map(path: Option<&Path>) -> Result<ImageMap, Failure> {
    let Some(path) = path else {
        return Ok(ImageMap::default());
    };
    let text = tenon_input::read_text(path).map_err(|error| {
        Failure::new(Exit::Usage, format!("--image-map: cannot read {}: {error}", path.display()))
    })?;
    ImageMap::parse(&text).map_err(|error| {
        Failure::new(Exit::Usage, format!("--image-map {}: {error}", path.display()))
    })
}
