//! Runs other programs with limits for their output, their memory and the files that they write. All
//! child processes of a program are killed with it.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process_group, setrlimit, setsid};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

/// The output of a program.
pub struct ProgramOutput {
    /// The exit status.
    pub status: ExitStatus,
    /// The standard output.
    pub stdout: Vec<u8>,
    /// The standard error output.
    pub stderr: String,
    /// Whether `stdout` was truncated, because it exceeded the limit.
    pub too_much: bool,
    /// The CPU time of the program and its child processes.
    pub cpu_time: Duration,
    /// Whether the program was killed because of its CPU time.
    pub exceeds_cpu_limit: bool,
}

/// The limits for a program, and for each process that it starts.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessLimits {
    /// The size in bytes of each file that the process writes.
    pub file_size: Option<u64>,
    /// The memory in bytes that the process allocates.
    pub memory: Option<u64>,
    /// The CPU time of all processes together.
    pub cpu_seconds: Option<u64>,
}

/// Maximum number of bytes that are read from the standard error output.
const MAX_ERROR_OUTPUT: usize = 64 << 10;
/// The interval at which the CPU time of a program is measured.
const CPU_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A guard that kills a process and all of its children when dropped, unless the process has
/// already exited.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn kill(&mut self) {
        if let Some(leader) = self.0.take() {
            // The group leader has not been waited for, so its process ID cannot belong to another
            // process.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Runs a program without a terminal. `input` is its standard input, and `largest` is the maximum
/// size of its output in bytes.
#[expect(unsafe_code, reason = "`pre_exec` has no safe equivalent")]
pub async fn run(
    mut command: Command,
    input: &[u8],
    largest: usize,
    limits: ProcessLimits,
) -> io::Result<ProgramOutput> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let confine = move || {
        // Without a terminal, the program cannot ask for a password and wait forever.
        let _ = setsid();
        for (resource, limit) in
            [(Resource::Fsize, limits.file_size), (Resource::Data, limits.memory)]
        {
            if limit.is_some() {
                setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
            }
        }
        // The kernel's limit is only a fallback, because Git hides why a child process has died.
        if let Some(seconds) = limits.cpu_seconds.map(|seconds| seconds + 2) {
            setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
            setrlimit(
                Resource::Cpu,
                Rlimit { current: Some(seconds), maximum: Some(seconds + 1) },
            )?;
        }
        Ok(())
    };
    // SAFETY: setsid and setrlimit may be called between fork and exec, and the closure allocates
    // no memory.
    unsafe { command.pre_exec(confine) };
    let mut child = command.spawn()?;
    let mut group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let write = async {
        if let Some(mut stdin) = stdin {
            // An error here is not relevant. If the program failed, its exit status says so.
            let _ = stdin.write_all(input).await;
        }
    };
    let mut transfer =
        pin!(async { tokio::join!(write, read(stdout, largest), read(stderr, MAX_ERROR_OUTPUT)) });
    let (mut cpu_time, mut exceeds_cpu_limit) = (Duration::ZERO, false);
    let ((), stdout, stderr) = loop {
        let ended = tokio::time::timeout(CPU_CHECK_INTERVAL, &mut transfer).await;
        cpu_time = cpu_time.max(child.id().map_or(Duration::ZERO, crate::cpu_time::of_tree));
        if let Ok(ended) = ended {
            break ended;
        }
        if limits.cpu_seconds.is_some_and(|limit| cpu_time.as_secs() >= limit) {
            exceeds_cpu_limit = true;
            group.kill();
        }
    };
    let (stdout, too_much) = stdout?;
    let (stderr, _) = stderr?;
    if too_much {
        group.kill();
    }
    let status = child.wait().await?;
    group.0 = None;
    exceeds_cpu_limit |= status.signal() == Some(Signal::XCPU.as_raw());
    let stderr = String::from_utf8_lossy(&stderr).into_owned();
    Ok(ProgramOutput { status, stdout, stderr, too_much, cpu_time, exceeds_cpu_limit })
}

/// Reads up to `largest` bytes. The returned `bool` is `true` if the input was longer.
async fn read(from: Option<impl AsyncRead + Unpin>, largest: usize) -> io::Result<(Vec<u8>, bool)> {
    let mut bytes = Vec::new();
    if let Some(from) = from {
        from.take(largest as u64 + 1).read_to_end(&mut bytes).await?;
    }
    let too_much = bytes.len() > largest;
    bytes.truncate(largest);
    Ok((bytes, too_much))
}

impl ProgramOutput {
    /// The line of the error output that describes the error, without prefixes such as `fatal:`.
    pub fn why(&self) -> String {
        let lines = || self.stderr.lines().map(str::trim).filter(|line| !line.is_empty());
        let error_line = lines()
            .find(|line| ["fatal: ", "error: "].iter().any(|prefix| line.starts_with(prefix)));
        match error_line.or_else(|| lines().next_back()) {
            Some(line) => {
                line.trim_start_matches("fatal: ").trim_start_matches("error: ").to_owned()
            }
            None => self.status.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_cannot_allocate_more_than_its_limit() {
        for (memory, succeeds) in [(None, true), (Some(16 << 20), false)] {
            let mut command = Command::new("dd");
            command.args(["if=/dev/null", "of=/dev/null", "bs=64M"]);
            let limits = ProcessLimits { memory, ..ProcessLimits::default() };
            let output = run(command, b"", 0, limits).await.unwrap();
            assert_eq!(output.status.success(), succeeds, "{}", output.stderr);
        }
    }
}
