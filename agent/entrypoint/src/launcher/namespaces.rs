//! Creates the namespaces of a container, and joins those of other processes.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};

use super::interfaces::enable_loopback;
use super::mounts::check;

/// The kinds of namespace that a process can join, as pairs of the name in `/proc/<pid>/ns` and the
/// `CLONE_*` flag.
const NAMESPACES: [(&str, libc::c_int); 7] = [
    ("user", libc::CLONE_NEWUSER),
    ("mnt", libc::CLONE_NEWNS),
    ("net", libc::CLONE_NEWNET),
    ("pid", libc::CLONE_NEWPID),
    ("ipc", libc::CLONE_NEWIPC),
    ("uts", libc::CLONE_NEWUTS),
    ("cgroup", libc::CLONE_NEWCGROUP),
];
const FLAGS_FIELD: usize = 9;
const START_TIME_FIELD: usize = 22;
/// The kernel's flag for a process that was forked, but has not called `execve` yet.
const PF_FORKNOEXEC: u32 = 0x40;

/// Moves this process to new namespaces, and returns the error of the kernel unchanged.
pub fn unshare(flags: libc::c_int) -> io::Result<()> {
    // SAFETY: unshare does not access memory, and there is only one thread.
    if unsafe { libc::unshare(flags) } < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Creates a user namespace with a single user and group, in which this process has the given IDs.
pub fn enter_user(inner_uid: u32, inner_gid: u32) -> Result<(), String> {
    // SAFETY: these calls always succeed and do not access memory.
    let (uid, gid) = unsafe { (libc::geteuid(), libc::getegid()) };
    unshare(libc::CLONE_NEWUSER)
        .map_err(|e| format!("cannot create a user namespace: {e}{}", describe_solution(&e)))?;
    let write = |file: &str, contents: String| {
        fs::write(format!("/proc/self/{file}"), contents)
            .map_err(|e| format!("cannot write /proc/self/{file}: {e}{}", describe_solution(&e)))
    };
    write("setgroups", "deny".to_owned())?;
    write("uid_map", format!("{inner_uid} {uid} 1"))?;
    write("gid_map", format!("{inner_gid} {gid} 1"))
}

/// The number of `CAP_SYS_ADMIN`, the Linux capability required to create namespaces and mounts.
const CAP_SYS_ADMIN: u32 = 21;

/// Returns whether this process is root but lacks the usual capabilities of root, because it runs
/// in a container itself.
fn is_restricted_root() -> bool {
    // SAFETY: geteuid always succeeds and does not access memory.
    let is_root = unsafe { libc::geteuid() } == 0;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    is_root && !has_capability(&status, CAP_SYS_ADMIN)
}

/// Returns whether a process has a Linux capability. `status` is the content of
/// `/proc/<pid>/status`.
fn has_capability(status: &str, capability: u32) -> bool {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let bits = effective.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok());
    bits.is_none_or(|bits| bits >> capability & 1 == 1)
}

/// Returns whether this process runs in a container of Docker, Podman or Kubernetes.
fn is_in_container() -> bool {
    ["/.dockerenv", "/run/.containerenv", "/var/run/secrets/kubernetes.io"]
        .iter()
        .any(|path| fs::exists(path).unwrap_or(false))
}

/// Returns a suggestion for the user if the kernel refuses to create a namespace or a mount.
pub fn describe_solution(error: &io::Error) -> &'static str {
    // SAFETY: geteuid always succeeds and does not access memory.
    let is_root = unsafe { libc::geteuid() } == 0;
    match error.raw_os_error() {
        Some(libc::EPERM | libc::EACCES) if is_restricted_root() => {
            ": Tenon runs in a container that lacks the capability SYS_ADMIN, which steps without \
             Docker need. Start this container with `--cap-add SYS_ADMIN --security-opt \
             seccomp=unconfined --security-opt apparmor=unconfined` (in Kubernetes and GitLab: \
             `privileged: true`), or let it use Docker with \
             `-v /var/run/docker.sock:/var/run/docker.sock`"
        }
        Some(libc::EPERM | libc::EACCES) if is_in_container() => {
            ": the security profile of the container in which Tenon runs does not allow this. Start \
             this container with `--security-opt seccomp=unconfined --security-opt \
             apparmor=unconfined --security-opt systempaths=unconfined` (in Kubernetes and GitLab: \
             `privileged: true`), or let it use Docker with \
             `-v /var/run/docker.sock:/var/run/docker.sock`"
        }
        Some(libc::EPERM | libc::EACCES) if is_root => {
            ": a security module of this machine does not allow this. Use Docker instead"
        }
        Some(libc::ENOSPC) if is_root => {
            ": the limit for namespaces is reached or zero. Increase it with `sysctl \
             user.max_mnt_namespaces=15000 user.max_pid_namespaces=15000`, or use Docker"
        }
        Some(libc::EPERM | libc::EACCES) => {
            ": the kernel does not allow this user to create namespaces. Allow it (on Ubuntu with \
             sysctl kernel.apparmor_restrict_unprivileged_userns=0 or the AppArmor profile of an \
             installed Tenon, elsewhere with sysctl kernel.unprivileged_userns_clone=1), run as \
             root, or use Docker"
        }
        Some(libc::ENOSPC) => {
            ": the limit for namespaces is reached or zero. Increase it (sysctl user.max_user_namespaces=15000), run \
             as root, or use Docker"
        }
        Some(libc::EINVAL | libc::ENOSYS) => {
            ": this kernel does not support user namespaces. Run as root, or use Docker"
        }
        _ => "",
    }
}

/// Moves this process to new namespaces. A new PID namespace only applies to child processes.
pub fn create(kinds: libc::c_int) -> Result<(), String> {
    unshare(kinds).map_err(|e| format!("cannot create namespaces: {e}{}", describe_solution(&e)))
}

/// Moves this process to a new network namespace that only has a loopback interface.
pub fn create_network() -> Result<(), String> {
    create(libc::CLONE_NEWNET)?;
    prepare_network()
}

/// Enables the loopback interface of a new network namespace, and applies the usual settings.
pub fn prepare_network() -> Result<(), String> {
    enable_loopback().map_err(|e| format!("cannot enable the loopback interface: {e}"))?;
    // As in Docker, every user can listen on low ports and use `ping`. The settings are optional,
    // because /proc/sys is read-only in some containers.
    let set = |name: &str, value: &str| fs::write(format!("/proc/sys/net/ipv4/{name}"), value);
    let _ = set("ip_unprivileged_port_start", "0");
    let groups = fs::read_to_string("/proc/self/gid_map").unwrap_or_default();
    let _ = widest_group_range(&groups).map(|range| set("ping_group_range", &range));
    Ok(())
}

/// Returns the first and the last ID of the widest range of groups that the kernel accepts in a
/// user namespace. Both IDs must be mapped, and the IDs to which they map outside of the namespace
/// must also be in ascending order.
fn widest_group_range(gid_map: &str) -> Option<String> {
    let parse = |line: &str| {
        let mut numbers = line.split_whitespace().map(|number| number.parse::<u32>().ok());
        Some((numbers.next()??, numbers.next()??, numbers.next()??))
    };
    let ranges = || gid_map.lines().filter_map(parse);
    let (last_start, last_outside, count) = ranges().max()?;
    let (first, ..) = ranges().filter(|(_, outside, _)| *outside <= last_outside).min()?;
    Some(format!("{first} {}", (last_start + (count - 1)).min(i32::MAX.cast_unsigned())))
}

/// Joins the namespaces shared by a task's containers. `sandbox` identifies the process that holds
/// them, in the form `PID:START_TIME`. Returns the `CLONE_*` flags of these namespaces.
pub fn join_sandbox(sandbox: &str) -> io::Result<libc::c_int> {
    let (pid, started) = sandbox.split_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    join(pid, || has_start_time(pid, started))
}

/// Joins the namespaces of a container. `launcher` identifies the container's launcher process, in
/// the form `PID:START_TIME`. Fails if the launcher is still creating the container, because its
/// root can then still be that of the machine.
pub fn join_container(launcher: &str) -> io::Result<()> {
    let (pid, started) = launcher.split_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    // The only child of the launcher is process 1 of the container.
    let read_child = || fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    let child = read_child()?;
    if !has_executed_program(child.trim()) {
        return Err(io::Error::other("it has not started yet"));
    }
    join(child.trim(), || has_start_time(pid, started) && read_child().is_ok_and(|it| it == child))
        .map(drop)
}

/// Moves the current thread to an open namespace. `kind` is its `CLONE_*` flag.
pub fn join_file(namespace: &fs::File, kind: libc::c_int) -> io::Result<()> {
    // SAFETY: setns does not access memory.
    check(unsafe { libc::setns(namespace.as_raw_fd(), kind) }.into())
}

/// Moves this process to all namespaces of another process. Process IDs can be reused, so
/// `is_same_process` must confirm that the ID still belongs to the expected process. Returns the
/// `CLONE_*` flags of the namespaces that have changed.
fn join(pid: &str, is_same_process: impl Fn() -> bool) -> io::Result<libc::c_int> {
    let number: i32 = pid.parse().map_err(|_| io::ErrorKind::NotFound)?;
    // SAFETY: pidfd_open does not access memory, and the new descriptor has no other owner.
    let process = unsafe {
        let fd = libc::syscall(libc::SYS_pidfd_open, number, 0);
        check(fd)?;
        OwnedFd::from_raw_fd(i32::try_from(fd).map_err(io::Error::other)?)
    };
    let mut kinds = 0;
    for (name, kind) in NAMESPACES {
        // The link is missing if the kernel does not support this kind of namespace.
        let Ok(own) = fs::read_link(format!("/proc/self/ns/{name}")) else { continue };
        if own != fs::read_link(format!("/proc/{pid}/ns/{name}"))? {
            kinds |= kind;
        }
    }
    if !is_same_process() {
        return Err(io::ErrorKind::NotFound.into());
    }
    if kinds == 0 {
        return Ok(0);
    }
    // SAFETY: setns does not access memory, and there is only one thread.
    check(unsafe { libc::setns(process.as_raw_fd(), kinds) }.into()).map(|()| kinds)
}

/// Returns whether the process `pid` exists and has the given start time.
fn has_start_time(pid: &str, started: &str) -> bool {
    read_status_field(pid, START_TIME_FIELD).is_some_and(|time| time == started)
}

/// Returns whether the process `pid` exists and has called `execve` since it was forked.
fn has_executed_program(pid: &str) -> bool {
    let flags = read_status_field(pid, FLAGS_FIELD).and_then(|flags| flags.parse::<u32>().ok());
    flags.is_some_and(|flags| flags & PF_FORKNOEXEC == 0)
}

/// Returns the field of `/proc/<pid>/stat` that has this number in the manual page proc(5). The
/// fields are counted from the end of the process name (field 2), because the name can contain
/// spaces and parentheses.
fn read_status_field(pid: &str, number: usize) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3).map(str::to_owned)
}

/// Sets the host name of the container.
pub fn set_host_name(name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Ok(());
    }
    // SAFETY: the pointer and the length are those of `name`.
    let result = unsafe { libc::sethostname(name.as_ptr().cast(), name.len()) };
    if result < 0 {
        return Err(format!("cannot set the host name: {}", io::Error::last_os_error()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_groups_as_possible_may_use_ping() {
        for (map, range) in [
            ("0 0 4294967295", "0 2147483647"),
            ("0 1000 1", "0 0"),
            ("0 1000 1\n1 100000 65536", "0 65536"),
            ("0 900000 1\n1 100000 65536", "1 65536"),
        ] {
            assert_eq!(widest_group_range(map).as_deref(), Some(range));
        }
    }

    #[test]
    fn missing_capabilities_are_detected() {
        // The capabilities of root in a container of Docker, and outside of it.
        let [docker, machine] = ["00000000a80425fb", "000001ffffffffff"]
            .map(|bits| has_capability(&format!("Name:\tx\nCapEff:\t{bits}\n"), CAP_SYS_ADMIN));
        assert_eq!((docker, machine), (false, true));
    }
}
