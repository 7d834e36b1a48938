//! Connects the user's terminal with a shell in the environment of a step. Forwards the input and
//! shows the output.

use std::io::{self, IsTerminal as _, PipeReader, PipeWriter, Read as _, Write as _};
use std::pin::pin;
use std::thread;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tenon_process::signals::listen;
use tenon_process::terminal;
use tenon_task::error::BackendError;
use tenon_task::shell::{ShellRequest, Streams, TerminalInput, TerminalOutput, TerminalSize};
use tokio::signal::unix::SignalKind;
use tokio::sync::mpsc;

use crate::codes;

/// The capacity of each channel between the terminal and the shell, in messages.
const CHANNEL_CAPACITY: usize = 16;

/// Returns whether both stdin and stdout are terminals.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Creates a request for a shell. If the user has a terminal, the shell gets one of the same type
/// and size.
pub fn create_order() -> ShellRequest {
    let term = std::env::var("TERM").ok().filter(|_| is_interactive());
    ShellRequest { terminal: is_interactive().then(terminal_size), term, ..ShellRequest::default() }
}

fn terminal_size() -> TerminalSize {
    let size = terminal::size();
    let number = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
    TerminalSize { columns: number(size.columns), rows: number(size.rows) }
}

/// Starts a shell with `open`, and connects it with the standard input and output of this process.
/// Returns the exit code of the shell. Closes the shell when `stop` completes.
pub async fn connect_terminal<F: Future<Output = Result<i32, BackendError>>>(
    order: &ShellRequest,
    stop: impl Future<Output = ()>,
    open: impl FnOnce(Streams) -> F,
) -> Result<i32, BackendError> {
    let cannot = |error: &dyn std::fmt::Display| BackendError {
        code: codes::SHELL_TERMINAL,
        message: format!("cannot use the terminal: {error}"),
    };
    let (typing, typed) = mpsc::channel(CHANNEL_CAPACITY);
    let (showing, mut shown) = mpsc::channel(CHANNEL_CAPACITY);
    let mut resized = listen(SignalKind::window_change()).map_err(|it| cannot(&it.message))?;
    let _raw = order.terminal.map(|_| RawMode::enter()).transpose().map_err(|it| cannot(&it))?;
    let mut keys = Some(InputReader::read(typing).map_err(|it| cannot(&it))?);
    let (mut open, mut stop) = (pin!(open(Streams { typed, shown: showing })), pin!(stop));
    let ended = loop {
        tokio::select! {
            biased;
            Some(one) = shown.recv() => if write_output(one).is_err() {
                // The reader has closed the output.
                keys = None;
            },
            ended = &mut open => break ended,
            _ = resized.recv(), if order.terminal.is_some() => {
                // If the channel is full, the next change contains the current size.
                let _ = keys.as_ref().map(|keys| keys.typing.try_send(TerminalInput::Size(terminal_size())));
            }
            () = &mut stop, if keys.is_some() => keys = None,
        }
    };
    while let Ok(one) = shown.try_recv() {
        let _ = write_output(one);
    }
    ended
}

fn write_output(one: TerminalOutput) -> io::Result<()> {
    match one {
        TerminalOutput::Output(bytes) => {
            let mut output = io::stdout().lock();
            output.write_all(&bytes)?;
            output.flush()
        }
        TerminalOutput::Error(bytes) => io::stderr().lock().write_all(&bytes),
    }
}

/// Reads standard input for a shell in a separate thread. The thread stops when this value is
/// dropped, so that other programs get the later input.
struct InputReader {
    typing: mpsc::Sender<TerminalInput>,
    _wanted: PipeWriter,
}

impl InputReader {
    fn read(typing: mpsc::Sender<TerminalInput>) -> io::Result<InputReader> {
        let (unwanted, wanted) = io::pipe()?;
        let keys = InputReader { typing: typing.clone(), _wanted: wanted };
        thread::Builder::new()
            .name("keys".to_owned())
            .spawn(move || forward_input(&typing, &unwanted))?;
        Ok(keys)
    }
}

fn forward_input(typing: &mpsc::Sender<TerminalInput>, unwanted: &PipeReader) {
    let mut buffer = vec![0; 16 << 10];
    while wait_for_input(unwanted) {
        let typed = match io::stdin().lock().read(&mut buffer) {
            Ok(count @ 1..) => TerminalInput::Bytes(buffer[..count].to_vec()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            _ => TerminalInput::End,
        };
        let is_over = typed == TerminalInput::End;
        if typing.blocking_send(typed).is_err() || is_over {
            return;
        }
    }
}

/// Waits until the user has typed something. Returns false if the shell has ended and needs no more
/// input.
fn wait_for_input(unwanted: &PipeReader) -> bool {
    let stdin = io::stdin();
    loop {
        let mut both = [PollFd::new(unwanted, PollFlags::IN), PollFd::new(&stdin, PollFlags::IN)];
        let _ = poll(&mut both, None);
        match both.map(|file| !file.revents().is_empty()) {
            [true, _] => return false,
            [false, true] => return true,
            // A signal has interrupted the call.
            [false, false] => {}
        }
    }
}

/// A guard that puts the terminal in raw mode, so that keys reach the shell unchanged. Dropping it
/// restores the previous mode.
pub struct RawMode(Termios);

impl RawMode {
    pub fn enter() -> io::Result<RawMode> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Drain, &raw)?;
        Ok(RawMode(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // An error means that the terminal no longer exists.
        let _ = tcsetattr(io::stdin(), OptionalActions::Drain, &self.0);
    }
}
