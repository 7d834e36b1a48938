//! Checks which features of the backend `containers` work on this machine.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use tenon_entrypoint::{ImageLaunch, Launch, Sandbox};
use tenon_images::Ownership;

use super::control_groups::Hierarchies;
use super::network::{CONNECTOR_REMEDY, Connector, shared_network};
use super::{Limitation, detect_ownership, open_subordinate_ids, request, seccomp};
use crate::backends::linux::launch_request::tmpfs;
use crate::backends::linux::try_container;
use crate::directories::user;
use crate::doctor::Check;
use crate::error::BackendError;
use crate::policy::Rights;
use crate::{codes, entrypoint_binary};

/// Checks whether the current user can run images, by starting a container with an empty image.
/// The error contains the reason and a suggestion.
pub fn probe(data_dir: &Path) -> Result<(), BackendError> {
    try_container(data_dir, codes::CONTAINERS_FORBIDDEN, |launch: &mut Launch| {
        let changes = format!("{}.changes/step", launch.root);
        launch.mounts.push(tmpfs("/tmp", 0o1777, None));
        launch.cwd = "/".to_owned();
        launch.image = Some(ImageLaunch {
            changes: request::can_store_changes(data_dir).then_some(changes),
            masks_kernel_files: true,
            seccomp_filters: seccomp::filters(&Rights::default())?,
            ..ImageLaunch::default()
        });
        Ok(())
    })
}

/// Returns the results for `tenon doctor`: the mode in which this machine runs images, and whether
/// it offers resource limits and separate networks.
pub fn checks(data_dir: &Path) -> Vec<Check> {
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
    let limits = match Hierarchies::detect().limitation() {
        None => Ok("control groups limit CPU, memory and processes".to_owned()),
        Some(limitation) => Err(limitation),
    };
    let network = Connector::detect().and_then(|connector| check_network(data_dir, &connector));
    vec![mode, feature("container limits", limits), feature("container network", network)]
}

/// Checks whether tasks can get networks of their own, and describes what was checked. It sends no
/// packets and changes no settings of the machine.
fn check_network(data_dir: &Path, connector: &Connector) -> Result<String, Limitation> {
    let finding = match connector {
        Connector::Pasta(_) => {
            try_connector(data_dir, connector)
                .map_err(|error| shared_network(&error.to_string(), CONNECTOR_REMEDY))?;
            "pasta has created a separate network"
        }
        // A trial would add firewall rules.
        Connector::Veth => "the programs for separate networks with veth and iptables exist",
    };
    Ok(format!("{finding}; connections and name resolution were not tested"))
}

/// Starts a sandbox without containers, connects its network, and stops it again.
fn try_connector(data_dir: &Path, connector: &Connector) -> io::Result<()> {
    let (ownership, user_namespace) = detect_ownership();
    let request = Sandbox {
        user_namespace: ownership == Ownership::SingleId,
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
    // This closes the standard input, which stops the sandbox.
    let errors = child.wait_with_output()?.stderr;
    match result.transpose()? {
        Some(line) if line == Sandbox::CONNECTED => Ok(()),
        Some(reason) => Err(io::Error::other(reason)),
        None => Err(io::Error::other(String::from_utf8_lossy(&errors).trim())),
    }
}

/// Returns a description of the limitation if containers on this machine can use only one user ID.
pub(super) fn user_limitation(ownership: &Ownership) -> Option<Limitation> {
    if *ownership != Ownership::SingleId {
        return None;
    }
    let remedy = match open_subordinate_ids() {
        Err(error) if user() != 0 => super::images::describe_error(&error),
        _ => "run Tenon in a user namespace that has at least 65536 IDs".to_owned(),
    };
    let problem = "steps have only one user ID, so `su`, `chown` and `apt` can fail".to_owned();
    Some(Limitation { feature: "users", problem, remedy })
}
