//! Runs the programs `k3d` and `kubectl`, and explains their errors.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tenon_process::exit::{Exit, Failure};

/// Runs the program `k3d`, which creates Kubernetes clusters in Docker.
pub struct K3d(());

/// Runs the program `kubectl` for one Kubernetes cluster.
pub struct Kubectl {
    kubeconfig: PathBuf,
}

impl K3d {
    /// Finds the program `k3d`. Fails if it is not installed.
    pub fn find() -> Result<K3d, Failure> {
        run_command(Command::new("k3d").arg("version")).map(|_| K3d(()))
    }

    /// Runs `k3d` with these arguments, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> Result<String, Failure> {
        run_command(Command::new("k3d").args(arguments))
    }
}

impl Kubectl {
    /// Finds the program `kubectl`, and sets the kubeconfig that it uses. Fails if the program is
    /// not installed.
    pub fn find(kubeconfig: &Path) -> Result<Kubectl, Failure> {
        run_command(Command::new("kubectl").args(["version", "--client"]))?;
        Ok(Kubectl { kubeconfig: kubeconfig.to_owned() })
    }

    /// Runs `kubectl` with these arguments for the Kubernetes cluster, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> Result<String, Failure> {
        run_command(
            Command::new("kubectl").arg("--kubeconfig").arg(&self.kubeconfig).args(arguments),
        )
    }
}

fn run_command(command: &mut Command) -> Result<String, Failure> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output().map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            let message = format!("{program} is not installed, or not in PATH");
            Failure::new(Exit::Environment, message).hint(installation_hint(&program))
        }
        _ => Failure::new(Exit::Environment, format!("cannot run {program}: {error}")),
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let arguments: Vec<_> = command.get_args().map(|it| it.to_string_lossy()).collect();
    let said = String::from_utf8_lossy(&output.stderr);
    let message = format!("`{program} {}` failed: {}", arguments.join(" "), last_lines(&said));
    let failure = Failure::new(Exit::Environment, message);
    Err(match error_hint(&said) {
        Some(hint) => failure.hint(hint),
        None => failure,
    })
}

fn installation_hint(program: &str) -> &'static str {
    match program {
        "k3d" => {
            "see https://k3d.io for the installation, or use another Kubernetes cluster with Tekton (docs/operate/clusters.md)"
        }
        _ => "see https://kubernetes.io/docs/tasks/tools for the installation",
    }
}

/// Returns the last three lines that a program has printed to stderr, without colours. An earlier
/// error about a pull precedes them, because k3d ends with its rollback, which names no image.
fn last_lines(said: &str) -> String {
    let mut plain = String::new();
    let mut rest = said;
    while let Some((before, after)) = rest.split_once("\u{1b}[") {
        plain.push_str(before);
        rest = after.split_once('m').map_or("", |(_, after)| after);
    }
    plain.push_str(rest);
    let lines: Vec<&str> = plain.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    if lines.is_empty() {
        return "it printed no reason".to_owned();
    }
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(3));
    let pulls = || earlier.iter().rev().filter(|line| line.to_lowercase().contains("pull"));
    let pull = pulls().find(|line| !line.starts_with("INFO")).or_else(|| pulls().next());
    pull.into_iter().chain(last).copied().collect::<Vec<_>>().join("; ")
}

/// Removes the network and the volume that k3d leaves behind if it cannot create a cluster. Returns
/// the descriptions of the removed objects.
pub fn remove_leftovers(cluster: &str) -> Vec<String> {
    let objects =
        [("network", format!("k3d-{cluster}")), ("volume", format!("k3d-{cluster}-images"))];
    // Docker refuses to remove an object that is missing or in use.
    let remove = |(kind, name): (&str, String)| {
        let removed = run_command(Command::new("docker").args([kind, "rm", &name]));
        removed.ok().map(|_| format!("{kind} {name}"))
    };
    objects.into_iter().filter_map(remove).collect()
}

/// Returns a suggestion for the user if `k3d` or `kubectl` has failed with a common error.
fn error_hint(said: &str) -> Option<&'static str> {
    let said = said.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| said.contains(word));
    if has(&["docker daemon", "docker.sock", "docker api"]) {
        return Some("k3d requires Docker: `tenon doctor` checks the Docker daemon");
    }
    if has(&["pull", "manifest unknown", "registry"]) {
        return Some(
            "cannot pull an image: if the registry is not reachable, load the image into Docker first (`docker load`)",
        );
    }
    if has(&["no such host", "dial tcp", "i/o timeout", "unable to read url"]) {
        return Some(
            "without network access, use --release FILE with a release that was downloaded before",
        );
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_output_is_shown_without_colours() {
        assert_eq!(
            last_lines("\u{1b}[36mINFO\u{1b}[0m a\n\n\u{1b}[31mFATA\u{1b}[0m no\n"),
            "INFO a; FATA no"
        );
        assert_eq!(last_lines("1\n2\n3\n4"), "2; 3; 4");
        assert_eq!(last_lines("\u{1b}["), "it printed no reason");
        assert!(
            error_hint("Cannot connect to the Docker daemon").unwrap().contains("tenon doctor")
        );
        assert!(error_hint("lookup x: no such host").unwrap().contains("--release FILE"));
        assert_eq!(error_hint("something else"), None);
    }
}
