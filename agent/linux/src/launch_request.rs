//! Converts the plan of a container to a request for the launcher.

use std::path::Path;
use std::{fs, io};

use rustix::process::geteuid;
use tenon_entrypoint::{Launch, Mount, SHIFTED_IDS, ShiftedHost, Source};
use tenon_task::pod::{
    Bind, ContainerCommand, ContainerPlan, ENTRYPOINT, PodPlan, PodRefusal, RecursiveReadOnly,
    SPEC_DIR, SPEC_FILE, mounts_below,
};
use tenon_tekton::pod::{NATIVE_IMAGE, NATIVE_PROGRAM};

/// The value of the variable `PATH` in containers, if neither the task nor the image sets it.
pub const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the command of a container. Fails if the step has no command: on the host backend, there
/// is no image that could provide a default.
pub fn command(plan: &ContainerPlan) -> Result<Vec<String>, PodRefusal> {
    match &plan.entry {
        ContainerCommand::Argv(argv) => Ok(argv.clone()),
        ContainerCommand::Image { .. } | ContainerCommand::Entrypoint { .. } => Err(PodRefusal {
            reason: "CreateContainerError",
            message: format!(
                "{}: the step has neither command nor script, and the host backend cannot use the \
                 command of the image {:?}; add a command, or use Docker",
                plan.container, plan.image
            ),
        }),
    }
}

/// Fails if the container cannot run as the user or group that the task specifies.
pub fn check_user(plan: &ContainerPlan) -> Result<(), PodRefusal> {
    let refusal = |message: String| PodRefusal { reason: "CreateContainerConfigError", message };
    let identity = &plan.identity;
    if identity.non_root && identity.user.unwrap_or(0) == 0 {
        return Err(refusal(format!(
            "{}: the container has runAsNonRoot, but would run as root; set runAsUser",
            plan.container
        )));
    }
    let others = identity.user.unwrap_or(0) != 0 || identity.group.unwrap_or(0) != 0;
    if others && !geteuid().is_root() {
        return Err(refusal(format!(
            "{}: on the host backend, runAsUser and runAsGroup require an agent that runs as root; \
             run the agent as root, or use Docker",
            plan.container
        )));
    }
    Ok(())
}

/// Fails if the kernel cannot protect the file systems below a mount with `recursiveReadOnly`. Since
/// Linux 5.12, the launcher protects them for all read-only mounts.
pub fn check_read_only_mounts(plan: &ContainerPlan) -> Result<(), PodRefusal> {
    let is_old_kernel = || {
        let release = rustix::system::uname().release().to_string_lossy().into_owned();
        release.split('.').take(2).map(|part| part.parse().unwrap_or(u32::MAX)).lt([5, 12])
    };
    let unprotected = plan.binds.iter().find(|bind| {
        bind.recursive_read_only == Some(RecursiveReadOnly::Enabled)
            && is_old_kernel()
            && !mounts_below(&bind.source).is_ok_and(|paths| paths.is_empty())
    });
    let refuse =
        |bind| RecursiveReadOnly::refusal(&plan.container, bind, "use Linux 5.12 or later");
    unprotected.map(refuse).map_or(Ok(()), Err)
}

/// Fails if one of a container's user and group IDs does not exist in a namespace with
/// [`SHIFTED_IDS`].
pub fn check_shifted_ids(
    plan: &ContainerPlan,
    ids: impl IntoIterator<Item = u32>,
) -> Result<(), PodRefusal> {
    let count = SHIFTED_IDS.end - SHIFTED_IDS.start;
    match ids.into_iter().find(|id| *id >= count) {
        None => Ok(()),
        Some(id) => Err(PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!(
                "{}: the ID {id} does not exist in the user namespace of the task; use user and \
                 group IDs below {count}",
                plan.container
            ),
        }),
    }
}

/// Creates the request that tells a launcher to create a container.
///
/// `root` is an empty directory that becomes the root of the container's file system. `data_dir` is
/// hidden inside the container, unless `shifted_host` denies the access to its private files.
pub fn create(
    pod: &PodPlan,
    plan: &ContainerPlan,
    root: &Path,
    hosts: Option<&Path>,
    data_dir: &Path,
    shifted_host: Option<ShiftedHost>,
) -> io::Result<Launch> {
    let number = |value: Option<i64>| value.and_then(|value| u32::try_from(value).ok());
    let root_user = plan.identity.user.unwrap_or(0) == 0;
    let is_shifted = shifted_host.is_some();
    let agent_home = if is_shifted { "/root".to_owned() } else { home_directory() };
    let home = if root_user { agent_home } else { "/".to_owned() };
    let mut mounts = Vec::new();
    // Temporary directories of the machine are replaced by empty ones, so that attempts do not see
    // files of others.
    for scratch in ["/tmp", "/var/tmp", "/dev/shm"] {
        mounts.push(tmpfs(scratch, 0o1777, None));
    }
    // The home directory is mounted after `/tmp`, because it can be below `/tmp`.
    if home != "/" {
        mounts.push(tmpfs(&home, 0o700, None));
    }
    let hides = |mount: &Mount| data_dir.starts_with(&mount.target);
    if !is_shifted && !mounts.iter().any(hides) {
        mounts.push(tmpfs(&path_to_text(data_dir)?, 0o700, None));
    }
    if let Some(hosts) = hosts {
        mounts.push(bind("/etc/hosts", path_to_text(hosts)?, true));
    }
    for one in &plan.binds {
        // Several containers could not share a file system of limited size.
        let same = pod.containers().flat_map(|it| &it.binds).filter(|it| it.source == one.source);
        if let (Some(size), 1) = (one.size_limit, same.count()) {
            mounts.push(tmpfs(&one.target, 0o777, Some(size)));
            continue;
        }
        mounts.push(mount_of(one)?);
    }
    if plan.image == NATIVE_IMAGE {
        mounts.push(bind(NATIVE_PROGRAM, own_program()?, true));
    }
    for one in &plan.tmpfs {
        mounts.push(tmpfs(&one.target, one.mode, one.size));
    }
    let rights = &plan.rights;
    let mut sealed = Vec::new();
    if rights.read_only_root {
        // Directories that belong to the image in other backends are read-only. Other mounts are
        // not affected.
        sealed.extend(["/", "/tmp", "/var/tmp"].map(str::to_owned));
        sealed.extend(Some(home.clone()).filter(|home| home != "/"));
    }
    let has_user = is_shifted
        || geteuid().is_root() && (plan.identity.user.is_some() || plan.identity.group.is_some());
    Ok(Launch {
        user_namespace: !geteuid().is_root(),
        root: path_to_text(root)?,
        hostname: pod.hostname.clone(),
        mounts,
        cwd: plan.working_dir.clone().unwrap_or_else(|| "/".to_owned()),
        uid: number(plan.identity.user).or(Some(0)).filter(|_| has_user),
        gid: if has_user { number(plan.identity.group).or(Some(0)) } else { None },
        groups: if geteuid().is_root() {
            plan.identity.groups.iter().filter_map(|&group| number(Some(group))).collect()
        } else {
            Vec::new()
        },
        capabilities: if rights.privileged { u64::MAX } else { rights.capabilities.bits() },
        sealed,
        no_new_privileges: rights.no_new_privileges,
        argv: vec![ENTRYPOINT.to_owned(), "run".to_owned(), format!("{SPEC_DIR}/{SPEC_FILE}")],
        env: vec![
            ("PATH".to_owned(), DEFAULT_PATH.to_owned()),
            ("HOME".to_owned(), home),
            ("HOSTNAME".to_owned(), pod.hostname.clone()),
        ],
        outlives: None,
        image: None,
        shifted_host,
    })
}

/// Returns the path of the running `tenon` program. If an update has replaced the file, this is the
/// path of the new version.
pub fn own_program() -> io::Result<String> {
    let path = path_to_text(&std::env::current_exe()?)?;
    Ok(path.trim_end_matches(" (deleted)").to_owned())
}

/// Returns root's home directory inside a container. It is an empty directory at the same path as
/// the home directory of the agent's user.
#[expect(clippy::disallowed_methods, reason = "a directory of the agent's user")]
fn home_directory() -> String {
    let home = std::env::var("HOME").unwrap_or_default();
    let usable = home.starts_with('/') && home != "/" && Path::new(&home).is_dir();
    if usable { home.trim_end_matches('/').to_owned() } else { "/root".to_owned() }
}

/// Creates a bind mount, which makes a directory or file of this machine visible in a container.
pub fn bind(target: &str, path: String, read_only: bool) -> Mount {
    Mount { target: target.to_owned(), source: Source::Bind { path, read_only } }
}

/// Converts a mount of a container's plan to a mount for the launcher.
pub fn mount_of(one: &Bind) -> io::Result<Mount> {
    let (root, rest) = one.split_source();
    #[expect(clippy::disallowed_methods, reason = "tasks cannot replace this part of the path")]
    let root = if one.project.is_some() { root.to_owned() } else { fs::canonicalize(root)? };
    let root = path_to_text(&root)?;
    if one.confinement.is_none() && one.project.is_none() {
        return Ok(bind(&one.target, root, one.read_only));
    }
    let source = Source::Confined { root, path: path_to_text(rest)?, read_only: one.read_only };
    Ok(Mount { target: one.target.clone(), source })
}

/// Creates the mount of an empty file system in memory.
pub fn tmpfs(target: &str, mode: u32, size: Option<u64>) -> Mount {
    Mount { target: target.to_owned(), source: Source::Tmpfs { mode, size: size.unwrap_or(0) } }
}

/// Converts a path to a string. Fails if it is not valid UTF-8, because the launcher does not
/// support such paths.
pub fn path_to_text(path: &Path) -> io::Result<String> {
    path.to_str().map(str::to_owned).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("the path {} is not valid UTF-8", path.display()),
        )
    })
}
