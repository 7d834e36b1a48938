//! Checks which features of the backend `containers` work on this machine.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use tenon_entrypoint::{ImageLaunch, Launch, Sandbox};
use tenon_images::Ownership;
use tenon_task::directories::user;
use tenon_task::doctor::{Check, RESOLVER_OPTIONS, name_resolution, resolve_arguments};
use tenon_task::entrypoint_binary;
use tenon_task::error::BackendError;
use tenon_task::owner::start_time;
use tenon_task::pod::{ENTRYPOINT, Resources};
use tenon_task::policy::Rights;

use super::control_groups::Hierarchies;
use super::network::{CONNECTOR_REMEDY, Connector, NameSettings, no_connection};
use super::{Limitation, detect_ownership, open_subordinate_ids, request, seccomp};
use crate::codes;
use crate::launch_request::{bind, path_to_text, tmpfs};
use crate::try_container;

/// The addresses of tasks with veth interfaces, as they appear in the rules of `veth.sh`.
const VETH_SUBNET: &str = "10.213.0.0/16";

/// Checks whether the current user can run images, by starting a container with an empty image.
/// The error contains the reason and a suggestion.
pub fn probe(data_dir: &Path) -> Result<(), BackendError> {
    try_image(data_dir, None, |_| Ok(()))
}

/// Starts a container with an empty image, optionally in a sandbox. `configure` can change its
/// request.
fn try_image(
    data_dir: &Path,
    sandbox: Option<&str>,
    configure: impl FnOnce(&mut Launch) -> io::Result<()>,
) -> Result<(), BackendError> {
    try_container(data_dir, codes::CONTAINERS_FORBIDDEN, sandbox, |launch: &mut Launch| {
        let changes = format!("{}.changes/step", launch.root);
        launch.mounts.push(tmpfs("/tmp", 0o1777, None));
        launch.cwd = "/".to_owned();
        launch.image = Some(ImageLaunch {
            changes: request::can_store_changes(data_dir).then_some(changes),
            masks_kernel_files: true,
            seccomp_filters: seccomp::filters(&Rights::default())?,
            ..ImageLaunch::default()
        });
        configure(launch)
    })
}

/// Returns the results for `tenon doctor`: the mode in which this machine runs images, and whether
/// resource limits, separate networks and name resolution work in test containers.
pub fn checks(data_dir: &Path, host: &str) -> Vec<Check> {
    let check =
        |name, ok, detail: String, hint: String| Check { name, ok, required: false, detail, hint };
    if let Err(error) = probe(data_dir) {
        let hint = "only needed to run images without Docker".to_owned();
        let detail = format!("mode: none: {}", error.message);
        return vec![Check { required: true, ..check("containers", false, detail, hint) }];
    }
    let ownership = detect_ownership().0;
    let mode = match ownership {
        Ownership::Root => "root",
        Ownership::Subordinate(_) => "user with subordinate IDs",
        Ownership::SingleId => "user with one ID",
    };
    let hint = user_limitation(&ownership).map(|it| format!("{}; {}", it.problem, it.remedy));
    let detail = format!("mode: {mode}; images run without Docker");
    let mode =
        Check { required: true, ..check("containers", true, detail, hint.unwrap_or_default()) };
    let feature = |name, found: Result<String, Limitation>| match found {
        Ok(detail) => check(name, true, detail, String::new()),
        Err(limitation) => check(name, false, limitation.problem, limitation.remedy),
    };
    let mut checks = vec![mode, feature("container limits", check_limits(data_dir))];
    let resolve = |sandbox: &str| resolve_name(data_dir, host, Some(sandbox));
    let (network, resolved) = match Connector::detect() {
        Ok(Connector::Veth) if !has_veth_rules() => (Err(untested_veth()), None),
        connector => match connector.and_then(|c| check_network(data_dir, &c, resolve)) {
            Ok(resolved) => (Ok("a test container got its own network".to_owned()), Some(resolved)),
            Err(limitation) => (Err(limitation), Some(resolve_name(data_dir, host, None))),
        },
    };
    checks.push(feature("container network", network));
    let resolved = resolved.map(|resolved| resolved.map_err(|error| error.message));
    checks.extend(resolved.map(|resolved| name_resolution("container DNS", host, resolved)));
    checks
}

/// Starts a container with all kinds of limits. Its launcher fails if it cannot set one of them.
fn check_limits(data_dir: &Path) -> Result<String, Limitation> {
    let hierarchies = Hierarchies::detect();
    hierarchies.limitation().map_or(Ok(()), Err)?;
    let resources = Resources {
        nano_cpus: Some(1_000_000_000),
        memory: Some(64 << 20),
        cpu_shares: Some(1024),
        ..Resources::default()
    };
    let add_limits = |launch: &mut Launch| {
        launch.image.get_or_insert_default().control_groups = hierarchies.groups(&resources, 16);
        Ok(())
    };
    try_image(data_dir, None, add_limits).map_err(|error| Limitation {
        feature: "limits",
        problem: format!("a test container with limits failed: {}", error.message),
        remedy: "use a kernel with the controllers cpu, memory and pids, or use Docker".to_owned(),
    })?;
    Ok("a test container ran with limits for CPU, memory and processes".to_owned())
}

/// Returns whether an earlier task has added the firewall rules for veth interfaces.
fn has_veth_rules() -> bool {
    let rules = Command::new("iptables").args(["-w", "-t", "nat", "-S"]).output();
    rules.is_ok_and(|rules| String::from_utf8_lossy(&rules.stdout).contains(VETH_SUBNET))
}

fn untested_veth() -> Limitation {
    Limitation {
        feature: "network",
        problem: "not tested, because the first task with a veth interface changes the firewall"
            .to_owned(),
        remedy: "install the package passt, or check again after a run with `--backend containers`"
            .to_owned(),
    }
}

/// Checks whether tasks can get networks of their own, and runs `test` in such a network.
pub(super) fn check_network<T>(
    data_dir: &Path,
    connector: &Connector,
    test: impl FnOnce(&str) -> T,
) -> Result<T, Limitation> {
    try_connector(data_dir, connector, test)
        .map_err(|error| no_connection(&error.to_string(), CONNECTOR_REMEDY))
}

/// Resolves `host` in a container that has the same `resolv.conf` as a step. Without a
/// sandbox, the container uses the network of the machine.
fn resolve_name(data_dir: &Path, host: &str, sandbox: Option<&str>) -> Result<(), BackendError> {
    try_image(data_dir, sandbox, |launch| {
        // The parent of the root directory is removed together with the test container.
        let root = Path::new(&launch.root);
        let directory = root.parent().unwrap_or(root);
        NameSettings::default().write_files(directory, sandbox.is_some())?;
        let file = path_to_text(&directory.join("resolv.conf"))?;
        launch.mounts.push(bind("/etc/resolv.conf", file, true));
        launch.user_namespace &= sandbox.is_none();
        launch.env = vec![("RES_OPTIONS".to_owned(), RESOLVER_OPTIONS.to_owned())];
        launch.argv = vec![ENTRYPOINT.to_owned()];
        launch.argv.extend(resolve_arguments(host));
        Ok(())
    })
}

/// Starts a sandbox, connects its network, and stops it again. In between, calls `test` with the ID
/// of the sandbox.
fn try_connector<T>(
    data_dir: &Path,
    connector: &Connector,
    test: impl FnOnce(&str) -> T,
) -> io::Result<T> {
    let (ownership, user_namespace) = detect_ownership();
    let request = Sandbox {
        user_namespace: ownership == Ownership::SingleId,
        has_own_network: true,
        network_command: connector.command(),
        tap: connector.tap(),
        ..Sandbox::default()
    };
    let mut command = Command::new(entrypoint_binary::place(data_dir)?.join("entrypoint"));
    if let Some(namespace) = &user_namespace {
        namespace.enter_on_spawn(&mut command);
    }
    command.arg("sandbox").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(stdin) = &mut child.stdin {
        // If the sandbox has already ended, its error output contains the reason.
        let _ = stdin.write_all(&request.encode());
    }
    // The second line is the result of connecting the network.
    let result = child.stdout.take().and_then(|output| BufReader::new(output).lines().nth(1));
    let is_connected = matches!(&result, Some(Ok(line)) if line == Sandbox::CONNECTED);
    let id = format!("{}:{}", child.id(), start_time(child.id()).unwrap_or_default());
    let outcome = is_connected.then(|| test(&id));
    // This closes the standard input, which stops the sandbox.
    let errors = child.wait_with_output()?.stderr;
    let reason = result.transpose()?;
    let reason = reason.unwrap_or_else(|| String::from_utf8_lossy(&errors).trim().to_owned());
    outcome.ok_or_else(|| io::Error::other(reason))
}

/// Returns a description of the limitation if containers on this machine can use only one user ID.
pub(super) fn user_limitation(ownership: &Ownership) -> Option<Limitation> {
    if *ownership != Ownership::SingleId {
        return None;
    }
    let remedy = match open_subordinate_ids() {
        Err(error) if user() != 0 => tenon_task::image_failure::describe_store_error(&error),
        _ => "run Tenon in a user namespace that has at least 65536 IDs".to_owned(),
    };
    let problem = "steps have only one user ID, so `su`, `chown` and `apt` can fail".to_owned();
    Some(Limitation { feature: "users", problem, remedy })
}
