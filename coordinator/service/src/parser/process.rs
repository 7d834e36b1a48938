//! The coordinator's side: starts parsers, sends them jobs and explains their failures. All
//! functions block the thread.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use tenon_fault::{Fault, Result, codes};
use tenon_tekton::codes::TOO_LARGE_EXPANSION;

use super::channel::{Channel, Message};
use super::{Job, JobKind, PARSER_COMMAND, worker};
use crate::cpu_budget;

/// The time after which a silent parser is killed, even if it has used no CPU time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of parsers that wait for a job.
const MAX_IDLE_PARSERS: usize = 8;
/// A parser that occupies more memory after a job is not used again.
const MAX_IDLE_BYTES: usize = 32 << 20;

/// Starts parsers, and keeps some of them for later jobs.
pub struct ParserPool {
    /// The program that has the command [`PARSER_COMMAND`]. Without one, parsers are threads.
    program: Option<PathBuf>,
    /// The jobs that such threads can execute.
    jobs: Vec<JobKind>,
    idle: Mutex<Vec<Parser>>,
}

/// A running parser. Dropping it kills the process.
pub struct Parser {
    channel: Channel,
    process: Option<Child>,
    memory_bytes: usize,
}

impl ParserPool {
    pub fn new(program: Option<PathBuf>, jobs: Vec<JobKind>) -> ParserPool {
        ParserPool { program, jobs, idle: Mutex::default() }
    }

    /// Starts a parser that belongs to the caller.
    pub fn start(&self) -> Result<Parser> {
        Parser::start(self.program.as_deref(), &self.jobs).map_err(|error| {
            Fault::new(codes::UNAVAILABLE_PARSER, format!("cannot start a parser process: {error}"))
                .hint("check the coordinator's limits for processes, open files and memory")
        })
    }

    /// Runs a job that leaves no state in its parser.
    pub fn run<J: Job>(
        &self,
        job: &J,
        answer: &mut dyn FnMut(J::Question) -> Value,
    ) -> Result<J::Output> {
        let lock = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let reused = lock().pop().and_then(|mut parser| parser.is_running().then_some(parser));
        let mut parser = reused.map_or_else(|| self.start(), Ok)?;
        let output = parser.run(job, answer)?;
        let mut idle = lock();
        if parser.memory_bytes <= MAX_IDLE_BYTES && idle.len() < MAX_IDLE_PARSERS {
            idle.push(parser);
        }
        Ok(output)
    }
}

impl Parser {
    fn start(program: Option<&Path>, jobs: &[JobKind]) -> io::Result<Parser> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(SILENCE_TIMEOUT))?;
        socket.set_write_timeout(Some(SILENCE_TIMEOUT))?;
        let process = match program {
            Some(program) => Some(spawn(program, other_end)?),
            None => {
                let jobs = jobs.to_vec();
                thread::Builder::new().spawn(move || worker::serve(other_end, &jobs, false))?;
                None
            }
        };
        Ok(Parser { channel: Channel::new(socket, 0), process, memory_bytes: 0 })
    }

    /// Runs a job, and charges its time to the current CPU budget. After an error, the parser
    /// cannot be used again.
    pub fn run<J: Job>(
        &mut self,
        job: &J,
        answer: &mut dyn FnMut(J::Question) -> Value,
    ) -> Result<J::Output> {
        let start = Instant::now();
        self.exchange(job, answer).map_err(|error| {
            let status = self.stop();
            tracing::warn!(job = J::NAME, ?status, %error, "a parser process has failed");
            // The exact CPU time is unknown.
            cpu_budget::charge(start.elapsed().min(Duration::from_secs(J::LIMITS.cpu_seconds)));
            explain_failure::<J>(&error, status)
        })
    }

    fn exchange<J: Job>(
        &mut self,
        job: &J,
        answer: &mut dyn FnMut(J::Question) -> Value,
    ) -> io::Result<J::Output> {
        self.channel.max_bytes = J::LIMITS.output_mib << 20;
        self.channel.send(&J::NAME)?;
        self.channel.send(job)?;
        loop {
            match self.channel.receive::<Message<J::Question>>()? {
                Message::Ask(question) => self.channel.send(&answer(question))?,
                Message::Done(usage) => {
                    cpu_budget::charge_parsing(usage.cpu_time);
                    self.memory_bytes = usage.memory_bytes;
                    return self.channel.receive();
                }
            }
        }
    }

    fn is_running(&mut self) -> bool {
        self.process.as_mut().is_none_or(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Kills the process. If it was already ending, the status tells the original cause.
    fn stop(&mut self) -> Option<ExitStatus> {
        let process = self.process.as_mut()?;
        process.kill().and_then(|()| process.wait()).ok()
    }
}

impl Drop for Parser {
    fn drop(&mut self) {
        self.stop();
    }
}

fn spawn(program: &Path, socket: UnixStream) -> io::Result<Child> {
    Command::new(program)
        .arg0("tenon")
        .arg(PARSER_COMMAND)
        // By default, the allocator reserves 1 GiB before the process can set its limits.
        .env("MIMALLOC_ARENA_RESERVE", "32MiB")
        .stdin(OwnedFd::from(socket))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // After Ctrl-C, the coordinator still finishes its requests.
        .process_group(0)
        .spawn()
}

fn explain_failure<J: Job>(error: &io::Error, status: Option<ExitStatus>) -> Fault {
    let input = J::INPUT;
    let exceeds = |limit: String| {
        Fault::new(TOO_LARGE_EXPANSION, format!("parsing {input} exceeds the limit of {limit}"))
            .hint(format!("make {input} smaller or simpler"))
    };
    let signal = status.and_then(|status| Signal::from_named_raw(status.signal()?));
    match (error.kind(), signal) {
        (ErrorKind::FileTooLarge, _) => {
            exceeds(format!("{} MiB for the result", J::LIMITS.output_mib))
        }
        (ErrorKind::WouldBlock, _) => exceeds(format!("{} seconds", SILENCE_TIMEOUT.as_secs())),
        (_, Some(Signal::XCPU)) => exceeds(format!("{} CPU seconds", J::LIMITS.cpu_seconds)),
        (_, Some(Signal::ABORT | Signal::SEGV)) => {
            exceeds(format!("{} MiB of memory", J::LIMITS.memory_mib))
        }
        (ErrorKind::InvalidData, _) | (_, None) => {
            Fault::internal(format!("the parser cannot process {input}"))
                .hint("run `tenon validate` on your files, and report this bug")
        }
        // Automatic retries could exhaust the machine's memory again and again.
        (_, Some(Signal::KILL)) => Fault::new(
            TOO_LARGE_EXPANSION,
            "the parser process was killed, probably for lack of memory",
        )
        .hint(format!("make {input} smaller, or give the coordinator more memory")),
        // For example, systemd sends SIGTERM to all processes of a service.
        (_, Some(signal)) => {
            let message = format!("the parser process was stopped by signal {}", signal.as_raw());
            Fault::new(codes::UNAVAILABLE_PARSER, message).hint("try again")
        }
    }
}
