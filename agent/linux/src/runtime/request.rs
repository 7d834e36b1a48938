//! Converts the plan of a container and its image to a request for the launcher.

use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;
use tenon_entrypoint::{ImageLaunch, Launch, Mount};
use tenon_images::Ownership;
use tenon_task::directories::make_dir;
use tenon_task::pod::users::User;
use tenon_task::pod::{ContainerPlan, ENTRYPOINT, PodDir, SPEC_DIR, SPEC_FILE};
use tenon_task::policy::{Policy, Rights};
use tenon_task::running_attempt::Attempt;
use tenon_tekton::pod::{HostPermission, NATIVE_PROGRAM};

use super::images::{ContainerImage, NATIVE_PASSWD};
use super::sandbox::shared_memory_dir;
use super::{Runtime, network, other_hierarchies, seccomp};
use crate::launch_request::{DEFAULT_PATH, bind, mount_of, own_program, path_to_text, tmpfs};

/// The magic numbers of file systems that cannot be the upper layer of an overlay: overlayfs, NFS,
/// FUSE, 9p and SMB.
const UNSUITABLE_FILE_SYSTEMS: [i128; 5] =
    [0x794c_7630, 0x6969, 0x6573_5546, 0x0102_1997, 0xfe53_4d42];

/// Returns the directory in which a container stores its changes to the image.
pub fn changes_dir(dir: &PodDir, container: &str) -> PathBuf {
    dir.root().join(format!("changes-{container}"))
}

/// Returns whether containers can store their changes to the image on the file system of a
/// directory. If not, they store them in memory.
pub fn can_store_changes(directory: &Path) -> bool {
    rustix::fs::statfs(directory)
        .is_ok_and(|found| !UNSUITABLE_FILE_SYSTEMS.contains(&i128::from(found.f_type)))
}

impl Runtime {
    /// Creates the request that tells a launcher to create a container from an image.
    pub(super) fn create_request(
        &self,
        attempt: &Attempt<'_>,
        hostname: &str,
        plan: &ContainerPlan,
        image: &ContainerImage,
        user: &User,
    ) -> io::Result<Launch> {
        let (dir, rights) = (&attempt.dir, &plan.rights);
        let root = dir.private().join("root");
        make_dir(&root, 0o700)?;
        let changes = path_to_text(&changes_dir(dir, &plan.container))?;
        let mut settings = ImageLaunch {
            changes: can_store_changes(dir.root()).then_some(changes),
            volumes: image.config.volumes.clone(),
            read_only: rights.read_only_root,
            privileged: rights.controls_machine(),
            masks_kernel_files: !rights.privileged && !rights.proc_unmasked,
            no_network: plan.spec.no_network,
            maps_user: !user.exists_in(&self.ownership),
            seccomp_filters: seccomp::filters(rights)?,
            control_groups: self
                .control_groups
                .groups(&plan.resources, attempt.options.policy.pids_limit),
            oom_file: path_to_text(&dir.private().join(format!("oom-{}", plan.container)))?,
            task_users: self.task_users(rights.has_own_users),
            may_nest: rights.may_nest || rights.has_own_users && seccomp::allows_mounts(rights),
            // A shell also mounts the private files of the attempt that it examines.
            private_dir: path_to_text(dir.private_parent())?,
            shared_memory: Some(path_to_text(&shared_memory_dir(dir))?),
            keeps_groups: matches!(self.ownership, Ownership::Subordinate(_))
                && mounts_group_socket(plan, &attempt.options.policy),
            ..ImageLaunch::default()
        };
        if settings.privileged {
            settings.control_groups.extend(other_hierarchies::groups(&settings.control_groups));
        }
        if let Some(unpacked) = &image.unpacked {
            settings.layers_dir = path_to_text(&unpacked.layers_dir)?;
            settings.layers.clone_from(&unpacked.layers);
            let lock_files = unpacked.lock_files.iter().map(|path| path_to_text(path));
            settings.lock_files = lock_files.collect::<io::Result<_>>()?;
        }
        let image_dir = Some(image.config.working_dir.as_str()).filter(|it| !it.is_empty());
        Ok(Launch {
            shifted_host: None,
            root: path_to_text(&root)?,
            hostname: hostname.to_owned(),
            mounts: mounts(dir, plan, image)?,
            cwd: plan.working_dir.as_deref().or(image_dir).unwrap_or("/").to_owned(),
            uid: Some(user.uid),
            gid: Some(user.gid),
            groups: user.groups_in(&self.ownership),
            capabilities: capabilities(rights, user),
            no_new_privileges: rights.no_new_privileges,
            argv: vec![ENTRYPOINT.to_owned(), "run".to_owned(), format!("{SPEC_DIR}/{SPEC_FILE}")],
            env: environment(hostname, &user.home, &image.config.env),
            image: Some(settings),
            ..Launch::default()
        })
    }
}

/// Returns the bit mask of the capabilities that the processes of a container can have.
fn capabilities(rights: &Rights, user: &User) -> u64 {
    const SYS_ADMIN: u64 = 1 << 21;
    if rights.privileged {
        return u64::MAX;
    }
    // Users other than root only get capabilities through setuid programs. The setuid program
    // `newuidmap` needs `SYS_ADMIN`.
    let for_nesting = if rights.may_nest && user.uid != 0 { SYS_ADMIN } else { 0 };
    rights.capabilities.bits() | for_nesting
}

/// Returns whether a container mounts a container engine's socket that the agent's user can only
/// use through a supplementary group. Such a group has no ID in the user namespace, so a container
/// can keep it but cannot be given it.
#[expect(clippy::disallowed_methods, reason = "only examines paths, and opens nothing")]
fn mounts_group_socket(plan: &ContainerPlan, policy: &Policy) -> bool {
    if !policy.grants.contains(&HostPermission::ContainerSocket) {
        return false;
    }
    let groups = rustix::process::getgroups().unwrap_or_default();
    let needs_group = |path: &Path| {
        path.metadata().is_ok_and(|found| {
            found.file_type().is_socket()
                && groups.iter().any(|group| group.as_raw() == found.gid())
        })
    };
    let engine = policy.socket.as_deref().and_then(|socket| socket.canonicalize().ok());
    plan.binds.iter().filter(|bind| bind.on_host).any(|bind| {
        let contained = engine.as_deref().filter(|socket| socket.starts_with(&bind.source));
        needs_group(contained.unwrap_or(&bind.source))
    })
}

/// Returns a container's base environment, excluding variables set by the Task. Later entries
/// override earlier ones.
fn environment(hostname: &str, home: &str, of_image: &[String]) -> Vec<(String, String)> {
    let defaults = [("PATH", DEFAULT_PATH), ("HOSTNAME", hostname), ("HOME", home)];
    let of_image = of_image.iter().filter(|variable| *variable != "HOME=");
    let all = defaults.into_iter().chain(of_image.filter_map(|variable| variable.split_once('=')));
    all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn mounts(dir: &PodDir, plan: &ContainerPlan, image: &ContainerImage) -> io::Result<Vec<Mount>> {
    let mut mounts = Vec::new();
    if image.unpacked.is_none() {
        mounts.extend(native_mounts(dir, image)?);
    }
    for name in network::FILE_NAMES {
        let source = path_to_text(&dir.private().join(name))?;
        mounts.push(bind(&format!("/etc/{name}"), source, plan.rights.read_only_root));
    }
    for one in &plan.binds {
        mounts.push(mount_of(one)?);
    }
    mounts.extend(plan.tmpfs.iter().map(|one| tmpfs(&one.target, one.mode, one.size)));
    // Parent directories come first. For equal targets, the mount of the Task remains on top.
    mounts.sort_by(|a, b| a.target.cmp(&b.target));
    Ok(mounts)
}

/// Returns the mounts that provide the files of a native step, whose image is empty.
fn native_mounts(dir: &PodDir, image: &ContainerImage) -> io::Result<Vec<Mount>> {
    let passwd = dir.private().join("passwd");
    // All containers of the attempt and its shells mount the same file.
    let private = ConfinedDir::open(dir.private())?;
    if private.metadata("passwd").is_err() {
        private.write("passwd", NATIVE_PASSWD.as_bytes(), 0o644)?;
    }
    let mut mounts = vec![
        tmpfs("/tmp", 0o1777, None),
        tmpfs("/root", 0o700, None),
        bind("/etc/passwd", path_to_text(&passwd)?, true),
    ];
    for (target, source) in &image.native_files {
        let target = path_to_text(target)?;
        let source = if target == NATIVE_PROGRAM { own_program()? } else { path_to_text(source)? };
        mounts.push(bind(&target, source, true));
    }
    Ok(mounts)
}
