//! Runs `kubectl proxy` to connect to the cluster. `kubectl` supports all authentication methods,
//! and provides plain HTTP on a Unix socket that only the current user can access.
//!
//! The proxy ends with the agent. If the agent was killed, the next process finds the proxy through
//! the files next to its socket and stops it.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use std::{env, fs, io};

use rustix::process::Signal;
use tenon_task::directories::{
    OWNER_FILE, entries, make_dir, private_base, remove_tree, unique_number,
};
use tenon_task::owner::{is_dead, owner, unique_process_id};
use tenon_task::process::Process;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

use super::ClusterOptions;
use super::error::{ApiError, ApiErrorKind};

/// The name of the file that identifies the running `kubectl proxy`, so that a later process of the
/// agent can stop it.
const PROCESS_FILE: &str = "process";
/// The timeout for `kubectl proxy` to open its socket.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between checks whether `kubectl proxy` has opened its socket.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The minimum age of a kubeconfig file before it is considered complete. A newer file may still be
/// being written.
const MIN_KUBECONFIG_AGE: Duration = Duration::from_secs(1);

/// The connection to a Kubernetes cluster through `kubectl proxy`.
pub(super) struct KubectlProxy {
    cluster: ClusterOptions,
    /// The name of the context that was current when the agent first connected. The agent continues
    /// to use it even if the user selects another context later.
    context: OnceCell<Option<String>>,
    dir: PathBuf,
    running: tokio::sync::Mutex<Option<RunningProxy>>,
}

struct RunningProxy {
    child: Child,
    /// The modification times of the kubeconfig files when the proxy started. If they change, the
    /// proxy must be restarted.
    kubeconfig_times: Vec<Option<SystemTime>>,
    /// The last error message of `kubectl proxy`.
    last_error_line: Arc<Mutex<String>>,
    _listening: JoinSet<()>,
}

impl KubectlProxy {
    /// Creates the directory for the proxy's socket, and stops the proxies that dead processes have
    /// left behind.
    pub fn new(data_dir: &Path, cluster: ClusterOptions) -> io::Result<KubectlProxy> {
        let base = private_base(data_dir).0.join("kubectl");
        make_dir(&base, 0o700)?;
        stop_abandoned(&base)?;
        let dir = base.join(unique_number());
        make_dir(&dir, 0o700)?;
        fs::write(dir.join(OWNER_FILE), owner())?;
        let (context, running) = (OnceCell::new(), tokio::sync::Mutex::default());
        Ok(KubectlProxy { cluster, context, dir, running })
    }

    fn socket(&self) -> PathBuf {
        self.dir.join("socket")
    }

    /// Connects to the Kubernetes API server. Starts `kubectl proxy` if it is not running.
    pub async fn connect(&self) -> Result<UnixStream, ApiError> {
        let socket = self.socket();
        if let Ok(stream) = UnixStream::connect(&socket).await {
            return Ok(stream);
        }
        let mut running = self.running.lock().await;
        if running.as_mut().is_none_or(|it| !matches!(it.child.try_wait(), Ok(None))) {
            *running = Some(self.start(&socket).await?);
        }
        let until = tokio::time::Instant::now() + START_TIMEOUT;
        loop {
            if let Ok(stream) = UnixStream::connect(&socket).await {
                return Ok(stream);
            }
            let Some(it) = running.as_mut() else { return Err(exit_error("")) };
            let has_ended = !matches!(it.child.try_wait(), Ok(None));
            if has_ended || tokio::time::Instant::now() > until {
                // Wait for the last error message of the proxy.
                tokio::time::sleep(POLL_INTERVAL).await;
                let last_error_line =
                    it.last_error_line.lock().unwrap_or_else(PoisonError::into_inner).clone();
                *running = None;
                return Err(exit_error(&last_error_line));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Stops `kubectl proxy` if a kubeconfig file has changed, so that the next connection uses the
    /// new credentials. The proxy only reads the file when it starts.
    pub async fn refresh_credentials(&self) {
        let mut running = self.running.lock().await;
        let kubeconfig_times = self.cluster.kubeconfig_times();
        let at_rest = |at: &SystemTime| at.elapsed().is_ok_and(|since| since > MIN_KUBECONFIG_AGE);
        let is_whole = kubeconfig_times.iter().flatten().all(at_rest);
        if is_whole && running.as_ref().is_some_and(|it| it.kubeconfig_times != kubeconfig_times) {
            // The socket is removed first, so that no new connection uses the old proxy.
            let _ = fs::remove_file(self.socket());
            *running = None;
        }
    }

    async fn start(&self, socket: &Path) -> Result<RunningProxy, ApiError> {
        let _ = fs::remove_file(socket);
        let kubeconfig_times = self.cluster.kubeconfig_times();
        let context = self.context.get_or_init(|| self.cluster.context()).await.clone();
        let cluster = ClusterOptions { context, ..self.cluster.clone() };
        let mut command = Command::new("kubectl");
        cluster.choose(&mut command);
        command.arg("proxy").arg(format!("--unix-socket={}", socket.display()));
        // Old versions of `kubectl` do not have this option.
        if cluster.has_server_path().await {
            command.arg("--append-server-path");
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().map_err(|error| missing(&error))?;
        if let Some(pid) = child.id() {
            let noted = fs::write(self.dir.join(PROCESS_FILE), unique_process_id(pid));
            noted.map_err(|error| ApiError::new(ApiErrorKind::Local, error.to_string()))?;
        }
        let (last_error_line, mut listening) = (Arc::default(), JoinSet::new());
        if let Some(stderr) = child.stderr.take() {
            listening.spawn(listen(stderr, Arc::clone(&last_error_line)));
        }
        Ok(RunningProxy { child, kubeconfig_times, last_error_line, _listening: listening })
    }
}

impl ClusterOptions {
    /// Returns the modification times of the kubeconfig files that `kubectl` uses.
    fn kubeconfig_times(&self) -> Vec<Option<SystemTime>> {
        let named = env::var_os("KUBECONFIG").filter(|named| !named.is_empty());
        let files: Vec<PathBuf> = match (&self.kubeconfig, named) {
            (Some(kubeconfig), _) => vec![kubeconfig.clone()],
            (None, Some(named)) => env::split_paths(&named).collect(),
            (None, None) => {
                let home = env::var_os("HOME").map(PathBuf::from);
                home.into_iter().map(|home| home.join(".kube/config")).collect()
            }
        };
        files.iter().map(|file| fs::metadata(file).and_then(|it| it.modified()).ok()).collect()
    }
}

impl Drop for KubectlProxy {
    fn drop(&mut self) {
        if let Some(running) = self.running.get_mut() {
            // Ignore the error if the proxy has already ended.
            let _ = running.child.start_kill();
        }
        let _ = remove_tree(&self.dir);
    }
}

/// Returns the error for a `kubectl` command that could not be started.
pub(super) fn missing(error: &io::Error) -> ApiError {
    let message = match error.kind() {
        io::ErrorKind::NotFound => {
            "cannot find kubectl, which is required for Kubernetes clusters: install it \
             (https://kubernetes.io/docs/tasks/tools/), or add its directory to PATH"
                .to_owned()
        }
        _ => format!("cannot start kubectl: {error}"),
    };
    ApiError::new(ApiErrorKind::Local, message)
}

fn exit_error(last_error_line: &str) -> ApiError {
    let why = last_error_line.strip_prefix("error: ").unwrap_or(last_error_line);
    let why = if why.is_empty() { "there is no error message" } else { why };
    ApiError::new(ApiErrorKind::Local, format!("`kubectl proxy` has failed: {why}"))
}

async fn listen(stderr: impl AsyncRead + Unpin, last_error_line: Arc<Mutex<String>>) {
    let mut lines = BufReader::new(stderr).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        tracing::debug!("kubectl: {line}");
        *last_error_line.lock().unwrap_or_else(PoisonError::into_inner) = line;
    }
}

/// Stops the instances of `kubectl proxy` that dead processes have left behind, and removes their
/// directories.
fn stop_abandoned(base: &Path) -> io::Result<()> {
    for entry in entries(base)? {
        let dir = entry.path();
        let of = fs::read_to_string(dir.join(OWNER_FILE)).unwrap_or_default();
        if !is_dead(&of) {
            continue;
        }
        let name = fs::read_to_string(dir.join(PROCESS_FILE)).unwrap_or_default();
        if let Some(process) = Process::find_by_id(&name) {
            process.signal(Signal::TERM);
        }
        remove_tree(&dir)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn abandoned_proxies_are_stopped() {
        let base = tempfile::tempdir().unwrap();
        let mut left = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        for (name, of) in [("dead", format!("{}9", owner())), ("alive", owner())] {
            let dir = base.path().join(name);
            make_dir(&dir, 0o700).unwrap();
            fs::write(dir.join(OWNER_FILE), of).unwrap();
            fs::write(
                dir.join(PROCESS_FILE),
                if name == "dead" { unique_process_id(left.id()) } else { owner() },
            )
            .unwrap();
        }
        stop_abandoned(base.path()).unwrap();
        assert!(!left.wait().unwrap().success(), "it was told to end");
        assert!(base.path().join("alive").exists() && !base.path().join("dead").exists());
    }
}
