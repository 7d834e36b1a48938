//! Downloads, unpacks and installs packages of Debian or Ubuntu.
//!
//! Programs and files for the tests are usually unpacked below the target directory. This does not
//! require root, runs no scripts of the packages and starts no services.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use crate::command::{
    Result, command, confirm, is_installed, read_output, root_command, run, target_dir,
};

/// Files that are not unpacked, because no container image needs them.
const EXCLUDED_FILES: [&str; 9] = [
    "./usr/share/doc/*",
    "./usr/share/man/*",
    "./usr/share/info/*",
    "./usr/share/locale/*",
    "./usr/share/i18n/*",
    "./usr/share/lintian/*",
    "./usr/share/bash-completion/*",
    "./usr/lib/python3*/test/*",
    "./usr/include/*",
];

/// Dependencies that are ignored, because they only configure an installed system.
const IGNORED_DEPENDENCIES: [&str; 12] = [
    "adduser",
    "debconf",
    "dpkg",
    "gcc-12-base",
    "init-system-helpers",
    "libpam-runtime",
    "lsb-base",
    "passwd",
    "runit-helper",
    "sensible-utils",
    "ucf",
    "usrmerge",
];

/// The directory for downloaded and unpacked packages.
pub fn cache_dir() -> PathBuf {
    target_dir().join("test-images")
}

/// Adds a description to an I/O error.
fn describe<T>(action: &str, result: std::io::Result<T>) -> Result<T> {
    result.map_err(|error| format!("cannot {action}: {error}"))
}

/// The path of the apt package lists downloaded by this program. Unset as long as the system's own
/// lists are usable.
static DOWNLOADED_LISTS: OnceLock<PathBuf> = OnceLock::new();

/// Creates an apt-get command that treats all packages as not installed. Downloads go to the cache
/// subdirectory `archives`.
pub fn create_apt_command(archives: &str, args: &[&str], packages: &[&str]) -> Result<Command> {
    if !is_installed("apt-get") || !is_installed("dpkg-deb") {
        return Err("apt-get and dpkg-deb are required: the container images of the tests consist of packages of Debian or Ubuntu".to_owned());
    }
    let archives = cache_dir().join(archives);
    describe("create the package cache", fs::create_dir_all(archives.join("partial")))?;
    let installed_packages = cache_dir().join("empty-system");
    describe("create the package cache", fs::write(&installed_packages, ""))?;
    let mut apt = command("apt-get", ["-y", "-q", "--no-install-recommends"]);
    apt.arg("-o").arg(format!("Dir::State::status={}", installed_packages.display()));
    apt.arg("-o").arg(format!("Dir::Cache::archives={}", archives.display()));
    // Containers often disable this cache. Each command would then parse all package lists again.
    apt.arg("-o")
        .arg(format!("Dir::Cache::srcpkgcache={}", cache_dir().join("lists.bin").display()));
    apt.args(["-o", "Debug::NoLocking=1", "-o", "APT::Sandbox::User=root"]);
    if let Some(lists) = DOWNLOADED_LISTS.get() {
        apt.arg("-o").arg(format!("Dir::State::lists={}", lists.display()));
    }
    apt.args(args).args(packages);
    Ok(apt)
}

/// Downloads packages and their dependencies.
pub fn download(packages: &[&str]) -> Result {
    let download =
        || read_output(create_apt_command("archives", &["--download-only", "install"], packages)?);
    if let Err(first_error) = download() {
        // The package lists of the system are missing, or contain versions that the mirror has
        // removed.
        let lists = cache_dir().join("lists");
        describe("create the package cache", fs::create_dir_all(lists.join("partial")))?;
        let _ = DOWNLOADED_LISTS.set(lists);
        read_output(create_apt_command("archives", &["update"], &[])?)
            .map_err(|error| format!("{first_error}\n{error}"))?;
        download()?;
    }
    Ok(())
}

/// Returns the archive file names of the given packages and their dependencies.
pub fn list_archives(packages: &[&str]) -> Result<Vec<String>> {
    // apt-get only prints packages that it has not downloaded yet. The subdirectory `none` is always
    // empty.
    let output = read_output(create_apt_command("none", &["--print-uris", "install"], packages)?)?;
    // Each line consists of the quoted URL, the file name, the size and the hash.
    let archives = output
        .lines()
        .filter(|line| line.starts_with('\''))
        .filter_map(|line| line.split_whitespace().nth(1));
    let is_needed = |archive: &&str| {
        archive.split_once('_').is_none_or(|(name, _)| !IGNORED_DEPENDENCIES.contains(&name))
    };
    Ok(archives.filter(is_needed).map(str::to_owned).collect())
}

/// Unpacks a downloaded package unless this has been done before. Returns the directory with its
/// files. `/bin`, `/sbin` and `/lib` are moved to `/usr`.
pub fn unpack(archive: &str) -> Result<PathBuf> {
    let dir = cache_dir().join("unpacked").join(archive.trim_end_matches(".deb"));
    if dir.is_dir() {
        return Ok(dir);
    }
    let temporary_dir =
        dir.with_extension(format!("tmp{}-{:?}", std::process::id(), std::thread::current().id()));
    describe("create the package cache", fs::create_dir_all(&temporary_dir))?;
    let mut dpkg = command("dpkg-deb", ["--fsys-tarfile"]);
    dpkg.arg(cache_dir().join("archives").join(archive)).stdout(Stdio::piped());
    let mut dpkg = describe("run dpkg-deb", dpkg.spawn())?;
    let mut tar = command("tar", ["--extract", "--no-same-owner", "--delay-directory-restore"]);
    tar.arg("--directory").arg(&temporary_dir);
    tar.args([r"--transform=flags=rh;s,^\./\(bin\|sbin\|lib\|lib64\)\(/\|$\),./usr/\1\2,"]);
    tar.args(EXCLUDED_FILES.map(|pattern| format!("--exclude={pattern}")));
    tar.stdin(dpkg.stdout.take().map_or_else(Stdio::null, Stdio::from));
    run(tar)?;
    if !describe("wait for dpkg-deb", dpkg.wait())?.success() {
        return Err(format!("cannot unpack {archive}"));
    }
    // If another thread has unpacked the same package in the meantime, its directory is used.
    if fs::rename(&temporary_dir, &dir).is_err() {
        let _ = fs::remove_dir_all(&temporary_dir);
    }
    Ok(dir)
}

/// Downloads and unpacks a package if needed, and returns the path of a program in it. Dependencies
/// are not unpacked, so the program must depend only on libraries of the base system.
pub fn unpack_program(package: &str, path: &str) -> Result<PathBuf> {
    let prefix = format!("{package}_");
    let find_unpacked = || {
        let mut entries = fs::read_dir(cache_dir().join("unpacked")).ok()?;
        entries.find_map(|entry| {
            let entry = entry.ok()?;
            let name = entry.file_name().into_string().ok()?;
            (name.starts_with(&prefix) && !name.contains(".tmp")).then(|| entry.path())
        })
    };
    if let Some(dir) = find_unpacked() {
        return Ok(dir.join(path));
    }
    download(&[package])?;
    let archives = list_archives(&[package])?;
    let archive = archives.iter().find(|archive| archive.starts_with(&prefix));
    Ok(unpack(archive.ok_or_else(|| format!("apt-get found no package {package}"))?)?.join(path))
}

/// Installs the packages of missing programs. Each item consists of a program and its package.
pub fn install_missing(ask: bool, programs: &[(&str, &str)]) -> Result {
    let missing = programs.iter().filter(|(program, _)| !is_installed(program));
    let packages: Vec<&str> = missing.map(|(_, package)| *package).collect();
    if packages.is_empty() { Ok(()) } else { install(ask, &packages) }
}

/// Installs packages on this machine, without starting or enabling their services. Asks for
/// permission first if `ask` is set.
pub fn install(ask: bool, packages: &[&str]) -> Result {
    confirm(ask, &format!("install {} with apt-get", packages.join(", ")))?;
    let install = || {
        // With SYSTEMD_OFFLINE, systemctl ignores the requests of packages to start their services.
        let variables = ["DEBIAN_FRONTEND=noninteractive", "SYSTEMD_OFFLINE=1"];
        let mut apt = root_command("env", &variables);
        apt.args(["apt-get", "install", "-y", "-q", "--no-install-recommends"]).args(packages);
        read_output(apt)
    };
    let known_units = list_units(&[]);
    let installed = install().or_else(|_| {
        read_output(root_command("apt-get", &["update", "-q"]))?;
        install()
    });
    for unit in list_units(&["--state=enabled"]).difference(&known_units) {
        read_output(root_command("systemctl", &["disable", unit]))?;
    }
    installed.map(drop)
}

/// Returns the names of systemd's unit files, or nothing on a machine without systemd.
fn list_units(filter: &[&str]) -> BTreeSet<String> {
    let mut list = command("systemctl", ["list-unit-files", "--no-legend"]);
    list.args(filter);
    let units = read_output(list).unwrap_or_default();
    units.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}
