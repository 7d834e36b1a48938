//! Creates `/dev`, `/sys` and `/proc` for a container with an image. The container sees the same
//! files in them as in Docker.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

use libc::{MOUNT_ATTR_RDONLY, MS_BIND, MS_NODEV, MS_NOEXEC, MS_NOSUID, MS_RDONLY, MS_REC};
use tenon_entrypoint::{ImageLaunch, SHIFTED_IDS, TaskUsers};

use super::detached::DetachedMount;
use super::mounts::{check, describe_failure, make_read_only, mount};
use super::subgroups;

/// The devices of the host that every container can use.
const DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];
/// The symbolic links in `/dev`, and their targets.
const DEVICE_LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];
/// The files and directories that appear empty in a container, because they reveal data of the host.
const MASKED_PATHS: [&str; 12] = [
    "proc/acpi",
    "proc/asound",
    "proc/interrupts",
    "proc/kcore",
    "proc/keys",
    "proc/latency_stats",
    "proc/sched_debug",
    "proc/scsi",
    "proc/timer_list",
    "proc/timer_stats",
    "sys/devices/virtual/powercap",
    "sys/firmware",
];
/// The directory that has a subdirectory for each processor.
const PROCESSORS: &str = "sys/devices/system/cpu";
/// The files and directories that are read-only in a container, because they configure the host.
const READ_ONLY_PATHS: [&str; 5] =
    ["proc/bus", "proc/fs", "proc/irq", "proc/sys", "proc/sysrq-trigger"];
/// The mount flags of file systems that contain no programs and no devices.
const DATA_ONLY: libc::c_ulong = MS_NOSUID | MS_NODEV | MS_NOEXEC;

/// Creates the directories `dev`, `sys` and `proc` in the working directory, and mounts their file
/// systems. `shared_memory` is the `/dev/shm` of the task.
pub fn create(image: &ImageLaunch, shared_memory: Option<DetachedMount>) -> Result<(), String> {
    mount_new("proc", "proc", DATA_ONLY, None).map_err(describe_failure("mount /proc"))?;
    create_dev(image, shared_memory).map_err(describe_failure("create /dev"))?;
    create_sys(image).map_err(describe_failure("mount /sys"))?;
    if image.masks_kernel_files {
        mask_paths().map_err(describe_failure("hide files in /proc and /sys"))?;
    }
    Ok(())
}

fn mount_new(
    kind: &str,
    path: &str,
    flags: libc::c_ulong,
    options: Option<&str>,
) -> io::Result<()> {
    fs::create_dir_all(path)?;
    mount(Some(kind), path, Some(kind), flags, options)
}

fn create_dev(image: &ImageLaunch, shared_memory: Option<DetachedMount>) -> io::Result<()> {
    // Because of MS_NODEV, a step with the capability MKNOD cannot use the devices that it creates.
    // A container with `may_nest` cannot create devices, so it does not need `MS_NODEV`. The flag
    // is omitted there, because buildah fails if it cannot remove the flag.
    let flags = if image.privileged || image.may_nest { MS_NOSUID } else { MS_NOSUID | MS_NODEV };
    mount_new("tmpfs", "dev", flags, Some("mode=755,size=64m"))?;
    for name in DEVICES {
        // Only root on the machine can create devices.
        copy_device(name).or_else(|_| bind_device(name))?;
    }
    for (name, target) in DEVICE_LINKS {
        symlink(target, format!("dev/{name}"))?;
    }
    match shared_memory {
        Some(shared) => fs::create_dir("dev/shm").and_then(|()| shared.attach("dev/shm"))?,
        None => mount_new("tmpfs", "dev/shm", DATA_ONLY, Some("mode=1777,size=64m"))?,
    }
    let first_id = if image.task_users == TaskUsers::Shifted { SHIFTED_IDS.start } else { 0 };
    let terminals =
        |options: &str| mount_new("devpts", "dev/pts", MS_NOSUID | MS_NOEXEC, Some(options));
    // The group `tty` (5) does not exist in a user namespace with a single group.
    terminals(&format!("newinstance,ptmxmode=0666,mode=0620,gid={}", first_id + 5))
        .or_else(|_| terminals("newinstance,ptmxmode=0666,mode=0620"))?;
    // Not every kernel has POSIX message queues.
    let _ = mount_new("mqueue", "dev/mqueue", DATA_ONLY, None);
    if image.privileged {
        for entry in fs::read_dir("/dev")? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if fs::symlink_metadata(format!("dev/{name}")).is_err() {
                // Devices can disappear at any time, and links can be dangling.
                let _ = bind_device(&name);
            }
        }
    }
    Ok(())
}

/// Mounts a new file for a device of the host in `dev`. The container can change its timestamps and
/// permissions without affecting the host.
fn copy_device(name: &str) -> io::Result<()> {
    let device = fs::metadata(format!("/dev/{name}"))?.rdev();
    // The file is created outside of `dev`, whose file system disables devices.
    let (source, target) = (format!("device-{name}"), format!("dev/{name}"));
    let path = CString::new(source.as_str())?;
    // SAFETY: `path` ends with a null byte.
    check(unsafe { libc::mknod(path.as_ptr(), libc::S_IFCHR, device) }.into())?;
    fs::set_permissions(&source, fs::Permissions::from_mode(0o666))?;
    fs::write(&target, "")?;
    mount(Some(&source), &target, None, MS_BIND, None)
}

/// Makes a device of the host available in `dev`. The mount is read-only, so that the container
/// can use the device but cannot change its owner or permissions.
fn bind_device(name: &str) -> io::Result<()> {
    let device = DetachedMount::copy(&format!("/dev/{name}"), MOUNT_ATTR_RDONLY)?;
    let target = format!("dev/{name}");
    if device.is_dir() { fs::create_dir(&target) } else { fs::write(&target, "") }?;
    device.attach(&target)
}

fn create_sys(image: &ImageLaunch) -> io::Result<()> {
    let (flags, attributes) =
        if image.privileged { (DATA_ONLY, 0) } else { (DATA_ONLY | MS_RDONLY, MOUNT_ATTR_RDONLY) };
    // In a user namespace, only a container with its own network can mount a new sysfs.
    if mount_new("sysfs", "sys", flags, None).is_err() {
        DetachedMount::copy("/sys", attributes)?.attach("sys")?;
    }
    let directory = "sys/fs/cgroup";
    if !fs::exists(directory)? {
        return Ok(());
    }
    mount_new("tmpfs", directory, DATA_ONLY, Some("mode=755"))?;
    for group in &image.control_groups {
        let target = format!("{directory}/{}", group.controller);
        fs::create_dir_all(&target)?;
        DetachedMount::copy(&subgroups::visible_path(image, group), attributes)?.attach(&target)?;
    }
    if image.privileged { mount_other_hierarchies(directory) } else { make_read_only(directory) }
}

/// Mounts the cgroup hierarchies in which the container has no group of its own. Container engines
/// refuse to start without them.
fn mount_other_hierarchies(directory: &str) -> io::Result<()> {
    // The kernel can refuse these mounts in a user namespace, and most steps do not need them.
    if fs::exists("/sys/fs/cgroup/cgroup.controllers")? {
        if !fs::exists(format!("{directory}/cgroup.controllers"))? {
            let _ = mount_new("cgroup2", directory, DATA_ONLY, None);
        }
        return Ok(());
    }
    let membership = fs::read_to_string("proc/self/cgroup")?;
    for controllers in membership.lines().filter_map(|line| line.split(':').nth(1)) {
        let target = format!("{directory}/{}", controllers.trim_start_matches("name="));
        if !fs::exists(&target)? {
            let _ = mount_new("cgroup", &target, DATA_ONLY, Some(controllers));
        }
    }
    Ok(())
}

/// Returns the paths of the counters for thermal throttling of all processors. The counters are a
/// side channel that reveals the activity of other programs.
fn throttle_counters(processors: &str) -> Vec<String> {
    let entries = fs::read_dir(processors).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let paths = names.map(|name| format!("{processors}/{name}/thermal_throttle"));
    paths.filter(|path| fs::metadata(path).is_ok()).collect()
}

fn mask_paths() -> io::Result<()> {
    let counters = throttle_counters(PROCESSORS);
    for path in MASKED_PATHS.into_iter().chain(counters.iter().map(String::as_str)) {
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => mount_new("tmpfs", path, MS_RDONLY, None)?,
            Ok(_) => mount(Some("dev/null"), path, None, MS_BIND, None)?,
            Err(_) => {}
        }
    }
    for path in READ_ONLY_PATHS {
        if fs::exists(path)? {
            mount(Some(path), path, None, MS_BIND | MS_REC, None)?;
            make_read_only(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_throttle_counters_of_all_processors_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        let counters = ["cpu0", "cpu12"].map(|name| format!("{root}/{name}/thermal_throttle"));
        for path in counters.iter().chain([&format!("{root}/cpufreq")]) {
            fs::create_dir_all(path).unwrap();
        }
        let mut found = throttle_counters(root);
        found.sort();
        assert_eq!(found, counters);
    }
}
