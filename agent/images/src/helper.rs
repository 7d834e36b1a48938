//! Unpacks and removes layers in a helper process. Only root in a user namespace can create and
//! delete files that belong to subordinate IDs.
//!
//! The helper reads one job as JSON from stdin, and writes one JSON message per line to stdout.

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::blocking::Cancellation;
use crate::layer::{self, UnpackRequest};
use crate::progress::ByteCounter;
use crate::{Error, ErrorKind, Result, UserNamespace};

/// The name of the hidden subcommand that the executable must dispatch to [`run_helper`].
pub const HELPER_COMMAND: &str = "image-helper";

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A file operation that may involve files owned by subordinate user IDs (see `/etc/subuid`).
#[derive(Serialize, Deserialize)]
pub(crate) enum Job {
    Unpack(UnpackRequest),
    Remove(PathBuf),
}

#[derive(Serialize, Deserialize)]
enum HelperMessage {
    /// The number of bytes that the helper has read from the layer.
    Progress(u64),
    Finished(Result<u64>),
}

impl Job {
    /// Executes the job in this process. Returns the number of bytes that it has added to the disk.
    pub(crate) fn run(&self, progress: &ByteCounter, cancellation: &Cancellation) -> Result<u64> {
        match self {
            Job::Unpack(request) => layer::unpack(request, progress, cancellation),
            Job::Remove(path) => {
                layer::remove_tree(path).map(|()| 0).map_err(Error::io("remove", path))
            }
        }
    }

    /// Executes the job in a helper process, which `command` starts in a user namespace.
    pub(crate) fn run_in(
        &self,
        namespace: &UserNamespace,
        command: &[OsString],
        progress: &ByteCounter,
        cancellation: &Cancellation,
    ) -> Result<u64> {
        let failed = |error| {
            let message = format!("the helper process for subordinate IDs failed: {error}");
            Error::new(ErrorKind::UserNamespace, message)
        };
        let mut helper = Command::new(command.first().cloned().unwrap_or_default());
        helper.args(command.iter().skip(1)).stdin(Stdio::piped()).stdout(Stdio::piped());
        namespace.enter_on_spawn(&mut helper);
        let mut child = helper.spawn().map_err(failed)?;
        let result = self.supervise(&mut child, progress, cancellation);
        // The helper has usually ended already. Otherwise, it must stop before its files are removed.
        let _ = child.kill().and_then(|()| child.wait());
        result.map_err(failed)?
    }

    fn supervise(
        &self,
        child: &mut Child,
        progress: &ByteCounter,
        cancellation: &Cancellation,
    ) -> io::Result<Result<u64>> {
        let (mut stdin, stdout) =
            child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        stdin.write_all((serde_json::to_string(self)? + "\n").as_bytes())?;
        for line in BufReader::new(stdout).lines() {
            match serde_json::from_str(&line?)? {
                HelperMessage::Progress(bytes) => progress.set(bytes),
                HelperMessage::Finished(result) => return Ok(result),
            }
            if let Err(error) = cancellation.check() {
                return Ok(Err(error));
            }
        }
        Err(io::Error::other("it ended without a result"))
    }
}

/// Executes the job that the parent process writes to stdin, and returns the exit code. The program
/// must exit after this call.
pub fn run_helper() -> u8 {
    u8::from(serve().is_err())
}

fn serve() -> io::Result<()> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let job: Job = serde_json::from_str(&line)?;
    let progress = ByteCounter::default();
    let counter = progress.clone();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(job.run(&counter, &Cancellation::default())));
    // If the parent process has died, the next message fails and the helper exits.
    let send = |message| writeln!(io::stdout(), "{}", serde_json::to_string(&message)?);
    loop {
        match receiver.recv_timeout(PROGRESS_INTERVAL) {
            Ok(result) => return send(HelperMessage::Finished(result)),
            Err(RecvTimeoutError::Timeout) => send(HelperMessage::Progress(progress.get()))?,
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}
