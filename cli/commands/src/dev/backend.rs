//! Checks the backend for the agents of a development cluster, before any process starts.

use std::path::PathBuf;

use tenon_process::exit::Failure;
use tenon_process::random;
use tenon_task::housekeeping::HousekeepingOptions;
use tenon_task::owner::Owner;
use tenon_task::policy::Policy;

use crate::args::{BackendChoice, DevUpArgs, KubeArgs};
use crate::backend::host_fallback::{RequiredImages, needs_host};
use crate::backend::{BackendConfig, open_backend};

/// The image that `--host-fallback` tries to fetch. The README's examples use it.
const TRIAL_IMAGE: &str = "busybox";

/// Returns the command-line options that select the agents' backend, and prints where steps will run.
///
/// Opens the backend once with the directory `data_dir`, and fails if it does not work.
pub async fn select_backend(
    args: &DevUpArgs,
    policy: Policy,
    data_dir: PathBuf,
) -> Result<&'static [&'static str], Failure> {
    if args.agents == 0 || args.backend == BackendChoice::Cluster {
        return Ok(to_options(args.backend));
    }
    let owner = Owner::Agent {
        incarnation: random::new_id().to_string(),
        data_dir: data_dir.display().to_string(),
    };
    let config = BackendConfig {
        data_dir,
        owner,
        keep: false,
        image_map: None,
        backend: args.backend,
        kube: KubeArgs::default(),
        policy,
        house: HousekeepingOptions::default(),
        tell: true,
        on_failure: None,
    };
    if args.host_fallback && needs_host(&config, &RequiredImages::public(TRIAL_IMAGE)).await? {
        return Ok(&["--backend", "auto", "--has-no-registry"]);
    }
    open_backend(&config).await?;
    Ok(to_options(args.backend))
}

fn to_options(backend: BackendChoice) -> &'static [&'static str] {
    match backend {
        BackendChoice::Auto => &["--backend", "auto"],
        BackendChoice::Docker => &["--backend", "docker"],
        BackendChoice::Containers => &["--backend", "containers"],
        BackendChoice::Host => &["--backend", "host"],
        BackendChoice::Cluster => &["--backend", "cluster"],
    }
}
