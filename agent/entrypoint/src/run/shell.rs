//! The command `shell`. It runs an interactive command in the environment of a step, with the same
//! variables and credentials. Nothing is recorded.
//!
//! The input arrives as frames ([`TerminalInput`]) through a file descriptor. On request, the
//! command gets a terminal, which is created here. All programs between this terminal and the user
//! therefore only need to forward bytes. Without a terminal, the command writes to the standard
//! output of this program. When the input is closed, the user has disconnected, and everything
//! ends.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tenon_entrypoint::{Spec, TerminalInput, TerminalSize, TypedReader};

use super::command::{self, Command};
use super::proxy_relay::ProxyRelay;
use super::substitute::StepResults;
use super::{credentials, read};
use crate::sys::{self, Exit, PollEntry, Signals};
use crate::tty;

/// The exit code of a shell whose command cannot be run.
const EXIT_CANNOT_RUN: u8 = 126;
/// The exit code of a shell whose user has disconnected (128 + SIGHUP).
const EXIT_DISCONNECTED: u8 = 129;
/// Maximum number of bytes of user input to buffer until the command reads them.
const MAX_PENDING_INPUT: usize = 64 << 10;
/// Maximum number of reads from the terminal after the command has ended. This is sufficient to
/// read all output that the terminal still contains.
const MAX_FINAL_READS: usize = 64;
/// The polling interval for a terminal that no program has open. Polling continues because a
/// program may open the terminal later.
const TERMINAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the interactive command in a spec file, and returns its exit code. `input` is the number of
/// the file descriptor from which the user's input is read.
pub fn shell(spec_file: &Path, input: &str, size: Option<&OsStr>) -> ExitCode {
    let size = size.and_then(|size| size.to_str()?.parse().ok());
    let result = Signals::take_over()
        .map_err(|e| format!("cannot take over signals: {e}"))
        .and_then(|signals| {
            let number = input
                .parse()
                .map_err(|_| format!("{input} is not the number of a file descriptor"))?;
            let input =
                tty::take_descriptor(number).map_err(|e| format!("descriptor {input}: {e}"))?;
            run(read(spec_file)?, input, size, &signals)
        });
    match result {
        Ok(code) => ExitCode::from(code),
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(EXIT_CANNOT_RUN)
        }
    }
}

fn run(
    mut spec: Spec,
    mut input: File,
    size: Option<TerminalSize>,
    signals: &Signals,
) -> Result<u8, String> {
    let mut command = prepare(&mut spec)?;
    let proxy = spec.proxy.as_ref();
    let _proxy_relay = proxy.map(|proxy| ProxyRelay::start(proxy, &mut command.env)).transpose()?;
    let (mut channel, pid) = match size {
        Some(size) => CommandChannel::on_a_terminal(&command, size)?,
        None => CommandChannel::on_pipes(&command)?,
    };
    let (mut typed, mut buffer) = (TypedReader::default(), vec![0; 16 << 10]);
    loop {
        let (reads, timeout) = match std::mem::take(&mut channel.is_unused) {
            true => (false, Some(TERMINAL_CHECK_INTERVAL)),
            false => (channel.terminal, None),
        };
        let mut waited = [
            PollEntry::new(signals.fd()),
            PollEntry::readable_or_writable(
                input.as_raw_fd(),
                channel.pending_input.len() < MAX_PENDING_INPUT,
                false,
            ),
            PollEntry::readable_or_writable(channel.fd(), reads, !channel.pending_input.is_empty()),
        ];
        sys::wait(&mut waited, timeout);
        if waited[2].is_ready() {
            channel.write_input();
            channel.forward_output(&mut buffer)?;
        }
        if waited[1].is_ready() {
            match input.read(&mut buffer) {
                Ok(count @ 1..) => typed.push(&buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                _ => return Ok(EXIT_DISCONNECTED),
            }
            typed.by_ref().for_each(|frame| channel.handle_frame(frame));
            channel.write_input();
        }
        while let Some(signal) = signals.next() {
            match signal {
                libc::SIGCHLD => {}
                libc::SIGTERM | libc::SIGHUP | libc::SIGINT => return Ok(EXIT_DISCONNECTED),
                _ => continue,
            }
            while let Some((ended, exit)) = sys::reap() {
                if ended == pid {
                    // Child processes of the command can continue to print, so limit the number of
                    // reads.
                    let mut left = MAX_FINAL_READS;
                    while left > 0 && channel.forward_output(&mut buffer)? {
                        left -= 1;
                    }
                    return Ok(match exit {
                        Exit::Code(code) => code.to_le_bytes()[0],
                        Exit::Signal(signal) => (128 + signal).to_le_bytes()[0],
                    });
                }
            }
        }
    }
}

/// Prepares the environment, credentials and working directory of the interactive command, in the
/// same way as for a step.
fn prepare(spec: &mut Spec) -> Result<Command, String> {
    let mut env = Command::environment(spec);
    let mut warnings = credentials::install(spec, &env);
    let results = StepResults { steps_dir: spec.steps_dir.as_ref(), is_confined: spec.is_native };
    if let Err(why) = results.apply(&mut env, &mut [], &mut Vec::new()) {
        warnings.push(format!("Error while substituting step results: {why}"));
    }
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    command::prepare_process(spec)?;
    Ok(Command { argv: std::mem::take(&mut spec.argv), env })
}

/// Connects this program with the interactive command, through a terminal or a pipe to the
/// command's standard input.
struct CommandChannel {
    /// This process's end of the terminal or pipe. `None` once the input is closed.
    end: Option<File>,
    terminal: bool,
    /// Whether no program had the terminal open when it was last read.
    is_unused: bool,
    /// Input from the user that the command has not read yet.
    pending_input: Vec<u8>,
    /// Whether the user has ended the input.
    has_ended: bool,
}

impl CommandChannel {
    fn new(end: OwnedFd, terminal: bool) -> Result<CommandChannel, String> {
        tty::set_nonblocking(&end).map_err(|e| format!("cannot prepare its input: {e}"))?;
        let (end, pending_input) = (Some(File::from(end)), Vec::new());
        Ok(CommandChannel { end, terminal, is_unused: false, pending_input, has_ended: false })
    }

    fn on_a_terminal(
        command: &Command,
        size: TerminalSize,
    ) -> Result<(CommandChannel, i32), String> {
        let cannot = |e: io::Error| format!("cannot open a terminal: {}", sys::describe_error(&e));
        let (own_end, command_end) = tty::open_terminal(size).map_err(cannot)?;
        let copies =
            (command_end.try_clone().map_err(cannot)?, command_end.try_clone().map_err(cannot)?);
        let pid = command.start_with(|command| {
            command.stdin(command_end).stdout(copies.0).stderr(copies.1);
            tty::set_controlling_terminal(command);
        })?;
        Ok((CommandChannel::new(own_end, true)?, pid))
    }

    fn on_pipes(command: &Command) -> Result<(CommandChannel, i32), String> {
        let (command_end, own_end) =
            io::pipe().map_err(|e| format!("cannot create a pipe: {e}"))?;
        let pid = command.start_with(|command| {
            command.stdin(command_end);
        })?;
        Ok((CommandChannel::new(own_end.into(), false)?, pid))
    }

    fn fd(&self) -> i32 {
        self.end.as_ref().map_or(-1, AsRawFd::as_raw_fd)
    }

    fn handle_frame(&mut self, frame: TerminalInput) {
        match frame {
            TerminalInput::Bytes(bytes) => self.pending_input.extend(bytes),
            // A terminal expects the character Ctrl-D (4) for the end of the input.
            TerminalInput::End if self.terminal => self.pending_input.push(4),
            TerminalInput::End => self.has_ended = true,
            TerminalInput::Size(size) => {
                if let Some(end) = self.end.as_ref().filter(|_| self.terminal) {
                    tty::resize(end, size);
                }
            }
        }
    }

    /// Passes as much of the user's input to the command as the command accepts at the moment.
    fn write_input(&mut self) {
        while let Some(end) = self.end.as_mut().filter(|_| !self.pending_input.is_empty()) {
            match end.write(&self.pending_input) {
                Ok(count) => drop(self.pending_input.drain(..count)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The command has closed its standard input.
                Err(_) => {
                    self.pending_input.clear();
                    self.has_ended = true;
                }
            }
        }
        if self.has_ended && !self.terminal {
            self.end = None;
        }
    }

    /// Forwards the output of the terminal to the user. Returns false if there is none at the
    /// moment.
    fn forward_output(&mut self, buffer: &mut [u8]) -> Result<bool, String> {
        let Some(end) = self.end.as_mut().filter(|_| self.terminal) else { return Ok(false) };
        match end.read(buffer) {
            Ok(count @ 1..) => {
                let mut output = io::stdout().lock();
                let shown = output.write_all(&buffer[..count]).and_then(|()| output.flush());
                shown.map(|()| true).map_err(|_| "cannot write the output".to_owned())
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            _ => {
                self.is_unused = true;
                Ok(false)
            }
        }
    }
}
