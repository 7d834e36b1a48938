//! Obtains the cgroup v2 group below which Tenon creates the control groups of containers.
//!
//! On a machine with systemd, a program may only change a group that systemd has delegated to it.
//! systemd reverts changes to all other groups, which would remove the limits of running steps.
//! Tenon therefore uses the delegated group in which it was started, or asks systemd for a new one.
//!
//! The kernel only applies limits to the children of a group that contains no processes itself.
//! The processes of the delegated group are therefore moved to the child [`LEAF`].

#![expect(clippy::disallowed_methods, reason = "files of the kernel")]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io};

use tenon_task::directories::{unique_number, user};

use super::control_groups::{CGROUP_ROOT, CONTROLLERS, is_writable, own_group};

/// The name of the child group that contains Tenon's own processes. `DelegateSubgroup=` in
/// `tenon-agent.service` has the same value.
const LEAF: &str = "main";
/// The maximum time to wait for systemd to move this process to a new scope.
const SCOPE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which this process checks whether systemd has moved it to a new scope.
const SCOPE_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum number of passes that move processes to [`LEAF`]. A pass can miss new processes.
const MAX_MOVE_PASSES: usize = 20;

/// The facts about a process and its machine that decide which control group Tenon uses.
#[derive(Clone, Debug, Default)]
struct Situation {
    /// The control group of the process, relative to the root of the hierarchy.
    group: PathBuf,
    /// Whether systemd is running.
    has_systemd: bool,
    /// Whether the root of the hierarchy is the group of a container, and not that of the machine.
    is_in_namespace: bool,
    /// Whether systemd has delegated the group of the unit that contains the process.
    is_unit_delegated: bool,
    /// Whether the unit that contains the process has a CPU or memory limit.
    has_unit_limits: bool,
}

/// The way in which Tenon gets a control group of its own.
#[derive(Debug, PartialEq, Eq)]
enum Choice {
    /// Tenon manages this group. The path is relative to the root of the hierarchy.
    Use(PathBuf),
    /// Tenon asks systemd to move it to a new, delegated scope.
    RequestScope,
    /// Tenon must stay in the unit with this name, whose group it may not change.
    NotDelegated(String),
}

impl Situation {
    fn read() -> io::Result<Situation> {
        let (root, group) = (Path::new(CGROUP_ROOT), read_own_group()?);
        let unit = find_unit(&group).map(|unit| root.join(unit));
        Ok(Situation {
            has_systemd: Path::new("/run/systemd/system").exists(),
            // Only the root group of the machine lacks this file.
            is_in_namespace: root.join("cgroup.type").exists(),
            is_unit_delegated: unit.as_deref().is_some_and(is_delegated),
            has_unit_limits: unit.as_deref().is_some_and(has_limits),
            group,
        })
    }

    fn choose(&self) -> Choice {
        let parent = self.group.parent();
        let without_leaf = parent.filter(|_| self.group.ends_with(LEAF)).unwrap_or(&self.group);
        let Some(unit) = find_unit(&self.group) else {
            let is_whole_container = self.is_in_namespace && without_leaf.as_os_str().is_empty();
            if self.has_systemd && !is_whole_container {
                return Choice::RequestScope;
            }
            return Choice::Use(without_leaf.to_owned());
        };
        if self.is_unit_delegated {
            // With `DelegateSubgroup=`, systemd starts a service in a child group of any name.
            return Choice::Use(if parent == Some(unit) { unit } else { without_leaf }.to_owned());
        }
        // Login sessions and terminals are scopes, or services of a desktop that start with `app-`.
        // A process that left another service would escape from its supervision.
        let name = unit.file_name().unwrap_or_default().to_string_lossy();
        let is_interactive = name.ends_with(".scope") || name.starts_with("app-");
        if is_interactive && !self.has_unit_limits {
            Choice::RequestScope
        } else {
            Choice::NotDelegated(name.into_owned())
        }
    }
}

/// Returns the directory of Tenon's own control group, with all available controllers enabled for
/// its children. This can move the current process to another group.
pub fn acquire_group() -> io::Result<PathBuf> {
    let situation = Situation::read()?;
    let group = match situation.choose() {
        Choice::Use(group) => group,
        Choice::RequestScope => request_scope(&situation.group).map_err(|error| {
            io::Error::other(format!("systemd did not create a control group for Tenon ({error})"))
        })?,
        Choice::NotDelegated(unit) => {
            return Err(io::Error::other(format!(
                "the unit {unit} has no delegated control group"
            )));
        }
    };
    let directory = Path::new(CGROUP_ROOT).join(group);
    enable_controllers(&directory).map_err(|error| {
        io::Error::other(format!("Tenon cannot manage {} ({error})", directory.display()))
    })?;
    Ok(directory)
}

/// Tells the user how to start Tenon in a control group that it may manage. `lacks_controllers` is
/// true if Tenon already has such a group, but without all controllers.
pub fn remedy(lacks_controllers: bool) -> String {
    if !Path::new("/run/systemd/system").exists() {
        return "run Tenon as root with a writable /sys/fs/cgroup, as in a privileged container"
            .to_owned();
    }
    let has_user_manager = std::env::var_os("XDG_RUNTIME_DIR")
        .is_some_and(|directory| Path::new(&directory).join("systemd/private").exists());
    // Only the service manager of the machine can always delegate all controllers.
    let start = if user() == 0 {
        "with `systemd-run --scope -p Delegate=yes tenon ...`"
    } else if has_user_manager && !lacks_controllers {
        "with `systemd-run --user --scope -p Delegate=yes tenon ...`"
    } else {
        "in the shell that `sudo systemd-run --uid=$USER --shell -p Delegate=yes` opens"
    };
    format!("start Tenon {start}, or in a unit like tenon-agent.service, which has `Delegate=yes`")
}

fn read_own_group() -> io::Result<PathBuf> {
    let membership = fs::read_to_string("/proc/self/cgroup")?;
    // A group outside of the cgroup namespace has a path that starts with `..`.
    let group = own_group(&membership, "").filter(|group| !group.starts_with(".."));
    group.map(PathBuf::from).ok_or_else(|| io::Error::other("Tenon's control group is not visible"))
}

/// Returns the group of the innermost systemd unit that contains a control group.
fn find_unit(group: &Path) -> Option<&Path> {
    group.ancestors().find(|path| path.extension().is_some_and(|e| e == "service" || e == "scope"))
}

/// Returns whether systemd has delegated the group of a unit.
fn is_delegated(unit: &Path) -> bool {
    let is_marked = |attribute: &str| {
        let mut value = [0; 1];
        rustix::fs::getxattr(unit, attribute, &mut value).is_ok() && value == *b"1"
    };
    // Before version 251, systemd sets only `trusted.delegate`, which only root can read. Other
    // users recognise a delegated group because they can write to it, but not to its parent.
    let is_handed_over = is_writable(unit) && !unit.parent().is_some_and(is_writable);
    is_marked("user.delegate") || is_marked("trusted.delegate") || is_handed_over
}

fn has_limits(unit: &Path) -> bool {
    let is_set = |file| fs::read_to_string(unit.join(file)).is_ok_and(|v| !v.starts_with("max"));
    ["cpu.max", "memory.max", "memory.high"].into_iter().any(is_set)
}

/// Returns the name of the innermost slice of the machine's service manager that contains a group.
fn find_system_slice(group: &Path) -> Option<&str> {
    let names = group.iter().map_while(|name| name.to_str());
    names.take_while(|name| name.ends_with(".slice")).last()
}

/// Asks systemd to move this process from the group `current` to a new, delegated scope. Returns
/// the group of the scope.
fn request_scope(current: &Path) -> io::Result<PathBuf> {
    let pid = std::process::id().to_string();
    let name = format!("tenon-{pid}-{}.scope", unique_number());
    let mut properties = vec![
        vec!["PIDs", "au", "1", &pid],
        vec!["Delegate", "b", "true"],
        vec!["CollectMode", "s", "inactive-or-failed"],
        vec!["Description", "s", "Tenon"],
    ];
    let mut busctl = Command::new("busctl");
    if user() == 0 {
        // In the same slice, the limits of the slice continue to apply.
        properties.extend(find_system_slice(current).map(|slice| vec!["Slice", "s", slice]));
    } else {
        busctl.arg("--user");
        keep_session_open();
    }
    busctl.arg(format!("--timeout={}", SCOPE_TIMEOUT.as_secs()));
    busctl.args(["call", "org.freedesktop.systemd1", "/org/freedesktop/systemd1"]);
    busctl.args(["org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))"]);
    busctl.args([&name, "fail", &properties.len().to_string()]).args(properties.concat()).arg("0");
    let output = busctl.output().map_err(|error| io::Error::other(format!("busctl: {error}")))?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()));
    }
    // systemd responds before it moves the process.
    let deadline = Instant::now() + SCOPE_TIMEOUT;
    while Instant::now() < deadline {
        let group = read_own_group()?;
        if group.ends_with(&name) {
            return Ok(group);
        }
        std::thread::sleep(SCOPE_POLL_INTERVAL);
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Leaves a process in the login session until Tenon exits. When the last session of a user is
/// empty, systemd stops all scopes of that user, which would end `nohup tenon` at the logout.
fn keep_session_open() {
    let mut cat = Command::new("nohup");
    cat.arg("cat").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    // `cat` exits when the kernel closes the pipe at the end of this process.
    std::mem::forget(cat.spawn());
}

/// Enables the available controllers for the children of the group that contains this process.
fn enable_controllers(group: &Path) -> io::Result<()> {
    if !is_writable(group) {
        return Err(io::Error::other("the directory is not writable"));
    }
    // The root group of the machine may contain both processes and groups with limits.
    if group.join("cgroup.type").exists() {
        move_processes_to_leaf(group)?;
    }
    for controller in CONTROLLERS {
        // The caller finds out which controllers are enabled, and reports the missing ones.
        let _ = fs::write(group.join("cgroup.subtree_control"), format!("+{controller}"));
    }
    Ok(())
}

/// Moves all processes of a group to its child [`LEAF`]. Besides Tenon, these can be the shell that
/// started it, and the steps of an earlier agent. The limits of the group still apply to them.
fn move_processes_to_leaf(group: &Path) -> io::Result<()> {
    let leaf = group.join(LEAF);
    let mut last_error = io::Error::other("new processes keep appearing in it");
    for _ in 0..MAX_MOVE_PASSES {
        let processes = fs::read_to_string(group.join("cgroup.procs"))?;
        if processes.is_empty() {
            return Ok(());
        }
        fs::create_dir_all(&leaf)?;
        for pid in processes.lines() {
            // The kernel shows 0 for a process that this process cannot refer to.
            if pid == "0" {
                last_error = io::Error::other("it contains processes of another PID namespace");
            } else if let Err(error) = fs::write(leaf.join("cgroup.procs"), pid) {
                // If the process has just ended, the next pass succeeds.
                last_error = error;
            }
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENT: &str = "system.slice/tenon-agent.service";
    const USER: &str = "user.slice/user-1000.slice";

    fn with_systemd(group: &str) -> Situation {
        Situation { group: group.into(), has_systemd: true, ..Situation::default() }
    }

    #[test]
    fn a_delegated_service_uses_the_group_of_its_unit_after_every_restart() {
        for child in ["", "/main", "/supervisor"] {
            let situation = with_systemd(&format!("{AGENT}{child}"));
            let situation = Situation { is_unit_delegated: true, ..situation };
            assert_eq!(situation.choose(), Choice::Use(AGENT.into()), "{child}");
        }
    }

    #[test]
    fn a_group_that_another_program_has_created_in_a_delegated_unit_is_not_left() {
        let situation = with_systemd("system.slice/ci.service/jobs/7");
        let situation = Situation { is_unit_delegated: true, ..situation };
        assert_eq!(situation.choose(), Choice::Use(situation.group));
    }

    #[test]
    fn a_service_without_delegation_changes_no_group() {
        let refused = Choice::NotDelegated("tenon-agent.service".to_owned());
        assert_eq!(with_systemd(AGENT).choose(), refused);
        // A private mount of /run hides systemd, but the name of the group reveals it.
        assert_eq!(Situation { has_systemd: false, ..with_systemd(AGENT) }.choose(), refused);
    }

    #[test]
    fn a_shell_gets_a_new_scope_unless_that_would_remove_its_limits() {
        let terminal = "user@1000.service/app.slice/app-org.kde.konsole@1.service";
        for group in [format!("{USER}/session-3.scope"), format!("{USER}/{terminal}")] {
            assert_eq!(with_systemd(&group).choose(), Choice::RequestScope);
            assert_eq!(find_system_slice(Path::new(&group)), Some("user-1000.slice"));
            let limited = Situation { has_unit_limits: true, ..with_systemd(&group) };
            assert!(matches!(limited.choose(), Choice::NotDelegated(_)), "{group}");
        }
        assert_eq!(with_systemd("").choose(), Choice::RequestScope);
    }

    #[test]
    fn a_container_uses_the_root_of_its_namespace() {
        for (group, has_systemd) in [("", false), ("main", false), ("", true), ("main", true)] {
            let situation = Situation { is_in_namespace: true, has_systemd, ..with_systemd(group) };
            assert_eq!(situation.choose(), Choice::Use(PathBuf::new()), "{situation:?}");
        }
    }

    #[test]
    fn a_machine_without_systemd_uses_the_current_group() {
        let situation = Situation { group: "openrc.tenon/main".into(), ..Situation::default() };
        assert_eq!(situation.choose(), Choice::Use("openrc.tenon".into()));
    }
}
