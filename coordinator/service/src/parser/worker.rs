//! The parser's side: receives jobs, sets their limits and executes them.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::channel::{Channel, Message, Usage};
use super::{Job, OWN_JOBS};

/// A kind of job that a parser can execute.
#[derive(Clone, Copy)]
pub struct JobKind {
    name: &'static str,
    execute: fn(&mut Worker) -> io::Result<()>,
}

impl JobKind {
    pub const fn of<J: Job>() -> JobKind {
        JobKind { name: J::NAME, execute: Worker::execute::<J> }
    }
}

/// The state of a parser.
pub struct Worker {
    channel: RefCell<Channel>,
    /// False if the parser is a thread of the coordinator, and must therefore set no limits.
    is_process: bool,
    /// Whether a question got no answer. The job's output is then wrong, and is not sent.
    lacks_answer: Cell<bool>,
    /// The files of a commit, which a job has loaded for the following jobs.
    pub commit: OnceCell<Box<dyn Any>>,
}

/// The main function of a parser. Its standard input must be a socket to the coordinator.
pub fn run_parser(jobs: &[JobKind]) -> ExitCode {
    // If the machine runs out of memory, the kernel kills a parser instead of the coordinator.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let _ = rustix::thread::set_name(c"tenon-parser");
    let run = || -> io::Result<()> {
        // Exceeding a limit must not leave a core dump with Secrets.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        serve(io::stdin().as_fd().try_clone_to_owned()?.into(), jobs, true)
    };
    if run().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Executes jobs until the coordinator closes the socket.
pub(super) fn serve(socket: UnixStream, jobs: &[JobKind], is_process: bool) -> io::Result<()> {
    let mut worker = Worker {
        channel: RefCell::new(Channel::new(socket, u64::MAX)),
        is_process,
        lacks_answer: Cell::new(false),
        commit: OnceCell::new(),
    };
    while let Ok(name) = worker.channel.get_mut().receive::<String>() {
        let kind = OWN_JOBS.iter().chain(jobs).find(|kind| kind.name == name);
        (kind.ok_or(io::ErrorKind::Unsupported)?.execute)(&mut worker)?;
    }
    Ok(())
}

impl Worker {
    /// Returns the coordinator's answer, or `None` if the connection has failed.
    pub fn ask<T: DeserializeOwned>(&self, question: &impl Serialize) -> Option<T> {
        let mut channel = self.channel.borrow_mut();
        let answer = channel.send(&Message::Ask(question)).and_then(|()| channel.receive());
        answer.inspect_err(|_| self.lacks_answer.set(true)).ok()
    }

    fn execute<J: Job>(&mut self) -> io::Result<()> {
        let start = cpu_time();
        if self.is_process {
            // The kernel counts whole seconds since the start of the process.
            let used = (start + Duration::from_millis(500)).as_secs();
            set_limit(Resource::Cpu, used + J::LIMITS.cpu_seconds)?;
            set_limit(Resource::Data, J::LIMITS.memory_mib << 20)?;
        }
        let job: J = self.channel.get_mut().receive()?;
        let output = job.execute(self);
        if self.lacks_answer.get() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let usage = self.is_process.then(|| Usage {
            cpu_time: cpu_time().saturating_sub(start),
            memory_bytes: private_bytes().unwrap_or(usize::MAX),
        });
        let channel = self.channel.get_mut();
        channel.send(&Message::<()>::Done(usage.unwrap_or_default()))?;
        channel.send(&output)
    }
}

/// Sets a soft limit, which the next job can raise again.
fn set_limit(resource: Resource, limit: u64) -> io::Result<()> {
    let maximum = getrlimit(resource).maximum;
    let current = Some(limit.min(maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(resource, Rlimit { current, maximum })?)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Returns the resident memory that this process shares with no other.
fn private_bytes() -> Option<usize> {
    let statistics = fs::read_to_string("/proc/self/statm").ok()?;
    let pages = |field: usize| statistics.split(' ').nth(field)?.parse::<usize>().ok();
    Some(pages(1)?.saturating_sub(pages(2)?) * rustix::param::page_size())
}
