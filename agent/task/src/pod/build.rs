//! Prepares an attempt: converts a `TaskInvocation` to the plans of all containers, and creates
//! their directories and files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tenon_tekton::budget::Budget;
use tenon_tekton::pod::{HostPermission, Pod};

use super::container::{PlanContext, sidecar_plan, step_plan};
use super::container_names::check_container_names;
use super::size::{charge_copies, check_size};
use super::volume_errors::safe_name;
use super::{
    Claims, Materials, MemoryBudget, PodDir, PodPlan, PodRefusal, TEST_REPORTS_ANNOTATION,
    credentials, generated_files, volumes,
};
use crate::policy::{Policy, UserIsolation};

/// The properties of this machine that determine how containers are created: paths, variables and
/// permissions.
#[derive(Clone, Debug, Default)]
pub struct MachineContext {
    /// The directory that contains the entrypoint, the program that runs the command in each
    /// container.
    pub entrypoint_dir: PathBuf,
    /// The persistent workspaces (claims) that the task attempt can mount.
    pub claims: Claims,
    /// Whether containers can access the agent's files, or only copies.
    pub visible_files: VisibleFiles,
    /// User-specified directories that containers can mount directly, even if they only get copies
    /// of the agent's own files.
    pub user_directories: Vec<PathBuf>,
    /// The environment variables that containers get if the task does not set them itself.
    pub default_env: DefaultEnv,
    /// The permissions that tasks can have on this machine.
    pub policy: Policy,
    /// The memory that the containers can use.
    pub memory: MemoryBudget,
    /// Whether the user may want to see the files of the attempt after its containers have ended.
    pub keeps_files: bool,
    /// Which containers can run in a user namespace whose IDs have no rights on the machine.
    pub user_isolation: UserIsolation,
    /// Whether the backend can enforce a list of hosts.
    pub can_limit_hosts: bool,
    /// Whether the backend cannot connect the task's network, so that the task needs the proxy even
    /// without a list of hosts.
    pub has_only_proxy: bool,
    /// The directories of the volumes that the agent has already filled, by volume name.
    pub prepared_volumes: BTreeMap<String, PathBuf>,
}

impl MachineContext {
    /// Returns whether the given user-specified host directory can be mounted in containers.
    pub(super) fn can_mount(&self, directory: &Path) -> bool {
        self.visible_files != VisibleFiles::Copies
            || self.user_directories.iter().any(|known| directory.starts_with(known))
    }
}

/// Environment variables that containers get if the task does not set them itself.
#[derive(Clone, Default)]
pub struct DefaultEnv {
    /// The names and values of the environment variables.
    pub variables: Vec<(String, String)>,
    /// The parts of the variables' values that are masked in the output of steps, such as
    /// passwords.
    pub secrets: Vec<String>,
}

/// The `Debug` output only contains the names of the variables, because the values can be secret.
impl fmt::Debug for DefaultEnv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.variables.iter().map(|(name, _)| name)).finish()
    }
}

/// How containers access files on the agent's machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VisibleFiles {
    /// Containers can access all files of the machine under their normal paths.
    #[default]
    Everything,
    /// Containers can access the agent's files, but a `hostPath` volume refers to the machine of
    /// the Docker daemon. The agent cannot check such a path.
    Mapped,
    /// Containers cannot access the agent's files, so they get copies.
    Copies,
}

/// The reason why an attempt cannot be prepared.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The TaskRun is invalid, or requires something that is not allowed on this machine.
    #[error(transparent)]
    Refused(#[from] PodRefusal),
    /// The TaskRun requires the Secret with this name, which does not exist.
    #[error("{1}")]
    MissingSecret(String, PodRefusal),
    /// A file operation on this machine has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Creates the directories, volumes and scripts of an attempt, and the plans of its containers.
pub fn build(
    dir: &PodDir,
    machine: &MachineContext,
    task: &TaskInvocation,
    pod: &Pod,
) -> Result<PodPlan, BuildError> {
    check_size(pod)?;
    machine.policy.check(pod)?;
    check_container_names(pod)?;
    if pod.breakpoints.is_some() && machine.visible_files == VisibleFiles::Copies {
        let message = "breakpoints require a Docker daemon on the agent's machine".to_owned();
        return Err(PodRefusal { reason: "CreateContainerConfigError", message }.into());
    }
    let attempt = task.attempt.clone().unwrap_or_default();
    let mut materials = Materials::decode(task)?;
    let secret_values = materials.values_to_mask();
    let mut warnings = Vec::new();
    let pod = &*super::connection::apply(pod, &mut materials, &mut warnings)?;
    let names: Vec<&str> = pod.steps.iter().map(|step| step.name.as_str()).collect();
    dir.make_tekton(&names)?;
    if !pod.sidecars.is_empty() {
        dir.close_gate()?;
    }
    let file_budget = Budget::new();
    let credentials_size = credentials::estimate_size(&pod.credential_secrets, &materials);
    // Each step gets its own copy of the credentials.
    generated_files::charge_files(&file_budget, credentials_size.saturating_mul(pod.steps.len()))?;
    let volumes = volumes::make(dir, machine, pod, &materials, &file_budget)?;
    let token_files = super::token_files::find(dir, pod, &file_budget)?;
    let fs_group = super::fs_group::apply(pod, &machine.claims, &volumes)?;
    if !dir.private_in_memory() {
        warnings.push(
            "cannot use a private directory in /dev/shm or $XDG_RUNTIME_DIR: while this task runs, the \
             values of Secrets are in a private directory on the disk"
                .to_owned(),
        );
    }
    let (credential_files, credential_warnings) =
        credentials::credential_files(&pod.credential_secrets, &materials);
    warnings.extend(credential_warnings);
    warnings.extend(crate::native::plan::ignored_variable_warnings(&pod.steps));

    let mut credential_dirs = Vec::new();
    for name in credentials::secrets_with_credentials(&pod.credential_secrets, &materials) {
        let source = dir.private().join("creds-secrets").join(safe_name(name)?);
        generated_files::write_values(&source, &materials.secrets[name].values, &file_budget)?;
        credential_dirs.push((name.to_owned(), source));
    }

    let context = PlanContext {
        dir,
        has_secrets: !materials.secrets.is_empty()
            || !task.mask.is_empty()
            || !token_files.is_empty()
            || !machine.default_env.secrets.is_empty(),
        machine,
        pod,
        attempt: &attempt,
        materials: &materials,
        volumes: &volumes,
        credentials: &credential_files,
        credential_dirs: &credential_dirs,
        budget: &Budget::new(),
        file_budget: &file_budget,
    };
    let mut plan = PodPlan {
        hostname: host_name(&pod.name),
        host_aliases: pod
            .host_aliases
            .iter()
            .map(|alias| (alias.ip.clone(), alias.hostnames.clone()))
            .collect(),
        dns: pod.dns.clone(),
        host_network: pod.host_network,
        controls_engine: pod.required_permissions().iter().any(|permission| {
            matches!(permission, HostPermission::Privileged | HostPermission::ContainerSocket)
        }),
        test_reports: pod.annotations.get(TEST_REPORTS_ANNOTATION).cloned().unwrap_or_default(),
        kept_periods: (task.continued.iter().flat_map(|run| &run.kept_periods))
            .map(|period| (period.from_ms, period.until_ms))
            .collect(),
        fs_group,
        token_files,
        warnings,
        remembering: task.remembering.clone().map(|it| it.images.into_iter().collect()),
        ..PodPlan::default()
    };
    let copies = Budget::new();
    for (index, step) in pod.steps.iter().enumerate() {
        let planned = step_plan(&context, index, step)
            .map_err(|error| add_step_context(error, "step", &step.name, &attempt))?;
        charge_copies(&copies, &planned)?;
        plan.steps.push(planned);
    }
    for (index, sidecar) in pod.sidecars.iter().enumerate() {
        let planned = sidecar_plan(&context, index, sidecar)
            .map_err(|error| add_step_context(error, "sidecar", &sidecar.name, &attempt))?;
        charge_copies(&copies, &planned)?;
        plan.sidecars.push(planned);
    }
    super::job::apply(pod, dir, &mut plan)?;
    context.budget.check().map_err(PodRefusal::from)?;
    machine.policy.isolate(pod, &mut plan, machine.user_isolation)?;
    crate::host_proxy::plan::apply(task, pod, machine, &mut plan)?;
    super::limits::apply(&mut plan, dir, machine, pod, &volumes)?;
    plan.secrets = secret_values
        .into_iter()
        .chain(task.mask.iter().map(|text| text.clone().into_bytes()))
        .chain(machine.default_env.secrets.iter().map(|text| text.clone().into_bytes()))
        .collect();
    plan.pull_configs = pull_configs(pod, &materials);
    Ok(plan)
}

/// Prefixes a kubelet-style error message with the name of the failed step or sidecar, using
/// Tekton's wording.
fn add_step_context(
    mut error: BuildError,
    kind: &str,
    name: &str,
    attempt: &AttemptId,
) -> BuildError {
    if let BuildError::Refused(refusal) | BuildError::MissingSecret(_, refusal) = &mut error {
        refusal.message = format!(
            "the {kind} {name:?} in TaskRun {:?} failed to start. \
             The pod errored with the message: \"{}.\"",
            attempt.task_run, refusal.message
        );
    }
    error
}

/// Returns the contents of the Secrets in `imagePullSecrets`, with credentials for pulling images.
/// As in Kubernetes, missing Secrets are ignored.
pub(super) fn pull_configs(pod: &Pod, materials: &Materials) -> Vec<Vec<u8>> {
    let secrets = pod
        .image_pull_secrets
        .iter()
        .filter_map(|reference| materials.secrets.get(&reference.name));
    let contents = secrets.filter_map(|secret| {
        secret.values.get(".dockerconfigjson").or_else(|| secret.values.get(".dockercfg"))
    });
    contents.cloned().collect()
}

/// Returns the host name of a Pod in Kubernetes: its name, truncated to 63 characters.
fn host_name(pod: &str) -> String {
    let cut: String = pod.chars().take(63).collect();
    cut.trim_end_matches(['-', '.']).to_owned()
}

/// The location of each volume of a Pod on this machine, by volume name.
pub(super) type Volumes = BTreeMap<String, volumes::VolumeLocation>;
