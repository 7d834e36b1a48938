//! Downloads the programs from conda-forge that tests and benchmarks use.

use std::fs;
use std::path::PathBuf;

use crate::command::{Result, command, read_output};
use crate::debian_packages;

const CHANNEL_URL: &str = "https://conda.anaconda.org/conda-forge/linux-64";

/// A package whose program needs no other package of conda-forge.
pub struct Package {
    /// The name of the package's file, without `.conda`.
    name: &'static str,
    sha256: &'static str,
    /// The path of the program in the package.
    program: &'static str,
    /// The environment variable in which tests get the path of the program. Users can also set it.
    pub variable: &'static str,
}

/// The Git server with which the tests go from a repository to its commit statuses.
pub const GITEA: Package = Package {
    name: "gitea-1.25.5-h6950dcc_0",
    sha256: "cc3c56f4561c7ca362adb860708c3b686ff3ecaa31d70242cd59a77dd6c820ec",
    program: "bin/gitea",
    variable: "TENON_GITEA",
};

/// An object store with the API of Amazon S3.
pub const SEAWEEDFS: Package = Package {
    name: "seaweedfs-4.18-hfc2019e_0",
    sha256: "9267bfd6eaa3b3c0fd8278f28cca98b8f63c8593b1ab02b309aad26043445288",
    program: "bin/weed",
    variable: "TENON_WEED",
};

/// The Helm client for the tests of the Kubernetes API.
pub const HELM: Package = Package {
    name: "kubernetes-helm-4.2.0-h519d9b9_0",
    sha256: "3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b",
    program: "bin/helm",
    variable: "TENON_HELM",
};

/// The baseline for transfers to and from an object store.
pub const RCLONE: Package = Package {
    name: "rclone-1.73.3-h519d9b9_0",
    sha256: "62d4238a154f04d6c925a80912dc4c7622e7366c8395f6ed819466c99c778dd1",
    program: "bin/rclone",
    variable: "TENON_RCLONE",
};

/// The baseline for workflows of GitHub Actions.
pub const ACT: Package = Package {
    name: "act-0.2.87-ha8f183a_0",
    sha256: "32940eb809e17dd348468437ac96943f27384018e619afd0945db3a9b1dfe0a6",
    program: "bin/act",
    variable: "TENON_ACT",
};

impl Package {
    /// Returns the path of the program. Unless the variable names it, downloads and unpacks it once.
    pub fn prepare_program(&self, ask: bool) -> Result<PathBuf> {
        let Package { name, sha256, program, variable } = *self;
        if let Some(path) = std::env::var_os(variable) {
            return Ok(path.into());
        }
        let dir = debian_packages::cache_dir().join(name);
        if dir.is_dir() {
            return Ok(dir.join(program));
        }
        if std::env::consts::ARCH != "x86_64" {
            return Err(format!("the tests need {program} of {name}; set {variable} to its path"));
        }
        debian_packages::install_missing(
            ask,
            &[("curl", "curl"), ("unzip", "unzip"), ("zstd", "zstd")],
        )?;
        // The directory gets its final name last, so that an interrupted download is never used.
        let partial = debian_packages::cache_dir().join(format!("{name}.partial"));
        let describe = |error| format!("cannot write to {}: {error}", partial.display());
        fs::create_dir_all(&partial).map_err(describe)?;
        let run = |program: &str, args: &[&str]| {
            let mut step = command(program, args);
            step.current_dir(&partial);
            read_output(step)
        };
        let (package, archive) = (format!("{name}.conda"), format!("pkg-{name}.tar.zst"));
        let url = format!("{CHANNEL_URL}/{package}");
        run("curl", &["-fsSL", "--retry", "3", "--max-time", "600", "--output", &package, &url])?;
        if !run("sha256sum", &[&package])?.starts_with(sha256) {
            return Err(format!("{url} does not have the SHA-256 hash {sha256}"));
        }
        run("unzip", &["-o", "-q", &package, &archive])?;
        run("tar", &["--extract", "--zstd", "--no-same-owner", "--file", &archive, program])?;
        for file in [package, archive] {
            fs::remove_file(partial.join(file)).map_err(describe)?;
        }
        fs::rename(&partial, &dir).map_err(describe)?;
        Ok(dir.join(program))
    }
}
