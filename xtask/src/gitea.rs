//! Downloads Gitea, with which the tests go from a repository to its commit statuses.

use std::fs;
use std::path::PathBuf;

use crate::command::{Result, command, read_output};
use crate::debian_packages;

/// The name of conda-forge's package. Its program needs only the C library and Git.
const PACKAGE: &str = "gitea-1.25.5-h6950dcc_0";
const CHANNEL_URL: &str = "https://conda.anaconda.org/conda-forge/linux-64";
const PACKAGE_SHA256: &str = "cc3c56f4561c7ca362adb860708c3b686ff3ecaa31d70242cd59a77dd6c820ec";
/// The path of the program in the package.
const PROGRAM: &str = "bin/gitea";

/// Returns the path of Gitea. Unless `TENON_GITEA` names it, downloads and unpacks it once.
pub fn prepare_program(ask: bool) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("TENON_GITEA") {
        return Ok(path.into());
    }
    let dir = debian_packages::cache_dir().join(PACKAGE);
    if dir.is_dir() {
        return Ok(dir.join(PROGRAM));
    }
    if std::env::consts::ARCH != "x86_64" {
        return Err("the tests need Gitea 1.25; set TENON_GITEA to its path".to_owned());
    }
    debian_packages::install_missing(
        ask,
        &[("curl", "curl"), ("unzip", "unzip"), ("zstd", "zstd")],
    )?;
    // The directory gets its final name last, so that an interrupted download is never used.
    let partial = debian_packages::cache_dir().join(format!("{PACKAGE}.partial"));
    let describe = |error| format!("cannot write to {}: {error}", partial.display());
    fs::create_dir_all(&partial).map_err(describe)?;
    let run = |program: &str, args: &[&str]| {
        let mut step = command(program, args);
        step.current_dir(&partial);
        read_output(step)
    };
    let (package, archive) = (format!("{PACKAGE}.conda"), format!("pkg-{PACKAGE}.tar.zst"));
    let url = format!("{CHANNEL_URL}/{package}");
    run("curl", &["-fsSL", "--retry", "3", "--max-time", "600", "--output", &package, &url])?;
    if !run("sha256sum", &[&package])?.starts_with(PACKAGE_SHA256) {
        return Err(format!("{url} does not have the SHA-256 hash {PACKAGE_SHA256}"));
    }
    run("unzip", &["-o", "-q", &package, &archive])?;
    run("tar", &["--extract", "--zstd", "--no-same-owner", "--file", &archive, PROGRAM])?;
    for file in [package, archive] {
        fs::remove_file(partial.join(file)).map_err(describe)?;
    }
    fs::rename(&partial, &dir).map_err(describe)?;
    Ok(dir.join(PROGRAM))
}
