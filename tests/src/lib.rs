//! Helpers for black-box tests, which run the compiled program `tenon` in a separate directory and
//! check its output.
//!
//! They use no internal code of Tenon, except for the loader, which parses the output of `-o yaml`.

#![allow(clippy::unwrap_used, reason = "test support: a failure here is a failure of the test")]

pub mod containers;
pub mod docker;
pub mod event_schema;
pub mod fleet;
pub mod mount;
pub mod process;
pub mod random;
pub mod seaweedfs;
pub mod terminal;

use std::ffi::OsStr;
use std::io::{Read as _, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::Value;
use tempfile::TempDir;

/// Timeout for each command in the tests.
pub const LIMIT: Duration = Duration::from_secs(120);
/// The shortest and the longest backoff of [`wait_until`].
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Runs the program `tenon` for a test, with a working directory and a state directory of its own.
pub struct Tenon {
    /// The file system of the state directory. It must be dropped before `dir`.
    state_disk: Option<mount::Tmpfs>,
    dir: TempDir,
    backend: &'static str,
    env: Vec<(String, String)>,
    /// The ID of a process in whose network namespace all commands run. `None` uses the current
    /// network.
    network_of: Option<u32>,
    /// The ID of the user who runs all commands. `None` means the user who runs the tests.
    user: Option<u32>,
    /// Whether the other user is a member of the group that can use Docker.
    has_docker_access: bool,
    /// A command that runs as root, and starts all other commands. Empty if there is none.
    wrapper: Vec<String>,
    /// The path of another version of `tenon`. `None` means the tested program.
    binary: Option<PathBuf>,
}

impl Drop for Tenon {
    /// Removes the files that killed agents of this test have left in memory. An agent keeps them
    /// for its next start.
    fn drop(&mut self) {
        let user = self.user.or_else(|| Some(self.dir().metadata().ok()?.uid()));
        let base = user.and_then(|user| std::fs::read_dir(format!("/dev/shm/tenon-{user}")).ok());
        // The name of the owner contains the data directory of the agent.
        let own_agent = format!(":{}/", self.dir().display());
        for attempt in base.into_iter().flatten().flatten().map(|entry| entry.path()) {
            let owner = std::fs::read_to_string(attempt.join("owner"));
            if owner.is_ok_and(|owner| owner.contains(&own_agent)) {
                let _ = std::fs::remove_dir_all(attempt);
            }
        }
    }
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code, or 128 plus the signal number if a signal ended the command.
    pub code: i32,
    /// The standard output.
    pub stdout: String,
    /// The standard error output.
    pub stderr: String,
}

impl Tenon {
    /// Creates an instance that runs steps in Docker. If the engine is rootless,
    /// `TENON_TEST_ENGINE_USER` contains the ID of its user, who then runs all commands.
    pub fn docker() -> Tenon {
        let tenon = Tenon::with_backend("docker");
        match std::env::var("TENON_TEST_ENGINE_USER") {
            Ok(user) => tenon.of_user(user.parse().unwrap()),
            Err(_) => tenon,
        }
    }

    /// Creates an instance that runs steps as processes on this machine.
    pub fn host() -> Tenon {
        Tenon::with_backend("host")
    }

    /// Creates an instance that runs steps in the Kubernetes cluster of this kubeconfig.
    /// `TENON_TEST_KUBE_NAMESPACE` can specify the namespace.
    pub fn cluster(kubeconfig: &str) -> Tenon {
        let namespace = std::env::var("TENON_TEST_KUBE_NAMESPACE").unwrap_or_default();
        let tenon = Tenon::with_backend("cluster").with_env("KUBECONFIG", kubeconfig);
        match namespace.is_empty() {
            true => tenon,
            false => tenon.with_env("TENON_KUBE_NAMESPACE", &namespace),
        }
    }

    fn with_backend(backend: &'static str) -> Tenon {
        let dir = TempDir::new().unwrap();
        Tenon {
            state_disk: None,
            dir,
            backend,
            env: Vec::new(),
            network_of: None,
            user: None,
            has_docker_access: true,
            wrapper: Vec::new(),
            binary: None,
        }
    }

    /// Starts all further commands with this version of `tenon`.
    pub fn use_binary(&mut self, path: PathBuf) {
        self.binary = Some(path);
    }

    /// Runs all commands as another user of this machine, who can use Docker. The working directory
    /// belongs to this user, and is also the home directory. Requires root.
    pub fn of_user(mut self, user: u32) -> Tenon {
        self.user = Some(user);
        chown(self.dir(), Some(user), Some(user)).unwrap();
        let home = self.dir().display().to_string();
        self.with_env("HOME", &home)
    }

    /// Creates an instance that runs steps in the Docker daemon `daemon`, which it reaches over
    /// TCP. The working directory is created in `base`.
    pub fn far(base: &Path, daemon: &docker::Daemon) -> Tenon {
        let mut tenon = Tenon::docker();
        tenon.dir = TempDir::new_in(base).unwrap();
        tenon.network_of = Some(daemon.pid());
        tenon.with_env("DOCKER_HOST", "tcp://127.0.0.1:2375")
    }

    /// Puts the state directory on an empty file system. Tests that expect an agent to keep a
    /// cached directory or a Git mirror need this, because agents evict them if the machine's disk
    /// is nearly full. Requires root.
    pub fn with_empty_disk(mut self) -> Tenon {
        let dir = self.state_dir();
        std::fs::create_dir_all(&dir).unwrap();
        // The unused space takes no memory.
        self.state_disk = Some(mount::Tmpfs::on(&dir, "8g"));
        chown(&dir, self.user, self.user).unwrap();
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o755)).unwrap();
        self
    }

    /// Sets an environment variable for all commands.
    pub fn with_env(mut self, name: &str, value: &str) -> Tenon {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Allows tasks to mount files from the working directory, on this machine and on agents.
    pub fn allowing_its_directory(self) -> Tenon {
        let dir = self.dir().display().to_string();
        self.with_env("TENON_ALLOW_HOST_PATH", &dir).with_env("TENON_AGENT_ALLOW_HOST_PATH", &dir)
    }

    /// Returns whether steps run in Docker.
    pub fn is_docker(&self) -> bool {
        self.backend == "docker"
    }

    /// Returns the working directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the state directory.
    pub fn state_dir(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    /// Writes a file to the working directory, and returns its path.
    pub fn file(&self, name: &str, content: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        if self.user.is_some() {
            let own = path.ancestors().take_while(|it| *it != self.dir());
            own.for_each(|path| chown(path, self.user, self.user).unwrap());
        }
        path
    }

    /// Returns a command that runs another program as the same user as `tenon`.
    pub fn program(&self, name: impl AsRef<OsStr>) -> Command {
        let mut words = self.wrapper.iter().map(OsStr::new).collect::<Vec<_>>();
        words.push(if self.user.is_some() { "setpriv".as_ref() } else { name.as_ref() });
        let mut command = Command::new(words[0]);
        command.args(&words[1..]);
        let Some(user) = self.user else { return command };
        let docker = std::fs::metadata("/var/run/docker.sock").map_or(0, |socket| socket.gid());
        let docker = if self.has_docker_access { docker } else { user };
        command.arg(format!("--reuid={user}")).arg(format!("--regid={user}"));
        command.arg(format!("--groups={docker}")).arg("--").arg(name);
        command
    }

    /// Returns a `tenon` command that uses the directories and the backend of this test, and
    /// ignores the settings of the user who runs the tests.
    pub fn command(&self, args: &[&str]) -> Command {
        let binary = self.binary.clone().unwrap_or_else(binary);
        let mut command = match self.network_of {
            None => self.program(binary),
            Some(pid) => {
                let mut enter = Command::new("nsenter");
                enter.arg(format!("--net=/proc/{pid}/ns/net")).arg("--").arg(binary);
                enter
            }
        };
        command
            .args(args)
            .current_dir(self.dir())
            .env("TENON_STATE_DIR", self.state_dir())
            .env("TENON_BACKEND", self.backend)
            // Tests must not fetch remote references, unless they start their own servers.
            .env("TENON_OFFLINE", "true")
            .env("TENON_VALIDATE_OFFLINE", "true")
            // Tests must not use the Kubernetes cluster of the developer.
            .env("TENON_DOCTOR_RESOLVE", "127.0.0.1")
            .env("KUBECONFIG", "/dev/null")
            .env("XDG_CONFIG_HOME", self.dir().join("config"))
            .env_remove("FORCE_COLOR")
            .env("NO_COLOR", "1")
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Returns the directories that a run has left for its attempts and claims, on the disk and in
    /// memory.
    pub fn directories_of(&self, run: &str) -> Vec<PathBuf> {
        let run = run.to_lowercase();
        let mut found = Vec::new();
        let mut bases = vec![PathBuf::from("/dev/shm")];
        bases.extend(std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from));
        for base in bases {
            below(&base, 2, &run, &mut found);
        }
        below(&self.state_dir().join("agent"), 3, &run, &mut found);
        below(&self.state_dir().join("agents"), 4, &run, &mut found);
        found
    }

    /// Runs `tenon` with an 80-column terminal as its stdout, and returns what it has printed.
    pub fn on_a_terminal(&self, args: &[&str]) -> String {
        let output = terminal::Terminal::start_for_stdout(self.command(args)).finish();
        output.expect(0).stdout.replace("\r\n", "\n")
    }

    /// Runs `tenon` with these arguments, and waits until it ends.
    pub fn tenon(&self, args: &[&str]) -> CommandOutput {
        finish(self.command(args).spawn().unwrap())
    }

    /// Runs `tenon run -f -` with additional arguments, and `yaml` as the standard input.
    pub fn run(&self, yaml: &str, args: &[&str]) -> CommandOutput {
        let mut all = vec!["run", "-f", "-"];
        all.extend(args);
        let mut child = self.command(&all).stdin(Stdio::piped()).spawn().unwrap();
        // The child process may exit before it has read all input.
        let _ = child.stdin.take().unwrap().write_all(yaml.as_bytes());
        finish(child)
    }
}

fn below(dir: &Path, depth: u32, run: &str, found: &mut Vec<PathBuf>) {
    // A file, or a directory that was just removed, has no entries.
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().to_lowercase().contains(run) {
            found.push(entry.path());
        } else if depth > 1 {
            below(&entry.path(), depth - 1, run, found);
        }
    }
}

/// Kills a process if the test fails before this value is dropped. Otherwise, the process could
/// wait forever for the rest of the test.
pub struct KillOnPanic(pub u32);

impl Drop for KillOnPanic {
    fn drop(&mut self) {
        // `waitpid` only returns `None` for a running child of this process, so a reused process ID
        // is never killed.
        if std::thread::panicking()
            && matches!(waitpid(Some(to_pid(self.0)), WaitOptions::NOHANG), Ok(None))
        {
            signal(self.0, Signal::KILL);
        }
    }
}

/// Waits for a child process and returns its output. Kills the process after [`LIMIT`]. Panics
/// if it has printed an event that does not match the schema.
pub fn finish(child: Child) -> CommandOutput {
    finish_within(child, LIMIT)
}

/// Waits for a child process like [`finish`], but with another timeout.
pub fn finish_within(child: Child, timeout: Duration) -> CommandOutput {
    let pid = child.id();
    let (done, over) = std::sync::mpsc::channel();
    let watch = std::thread::spawn(move || {
        if over.recv_timeout(timeout).is_err() {
            signal(pid, Signal::KILL);
        }
    });
    let output: Output = child.wait_with_output().unwrap();
    // If the watchdog has killed the process, its thread has already ended.
    let _ = done.send(());
    watch.join().unwrap();
    let code = output.status.code().unwrap_or_else(|| {
        use std::os::unix::process::ExitStatusExt;
        128 + output.status.signal().unwrap_or(0)
    });
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    event_schema::assert_events_match_schema(&stdout);
    CommandOutput { code, stdout, stderr: String::from_utf8_lossy(&output.stderr).into_owned() }
}

/// Sends a signal to a process that the test started.
pub fn signal(pid: u32, signal: Signal) {
    // The process may have ended already.
    let _ = kill_process(to_pid(pid), signal);
}

fn to_pid(pid: u32) -> Pid {
    Pid::from_raw(pid.try_into().unwrap()).unwrap()
}

/// Returns the IDs of all processes on this machine whose command line contains `text`, including
/// those in containers. The arguments are separated by spaces.
pub fn processes_with(text: &str) -> Vec<u32> {
    let of_process = |entry: std::fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        // A process that has just exited has no command line.
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        String::from_utf8_lossy(&line).replace('\0', " ").contains(text).then_some(pid)
    };
    std::fs::read_dir("/proc").unwrap().filter_map(|entry| of_process(entry.unwrap())).collect()
}

/// Returns the IDs of the child processes of a process.
pub fn children_of(process: u32) -> Vec<u32> {
    // A process that has exited has no threads.
    let threads =
        std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let children =
        threads.filter_map(|it| std::fs::read_to_string(it.path().join("children")).ok());
    let numbers = |text: String| -> Vec<u32> {
        text.split_whitespace().filter_map(|child| child.parse().ok()).collect()
    };
    children.flat_map(numbers).collect()
}

/// Sends an HTTP request and returns the body of the response, or `None` if the status is not 200.
pub fn http_get(address: &str, path: &str) -> Option<String> {
    let mut stream = std::net::TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(LIMIT)).ok()?;
    write!(stream, "GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    head.split(' ').nth(1).is_some_and(|code| code == "200").then(|| body.to_owned())
}

/// Adds up the samples in a Prometheus text whose names begin with `prefix`, and that contain `label`.
pub fn sum_metric(metrics: &str, prefix: &str, label: &str) -> f64 {
    let samples = metrics.lines().filter(|line| line.starts_with(prefix) && line.contains(label));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Calls `condition` until it returns `true`. Panics after [`LIMIT`]. The pauses grow with the
/// waiting time and the duration of a call, so that polling does not slow down the tested programs.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    loop {
        let asked = Instant::now();
        if condition() {
            return;
        }
        assert!(start.elapsed() < LIMIT, "waited {LIMIT:?} for {what}");
        let backoff = (start.elapsed() / 4).clamp(MIN_PAUSE, MAX_PAUSE);
        std::thread::park_timeout(asked.elapsed() + backoff);
    }
}

impl CommandOutput {
    /// Parses the output of `-o json`, which contains one event per line.
    pub fn events(&self) -> Vec<Value> {
        self.stdout
            .lines()
            .map(|line| {
                serde_json::from_str(line).unwrap_or_else(|error| panic!("{error} in {line}"))
            })
            .collect()
    }

    /// Returns the output lines of all steps and sidecars, from the output of `-o json`.
    pub fn log(&self) -> Vec<String> {
        self.events()
            .iter()
            .filter(|event| event["kind"] == "step-log" || event["kind"] == "sidecar-log")
            .map(|event| event["line"].as_str().unwrap().to_owned())
            .collect()
    }

    /// Checks the exit code. If it differs, panics with the complete output of the command.
    #[track_caller]
    pub fn expect(self, code: i32) -> CommandOutput {
        assert_eq!(self.code, code, "stdout:\n{}\nstderr:\n{}", self.stdout, self.stderr);
        self
    }
}

/// Returns the path of the tested program: `$TENON_BIN`, or otherwise the `tenon` that was built
/// together with this test.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("TENON_BIN") {
        return path.into();
    }
    let test = std::env::current_exe().unwrap();
    // Cargo puts a test in `PROFILE/build/PACKAGE/HASH/out`.
    let profile = test.ancestors().nth(5).unwrap();
    let binary = profile.join("tenon");
    assert!(
        binary.exists(),
        "{} is not built: run `cargo xtask build` first, or use `cargo xtask test --system`",
        binary.display()
    );
    binary
}
