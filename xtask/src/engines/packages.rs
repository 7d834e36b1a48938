//! Downloads and unpacks the packages of an engine from a newer release of Debian. The package
//! lists and the installed packages of the machine do not change.

use std::fs;
use std::path::{Path, PathBuf};

use super::kind::Kind;
use crate::command::{Result, command, read_output};
use crate::debian_packages::{cache_dir, create_apt_command};
use crate::files::{create_dir, remove_dir, write_file};
use crate::timings::Step;

/// The keys with which Debian signs its releases.
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
const DEFAULT_MIRROR: &str = "http://deb.debian.org/debian";

/// Returns the directory with the files of an engine and its libraries. Downloads them once.
pub fn prepare(kind: Kind, suite: &str) -> Result<PathBuf> {
    let (name, packages) = kind.packages();
    let root = cache_dir().join("engines").join(format!("{suite}-{name}"));
    if root.is_dir() {
        return Ok(root);
    }
    let step = Step::start(&format!("packages of {name} from Debian {suite}"));
    // The directory gets its final name last, so that an interrupted download is never used.
    let partial = root.with_extension("partial");
    remove_dir(&partial)?;
    let archives = download(packages, suite, &partial.join("apt"))?;
    step.report(&format!("{} packages downloaded", archives.len()));
    unpack(&archives, &partial)?;
    remove_dir(&partial.join("apt"))?;
    fs::rename(&partial, &root)
        .map_err(|error| format!("cannot create {}: {error}", root.display()))?;
    step.finish();
    Ok(root)
}

/// Downloads packages and all their dependencies into `dir`, and returns their files.
fn download(packages: &[&str], suite: &str, dir: &Path) -> Result<Vec<PathBuf>> {
    if !Path::new(KEYRING).exists() {
        return Err(format!("{KEYRING} is missing; install the package debian-archive-keyring"));
    }
    let source = format!("deb [signed-by={KEYRING} target=Packages] {} {suite} main\n", mirror());
    write_file(&dir.join("sources.list"), &source)?;
    for name in ["sources.list.d", "lists/partial", "archives/partial"] {
        create_dir(&dir.join(name))?;
    }
    let run_apt = |args: &[&str], packages: &[&str]| {
        let mut apt = create_apt_command("none", args, packages)?;
        for (option, name) in [
            ("Dir::Etc::sourcelist", "sources.list"),
            ("Dir::Etc::sourceparts", "sources.list.d"),
            ("Dir::State::lists", "lists"),
            ("Dir::Cache::archives", "archives"),
            ("Dir::Cache::pkgcache", "packages.bin"),
            ("Dir::Cache::srcpkgcache", "lists.bin"),
        ] {
            apt.arg("-o").arg(format!("{option}={}", dir.join(name).display()));
        }
        apt.args(["-o", "Acquire::Retries=3"]);
        read_output(apt)
    };
    run_apt(&["update", "--error-on=any"], &[])?;
    run_apt(&["--download-only", "install"], packages)?;
    let archives = dir.join("archives");
    let entries = fs::read_dir(&archives)
        .map_err(|error| format!("cannot read {}: {error}", archives.display()))?;
    let files = entries.flatten().map(|entry| entry.path());
    Ok(files.filter(|file| file.extension().is_some_and(|extension| extension == "deb")).collect())
}

/// Returns the Debian mirror of this machine, or the default one on another distribution.
fn mirror() -> String {
    let targets = command("apt-get", ["indextargets", "--format", "$(REPO_URI)", "Label: Debian"]);
    let mirrors = read_output(targets).unwrap_or_default();
    mirrors.lines().next().unwrap_or(DEFAULT_MIRROR).to_owned()
}

fn unpack(archives: &[PathBuf], root: &Path) -> Result {
    archives.iter().try_for_each(|archive| {
        read_output(command("dpkg-deb", [Path::new("--extract"), archive, root])).map(drop)
    })
}
