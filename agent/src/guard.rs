//! The guard: a separate process that freezes (or kills) the running steps when the agent's lease
//! expires, even if the agent hangs or has crashed.
//!
//! The agent and its guard share the file `lease`. It contains the time at which the lease expires,
//! and whether steps were frozen. Both processes lock the file before they change it or act on it,
//! so the guard never freezes steps after the lease was renewed. Only the agent resumes frozen
//! steps.
//!
//! The guard exits when another guard replaces it, when the agent asks it to, or when the agent is
//! dead and all its steps are frozen.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tenon_task::clock::since_boot;
use tenon_task::directories::unique_number;
use tenon_task::owner::{boot_id, is_dead, owner};

/// The maximum interval at which the guard process checks whether the agent's lease has expired.
/// Also used as the retry delay after an error.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before the guard process rescans for running steps after freezing some. The rescan
/// catches processes that started in the meantime.
const REPEAT_DELAY: Duration = Duration::from_millis(10);
/// The delay before the guard process rescans for running steps after finding nothing to freeze.
const IDLE_DELAY: Duration = Duration::from_secs(5);
/// The minimum time between two starts of a guard process.
const MIN_RESTART_INTERVAL: Duration = Duration::from_millis(100);
/// The name of the file in which the agent tells its guard process when the lease expires.
const LEASE_FILE: &str = "lease";

/// The action that the guard applies to running steps when the agent's lease expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnExpiry {
    /// Freezes the running steps until the agent has a valid lease again. No work is lost.
    #[default]
    Freeze,
    /// Kills the running steps. Their attempts end with an error.
    Kill,
}

impl OnExpiry {
    /// Returns the value of the command line option: `freeze` or `kill`.
    pub fn as_str(self) -> &'static str {
        match self {
            OnExpiry::Freeze => "freeze",
            OnExpiry::Kill => "kill",
        }
    }
}

/// The content of the file in which the agent tells its guard process when the lease expires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LeaseRecord {
    /// The machine's boot ID when the file was written. If it differs from the current boot ID, the
    /// other fields are ignored.
    boot: String,
    /// The ID of the current guard process, or an empty string if there is no guard.
    guard: String,
    /// The time at which the agent's lease expires, in nanoseconds since the boot.
    until: u64,
    /// Whether the guard has frozen or killed steps since the last renewal of the lease.
    frozen: bool,
}

impl LeaseRecord {
    fn encode(&self) -> String {
        let frozen = u8::from(self.frozen);
        format!("{}\n{}\n{:020}\n{frozen}\n", self.boot, self.guard, self.until)
    }

    fn decode(text: &str) -> Option<LeaseRecord> {
        let mut lines = text.lines().map(str::to_owned);
        Some(LeaseRecord {
            boot: lines.next()?,
            guard: lines.next()?,
            until: lines.next()?.parse().ok()?,
            frozen: lines.next()? == "1",
        })
    }
}

/// The lease file, which the agent and its guard share. It remains locked until this value is
/// dropped.
struct LockedLeaseFile {
    file: File,
    state: LeaseRecord,
}

impl LockedLeaseFile {
    fn open(data_dir: &Path) -> io::Result<LockedLeaseFile> {
        let path = data_dir.join(LEASE_FILE);
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
        file.lock()?;
        let state = LeaseRecord::decode(&io::read_to_string(&file)?).unwrap_or_default();
        // After a reboot, the old content of the file is invalid.
        let state = if state.boot == boot_id() { state } else { LeaseRecord::default() };
        Ok(LockedLeaseFile { file, state })
    }

    fn write(&mut self) -> io::Result<()> {
        self.state.boot = boot_id();
        let text = self.state.encode();
        self.file.write_all_at(text.as_bytes(), 0)?;
        self.file.set_len(text.len() as u64)
    }
}

/// The configuration of the guard process, which freezes or kills the running steps when the
/// agent's lease expires.
#[derive(Clone, Debug)]
pub struct GuardOptions {
    /// The directory of the agent, which contains the lease file.
    pub data_dir: PathBuf,
    /// The program to start as the guard process. It must have a `guard` command that converts its
    /// arguments to [`GuardArgs`] and calls [`run`].
    pub program: PathBuf,
    /// The action that the guard applies to running steps when the agent's lease expires.
    pub on_expiry: OnExpiry,
    /// The backend that runs the steps: `docker` or `host`.
    pub backend: &'static str,
    /// The value of the owner label, by which the guard finds the agent's containers.
    pub owner: String,
}

/// The arguments of the guard process, which freezes or kills the running steps when the agent's
/// lease expires.
#[derive(Clone, Debug)]
pub struct GuardArgs {
    /// The directory of the agent, which contains the lease file.
    pub data_dir: PathBuf,
    /// The ID of this guard process. The guard exits if the lease file names a different guard.
    pub id: String,
    /// The unique ID of the agent process that this guard belongs to, as returned by [`owner`].
    pub agent: String,
    /// The value of the owner label, by which the guard finds the agent's containers.
    pub owner: String,
    /// The backend that runs the steps: `docker` or `host`.
    pub backend: String,
    /// The action that the guard applies to running steps when the agent's lease expires.
    pub on_expiry: OnExpiry,
}

/// The agent's handle of its guard process, which freezes or kills the running steps when the lease
/// expires. If the process dies, it is restarted.
pub struct Guard {
    args: GuardArgs,
    /// A sender that keeps the supervisor restarting the guard process. Dropping it stops the
    /// restarts.
    keep_running: mpsc::Sender<()>,
    supervisor: JoinHandle<()>,
}

impl Guard {
    /// Starts the guard process. A lease granted before the agent restarted remains valid.
    pub fn start(options: GuardOptions) -> io::Result<Guard> {
        // If this process has started a guard before, the new ID makes that guard exit.
        let id = format!("{}/{}", owner(), unique_number());
        let mut shared = LockedLeaseFile::open(&options.data_dir)?;
        shared.state.guard.clone_from(&id);
        shared.write()?;
        drop(shared);
        let args = GuardArgs {
            data_dir: options.data_dir.clone(),
            id: id.clone(),
            agent: owner(),
            owner: options.owner.clone(),
            backend: options.backend.to_owned(),
            on_expiry: options.on_expiry,
        };
        let child = spawn(&options, &id)?;
        let (keep_running, unwanted) = mpsc::channel();
        let supervisor = std::thread::Builder::new()
            .name("guard".to_owned())
            .spawn(move || supervise(child, &options, &id, &unwanted))?;
        Ok(Guard { args, keep_running, supervisor })
    }

    /// Returns the ID that the guard process must have.
    pub fn id(&self) -> &str {
        &self.args.id
    }

    /// Extends the agent's lease to `until`, measured since boot. `None` means that it never
    /// expires.
    ///
    /// Returns whether the guard has frozen or killed steps since the last call. Blocks while the
    /// guard is freezing steps.
    pub fn renew(&self, until: Option<Duration>) -> io::Result<bool> {
        let mut shared = LockedLeaseFile::open(&self.args.data_dir)?;
        let nanos =
            until.map_or(u64::MAX, |until| u64::try_from(until.as_nanos()).unwrap_or(u64::MAX));
        shared.state.until = nanos;
        shared.state.guard.clone_from(&self.args.id);
        let frozen = std::mem::take(&mut shared.state.frozen);
        shared.write()?;
        Ok(frozen)
    }

    /// Freezes or kills all running steps if the lease has expired. The agent calls this if the
    /// lease expired while the agent was resuming frozen steps.
    pub async fn freeze(&self) -> Result<(), String> {
        enforce_lease(&self.args).await.map(|_| ())
    }

    /// Stops the guard process. The agent calls this when no more steps are running.
    pub fn end(self) {
        drop(self.keep_running);
        let ended = LockedLeaseFile::open(&self.args.data_dir).and_then(|mut shared| {
            shared.state.guard.clear();
            shared.write()
        });
        match ended {
            // The guard reads the file at short intervals and exits, so this does not take long.
            Ok(()) => drop(self.supervisor.join()),
            Err(error) => tracing::warn!(%error, "cannot stop the agent's guard process"),
        }
    }
}

/// Restarts the guard process whenever it dies, until `unwanted` is closed.
///
/// This function has its own thread, so that it can react immediately. The agent's main loop would
/// only notice the missing guard at the next renewal of the lease, which may be too late.
fn supervise(mut child: Child, options: &GuardOptions, id: &str, unwanted: &mpsc::Receiver<()>) {
    loop {
        let started = Instant::now();
        let ended = child.wait();
        let pause = MIN_RESTART_INTERVAL.saturating_sub(started.elapsed());
        if unwanted.recv_timeout(pause) != Err(mpsc::RecvTimeoutError::Timeout) {
            return;
        }
        tracing::warn!(?ended, "the agent's guard process has ended unexpectedly and is restarted");
        match spawn(options, id) {
            Ok(next) => child = next,
            Err(error) => tracing::error!(%error, "cannot start the agent's guard process"),
        }
    }
}

fn spawn(options: &GuardOptions, id: &str) -> io::Result<Child> {
    let log = options.data_dir.join("guard.log");
    let log = File::options().create(true).append(true).open(log)?;
    Command::new(&options.program)
        // The name of the process in the output of `ps`.
        .arg0("tenon")
        .arg("guard")
        .arg("--data-dir")
        .arg(&options.data_dir)
        .args(["--id", id, "--agent", &owner(), "--owner", &options.owner])
        .args(["--backend", options.backend, "--on-lease-expiry", options.on_expiry.as_str()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
}

/// Runs the guard process, which freezes or kills the running steps when the agent's lease expires.
/// Returns when the agent no longer needs a guard.
pub async fn run(args: GuardArgs) {
    // In its own session, the guard does not receive the signals that end the agent's session.
    let _ = rustix::process::setsid();
    loop {
        let Ok(text) = std::fs::read_to_string(args.data_dir.join(LEASE_FILE)) else {
            return;
        };
        let state = LeaseRecord::decode(&text).unwrap_or_default();
        if state.guard != args.id {
            return;
        }
        let left = remaining_lease(&state);
        let agent_is_dead = is_dead(&args.agent);
        let pause = match left {
            // The lease never expires, so the guard is not needed after the death of the agent.
            _ if agent_is_dead && state.until == u64::MAX => return,
            Some(left) => left.min(CHECK_INTERVAL),
            None => match enforce_lease(&args).await {
                Ok(0) if agent_is_dead => return,
                Ok(0) => IDLE_DELAY,
                Ok(_) => REPEAT_DELAY,
                Err(error) => {
                    eprintln!("cannot {} the steps: {error}", args.on_expiry.as_str());
                    CHECK_INTERVAL
                }
            },
        };
        tokio::time::sleep(pause).await;
    }
}

/// Returns the time until the agent's lease expires, or `None` if it has already expired.
fn remaining_lease(state: &LeaseRecord) -> Option<Duration> {
    let left = Duration::from_nanos(state.until).saturating_sub(since_boot());
    (!left.is_zero()).then_some(left)
}

/// Freezes or kills all running steps because the agent's lease has expired, unless it was renewed
/// in the meantime. Returns the number of affected containers or processes.
async fn enforce_lease(args: &GuardArgs) -> Result<usize, String> {
    let data_dir = args.data_dir.clone();
    let opened = tokio::task::spawn_blocking(move || LockedLeaseFile::open(&data_dir)).await;
    let mut shared = match opened {
        Ok(shared) => shared.map_err(|error| error.to_string())?,
        Err(error) => return Err(error.to_string()),
    };
    if remaining_lease(&shared.state).is_some() || shared.state.guard != args.id {
        return Ok(1);
    }
    // The flag is stored first, so that the agent resumes the steps even if the guard is killed
    // during its work.
    if !shared.state.frozen {
        shared.state.frozen = true;
        shared.write().map_err(|error| error.to_string())?;
    }
    let kill = args.on_expiry == OnExpiry::Kill;
    let count = match args.backend.as_str() {
        "docker" => {
            let daemon = tenon_docker_backend::connect().await.map_err(|error| error.message)?;
            tenon_docker_backend::freeze_all(&daemon, &args.owner, kill)
                .await
                .map_err(|error| error.message)?
        }
        _ => tenon_linux_backend::freeze_all(&args.data_dir, kill),
    };
    if count > 0 {
        eprintln!(
            "the lease has expired: {} {count} containers or processes",
            args.on_expiry.as_str()
        );
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_file_is_valid_until_the_next_boot() {
        let dir = tempfile::tempdir().unwrap();
        let mut shared = LockedLeaseFile::open(dir.path()).unwrap();
        assert_eq!(shared.state, LeaseRecord::default());
        shared.state =
            LeaseRecord { guard: "g".into(), until: 17, frozen: true, ..LeaseRecord::default() };
        shared.write().unwrap();
        let written = shared.state.clone();
        drop(shared);
        assert_eq!(LockedLeaseFile::open(dir.path()).unwrap().state, written);
        let other = LeaseRecord { boot: "other".into(), ..written };
        std::fs::write(dir.path().join(LEASE_FILE), other.encode()).unwrap();
        assert_eq!(LockedLeaseFile::open(dir.path()).unwrap().state, LeaseRecord::default());
    }
}
