//! The command `tenon agent`: runs an agent of a cluster until a signal stops it.

mod departure;
mod kubernetes;
mod telemetry;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenon_agent::guard::{self, GuardOptions, OnExpiry};
use tenon_agent::spool::{DiskSpool, RecoveredSpool, SpoolOptions};
use tenon_agent::{
    Agent, AgentOptions, ConnectionChange, Coordinators, ServeOptions, SessionError, detect,
    hand_over_runs,
};
use tenon_client::Access;
use tenon_client::connect::urls;
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::listen;
use tenon_process::{machine, random, runtime, terminal};
use tenon_task::housekeeping::HousekeepingOptions;
use tenon_task::housekeeping::disk::FreeSpaceLimit;
use tenon_task::owner::Owner;
use tenon_tekton::validate::label_faults;
use tenon_trust::is_pool_serial;
use tokio::signal::unix::SignalKind;
use tokio_util::sync::CancellationToken;

use crate::agent_labels::{MACHINE_LABELS, is_set_by_agent};
use crate::args::{AgentArgs, BackendChoice, GuardArgs, HousekeepingArgs, LeaseExpiry};
use crate::backend::{self, BackendConfig};
use crate::joining::{self, AgentIdentity};
use crate::policy::create_policy;
use crate::remote::needs_cluster;
use crate::{codes, log};

/// How long an agent waits before it exits after the cluster has rejected it. Otherwise, systemd
/// would restart it immediately.
const RESTART_DELAY: Duration = Duration::from_secs(60);

/// Executes the command `tenon agent`.
pub fn agent(args: &AgentArgs, server: Option<&str>, state_dir: &Path) -> Result<Exit, Failure> {
    log::start_logging(args.log);
    kubernetes::check_flags(args)?;
    departure::check_flags(args)?;
    // Saving a workspace keeps one directory open for each level.
    machine::raise_open_file_limit();
    let servers = urls(&[server.ok_or_else(|| needs_cluster("agent"))?])?;
    let name = args.name.clone().unwrap_or_else(machine::name);
    let data_dir = create_data_dir(args, &name, state_dir)?;
    let spool_options = SpoolOptions { data_dir: data_dir.clone(), limit: args.spool_mib << 20 };
    let mut spool = open_spool(&spool_options)?;
    let policy = create_policy(&args.policy, args.backend, "tenon agent")?;
    let on_cluster = args.backend == BackendChoice::Cluster;
    let slots = || if on_cluster { kubernetes::DEFAULT_SLOTS } else { machine::slots() };
    // Steps run on the Kubernetes cluster, so the CPUs and memory of this machine do not matter.
    let cpu_millis = || if on_cluster { 0 } else { machine::cpu_millis() };
    let memory = || if on_cluster { 0 } else { machine::memory() };
    let mut labels = parse_labels(&args.label)?;
    if on_cluster {
        labels.extend(kubernetes::FEATURE_LABELS.map(|key| (key.to_owned(), "true".to_owned())));
    }
    if on_cluster && !labels.contains_key(kubernetes::CLUSTER_LABEL) {
        labels.extend(kubernetes::cluster_label(&args.kube));
    }
    let mut options = AgentOptions {
        name,
        slots: args.slots.map_or_else(slots, |slots| slots as usize),
        incarnation: spool.1.incarnation.clone(),
        labels,
        taints: args.taint.iter().map(ToString::to_string).collect(),
        cpu_millis: args.cpus.map_or_else(cpu_millis, |cpus| (cpus * 1000.0) as u64),
        memory_bytes: args.memory_mib.map_or_else(memory, |mib| mib << 20),
        images: Vec::new(),
        allowed_images: policy.images,
        grants: policy.grants,
        floor: FreeSpaceLimit {
            bytes: args.house.disk_floor_mib << 20,
            ..FreeSpaceLimit::default()
        },
        house_every: Some(Duration::from_secs(args.house.housekeeping_seconds)),
        shells: args.shells as usize,
        credentials: tenon_task::CredentialSources::new(args.external_secrets_command.clone()),
        ..AgentOptions::default()
    };
    let runtime = runtime()?;
    let telemetry = runtime.block_on(telemetry::start(args, &mut options))?;
    let ended = runtime.block_on(async {
        let dir = data_dir.join("tls");
        let coordinators = Coordinators::stored_in(data_dir.join("members"), servers.clone());
        let (urls, token) = (coordinators.urls(), args.join.as_deref());
        let joined = joining::join_as_agent(&dir, &options.name, &urls, token).await;
        let identity = match joined {
            Ok(identity) => identity,
            Err(failure) if failure.code.as_ref().is_some_and(|code| code.starts_with("denied/")) => {
                return Err(delay_restart(failure).await);
            }
            Err(failure) => return Err(failure),
        };
        let Some(AgentIdentity { identity, is_new }) = identity else {
            if servers.iter().all(|server| server.starts_with("https://")) {
                let message = "the agent has no certificate for this cluster";
                return Err(Failure::new(Exit::Usage, message)
                    .hint("create a join token with `tenon tokens join`, and start the agent with --join TOKEN"));
            }
            let backend = if args.has_no_registry { detect::BackendChoice::HostWithWarning } else { detect::BackendChoice::Auto };
            return serve(args, options, coordinators, Access::default(), backend, data_dir, spool).await;
        };
        if is_pool_serial(&identity.current().certificate().serial) {
            if is_new {
                // The cluster has no record of a new pool agent, so its reports must start at 1.
                spool = reset_spool(spool, &spool_options)?;
                options.incarnation.clone_from(&spool.1.incarnation);
            }
            if !args.label.is_empty() || !args.taint.is_empty() {
                terminal::note("--label and --taint are ignored, because the pool token sets them");
            }
        }
        let access = Access::of_machine(identity.clone());
        // The users of a secured cluster do not necessarily trust each other.
        let backend = detect::BackendChoice::Isolated;
        tokio::select! {
            ended = serve(args, options, coordinators.clone(), access, backend, data_dir, spool) => ended,
            // `joining::renew_certificates` never returns.
            () = joining::renew_certificates(&dir, &coordinators, &identity) => Ok(Exit::Success),
        }
    });
    // This exit code means that a signal has asked for an immediate exit.
    if !matches!(ended, Ok(Exit::Cancelled)) {
        runtime.block_on(telemetry.finish());
    }
    ended
}

fn open_spool(options: &SpoolOptions) -> Result<(DiskSpool, RecoveredSpool), Failure> {
    DiskSpool::open(options, || random::new_id().to_string())
        .map_err(|error| Failure::new(Exit::Environment, format!("{error} [{}]", error.code())))
}

/// Deletes the reports that the agent has stored on disk, and gives the agent a new process ID
/// (`incarnation`). The agent then numbers its reports from 1 again.
fn reset_spool(
    (spool, found): (DiskSpool, RecoveredSpool),
    options: &SpoolOptions,
) -> Result<(DiskSpool, RecoveredSpool), Failure> {
    drop(spool);
    DiskSpool::forget(&options.data_dir, &found.incarnation).map_err(|error| {
        let dir = options.data_dir.display();
        Failure::new(Exit::Environment, format!("cannot delete the old reports in {dir}: {error}"))
    })?;
    open_spool(options)
}

/// Creates the data directory of the agent if necessary, and returns its absolute path.
fn create_data_dir(args: &AgentArgs, name: &str, state_dir: &Path) -> Result<PathBuf, Failure> {
    let dir = match &args.data_dir {
        Some(dir) => dir.clone(),
        None if name.contains('/') || name.starts_with('.') => {
            let message = format!("--name {name}: invalid agent name");
            return Err(Failure::new(Exit::Usage, message).hint("use letters, digits and dashes"));
        }
        None => state_dir.join("agents").join(name),
    };
    // Containers mount directories below this path, and the agent recognises its containers by it.
    // It must therefore be absolute.
    let made = std::fs::create_dir_all(&dir).and_then(|()| std::fs::canonicalize(&dir));
    made.map_err(|error| {
        Failure::new(
            Exit::Environment,
            format!("cannot create the agent's data directory {}: {error}", dir.display()),
        )
        .hint("--data-dir selects another directory")
    })
}

/// Returns the random ID in the data directory of an agent. Creates it if necessary.
///
/// Agents on different machines or in different containers can use the same Docker daemon and the
/// same path. The ID distinguishes their containers.
fn directory_id(data_dir: &Path) -> Result<String, Failure> {
    let path = data_dir.join("id");
    let made = match std::fs::read_to_string(&path) {
        Ok(id) if !id.trim().is_empty() => Ok(id.trim().to_owned()),
        _ => {
            let id = random::new_id().to_string();
            let draft = data_dir.join("id.new");
            std::fs::write(&draft, &id)
                .and_then(|()| std::fs::File::open(&draft)?.sync_all())
                .and_then(|()| std::fs::rename(&draft, &path))
                .map(|()| id)
        }
    };
    made.map_err(|error: std::io::Error| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
    })
}

fn owner_of(data_dir: &Path, incarnation: String) -> Result<Owner, Failure> {
    let data_dir = format!("{}#{}", data_dir.display(), directory_id(data_dir)?);
    Ok(Owner::Agent { incarnation, data_dir })
}

/// Gives a stopped agent a new incarnation without reports, but with the claims of `previous`. The
/// cluster then starts the agent's unfinished tasks again.
fn renew_incarnation(
    options: &SpoolOptions,
    previous: &Owner,
) -> Result<(DiskSpool, RecoveredSpool), Failure> {
    let (spool, found) = reset_spool(open_spool(options)?, options)?;
    let next = owner_of(&options.data_dir, found.incarnation.clone())?;
    hand_over_runs(&options.data_dir, previous, &next).map_err(|error| {
        let dir = options.data_dir.display();
        Failure::new(Exit::Environment, format!("cannot keep the workspaces in {dir}: {error}"))
    })?;
    Ok((spool, found))
}

/// Runs the agent until it ends. If its cluster is replaced, continues with a new incarnation.
async fn serve(
    args: &AgentArgs,
    mut options: AgentOptions,
    coordinators: Coordinators,
    access: Access,
    default_backend: detect::BackendChoice,
    data_dir: PathBuf,
    (mut spool, mut found): (DiskSpool, RecoveredSpool),
) -> Result<Exit, Failure> {
    let mut signals = departure::AgentSignals::listen(args.finish_on_sigterm)?;
    let (shutdown, finish) = (CancellationToken::new(), CancellationToken::new());
    let mut conditions = departure::options(args, finish.clone());
    let mut connection = ServeOptions { coordinators, access, ..ServeOptions::default() };
    loop {
        let is_first = connection.cluster.is_none();
        let owner = owner_of(&data_dir, options.incarnation.clone())?;
        let config = BackendConfig {
            owner: owner.clone(),
            data_dir: data_dir.clone(),
            keep: args.keep,
            image_map: args.image_map.as_deref(),
            backend: args.backend,
            kube: args.kube.clone(),
            policy: tenon_task::policy::Policy {
                total_memory: args.memory_mib.map(|mib| mib << 20),
                ..create_policy(&args.policy, args.backend, "tenon agent")?
            },
            house: parse_housekeeping(&args.house)?,
            tell: is_first,
            on_failure: None,
        };
        let backend = backend::open_backend_or(default_backend.clone(), &config).await?;
        match backend.reap().await {
            Ok(count) if count > 0 && is_first => terminal::note(&format!(
                "removed {count} containers and directories left by a dead process"
            )),
            Ok(_) => {}
            Err(error) => {
                terminal::note(&format!("cannot remove what dead processes left behind: {error}"));
            }
        }
        if is_first {
            let AgentOptions { name, slots, .. } = &options;
            let servers = connection.coordinators.configured().join(", ");
            terminal::note(&format!("agent {name} with {slots} slots connects to {servers}"));
        }
        let guard = GuardOptions {
            data_dir: data_dir.clone(),
            // This path works even if the program file was replaced after the agent started.
            program: PathBuf::from("/proc/self/exe"),
            on_expiry: convert_expiry(args.on_lease_expiry),
            backend: backend.name(),
            owner: owner.name(),
        };
        let agent = Agent::new(options.clone(), backend)
            .with_spool(spool, found)
            .with_guard(guard)
            .with_departure(conditions.clone());
        connection.cluster_file = Some(DiskSpool::cluster_file(&data_dir, &options.incarnation));
        let mut replacement = None;
        let serving = agent.serve(connection.clone(), shutdown.clone(), |change| match change {
            ConnectionChange::Connected { url, node } => {
                terminal::note(&format!("connected to {node} at {url}"));
            }
            ConnectionChange::Alone { why } => terminal::note(&format!("{why}; retrying")),
            ConnectionChange::Replaced { cluster } => replacement = Some(cluster),
        });
        match wait_for_end(serving, &mut signals, &finish, &shutdown).await {
            Some(Ok(())) => {}
            Some(Err(error)) => {
                return Err(convert_error(error, &data_dir, &options.incarnation).await);
            }
            None => return Ok(Exit::Cancelled),
        }
        // A machine for a limited number of tasks must not get further ones from the new cluster.
        let started = conditions.started_tasks.swap(0, Ordering::Relaxed);
        conditions.task_limit = conditions.task_limit.map(|limit| limit.saturating_sub(started));
        if replacement.is_none() || shutdown.is_cancelled() || conditions.task_limit == Some(0) {
            return Ok(Exit::Success);
        }
        terminal::note("the cluster was restored or replaced; unfinished tasks start again");
        connection.cluster = replacement;
        let storage = SpoolOptions { data_dir: data_dir.clone(), limit: args.spool_mib << 20 };
        (spool, found) = renew_incarnation(&storage, &owner)?;
        options.incarnation.clone_from(&found.incarnation);
    }
}

/// Waits for the end of a running agent, and cancels `finish` or `shutdown` when a signal requests
/// it. Returns `None` if a further signal has ended the wait.
async fn wait_for_end(
    serving: impl Future<Output = Result<(), SessionError>>,
    signals: &mut departure::AgentSignals,
    finish: &CancellationToken,
    shutdown: &CancellationToken,
) -> Option<Result<(), SessionError>> {
    tokio::pin!(serving);
    loop {
        tokio::select! {
            ended = &mut serving => return Some(ended),
            () = signals.wait_for_stop(finish) => {}
        }
        if shutdown.is_cancelled() {
            terminal::note("exiting immediately; the next start of the agent cleans up");
            return None;
        }
        terminal::note("stopping all steps; another signal exits immediately");
        shutdown.cancel();
    }
}

/// Converts the error that has ended an agent. Also deletes the agent's reports if the cluster no
/// longer accepts them.
async fn convert_error(mut error: SessionError, data_dir: &Path, incarnation: &str) -> Failure {
    if error.code == codes::CONFLICT_AGENT_LIFE_OVER
        && DiskSpool::forget(data_dir, incarnation).is_ok()
    {
        error.hint = "start the agent again; the unsent reports of this process were deleted, because the cluster no longer accepts them".into();
    }
    let mut failure = Failure::new(Exit::Environment, format!("{error} [{}]", error.code));
    if !error.hint.is_empty() {
        failure = failure.hint(error.hint);
    }
    if error.code.starts_with("denied/") { delay_restart(failure).await } else { failure }
}

/// Prints why the cluster has rejected the agent. If systemd has started this process, also waits
/// for [`RESTART_DELAY`].
///
/// Without this delay, systemd would restart the agent immediately, and its attempts to connect
/// would fill the cluster's audit log.
async fn delay_restart(failure: Failure) -> Failure {
    let main_process = std::env::var("SYSTEMD_EXEC_PID").ok().and_then(|pid| pid.parse().ok());
    let Ok(mut terminate) = listen(SignalKind::terminate()) else { return failure };
    if main_process != Some(std::process::id()) {
        return failure;
    }
    tenon_process::exit::print_failure(&failure);
    let seconds = RESTART_DELAY.as_secs();
    terminal::note(&format!(
        "exiting in {seconds} s, so that systemd does not restart the service immediately"
    ));
    // SIGTERM ends the wait early, so that `systemctl stop` does not block.
    let _ = tokio::time::timeout(RESTART_DELAY, terminate.recv()).await;
    Failure::silent(failure.exit)
}

fn convert_expiry(choice: LeaseExpiry) -> OnExpiry {
    match choice {
        LeaseExpiry::Freeze => OnExpiry::Freeze,
        LeaseExpiry::Kill => OnExpiry::Kill,
    }
}

/// Executes the hidden command `tenon guard`, a watchdog process that each agent starts. It freezes
/// or kills the agent's steps when the agent loses contact with the cluster and its lease expires.
pub fn guard(args: GuardArgs) -> Result<Exit, Failure> {
    let args = guard::GuardArgs {
        data_dir: args.data_dir,
        id: args.id,
        agent: args.agent,
        owner: args.owner,
        backend: args.backend,
        on_expiry: convert_expiry(args.on_lease_expiry),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot start the async runtime: {error}"))
    })?;
    runtime.block_on(guard::run(args));
    Ok(Exit::Success)
}

fn parse_housekeeping(args: &HousekeepingArgs) -> Result<HousekeepingOptions, Failure> {
    if args.image_gc_low > args.image_gc_high {
        let message = format!(
            "--image-gc-low {} is more than --image-gc-high {}",
            args.image_gc_low, args.image_gc_high
        );
        return Err(Failure::new(Exit::Usage, message));
    }
    Ok(HousekeepingOptions {
        image_high: args.image_gc_high,
        image_low: args.image_gc_low,
        keep_images: args.keep_image.clone(),
        keep_claims: Duration::from_secs(args.keep_claims_hours * 3600),
    })
}

/// Parses the values of `--label`, and adds the labels that every Kubernetes node has.
fn parse_labels(texts: &[String]) -> Result<HashMap<String, String>, Failure> {
    let mut labels = HashMap::from([
        (MACHINE_LABELS[0].to_owned(), "linux".to_owned()),
        (MACHINE_LABELS[1].to_owned(), machine::architecture().to_owned()),
    ]);
    for text in texts {
        let wrong = |message: String| {
            Failure::new(Exit::Usage, format!("--label {text}: {message}"))
                .hint("for example --label zone=b")
        };
        let Some((key, value)) = text.split_once('=') else {
            return Err(wrong("not of the form KEY=VALUE".to_owned()));
        };
        if let Some(fault) = label_faults(key, value).into_iter().next() {
            return Err(wrong(fault));
        }
        if key == MACHINE_LABELS[2] {
            return Err(wrong(format!("{key} is the agent's name; set it with --name")));
        }
        if is_set_by_agent(key) {
            return Err(wrong(format!("the agent sets {key} itself")));
        }
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_follow_the_rules_of_kubernetes_and_cannot_replace_those_of_the_agent() {
        let said =
            |label: &str| parse_labels(&[label.to_owned()]).map_err(|failure| failure.message);
        assert_eq!(said("example.com/zone=b").unwrap()["example.com/zone"], "b");
        for (label, why) in [
            ("zone", "not of the form KEY=VALUE"),
            ("=b", "name part must be non-empty"),
            ("a b=c", "name part must consist of"),
            ("zone=a b", "its value must consist of"),
            ("kubernetes.io/hostname=x", "is the agent's name; set it with --name"),
            ("kubernetes.io/arch=x", "the agent sets"),
            ("tenon.dev/backend-docker=true", "the agent sets"),
        ] {
            let message = said(label).unwrap_err();
            assert!(message.contains(why), "{label}: {message}");
        }
    }
}
