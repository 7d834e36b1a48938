//! Runs a command until it ends: records its output, forwards signals to its process group, reaps
//! orphaned processes, and kills the group if the timeout expires or the step is cancelled.
//!
//! The command has ended when its main process has ended. The remaining content of the pipes is
//! still recorded. However, daemons that keep the pipes open are ignored.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use tenon_entrypoint::Spec;
use tenon_entrypoint::frame::Stream;

use super::Context;
use super::command::Command;
use super::gate::directory_of;
use super::proxy_relay::ProxyRelay;
use super::record::{RETRY_INTERVAL, Record};
use super::span_relay::SpanRelay;
use crate::sys::{self, DirectoryWatch, Exit, PollEntry};

/// The result of a command that has ended.
pub struct Finished {
    pub exit: Exit,
    /// Whether the command was killed because the timeout expired.
    pub timed_out: bool,
    /// Whether the command was killed because the step was cancelled.
    pub cancelled: bool,
    /// Whether the command had received a signal to end.
    pub was_stopped: bool,
    /// The error message if the output could not be copied to a file that the step specifies, or
    /// `None`.
    pub copy_error: Option<String>,
}

/// The conditions that stop a step early. They do not apply to sidecars.
#[derive(Default)]
pub struct Limits<'a> {
    pub timeout: Option<Duration>,
    pub cancel_file: Option<&'a Path>,
}

/// The number of consecutive reads after which an output stream switches to bulk mode, with fewer
/// but larger reads. Bulk mode raises throughput, but interleaves stdout and stderr less precisely.
///
/// Reads are consecutive if they follow each other quickly, with no output on the other stream in
/// between.
const BULK_MODE_READS: u32 = 256;
/// Maximum gap between two reads of an output stream for them to count as consecutive.
const MAX_READ_GAP: Duration = Duration::from_millis(5);
/// The interval between reads of an output stream in bulk mode (fewer, larger reads).
const BULK_READ_INTERVAL: Duration = Duration::from_millis(1);

/// How long the entrypoint waits for its own SIGTERM after this signal has ended the command.
const LATE_STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum interval between two checks whether the timeout of a step has expired.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The threshold for detecting that the container was frozen. A timeout check that is delayed by
/// more than this indicates a freeze.
const FROZEN_THRESHOLD: Duration = Duration::from_secs(3);

/// A countdown to a step's timeout, excluding time during which the container was frozen. An agent
/// freezes its steps when it loses contact with the coordinators.
struct Countdown {
    left: Duration,
    last: Instant,
}

impl Countdown {
    fn new(left: Duration) -> Self {
        Self { left, last: Instant::now() }
    }

    /// Returns the time left until the step's timeout. Must be called at least once per
    /// [`TIMEOUT_CHECK_INTERVAL`], because a longer gap is treated as time spent frozen.
    fn left(&mut self, now: Instant) -> Duration {
        let passed = now.saturating_duration_since(self.last);
        self.last = now;
        self.left = self.left.saturating_sub(if passed > FROZEN_THRESHOLD {
            TIMEOUT_CHECK_INTERVAL
        } else {
            passed
        });
        self.left
    }
}

/// An output stream of the command, which is read from a pipe.
pub struct Output {
    stream: Stream,
    pipe: Option<File>,
    /// The write end of the pipe, which the command prints to.
    writing_end: OwnedFd,
    /// Whether the capacity of the pipe was increased.
    is_wide: bool,
    copy: Option<OutputCopy>,
    /// Whether the last output ended in the middle of a line.
    inside_line: bool,
    /// The number of reads of this stream in quick succession, with no output on the other stream
    /// in between.
    successive_reads: u32,
    last_read: Instant,
    /// Whether the pipe may contain more data than the last read has returned.
    has_more: bool,
}

struct OutputCopy {
    path: String,
    file: File,
    error: Option<String>,
}

/// Runs a command, and returns when it has ended. Fails if the command cannot be started.
pub fn run(
    command: &Command,
    spec: &Spec,
    limits: &Limits<'_>,
    context: &mut Context,
) -> Result<Finished, String> {
    let copies = [
        OutputCopy::open(spec.stdout_path.as_deref(), spec)?,
        OutputCopy::open(spec.stderr_path.as_deref(), spec)?,
    ];
    let pipe_error = |e: io::Error| format!("cannot create a pipe: {}", sys::describe_error(&e));
    let create = |stream| Output::new(stream).map_err(pipe_error);
    let mut outputs = match context.outputs.take() {
        Some(outputs) => outputs,
        None => [create(Stream::Stdout)?, create(Stream::Stderr)?],
    };
    let stdout_end = outputs[0].writing_end.try_clone().map_err(pipe_error)?;
    let stderr_end = outputs[1].writing_end.try_clone().map_err(pipe_error)?;
    let _watch = limits.cancel_file.map(|file| DirectoryWatch::new(directory_of(file)));
    for (output, copy) in outputs.iter_mut().zip(copies) {
        output.copy = copy;
        sys::set_blocking(&output.writing_end);
    }
    let mut command = Command { argv: command.argv.clone(), env: command.env.clone() };
    let proxy = spec.proxy.as_ref();
    let _proxy_relay = proxy.map(|proxy| ProxyRelay::start(proxy, &mut command.env)).transpose()?;
    let endpoint = spec.span_endpoint.as_ref();
    let (relay, with_relay) = endpoint.and_then(|it| SpanRelay::listen(it, &command)).unzip();
    let group = with_relay.as_ref().unwrap_or(&command).start(stdout_end, stderr_end)?;
    if let Some(relay) = relay {
        relay.start();
    }
    let mut time = limits.timeout.map(Countdown::new);
    let mut supervised = Supervised {
        group,
        exit: None,
        timed_out: false,
        cancelled: false,
        was_stopped: false,
        stop_signal: if spec.stop_signal > 0 { spec.stop_signal } else { libc::SIGTERM },
        outputs,
    };
    supervised.watch(time.as_mut(), limits.cancel_file, context);
    supervised.wait_for_late_stop(context);
    Ok(supervised.finish(context))
}

struct Supervised {
    group: i32,
    exit: Option<Exit>,
    timed_out: bool,
    cancelled: bool,
    was_stopped: bool,
    /// The number of the signal that the command receives instead of SIGTERM.
    stop_signal: i32,
    outputs: [Output; 2],
}

impl Supervised {
    /// Records the output of the command until its main process has ended.
    fn watch(
        &mut self,
        mut time: Option<&mut Countdown>,
        cancel: Option<&Path>,
        context: &mut Context,
    ) {
        while self.exit.is_none() {
            let left = time.as_mut().map(|time| time.left(Instant::now()));
            if !self.timed_out && !self.cancelled {
                if cancel
                    .is_some_and(|file| std::fs::metadata(file).is_ok_and(|found| found.len() > 0))
                {
                    self.cancelled = true;
                    sys::signal_group(self.group, libc::SIGKILL);
                } else if left.is_some_and(|left| left.is_zero()) {
                    self.timed_out = true;
                    sys::signal_group(self.group, libc::SIGKILL);
                }
            }
            let killed = self.timed_out || self.cancelled;
            let behind = context.record.is_behind();
            let until_deadline =
                left.filter(|_| !killed).map(|left| left.min(TIMEOUT_CHECK_INTERVAL));
            let is_delayed = !behind && self.outputs.iter().any(Output::can_delay_read);
            let timeout = [
                until_deadline,
                behind.then_some(RETRY_INTERVAL),
                is_delayed.then_some(BULK_READ_INTERVAL),
            ]
            .into_iter()
            .flatten()
            .min();
            let readable = |output: &Output| {
                output.pipe.as_ref().filter(|_| !behind && !is_delayed).map(File::as_raw_fd)
            };
            let mut waited = [
                PollEntry::new(context.signals.fd()),
                // In this order, stdout is ready if it was written before the data in stderr.
                PollEntry::optional(readable(&self.outputs[1])),
                PollEntry::optional(readable(&self.outputs[0])),
            ];
            sys::wait(&mut waited, timeout);
            let [_, stderr_ready, stdout_ready] = waited;

            self.handle_signals(context);
            context.record.flush();
            let mut ready =
                [stdout_ready, stderr_ready].map(|ready| ready.is_ready() || is_delayed);
            if self.outputs[0].is_wide {
                ready[1] &= self.outputs[1].is_bulk() || self.outputs[1].readable_bytes() > 0;
                if ready[1] {
                    self.outputs[0].read_backlog(context);
                }
            }
            for index in self.reading_order() {
                if ready[index]
                    && !context.record.is_behind()
                    && self.outputs[index].read(context) > 0
                {
                    // If a command alternates between both streams, the order is important.
                    self.outputs[1 - index].successive_reads = 0;
                }
            }
        }
    }

    /// Waits briefly for a stop signal if SIGTERM has ended the command. During a shutdown of the
    /// machine, the command can receive this signal before the entrypoint does.
    fn wait_for_late_stop(&mut self, context: &Context) {
        let was_terminated = [Exit::Signal(libc::SIGTERM), Exit::Code(128 + libc::SIGTERM)]
            .iter()
            .any(|exit| self.exit.as_ref() == Some(exit));
        let deadline = Instant::now() + LATE_STOP_TIMEOUT;
        while was_terminated
            && !self.was_stopped
            && let Some(left) = deadline.checked_duration_since(Instant::now())
        {
            sys::wait(&mut [PollEntry::new(context.signals.fd())], Some(left));
            self.handle_signals(context);
        }
    }

    /// Returns the order in which to read stdout and stderr when both have data. A stream that
    /// stopped mid-line is read last, because the other stream's output was probably written before
    /// the rest of that line.
    fn reading_order(&self) -> [usize; 2] {
        if self.outputs[0].inside_line { [1, 0] } else { [0, 1] }
    }

    fn handle_signals(&mut self, context: &Context) {
        while let Some(signal) = context.signals.next() {
            match signal {
                libc::SIGCHLD => {}
                // The signal comes from a directory that is watched, or was watched while the step
                // waited.
                libc::SIGIO => continue,
                libc::SIGTERM => {
                    self.was_stopped = true;
                    sys::signal_group(self.group, self.stop_signal);
                    continue;
                }
                _ => {
                    self.was_stopped |= signal == self.stop_signal;
                    sys::signal_group(self.group, signal);
                    continue;
                }
            }
            while let Some((pid, exit)) = sys::reap() {
                if pid == self.group {
                    self.exit = Some(exit);
                }
            }
        }
    }

    /// Records the output that the command has left in the pipes when it ended. Later output of
    /// background processes belongs to the next step of the container, if there is one.
    fn finish(mut self, context: &mut Context) -> Finished {
        context.record.remove_limit();
        if self.outputs[0].is_wide {
            context.record.flush_fully();
            self.outputs[0].read_backlog(context);
        }
        let mut left = self.outputs.each_ref().map(Output::readable_bytes);
        while left.iter().any(|left| *left > 0) {
            for index in self.reading_order() {
                if left[index] > 0 {
                    context.record.flush_fully();
                    left[index] = match self.outputs[index].read(context) {
                        0 => 0,
                        count => left[index].saturating_sub(count),
                    };
                }
            }
        }
        context.record.flush_fully();
        let copy_error = self.outputs.iter_mut().find_map(|output| output.copy.take()?.error);
        context.outputs = context.has_later_steps.then_some(self.outputs);
        Finished {
            exit: self.exit.expect("known because watching ends with it"),
            timed_out: self.timed_out,
            cancelled: self.cancelled,
            was_stopped: self.was_stopped,
            copy_error,
        }
    }
}

impl Output {
    fn new(stream: Stream) -> io::Result<Self> {
        let (pipe, writing_end) = sys::pipe()?;
        Ok(Self {
            stream,
            pipe: Some(pipe),
            writing_end,
            is_wide: false,
            copy: None,
            inside_line: false,
            successive_reads: 0,
            last_read: Instant::now(),
            has_more: false,
        })
    }

    fn is_bulk(&self) -> bool {
        self.successive_reads >= BULK_MODE_READS
    }

    /// Returns whether the next read can be postponed to batch up more output.
    fn can_delay_read(&self) -> bool {
        self.is_bulk() && !self.has_more && self.pipe.is_some()
    }

    fn readable_bytes(&self) -> usize {
        self.pipe.as_ref().map_or(0, sys::readable_bytes)
    }

    /// Records the current content of the pipe. Otherwise a value in stderr could overtake the
    /// `::add-mask::` command for it, which waits behind other output in stdout.
    fn read_backlog(&mut self, context: &mut Context) {
        let mut left = self.readable_bytes();
        while left > 0
            && !context.record.is_behind()
            && let count @ 1.. = self.read(context)
        {
            left = left.saturating_sub(count);
        }
    }

    /// Reads output from the pipe once, and returns the number of bytes. Closes the pipe if it has
    /// ended.
    fn read(&mut self, context: &mut Context) -> usize {
        let all = self.is_bulk();
        let Some(pipe) = &mut self.pipe else {
            return 0;
        };
        let (copy, inside_line) = (&mut self.copy, &mut self.inside_line);
        let result = context.record.copy_from(pipe, self.stream, all, |bytes| {
            *inside_line = bytes.last() != Some(&b'\n');
            if let Some(copy) = copy {
                copy.write(bytes);
            }
        });
        let now = Instant::now();
        let soon = now - self.last_read < MAX_READ_GAP;
        let count = *result.as_ref().unwrap_or(&0);
        self.has_more = Record::is_full(count);
        if count > 0 {
            self.last_read = now;
            self.successive_reads = if soon { self.successive_reads.saturating_add(1) } else { 1 };
        } else if !soon {
            self.successive_reads = 0;
        }
        let is_bulk = self.successive_reads >= BULK_MODE_READS;
        if is_bulk != self.is_wide {
            let writing_end = &self.writing_end;
            self.is_wide = match is_bulk {
                true => {
                    sys::widen(pipe, writing_end);
                    true
                }
                // If the pipe contains too much data, the next read tries again.
                false => !sys::narrow(pipe, writing_end),
            };
        }
        match result {
            Ok(count) if count > 0 => count,
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
                ) =>
            {
                0
            }
            _ => {
                self.pipe = None;
                0
            }
        }
    }
}

impl OutputCopy {
    fn open(path: Option<&str>, spec: &Spec) -> Result<Option<Self>, String> {
        let Some(path) = path.filter(|path| !path.is_empty()) else {
            return Ok(None);
        };
        let mut options = OpenOptions::new();
        options.append(true).create(true).mode(0o644);
        let file = if spec.is_native {
            super::native_output::open(path.as_ref(), spec.steps_dir.as_ref(), &mut options)
        } else {
            std::fs::create_dir_all(directory_of(Path::new(path))).map_err(|e| {
                format!(
                    "error creating parent directory: mkdir {path}: {}",
                    sys::describe_error(&e)
                )
            })?;
            options.open(path)
        };
        let file = file.map_err(|e| {
            format!("error opening {path}: open {path}: {}", sys::describe_error(&e))
        })?;
        Ok(Some(Self { path: path.to_owned(), file, error: None }))
    }

    fn write(&mut self, mut bytes: &[u8]) {
        while self.error.is_none() && !bytes.is_empty() {
            match self.file.write(bytes) {
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    self.error =
                        Some(format!("write {}: {}", self.path, sys::describe_error(&error)));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn time_in_the_frozen_state_does_not_count() {
        let mut time = Countdown::new(Duration::from_secs(10));
        let begin = time.last;
        assert_eq!(time.left(begin + Duration::from_secs(1)), Duration::from_secs(9));
        // An hour in the frozen state only counts as one interval.
        let thawed = begin + Duration::from_secs(3601);
        assert_eq!(time.left(thawed), Duration::from_secs(8));
        assert_eq!(time.left(thawed + Duration::from_secs(3)), Duration::from_secs(5));
        assert_eq!(time.left(thawed + Duration::from_secs(6)), Duration::from_secs(2));
        assert_eq!(time.left(thawed + Duration::from_secs(9)), Duration::ZERO);
    }

    #[test]
    fn only_wide_pipes_combine_writes() {
        let (mut pipe, end) = sys::pipe().expect("a pipe");
        let mut command = File::from(end.try_clone().expect("a second descriptor"));
        let mut bytes = [0; 16];
        for wide in [false, true, false] {
            match wide {
                true => {
                    sys::widen(&pipe, &end);
                    command.write_all(b"a").expect("room for one more");
                }
                false => assert!(sys::narrow(&pipe, &end)),
            }
            command.write_all(b"b").expect("room");
            let count = pipe.read(&mut bytes).expect("what was written");
            assert_eq!(&bytes[..count], if wide { &b"ab"[..] } else { b"b" });
        }
        sys::widen(&pipe, &end);
        command.write_all(&[0; 10_000]).expect("room for much");
        assert!(!sys::narrow(&pipe, &end), "three pages do not fit into one");
    }
}
