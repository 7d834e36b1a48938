//! Interactive containers on the backends `host` and `containers`.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd, RawFd};
use std::process::Stdio;

use futures_util::stream::{self, StreamExt as _};
use rustix::fs::{Mode, fchmod};
use tenon_confined::ConfinedDir;
use tenon_task::failure::Failure;
use tenon_task::pod::{ENTRYPOINT, PodDir, PodPlan, SPEC_DIR, SPEC_FILE};
use tenon_task::runner::InteractiveContainers;
use tenon_task::shell::{Streams, TerminalOutput, TerminalSize, transfer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use tokio::process::Command;

use super::attempt::HostContainers;
use super::runtime::sandbox::{Sandbox, shared_memory_dir};
use super::runtime::task::find_changes;

/// The file descriptor from which the shell reads the user's input. Standard input is not
/// available, because the launcher uses it.
const INPUT_DESCRIPTOR: RawFd = 3;

impl InteractiveContainers for HostContainers<'_> {
    fn new_for_same_attempt(&self) -> Self {
        HostContainers::new(self.backend, self.attempt.clone())
    }

    /// Returns the directory with a step's changes to its image. The host backend has no such
    /// directory, because it deletes a container's file system as soon as the container exits.
    async fn save_file_system(
        &mut self,
        key: &str,
        container: &str,
        _is_held: bool,
    ) -> Option<String> {
        self.backend.runtime.as_ref()?;
        let dir = PodDir::of(&self.attempt.options.data_dir, key).ok()?;
        self.step_sandbox = Sandbox::find(dir.root());
        // The sandboxes of earlier releases have no shared memory.
        let shared_memory = shared_memory_dir(&dir);
        if self.step_sandbox.is_some() && ConfinedDir::open(&shared_memory).is_ok() {
            self.step_shared_memory = shared_memory.to_str().map(str::to_owned);
        }
        find_changes(&dir, container)
    }

    /// Does nothing, because the changes of a step are deleted with its attempt.
    async fn delete_file_system(&self, _root: &str) {}

    async fn converse(
        &mut self,
        plan: &PodPlan,
        root: Option<&str>,
        terminal: Option<TerminalSize>,
        streams: Streams,
    ) -> Result<i32, Failure> {
        let (mut requests, images, _image_locks) = match &self.backend.runtime {
            Some(runtime) => {
                let prepared = runtime.prepare_shell(&self.attempt, plan, root).await?;
                (prepared.requests, Some(prepared.plan), Some(prepared.images))
            }
            None => (self.host_requests(plan)?, None, None),
        };
        let Some(mut order) = requests.pop() else { return Err(Failure::Stopped) };
        if let (Some(image), Some(path)) = (&mut order.image, &self.step_shared_memory) {
            image.shared_memory = Some(path.clone());
        }
        let (spec, typed) = (format!("{SPEC_DIR}/{SPEC_FILE}"), INPUT_DESCRIPTOR.to_string());
        order.argv = [ENTRYPOINT, "shell", &spec, &typed].map(str::to_owned).to_vec();
        order.argv.extend(terminal.map(|size| size.to_string()));

        let (theirs, ours) = io::pipe()?;
        let mut command = self.launch_command(&self.backend.launcher(), images.as_ref()).await?;
        command.kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        pass_descriptor(&mut command, theirs.into());
        let mut child = command.spawn()?;
        drop(command);
        let (Some(mut life), Some(output), Some(error)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(Failure::Stopped);
        };
        // The shell can run as another user, who must be able to open `/dev/stdout` and the like.
        for pipe in [ours.as_fd(), output.as_fd(), error.as_fd()] {
            fchmod(pipe, Mode::from_raw_mode(0o666)).map_err(io::Error::from)?;
        }
        life.write_all(&order.encode()).await?;
        let input = pipe::Sender::from_owned_fd(ours.into())?;
        let shown = stream::select(
            read_blocks(output).map(TerminalOutput::Output),
            read_blocks(error).map(TerminalOutput::Error),
        );
        let is_over = transfer(streams, input, shown).await;
        // Closing the pipe makes the launcher kill the remaining processes and wait for their end.
        drop(life);
        let ended = child.wait().await?;
        match is_over {
            true => Ok(ended.code().unwrap_or(1)),
            false => Err(Failure::Stopped),
        }
    }
}

/// Passes an open file to a command, which finds it as the descriptor [`INPUT_DESCRIPTOR`].
#[expect(unsafe_code, reason = "`pre_exec` and fixed descriptor numbers are unsafe")]
fn pass_descriptor(command: &mut Command, descriptor: OwnedFd) {
    let take = move || {
        let from = descriptor.as_raw_fd();
        // SAFETY: no memory is accessed. If the descriptor already has this number, only its
        // close-on-exec flag is removed.
        let given = unsafe {
            match from == INPUT_DESCRIPTOR {
                true => libc::fcntl(from, libc::F_SETFD, 0),
                false => libc::dup2(from, INPUT_DESCRIPTOR),
            }
        };
        if given < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    };
    // SAFETY: the child process only makes one system call.
    unsafe { command.pre_exec(take) };
}

/// Converts a reader to a stream of byte blocks.
fn read_blocks(from: impl AsyncRead + Send + Unpin) -> impl stream::Stream<Item = Vec<u8>> + Send {
    stream::unfold(from, |mut from| async {
        let mut piece = vec![0; 16 << 10];
        let count = from.read(&mut piece).await.ok().filter(|count| *count > 0)?;
        piece.truncate(count);
        Some((piece, from))
    })
}
