//! The part of Kubernetes' kubelet that all backends share: it prepares the files and containers of
//! an attempt.
//!
//! [`PodDir`] is the directory of an attempt. [`ContainerPlan`] describes one container.
//! [`build()`] creates both from a [`tenon_proto::agent::v1::TaskInvocation`]. Each backend then
//! creates containers or processes from these plans, and needs no knowledge of Tekton.

pub mod breakpoints;
mod build;
mod certificates;
pub mod claims;
mod connection;
mod container;
mod container_names;
pub mod credentials;
mod dir;
mod dry_run;
mod env;
mod expand;
mod fs_group;
mod generated_files;
mod job;
mod limits;
mod materials;
mod outline;
pub mod paths;
mod plan;
mod quantity;
mod read_only_mounts;
mod refusal;
mod scripts;
mod size;
mod storage_limit;
mod token_files;
pub mod users;
mod volume_errors;
mod volumes;

pub use build::{BuildError, DefaultEnv, MachineContext, VisibleFiles, build};
pub use claims::Claims;
pub use container_names::check_container_names;
pub use dir::{PodDir, RecoveredWork, attempt_key};
pub use dir::{READY_CONTENT, runs_dir};
pub use dry_run::{KeysByName, dry_run};
pub use fs_group::GroupedVolumes;
pub use limits::{MemoryBudget, SizeLimit, machine_memory};
pub use materials::{ConfigMapValues, Materials, SecretValues};
pub(crate) use outline::outline;
pub use plan::{
    Bind, Confinement, ContainerCommand, ContainerKind, ContainerPlan, Env, Identity, PodPlan,
    Probes, PullPolicy, RemoteCopy, Resources, SPEC_FILE, Tmpfs,
};
pub use read_only_mounts::{RecursiveReadOnly, mounts_below};
pub use refusal::PodRefusal;
pub use storage_limit::{StorageLimit, measure_directories};
pub use token_files::TokenFile;
pub(crate) use volume_errors::path_error;
pub use volumes::{find_stored_files, user_directories};

/// The directory in a container that contains the instructions for the entrypoint.
pub const SPEC_DIR: &str = "/tekton/.spec";
/// The directory in a container in which the entrypoint records the output and the result of the
/// command.
pub const RECORD_DIR: &str = "/tekton/.record";
/// The path in a container of the entrypoint, the program that runs the command of the step.
pub const ENTRYPOINT: &str = "/tekton/bin/entrypoint";
/// The file that the first step waits for. The step starts as soon as the file is not empty.
pub const READY_FILE: &str = "/tekton/downward/ready";
/// The annotation of a Task that contains the glob patterns of its test reports.
pub const TEST_REPORTS_ANNOTATION: &str = "tenon.dev/test-reports";
/// The annotation of a Task that declares its artifacts.
const ARTIFACTS_ANNOTATION: &str = "tenon.dev/artifacts";
