//! Runs a developer's own commands, such as Git and compilers, without Tenon.

use std::path::Path;

use super::images;
use super::testbed::Testbed;
use crate::command::{Result, command, read_output};

/// The directories outside of the checkout in which the tools keep their caches.
const KEPT_DIRECTORIES: [&str; 2] = ["/root", "/usr/local/cargo/registry"];

/// Runs the script in the variable `SCRIPT`, and prints the duration in microseconds.
const TIMER: &str = r#"set -e
cat /certificates.pem >> "$SSL_CERT_FILE"
start=$(date +%s%6N)
sh -ec "$SCRIPT" >&2
echo $(($(date +%s%6N) - start))"#;

/// Runs a script in `checkout` with Docker, in the image of a stage of the Dockerfile. Returns its
/// duration in seconds, without the start of the container.
pub fn run_script(testbed: &Testbed, checkout: &Path, stage: &str, script: &str) -> Result<f64> {
    let mut docker = command("docker", ["run", "--rm", "--network=host", "--workdir=/project"]);
    docker.envs(testbed.variables()).arg("--env=SCRIPT");
    let kept = checkout.with_extension("kept");
    let volumes = KEPT_DIRECTORIES.map(|path| (kept.join(&path[1..]), path));
    let files =
        [(checkout.to_owned(), "/project"), (testbed.certificates_file(), "/certificates.pem")];
    for (source, target) in volumes.into_iter().chain(files) {
        docker.arg(format!("--volume={}:{target}", source.display()));
    }
    for name in ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"] {
        docker.arg(format!("--env={name}=/etc/ssl/certs/ca-certificates.crt"));
    }
    docker.arg(format!("{}/{}", testbed.registry().address, images::find_name(stage)?));
    // In a variable, the script does not become part of error messages.
    docker.env("SCRIPT", script).args(["sh", "-c", TIMER]);
    let output = read_output(docker)?;
    let microseconds: f64 =
        output.trim().parse().map_err(|_| format!("{output:?} is not a duration"))?;
    Ok(microseconds / 1e6)
}

/// Runs Git in `checkout`, without the settings of this machine's user.
pub fn git(checkout: &Path, args: &[&str]) -> Result<String> {
    let mut git = command("git", ["-c", "user.name=Test", "-c", "user.email=test@example.test"]);
    git.args(args).current_dir(checkout).env("GIT_CONFIG_GLOBAL", "/dev/null");
    git.env("no_proxy", "127.0.0.1");
    read_output(git)
}

pub fn commit_all(checkout: &Path, message: &str) -> Result {
    git(checkout, &["add", "--all"])?;
    git(checkout, &["commit", "--quiet", "--allow-empty", "--message", message]).map(drop)
}
