//! The command `tenon k3d`: creates a Kubernetes cluster with Tekton on this machine.
//!
//! The program `k3d` creates the cluster in Docker, and `kubectl` installs Tekton. This module
//! calls them and waits until Tekton is ready.

mod programs;
mod tekton;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;

use crate::args::{K3dCommand, K3dStatusArgs, K3dUpArgs, TEKTON_RELEASE_URL};
use crate::output::print_output;
use programs::{K3d, Kubectl};

/// Executes a subcommand of `tenon k3d`.
pub fn k3d(command: &K3dCommand, state_dir: &Path) -> Result<Exit, Failure> {
    match command {
        K3dCommand::Up(args) => up(args, &K3dCluster::new(state_dir, &args.cluster.name)),
        K3dCommand::Status(args) => status(args, &K3dCluster::new(state_dir, &args.cluster.name)),
        K3dCommand::Down(args) => down(&K3dCluster::new(state_dir, &args.cluster.name)),
    }
}

/// A Kubernetes cluster that k3d has created, with the path of its kubeconfig.
struct K3dCluster {
    name: String,
    kubeconfig: PathBuf,
}

/// A cluster in the JSON output of `k3d cluster list`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ListedCluster {
    name: String,
    servers_running: u32,
}

/// The state of a k3d cluster, as `tenon k3d up` and `tenon k3d status` print it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterReport {
    name: String,
    /// `absent`, `stopped`, `running` (if Tekton is not ready yet) or `ready`.
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    kubeconfig: Option<PathBuf>,
    /// The reason why the cluster is not ready, or `None` if it is ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

impl K3dCluster {
    fn new(state_dir: &Path, name: &str) -> K3dCluster {
        let kubeconfig = state_dir.join("k3d").join(format!("{name}.yaml"));
        K3dCluster { name: name.to_owned(), kubeconfig }
    }

    fn find(&self, k3d: &K3d) -> Result<Option<ListedCluster>, Failure> {
        let said = k3d.run(&["cluster", "list", "-o", "json"])?;
        let all: Vec<ListedCluster> = serde_json::from_str(&said).map_err(|error| {
            Failure::new(
                Exit::Environment,
                format!("cannot parse the output of `k3d cluster list`: {error}"),
            )
            .hint("k3d 5 or later is required; `k3d version` shows the version")
        })?;
        Ok(all.into_iter().find(|cluster| cluster.name == self.name))
    }

    /// Writes the kubeconfig of the cluster to a file. Only the owner can read it, because it
    /// contains credentials.
    fn write_kubeconfig(&self, text: &str) -> Result<(), Failure> {
        let draft = self.kubeconfig.with_extension("new");
        let written = || {
            if let Some(dir) = self.kubeconfig.parent() {
                fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            }
            match fs::remove_file(&draft) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let mut options = fs::OpenOptions::new();
            let mut file = options.write(true).create_new(true).mode(0o600).open(&draft)?;
            file.write_all(text.as_bytes())?;
            fs::rename(&draft, &self.kubeconfig)
        };
        written().map_err(|error| {
            let path = self.kubeconfig.display();
            Failure::new(Exit::Environment, format!("cannot write {path}: {error}"))
                .hint("--state-dir selects another directory")
        })
    }
}

fn up(args: &K3dUpArgs, cluster: &K3dCluster) -> Result<Exit, Failure> {
    let patience = Duration::from_millis(u64::try_from(args.timeout).unwrap_or_default());
    let deadline = Instant::now() + patience;
    let release = args.release.as_deref().unwrap_or(TEKTON_RELEASE_URL);
    // Checks the release before creating a cluster, which would be useless without Tekton.
    if !release.contains("://") && !Path::new(release).is_file() {
        let message = format!("--release {release}: the file does not exist");
        return Err(Failure::new(Exit::Usage, message)
            .hint(format!("use a file or a URL, such as {TEKTON_RELEASE_URL}")));
    }
    let (k3d, kubectl) = (K3d::find()?, Kubectl::find(&cluster.kubeconfig)?);
    let timeout = format!("{}s", patience.as_secs().max(1));
    match cluster.find(&k3d)? {
        Some(listed) if listed.servers_running > 0 => {
            terminal::note(&format!("cluster {} is already running", cluster.name));
        }
        Some(_) => {
            terminal::note(&format!("starting cluster {}", cluster.name));
            k3d.run(&["cluster", "start", &cluster.name, "--wait", "--timeout", &timeout])?;
        }
        None => {
            terminal::note(&format!(
                "creating cluster {}; k3d pulls its images first",
                cluster.name
            ));
            k3d.run(&[
                "cluster",
                "create",
                &cluster.name,
                "--no-lb",
                "--wait",
                "--timeout",
                &timeout,
                // By default, the API server would listen on all interfaces.
                "--api-port",
                "127.0.0.1:random",
                "--kubeconfig-update-default=false",
                "--k3s-arg",
                "--disable=traefik@server:0",
            ])?;
        }
    }
    cluster.write_kubeconfig(&k3d.run(&["kubeconfig", "get", &cluster.name])?)?;
    if args.release.is_some() || !tekton::is_installed(&kubectl)? {
        terminal::note(&format!("installing Tekton from {release}"));
        tekton::install(&kubectl, &tenon_input::expand_home(release))?;
    }
    tekton::wait_until_ready(&kubectl, &cluster.name, deadline)?;
    tekton::set_flags(&kubectl)?;
    let told = ClusterReport {
        name: cluster.name.clone(),
        state: "ready",
        kubeconfig: Some(cluster.kubeconfig.clone()),
        message: None,
    };
    print_output(args.output, &told, || {
        format!(
            "Cluster {} is ready. To run pipelines there:\n\n  export KUBECONFIG={}\n  \
             tenon run --backend cluster -f pipeline.yaml\n",
            cluster.name,
            cluster.kubeconfig.display()
        )
    })?;
    Ok(Exit::Success)
}

fn status(args: &K3dStatusArgs, cluster: &K3dCluster) -> Result<Exit, Failure> {
    let found = cluster.find(&K3d::find()?)?;
    let (state, message) = match found {
        None => ("absent", Some("`tenon k3d up` creates it".to_owned())),
        Some(listed) if listed.servers_running == 0 => {
            ("stopped", Some("`tenon k3d up` starts it".to_owned()))
        }
        Some(_) if !cluster.kubeconfig.is_file() => {
            ("running", Some("`tenon k3d up` writes its kubeconfig".to_owned()))
        }
        Some(_) => match tekton::find_unready_component(&Kubectl::find(&cluster.kubeconfig)?)? {
            None => ("ready", None),
            Some(what) => ("running", Some(what)),
        },
    };
    let kubeconfig = Some(cluster.kubeconfig.clone()).filter(|path| path.is_file());
    let told = ClusterReport { name: cluster.name.clone(), state, kubeconfig, message };
    print_output(args.output, &told, || {
        let mut text = format!("cluster {} is {}", told.name, told.state);
        if let Some(message) = &told.message {
            text.push_str(&format!(": {message}"));
        }
        if let Some(kubeconfig) = &told.kubeconfig {
            text.push_str(&format!("\nKUBECONFIG={}", kubeconfig.display()));
        }
        text + "\n"
    })?;
    Ok(if state == "ready" { Exit::Success } else { Exit::Environment })
}

fn down(cluster: &K3dCluster) -> Result<Exit, Failure> {
    let k3d = K3d::find()?;
    match cluster.find(&k3d)? {
        None => {
            terminal::note(&format!("there is no cluster {}", cluster.name));
            for object in programs::remove_leftovers(&cluster.name) {
                terminal::note(&format!("removed the {object}, which k3d had left behind"));
            }
        }
        Some(_) => {
            k3d.run(&["cluster", "delete", &cluster.name])?;
            terminal::note(&format!("cluster {} and all its data are removed", cluster.name));
        }
    }
    match fs::remove_file(&cluster.kubeconfig) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            let path = cluster.kubeconfig.display();
            Err(Failure::new(Exit::Environment, format!("cannot remove {path}: {error}")))
        }
        _ => Ok(Exit::Success),
    }
}
