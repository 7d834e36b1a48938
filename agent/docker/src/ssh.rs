//! Connects to a Docker daemon through SSH.
//!
//! Like the Docker client, each connection runs `ssh ... docker system dial-stdio`. The connections
//! are accepted on a Unix socket in a private directory, so that the rest of the code does not need
//! to know about SSH. Keys, host keys and jump hosts are configured in `ssh` itself.
//!
//! All connections share one SSH session, which ends with this process. If the session has reached
//! its limit of channels, a connection opens its own.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

/// The delay after an error before the tunnel accepts the next connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The number of lines with error messages from `ssh` that are kept for the user.
const MAX_ERROR_LINES: usize = 3;

/// A local socket through which a Docker daemon on another machine is reachable while this process
/// is running.
pub struct Tunnel {
    /// The path of the local socket, to which Docker clients connect.
    pub socket: PathBuf,
    error_lines: LastLines,
}

type LastLines = Arc<Mutex<VecDeque<String>>>;

impl Tunnel {
    /// Returns the latest error messages of `ssh`, or `None` if there are none.
    pub fn last_errors(&self) -> Option<String> {
        let error_lines = self.error_lines.lock().unwrap_or_else(PoisonError::into_inner);
        let lines: Vec<&str> = error_lines.iter().map(String::as_str).collect();
        (!lines.is_empty()).then(|| lines.join("; "))
    }
}

/// Makes the Docker daemon at `ssh://[user@]host[:port][/path]` reachable through a local socket,
/// until the process ends.
pub fn open_tunnel(url: &str) -> io::Result<Tunnel> {
    let dir = create_private_dir()?;
    let socket = dir.join("docker.sock");
    let listener = UnixListener::bind(&socket)?;
    let error_lines = LastLines::default();
    let (command, heard) = (ssh_command(url, &dir), error_lines.clone());
    let dir = TemporaryDirectory(dir);
    let mut login = start_login(&command);
    let serve = async move {
        let _dir = dir;
        let mut open = JoinSet::new();
        loop {
            tokio::select! {
                taken = listener.accept() => match taken {
                    Ok((stream, _)) => {
                        if login.as_mut().is_none_or(|login| !matches!(login.try_wait(), Ok(None))) {
                            login = start_login(&command);
                        }
                        let (command, heard) = (command.clone(), heard.clone());
                        open.spawn(async move { transfer(stream, &command, &heard).await });
                    }
                    // For example, the process has too many open files. Clients wait until the next
                    // attempt.
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection to the Docker daemon");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
                Some(_) = open.join_next(), if !open.is_empty() => {}
            }
        }
    };
    // The task runs until the process ends, because the Docker client needs the socket at any time.
    tokio::runtime::Handle::current().spawn(serve);
    Ok(Tunnel { socket, error_lines })
}

/// A temporary directory that is deleted when the value is dropped.
struct TemporaryDirectory(PathBuf);

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        // If this fails, `remove_stale` removes the directory later.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Starts the SSH session shared by all connections to the Docker daemon. Errors are ignored here,
/// because the first connection reports them.
fn start_login(command: &[String]) -> Option<Child> {
    let host = command.iter().position(|word| word == "--")?;
    Command::new(&command[0])
        .args(["-M", "-N"])
        .args(&command[1..host + 2])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .ok()
}

/// Creates a directory for the local socket, which only the current user can access. Its path is
/// short, because the path length of sockets is limited.
fn create_private_dir() -> io::Result<PathBuf> {
    let base = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|dir| dir.is_dir());
    let base = base.unwrap_or_else(std::env::temp_dir);
    let name =
        format!("tenon-ssh-{}-{}", std::process::id(), tenon_task::clock::since_boot().as_nanos());
    let dir = base.join(name);
    std::fs::create_dir(&dir)?;
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o700))?;
    remove_stale(&base);
    Ok(dir)
}

/// Removes the directories with local sockets that dead processes have left in `base`.
fn remove_stale(base: &Path) {
    for entry in std::fs::read_dir(base).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let pid = name.strip_prefix("tenon-ssh-").and_then(|rest| rest.split('-').next());
        let Some(pid) = pid.and_then(|pid| pid.parse::<u32>().ok()) else { continue };
        if tenon_task::owner::start_time(pid).is_none() {
            // Directories of other users cannot be removed, and this is not necessary.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// Returns the `ssh` command that connects to the Docker daemon, with all its arguments.
fn ssh_command(url: &str, dir: &Path) -> Vec<String> {
    let rest = url.strip_prefix("ssh://").unwrap_or(url);
    let (authority, path) = match rest.split_once('/') {
        Some((authority, path)) if !path.is_empty() => (authority, Some(format!("/{path}"))),
        Some((authority, _)) => (authority, None),
        None => (rest, None),
    };
    let (user, host) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user), host),
        None => (None, authority),
    };
    let (host, port) = match host.rsplit_once(':') {
        Some((host, port)) if port.chars().all(|c| c.is_ascii_digit()) => (host, Some(port)),
        _ => (host, None),
    };
    let mut arguments: Vec<String> =
        ["ssh", "-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=30"].map(str::to_owned).to_vec();
    arguments.extend(["-o", "ControlPersist=no"].map(str::to_owned));
    arguments.push("-o".to_owned());
    arguments.push(format!("ControlPath={}", dir.join("%C").display()));
    // Close connections that have stopped responding.
    arguments.extend(["-o", "ServerAliveInterval=15"].map(str::to_owned));
    if let Some(user) = user {
        arguments.extend(["-l".to_owned(), user.to_owned()]);
    }
    if let Some(port) = port {
        arguments.extend(["-p".to_owned(), port.to_owned()]);
    }
    let host = host.trim_start_matches('[').trim_end_matches(']');
    arguments.extend(["--".to_owned(), host.to_owned(), "docker".to_owned()]);
    if let Some(path) = path {
        arguments.extend(["--host".to_owned(), format!("unix://{path}")]);
    }
    arguments.extend(["system".to_owned(), "dial-stdio".to_owned()]);
    arguments
}

/// Transfers data between one connection on the local socket and the remote Docker daemon.
async fn transfer(stream: UnixStream, command: &[String], error_lines: &LastLines) {
    let mut child = match Command::new(&command[0])
        .args(&command[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
    {
        Ok(child) => child,
        Err(error) => return remember_error(error_lines, &format!("cannot run `ssh`: {error}")),
    };
    let (Some(mut input), Some(mut output), Some(errors)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return;
    };
    let (mut from, mut to) = stream.into_split();
    let there = async {
        let _ = tokio::io::copy(&mut from, &mut input).await;
        // This signals the end of the input to the daemon.
        drop(input);
    };
    let back = async {
        let _ = tokio::io::copy(&mut output, &mut to).await;
        let _ = to.shutdown().await;
    };
    let listen = async {
        let mut lines = BufReader::new(errors).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            remember_error(error_lines, &line);
        }
    };
    tokio::pin!(there, listen);
    tokio::pin!(back);
    let (mut sent, mut heard) = (false, false);
    // When the daemon closes the connection, the transfer ends. Further input would not be
    // answered.
    loop {
        tokio::select! {
            () = &mut back => break,
            () = &mut there, if !sent => sent = true,
            () = &mut listen, if !heard => heard = true,
        }
    }
    if !heard {
        // Read the remaining error messages, but do not wait for the end of the pipe, because a
        // background process of `ssh` can keep it open.
        let _ = tokio::time::timeout(Duration::from_millis(50), listen).await;
    }
}

fn remember_error(error_lines: &LastLines, line: &str) {
    let line = line.trim().to_owned();
    if line.is_empty() {
        return;
    }
    tracing::debug!(%line, "ssh");
    let mut error_lines = error_lines.lock().unwrap_or_else(PoisonError::into_inner);
    if error_lines.len() >= MAX_ERROR_LINES {
        error_lines.pop_front();
    }
    error_lines.push_back(line);
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    use super::*;

    /// This test runs in its own process, because it exhausts the per-process limit on open files.
    #[test]
    fn connections_are_accepted_after_running_out_of_files() {
        let name = "ssh::tests::connections_are_accepted_after_running_out_of_files";
        if std::env::var_os("TENON_TEST_TUNNEL").is_some() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            return runtime.unwrap().block_on(test_file_limit());
        }
        let dir = tempfile::tempdir().unwrap();
        // This script replaces `ssh` and simulates a daemon that returns its input.
        let ssh = dir.path().join("ssh");
        std::fs::write(&ssh, "#!/bin/sh\nexec /bin/cat\n").unwrap();
        std::fs::set_permissions(&ssh, std::fs::Permissions::from_mode(0o755)).unwrap();
        let test = std::process::Command::new(std::env::current_exe().unwrap())
            .arg(name)
            .env("TENON_TEST_TUNNEL", "1")
            .env("PATH", dir.path())
            .env("XDG_RUNTIME_DIR", dir.path())
            .output()
            .unwrap();
        let output = String::from_utf8_lossy(&test.stdout);
        // The process also succeeds if no test has this name.
        assert!(test.status.success() && output.contains(" 1 passed;"), "{output}");
    }

    async fn test_file_limit() {
        let tunnel = open_tunnel("ssh://nobody").unwrap();
        let mut client = std::os::unix::net::UnixStream::connect(&tunnel.socket).unwrap();
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
        // Wait until the tunnel has tried to accept the connection. There is no event for this.
        tokio::time::sleep(ACCEPT_RETRY_DELAY / 2).await;
        setrlimit(Resource::Nofile, limit).unwrap();
        let answer = tokio::task::spawn_blocking(move || {
            client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            client.write_all(b"hello").unwrap();
            let mut answer = [0; 5];
            client.read_exact(&mut answer).map(|()| answer)
        });
        assert_eq!(&answer.await.unwrap().unwrap(), b"hello");
    }

    #[test]
    fn ssh_arguments_match_docker() {
        for (url, tail) in [
            ("ssh://h", "-- h docker system dial-stdio"),
            ("ssh://u@h:2222", "-l u -p 2222 -- h docker system dial-stdio"),
            ("ssh://u@h/", "-l u -- h docker system dial-stdio"),
            ("ssh://h/run/x.sock", "-- h docker --host unix:///run/x.sock system dial-stdio"),
            ("ssh://[::1]:22", "-p 22 -- ::1 docker system dial-stdio"),
        ] {
            let text = ssh_command(url, Path::new("/private")).join(" ");
            assert!(text.ends_with(tail), "{text}");
        }
    }
}
