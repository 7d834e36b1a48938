//! Creates the plan for the container of a step or sidecar.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::{CredentialFile, Mode, OnError, Spec, WaitFile, When, WhenOperator};
use tenon_proto::agent::v1::AttemptId;
use tenon_tekton::budget::Budget;
use tenon_tekton::k8s::{ResourceRequirements, SecurityContext, Volume, VolumeMount};
use tenon_tekton::pod::{DIRECTORY_DRIVER, NATIVE_IMAGE, Pod};
use tenon_tekton::v1::{Sidecar, Step};
use tenon_tekton::validate::has_artifact;

use super::build::{BuildError, MachineContext, Volumes};
use super::container_names::container_name;
use super::dir::EXIT_MARKER_EXTENSION;
use super::env::environment;
use super::expand::expand;
use super::generated_files::charge_path;
use super::paths::{clean, is_below};
use super::plan::{
    Bind, ContainerCommand, ContainerKind, ContainerPlan, Env, Identity, Probes, PullPolicy,
    Resources,
};
use super::refusal::PodRefusal;
use super::volumes::VolumeLocation;
use super::{
    Materials, PodDir, READY_FILE, RECORD_DIR, RecursiveReadOnly, SPEC_DIR, VisibleFiles,
    breakpoints, certificates, path_error, quantity, scripts,
};
use crate::directories::user;
use crate::native::plan as native;
use crate::policy::Rights;

/// The user and group IDs that Kubernetes accepts.
const VALID_IDS: RangeInclusive<i64> = 0..=i32::MAX as i64;

/// The shared inputs for building the container plans of one task attempt.
pub struct PlanContext<'a> {
    pub dir: &'a PodDir,
    /// Whether container output can contain Secrets. If so, the output files on this machine
    /// contain them too, because masking only happens when the agent reads those files.
    pub has_secrets: bool,
    pub machine: &'a MachineContext,
    pub pod: &'a Pod,
    pub attempt: &'a AttemptId,
    pub materials: &'a Materials,
    pub volumes: &'a Volumes,
    pub credentials: &'a [CredentialFile],
    pub credential_dirs: &'a [(String, PathBuf)],
    /// Limits the expansion of variables in all containers.
    pub budget: &'a Budget,
    /// Limits the files and directories that the agent creates.
    pub file_budget: &'a Budget,
}

/// Creates the plan for the container of a step.
pub fn step_plan(
    context: &PlanContext<'_>,
    index: usize,
    step: &Step,
) -> Result<ContainerPlan, BuildError> {
    let container = container_name("step", &step.name);
    let mut env = environment(
        context.pod,
        context.materials,
        &format!("step-{}", step.name),
        &step.env_from,
        &step.env,
        &step.compute_resources,
        context.budget,
    )?;
    native::set_environment(&mut env, step, index);
    super::env::add_default_variables(context.machine, &mut env);
    let sees_credentials = native::sees_credentials(step);
    let entry = entry(context, false, index, &step.script, &step.command, &step.args, &env)?;
    let is_native = step.image == NATIVE_IMAGE;
    let mut mounts = Mounts::of(context, &step.volume_mounts, &env)?;
    implicit_step_mounts(context, &mut mounts, index, !step.script.is_empty());
    let breakpoints = context.pod.breakpoints.as_ref();
    if breakpoints.is_some() {
        for (target, source, read_only) in breakpoints::make(context.dir, index)? {
            mounts.add_default(&target, source, read_only);
        }
    }
    if sees_credentials {
        for (secret, source) in context.credential_dirs {
            let target = format!("/tekton/creds-secrets/{secret}");
            mounts.add_default(&target, source.clone(), true);
        }
    }
    let record = own_mounts(context, &mut mounts, &container)?;
    let working_dir = working_dir(context, &mounts, &step.working_dir)?;
    let run = format!("/tekton/run/{index}");
    // A command can create the post file of its own step and continue. It could then change the
    // files that a native step is using, and get its credentials.
    let awaited_steps = if native::can_have_credentials(step) { 0..index } else { 0..0 };
    let mut wait_files: Vec<_> = awaited_steps
        .map(|step| format!("/tekton/run/{step}.{EXIT_MARKER_EXTENSION}"))
        .map(|path| WaitFile { path, with_content: false })
        .collect();
    if index > 0 {
        wait_files
            .push(WaitFile { path: format!("/tekton/run/{}/out", index - 1), with_content: false });
    } else if !context.pod.sidecars.is_empty() {
        wait_files.push(WaitFile { path: READY_FILE.to_owned(), with_content: true });
    }
    let spec = Spec {
        mode: Mode::Step,
        env: env.0.clone(),
        record: format!("{RECORD_DIR}/record"),
        wait_files,
        post_file: Some(format!("{run}/out")),
        metadata_dir: Some(format!("{run}/status")),
        results_dir: "/tekton/results".to_owned(),
        results: context.pod.results.clone(),
        step_results: step.results.iter().map(|result| result.name.clone()).collect(),
        steps_dir: "/tekton/steps".to_owned(),
        timeout_nanos: step.timeout.map_or(0, |timeout| timeout.0),
        on_error: match step.on_error.as_str() {
            "continue" => OnError::Continue,
            _ => OnError::StopAndFail,
        },
        when: step
            .when
            .iter()
            .map(|when| When {
                input: when.input.clone(),
                operator: match when.operator.as_str() {
                    "notin" => WhenOperator::NotIn,
                    _ => WhenOperator::In,
                },
                values: when.values.clone(),
                cel: when.cel.clone(),
            })
            .collect(),
        max_message_size: if context.pod.results_apart { 0 } else { context.pod.max_result_size },
        max_result_size: if context.pod.results_apart { context.pod.max_result_size } else { 0 },
        artifacts_dir: "/tekton/artifacts".to_owned(),
        script_has_artifacts: has_artifact(&step.script, "steps."),
        no_network: context.pod.hermetic,
        is_native,
        others_files: has_others_files(context.pod),
        certificates: certificates::for_container(),
        credentials_dir: "/tekton/creds".to_owned(),
        credentials: if sees_credentials { context.credentials.to_vec() } else { Vec::new() },
        stdout_path: step.stdout_config.as_ref().map(|config| config.path.clone()),
        stderr_path: step.stderr_config.as_ref().map(|config| config.path.clone()),
        breaks_before: breakpoints.is_some_and(|it| it.before_steps.contains(&step.name)),
        breaks_on_failure: breakpoints.is_some_and(|it| it.on_failure == "enabled"),
        ..Spec::default()
    };
    Ok(ContainerPlan {
        name: step.name.clone(),
        kind: ContainerKind::Step { index },
        image: step.image.clone(),
        pull_policy: pull_policy(&step.image_pull_policy, &step.image),
        entry,
        env,
        binds: mounts.binds,
        tmpfs: vec![super::Tmpfs { target: "/tekton/creds".to_owned(), mode: 0o1777, size: None }],
        working_dir,
        identity: step_identity(context.pod, step)?,
        rights: rights(context.pod, step.security_context.as_ref())?,
        resources: resources(&step.compute_resources),
        probes: Probes::default(),
        spec,
        spec_dir: context.dir.make_spec_dir(&container)?,
        record,
        container,
    })
}

/// Creates the plan for the container of a sidecar.
pub fn sidecar_plan(
    context: &PlanContext<'_>,
    index: usize,
    sidecar: &Sidecar,
) -> Result<ContainerPlan, BuildError> {
    let container = container_name("sidecar", &sidecar.name);
    let mut env = environment(
        context.pod,
        context.materials,
        &format!("sidecar-{}", sidecar.name),
        &sidecar.env_from,
        &sidecar.env,
        &sidecar.compute_resources,
        context.budget,
    )?;
    super::env::add_default_variables(context.machine, &mut env);
    let entry =
        entry(context, true, index, &sidecar.script, &sidecar.command, &sidecar.args, &env)?;
    let mut mounts = Mounts::of(context, &sidecar.volume_mounts, &env)?;
    mounts.add_default("/tekton/bin", context.machine.entrypoint_dir.clone(), true);
    if !sidecar.script.is_empty() {
        mounts.add_default("/tekton/scripts", context.dir.scripts(), true);
    }
    let record = own_mounts(context, &mut mounts, &container)?;
    let working_dir = working_dir(context, &mounts, &sidecar.working_dir)?;
    let ports: BTreeMap<String, u16> = sidecar
        .ports
        .iter()
        .filter_map(|port| Some((port.name.clone(), u16::try_from(port.container_port).ok()?)))
        .collect();
    Ok(ContainerPlan {
        name: sidecar.name.clone(),
        kind: ContainerKind::Sidecar { index },
        image: sidecar.image.clone(),
        pull_policy: pull_policy(&sidecar.image_pull_policy, &sidecar.image),
        entry,
        binds: mounts.binds,
        tmpfs: Vec::new(),
        working_dir,
        identity: identity(context.pod, sidecar.security_context.as_ref())?,
        rights: rights(context.pod, sidecar.security_context.as_ref())?,
        resources: resources(&sidecar.compute_resources),
        probes: Probes {
            readiness: sidecar.readiness_probe.as_deref().cloned(),
            startup: sidecar.startup_probe.as_deref().cloned(),
            liveness: sidecar.liveness_probe.as_deref().cloned(),
            ports,
            lifecycle: sidecar.lifecycle.as_deref().cloned(),
        },
        spec: Spec {
            mode: Mode::Sidecar,
            env: env.0.clone(),
            record: format!("{RECORD_DIR}/record"),
            others_files: has_others_files(context.pod),
            certificates: certificates::for_container(),
            ..Spec::default()
        },
        env,
        spec_dir: context.dir.make_spec_dir(&container)?,
        record,
        container,
    })
}

/// Returns whether containers may encounter files owned by another user. This happens if the agent
/// is not root, a claim or a user-specified directory is mounted, or the Pod has native steps.
fn has_others_files(pod: &Pod) -> bool {
    let is_shared = |volume: &Volume| {
        volume.persistent_volume_claim.is_some()
            || volume.csi.as_ref().is_some_and(|csi| csi.driver == DIRECTORY_DRIVER)
    };
    user() != 0 || pod.volumes.iter().any(is_shared) || has_native_steps(pod)
}

fn has_native_steps(pod: &Pod) -> bool {
    pod.steps.iter().any(|step| step.image == NATIVE_IMAGE)
}

pub(super) fn pull_policy(text: &str, image: &str) -> PullPolicy {
    match text {
        "Always" => PullPolicy::Always,
        "Never" => PullPolicy::Never,
        // Kubernetes uses `Always`, which would reject images that were built on this machine.
        "" if crate::image_map::full_name(image).ends_with(":latest") => PullPolicy::Refresh,
        _ => PullPolicy::IfNotPresent,
    }
}

fn entry(
    context: &PlanContext<'_>,
    sidecar: bool,
    index: usize,
    script: &str,
    command: &[String],
    args: &[String],
    env: &Env,
) -> Result<ContainerCommand, BuildError> {
    let expanded = |texts: &[String]| -> Vec<String> {
        texts.iter().map(|text| expand(text, context.budget, |name| env.get(name))).collect()
    };
    if !script.is_empty() {
        if script.trim_start().starts_with("#!win") {
            return Err(BuildError::Refused(PodRefusal {
                reason: "CreateContainerConfigError",
                message: "scripts for Windows (`#!win`) cannot run on a Linux machine".to_owned(),
            }));
        }
        let name = scripts::file_name(context.attempt, sidecar, index);
        let in_job_shell = super::job::script_text(context.pod, script).filter(|_| !sidecar);
        let text = in_job_shell.unwrap_or_else(|| scripts::text(script));
        ConfinedDir::open(&context.dir.scripts())?.write(&name, text.as_bytes(), 0o755)?;
        let mut argv = vec![format!("/tekton/scripts/{name}")];
        argv.extend(expanded(args));
        return Ok(ContainerCommand::Argv(argv));
    }
    if command.is_empty() && sidecar && !args.is_empty() {
        return Ok(ContainerCommand::Entrypoint { args: expanded(args) });
    }
    if command.is_empty() {
        return Ok(ContainerCommand::Image { args: expanded(args) });
    }
    let mut argv = expanded(command);
    argv.extend(expanded(args));
    Ok(ContainerCommand::Argv(argv))
}

/// Returns the error for a `subPath` mount of a directory on another machine. Such mounts are
/// rejected because the agent cannot check where the path leads.
fn remote_sub_path_error(volume: &str) -> PodRefusal {
    PodRefusal {
        reason: "CreateContainerConfigError",
        message: format!(
            "volume \"{volume}\" is a hostPath on the Docker daemon's machine: it cannot have a \
             subPath, because the agent runs on another machine"
        ),
    }
}

/// The files and directories that are mounted in one container. Mounts from the Task have priority
/// over Tekton's own mounts.
struct Mounts {
    binds: Vec<Bind>,
}

impl Mounts {
    fn of(
        context: &PlanContext<'_>,
        mounts: &[VolumeMount],
        env: &Env,
    ) -> Result<Mounts, BuildError> {
        let mut binds: Vec<(Bind, &VolumeLocation)> = Vec::new();
        for mount in mounts {
            let volume = context.volumes.get(&mount.name).ok_or_else(|| PodRefusal {
                reason: "PodCreationFailed",
                message: format!("volumeMounts: volume \"{}\" not found", mount.name),
            })?;
            let sub_path = if mount.sub_path_expr.is_empty() {
                mount.sub_path.clone()
            } else {
                expand(&mount.sub_path_expr, context.budget, |name| env.get(name))
            };
            charge_path(context.file_budget, &sub_path)?;
            let is_visible =
                !volume.on_host || context.machine.visible_files == VisibleFiles::Everything;
            if !sub_path.is_empty() && !is_visible {
                return Err(remote_sub_path_error(&mount.name).into());
            }
            let target = clean(&mount.mount_path);
            if target == "/" {
                return Err(BuildError::Refused(PodRefusal {
                    reason: "CreateContainerConfigError",
                    message: format!("volume \"{}\" cannot be mounted at /", mount.name),
                }));
            }
            binds.retain(|(bind, _)| bind.target != target);
            let bind = volume.bind(&target, Path::new(&sub_path), mount.read_only);
            let shown = if sub_path.is_empty() { &mount.mount_path } else { &sub_path };
            let bind = bind.map_err(|error| path_error(shown, error))?;
            binds.push((
                Bind { recursive_read_only: RecursiveReadOnly::of(mount)?, ..bind },
                volume,
            ));
        }
        binds.sort_by(|(one, _), (other, _)| one.target.cmp(&other.target));
        for (position, (inner, inner_volume)) in binds.iter().enumerate() {
            let contains = |outer: &Bind| Path::new(&inner.target).starts_with(&outer.target);
            if let Some((outer, volume)) = binds[..position].iter().rfind(|(it, _)| contains(it)) {
                charge_path(context.file_budget, &inner.target)?;
                let refuse = |error: std::io::Error| path_error(&inner.target, error);
                // Through a link, any container could replace its entrypoint and run before its turn.
                if has_native_steps(context.pod) {
                    volume.check_mount_point(outer, inner).map_err(refuse)?;
                }
                volume.create_mount_point(outer, inner, inner_volume).map_err(refuse)?;
            }
        }
        Ok(Mounts { binds: binds.into_iter().map(|(bind, _)| bind).collect() })
    }

    fn add_default(&mut self, target: &str, source: PathBuf, read_only: bool) {
        if self.binds.iter().any(|bind| bind.target == target) {
            return;
        }
        self.binds.push(Bind::new(source, target, read_only));
        self.binds.sort_by(|a, b| a.target.cmp(&b.target));
    }

    /// Finds the mount that contains a container path. Returns the mount and the path relative to
    /// it, or `None` if no mount contains the path.
    fn find<'a>(&self, path: &'a str) -> Option<(&Bind, &'a str)> {
        let bind = self
            .binds
            .iter()
            .filter(|bind| is_below(path, &bind.target))
            .max_by_key(|bind| bind.target.len())?;
        Some((bind, &path[bind.target.len()..]))
    }
}

fn implicit_step_mounts(
    context: &PlanContext<'_>,
    mounts: &mut Mounts,
    index: usize,
    script: bool,
) {
    let dir = context.dir;
    mounts.add_default("/workspace", dir.workspace(), false);
    mounts.add_default("/tekton/home", dir.home(), false);
    mounts.add_default("/tekton/results", dir.results(), false);
    mounts.add_default("/tekton/artifacts", dir.artifacts(), false);
    mounts.add_default("/tekton/steps", dir.steps(), true);
    mounts.add_default("/tekton/bin", context.machine.entrypoint_dir.clone(), true);
    mounts.add_default("/tekton/run", dir.runs(), true);
    mounts.add_default(&format!("/tekton/run/{index}"), dir.run(index), false);
    if script {
        mounts.add_default("/tekton/scripts", dir.scripts(), true);
    }
    if index == 0 && !context.pod.sidecars.is_empty() {
        mounts.add_default("/tekton/downward", dir.downward(), true);
    }
}

/// Adds the mounts that are private to this container. Returns the host path of the file that
/// records the container's output.
fn own_mounts(
    context: &PlanContext<'_>,
    mounts: &mut Mounts,
    container: &str,
) -> Result<PathBuf, BuildError> {
    let record = context.dir.make_record(container, context.has_secrets)?;
    let record_dir = record.parent().map(PathBuf::from).unwrap_or_default();
    mounts.add_default(RECORD_DIR, record_dir, false);
    mounts.add_default(SPEC_DIR, context.dir.make_spec_dir(container)?, false);
    Ok(record)
}

/// Returns the absolute working directory of a container. Relative paths start at `/workspace`. If
/// the directory is inside of a mount, it is created here. Otherwise the container engine creates
/// it.
fn working_dir(
    context: &PlanContext<'_>,
    mounts: &Mounts,
    path: &str,
) -> Result<Option<String>, BuildError> {
    if path.is_empty() {
        return Ok(None);
    }
    let path =
        if path.starts_with('/') { clean(path) } else { clean(&format!("/workspace/{path}")) };
    if is_below(&path, "/workspace")
        && let Some((bind, rest)) = mounts.find(&path)
        && let Ok(source) = bind.open_directory()
    {
        charge_path(context.file_budget, rest)?;
        match bind.find_or_create(&source, rest) {
            // The path contains a link that only the container can follow.
            Err(error) if error.kind() == std::io::ErrorKind::InvalidInput => {}
            created => _ = created.map_err(|error| path_error(&path, error))?,
        }
    }
    Ok(Some(path))
}

/// Returns the identity of a step. A native step has no image that could name a user, so it gets
/// one if it must not run as root.
pub(super) fn step_identity(pod: &Pod, step: &Step) -> Result<Identity, PodRefusal> {
    /// The ID that images commonly give to the user `nonroot`.
    const NON_ROOT_ID: i64 = 65532;
    let mut identity = identity(pod, step.security_context.as_ref())?;
    if step.image == NATIVE_IMAGE && identity.non_root && identity.user.is_none() {
        identity.user = Some(NON_ROOT_ID);
        identity.group.get_or_insert(NON_ROOT_ID);
    }
    Ok(identity)
}

pub(super) fn identity(pod: &Pod, own: Option<&SecurityContext>) -> Result<Identity, PodRefusal> {
    let shared = pod.security_context.as_ref();
    let user = own
        .and_then(|own| own.run_as_user)
        .or_else(|| shared.and_then(|shared| shared.run_as_user));
    let group = own
        .and_then(|own| own.run_as_group)
        .or_else(|| shared.and_then(|shared| shared.run_as_group));
    let groups = shared
        .map(|shared| {
            let supplemental = shared.supplemental_groups.iter().copied();
            supplemental.chain(shared.fs_group).collect()
        })
        .unwrap_or_default();
    if let Some(id) = user.iter().chain(&group).find(|id| !VALID_IDS.contains(id)) {
        return Err(PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!(
                "runAsUser and runAsGroup must be between 0 and {}, but one of them is {id}",
                VALID_IDS.end()
            ),
        });
    }
    let has_strict_groups = match shared.and_then(|it| it.supplemental_groups_policy.as_deref()) {
        None | Some("" | "Merge") => false,
        Some("Strict") => true,
        Some(other) => {
            let message =
                format!("supplementalGroupsPolicy must be Merge or Strict, not {other:.80}");
            return Err(PodRefusal { reason: "PodCreationFailed", message });
        }
    };
    Ok(Identity {
        user,
        group,
        groups,
        has_strict_groups,
        non_root: own
            .and_then(|own| own.run_as_non_root)
            .or_else(|| shared.and_then(|shared| shared.run_as_non_root))
            .unwrap_or(false),
    })
}

pub(super) fn rights(pod: &Pod, own: Option<&SecurityContext>) -> Result<Rights, PodRefusal> {
    Rights::of(own, pod.security_context.as_ref())
}

fn resources(requirements: &ResourceRequirements) -> Resources {
    let limit = |name: &str| requirements.limits.get(name).map(|q| q.0.as_str());
    let nano_cpus = limit("cpu")
        .and_then(quantity::nanos)
        .and_then(|nanos| i64::try_from(nanos).ok())
        .filter(|&nanos| nanos > 0);
    let cpu_shares = requirements
        .requests
        .get("cpu")
        .and_then(|q| quantity::nanos(&q.0))
        .and_then(|nanos| i64::try_from(nanos * 1024 / 1_000_000_000).ok())
        .map(|shares| shares.clamp(2, 262_144));
    Resources {
        nano_cpus,
        memory: limit("memory").and_then(quantity::units).filter(|&bytes| bytes > 0),
        default_memory: None,
        cpu_shares,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_native_step_gets_a_user_for_run_as_non_root() {
        let user = |image: &str, context: serde_json::Value| {
            let security_context = serde_json::from_value(context).unwrap();
            let step = Step { image: image.to_owned(), ..Step::default() };
            step_identity(&Pod { security_context, ..Pod::default() }, &step).unwrap().user
        };
        let non_root = serde_json::json!({"runAsNonRoot": true});
        assert_eq!(user(NATIVE_IMAGE, non_root.clone()), Some(65532));
        assert_eq!(user("busybox", non_root), None);
        let with_user = serde_json::json!({"runAsNonRoot": true, "runAsUser": 7});
        assert_eq!(user(NATIVE_IMAGE, with_user), Some(7));
        assert_eq!(user(NATIVE_IMAGE, serde_json::json!({})), None);
    }

    #[test]
    fn a_claim_can_contain_the_clone_of_another_user() {
        let volume = serde_json::json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
        let volumes = vec![serde_json::from_value(volume).unwrap()];
        assert!(has_others_files(&Pod { volumes, ..Pod::default() }));
    }
}
