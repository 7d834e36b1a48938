//! The command `sandbox`. It creates the namespaces that all containers of a task share, and keeps
//! them until the agent ends it. It prints one line when the namespaces exist, and a second line
//! with the result of connecting the network.
//!
//! The outer process is a member of these namespaces, and launchers join them through its process
//! ID. The inner process starts the program that connects the network. It is process 1 of a PID
//! namespace, so the kernel kills that program when the sandbox ends. It also forwards the allowed
//! ports of the machine.

use std::fs::{File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tenon_entrypoint::{Sandbox, TaskUsers};

use super::mounts::{describe_failure, mount};
use super::task_users::{self, OwnedNamespaces};
use super::{
    fork, host_ports, identity, interfaces, namespaces, read_request, start_session, supervise,
};
use crate::sys::{self, Signals};

/// Maximum time for which a sandbox waits until others have set up the firewall.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between attempts to get the lock for the firewall.
const LOCK_INTERVAL: Duration = Duration::from_millis(5);

/// Creates the sandbox (the namespaces shared by a task's containers) from the request on standard
/// input. Blocks until the sandbox is stopped.
pub fn run() -> Result<u8, String> {
    let mut input = start_session();
    let sandbox = read_request(&mut input, Sandbox::decode)?;
    let signals = Signals::take_over().map_err(|e| format!("cannot take over signals: {e}"))?;
    if sandbox.user_namespace {
        namespaces::enter_user(0, 0)?;
    }
    let has_network = sandbox.has_own_network;
    let owned = match sandbox.task_users {
        TaskUsers::OfAgent => None,
        users => Some(task_users::create(users, has_network && sandbox.task_owns_network)?),
    };
    let namespace_path = format!("/proc/{}/ns/net", std::process::id());
    let (mut created, mut announce) = io::pipe().map_err(|e| format!("pipe: {e}"))?;
    namespaces::create(libc::CLONE_NEWPID)?;
    let Some(child) = fork()? else {
        drop((input, announce, owned));
        identity::end_with_parent()?;
        if created.read_exact(&mut [0]).is_err() {
            // The outer process has failed, and reports the reason.
            return Ok(0);
        }
        host_ports::forward(&sandbox.host_ports, &namespace_path)
            .map_err(|e| format!("cannot forward the ports of the machine: {e}"))?;
        // If the agent has ended in the meantime, nobody needs these lines.
        let _ = writeln!(io::stdout(), "created");
        let failure = connect_network(&sandbox, &namespace_path).err();
        let _ = writeln!(io::stdout(), "{}", failure.as_deref().unwrap_or(Sandbox::CONNECTED));
        loop {
            sys::wait(&mut [], None);
        }
    };
    enter_namespaces(owned.as_ref(), has_network)?;
    if let Some(tap) = &sandbox.tap {
        interfaces::create_tap(tap).map_err(|e| format!("cannot create a tap interface: {e}"))?;
    }
    mount_memory_volumes(&sandbox.memory_volumes)?;
    // pasta drops most capabilities, and can then only open the namespace of a process that has no
    // more capabilities than pasta itself.
    identity::drop_all_capabilities()?;
    announce.write_all(&[0]).map_err(|e| format!("cannot start the sandbox: {e}"))?;
    Ok(supervise(child, (!sandbox.outlives).then_some(&input), &signals))
}

/// Moves this process to the IPC namespace of the task, and to its network if it has one.
fn enter_namespaces(owned: Option<&OwnedNamespaces>, has_network: bool) -> Result<(), String> {
    let join = |namespace, kind| {
        namespaces::join_file(namespace, kind).map_err(describe_failure("enter a new namespace"))
    };
    match owned {
        Some(owned) => join(&owned.ipc, libc::CLONE_NEWIPC)?,
        None => namespaces::create(libc::CLONE_NEWIPC)?,
    }
    match owned.and_then(|owned| owned.network.as_ref()) {
        Some(network) => {
            join(network, libc::CLONE_NEWNET).and_then(|()| namespaces::prepare_network())
        }
        None if has_network => namespaces::create_network(),
        None => Ok(()),
    }
}

/// Mounts a tmpfs on each of the directories. Only the containers of the task see these mounts.
fn mount_memory_volumes(volumes: &[(String, String)]) -> Result<(), String> {
    if volumes.is_empty() {
        return Ok(());
    }
    namespaces::create(libc::CLONE_NEWNS)?;
    let failed = describe_failure("mount a volume in memory");
    mount(None, "/", None, libc::MS_REC | libc::MS_SLAVE, None).map_err(&failed)?;
    for (path, options) in volumes {
        let flags = libc::MS_NOSUID | libc::MS_NODEV;
        mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some(options)).map_err(&failed)?;
    }
    Ok(())
}

/// Runs the command that connects the network namespace to the host's network. The command exits
/// once the network is up, leaving a background process running.
fn connect_network(sandbox: &Sandbox, namespace_path: &str) -> Result<(), String> {
    let Some((program, arguments)) = sandbox.network_command.split_first() else { return Ok(()) };
    // Without a tap interface, the command changes the firewall. It releases the lock by closing
    // its standard input.
    let lock = if sandbox.tap.is_none() { lock_machine_network() } else { None };
    let child = Command::new(program)
        .args(arguments)
        .arg(namespace_path)
        .stdin(lock.map_or_else(Stdio::null, Stdio::from))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let output = child.and_then(Child::wait_with_output);
    let output = output.map_err(|e| format!("cannot start {program}: {e}"))?;
    if output.status.success() {
        return Ok(());
    }
    let messages = String::from_utf8_lossy(&output.stderr);
    let reason = messages.lines().rfind(|line| !line.is_empty() && !line.contains("syslog"));
    Err(format!("{program} failed: {}", reason.unwrap_or("it printed no reason")))
}

/// Locks the network namespace of the machine against other sandboxes, until the file is closed.
///
/// Returns `None` if the lock is not available in time. The only consequence is that firewall rules
/// can be added twice.
fn lock_machine_network() -> Option<File> {
    let namespace = File::open("/proc/self/ns/net").ok()?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match namespace.try_lock() {
            Ok(()) => return Some(namespace),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => sys::sleep(LOCK_INTERVAL),
            Err(_) => return None,
        }
    }
}
