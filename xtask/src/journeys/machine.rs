//! The journey `systemd`: runs Tenon's services in a virtual machine with systemd and cgroup v2.
//!
//! `machine/disk.sh` builds the machine once. `machine/checks.sh` runs inside of it, and reports
//! through a serial port. The machine has no network, and its changes to the disk are discarded.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{Result, command, confirm, read_lines, read_output, repository, root_command};
use crate::debian_packages;
use crate::release_package::remove_dir;

/// The folder with the scripts of this journey, relative to the root of the repository.
const SCRIPTS: &str = "xtask/src/journeys/machine";
/// The last line that `checks.sh` prints if all checks have passed.
const SUCCESS: &str = "all checks passed";
/// The time after which the machine is stopped, in the syntax of `timeout`.
const TIMEOUT: &str = "40m";
/// The command line of the kernel. It disables the mitigations for CPU flaws, because they would
/// slow down the emulation.
const KERNEL_OPTIONS: &str = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1 \
    mitigations=off init=/lib/systemd/systemd systemd.unit=journey.service \
    systemd.mask=getty.target systemd.mask=serial-getty@ttyS0.service";

/// Installs the program `tenon` and the units from `deploy/systemd` in the machine, and checks them
/// with real runs. The machine is stored below `cache`.
pub fn check(tenon: &Path, cache: &Path, ask: bool) -> Result {
    let programs = [
        ("qemu-system-x86_64", "qemu-system-x86"),
        ("debootstrap", "debootstrap"),
        ("mkfs.ext4", "e2fsprogs"),
    ];
    debian_packages::install_missing(ask, &programs)?;
    let directory = cache.join("machine");
    describe(&directory, fs::create_dir_all(&directory))?;
    build_machine(&directory, ask)?;
    let files = pack_files(tenon, &directory)?;
    let mut has_passed = false;
    let has_stopped = read_lines(qemu_command(&directory), |line| {
        println!("    {line}");
        has_passed |= line == SUCCESS;
    })?;
    describe(&files, fs::remove_file(&files))?;
    if has_passed && has_stopped {
        return Ok(());
    }
    let console = directory.join("console.log");
    Err(format!("the checks in the virtual machine failed; its console is {}", console.display()))
}

fn describe<T>(path: &Path, result: std::io::Result<T>) -> Result<T> {
    result.map_err(|error| format!("{}: {error}", path.display()))
}

/// Builds the kernel and the disk of the machine, unless the same script has built them before.
fn build_machine(directory: &Path, ask: bool) -> Result {
    let script = repository().join(SCRIPTS).join("disk.sh");
    let mut hasher = DefaultHasher::new();
    describe(&script, fs::read(&script))?.hash(&mut hasher);
    let (version, version_file) = (hasher.finish().to_string(), directory.join("version"));
    if fs::read_to_string(&version_file).is_ok_and(|built| built == version) {
        return Ok(());
    }
    confirm(ask, "build a virtual machine with debootstrap as root")?;
    println!("    building the virtual machine in {}", directory.display());
    let mut build = root_command("sh", &[]);
    build.arg(script).arg(directory);
    read_output(build)?;
    describe(&version_file, fs::write(&version_file, version))
}

/// Creates the second disk of the machine, with the program, the units and the checks. Returns its
/// path.
fn pack_files(tenon: &Path, directory: &Path) -> Result<PathBuf> {
    let (content, disk) = (directory.join("content"), directory.join("files"));
    remove_dir(&content)?;
    describe(&content, fs::create_dir(&content))?;
    let program_bytes = describe(tenon, fs::copy(tenon, content.join("tenon")))?;
    let mut copy = command("cp", ["--recursive", "deploy/systemd"]);
    copy.arg(Path::new(SCRIPTS).join("checks.sh")).arg(&content);
    read_output(copy)?;
    let mut make = command("/sbin/mkfs.ext4", ["-q", "-F", "-O", "^has_journal", "-d"]);
    make.arg(&content).arg(&disk).arg(format!("{}M", (program_bytes >> 19) + 16));
    read_output(make)?;
    remove_dir(&content)?;
    Ok(disk)
}

fn qemu_command(directory: &Path) -> Command {
    let mut qemu = command("timeout", ["--foreground", TIMEOUT, "qemu-system-x86_64"]);
    qemu.current_dir(directory);
    // KVM is only used if the CPU supports virtualisation. Otherwise, `/dev/kvm` can belong to a
    // hypervisor that only runs its own kernels.
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    if cpu.split_whitespace().any(|flag| flag == "vmx" || flag == "svm") {
        qemu.args(["-accel", "kvm"]);
    }
    qemu.args(["-accel", "tcg", "-m", "1536", "-nodefaults", "-nic", "none", "-display", "none"]);
    qemu.args(["-no-reboot", "-serial", "file:console.log", "-serial", "stdio"]);
    qemu.args(["-kernel", "kernel", "-append", KERNEL_OPTIONS, "-device", "nvme,serial=journey"]);
    for disk in ["disk", "files"] {
        qemu.arg("-drive").arg(format!("file={disk},id={disk},format=raw,if=none,snapshot=on"));
        qemu.arg("-device").arg(format!("nvme-ns,drive={disk}"));
    }
    qemu
}
