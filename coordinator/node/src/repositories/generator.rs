//! The child process in which a coordinator runs the generator of `tenon init`.
//!
//! The generator parses many formats, and a repository controls all of its input. The kernel
//! therefore limits its time and memory. Both sides exchange lines of JSON: the coordinator sends
//! the list of paths, and then responds to each [`GeneratorMessage::Read`] with the file's text.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::{ExitCode, Stdio};

use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenon_init::{Origin, Project};
use tokio::process::{Child, Command};

/// The hidden command of the program that must call [`run_generator`].
pub const GENERATOR_COMMAND: &str = "pipeline-generator";
/// The maximum CPU time of the process, in seconds.
const MAX_CPU_SECONDS: u64 = 2;
/// The maximum size of the process's data, in bytes.
const MAX_DATA_BYTES: u64 = 192 << 20;

/// A line of the process's output.
#[derive(Serialize, Deserialize)]
pub(super) enum GeneratorMessage {
    /// Requests the text of a file. The response is `null` if the file does not exist.
    Read(String),
    /// The generated pipeline as YAML. This is the last message.
    Pipeline(String),
}

/// Starts the process. It is killed when the result is dropped.
pub(super) fn spawn_generator() -> io::Result<Child> {
    Command::new("/proc/self/exe")
        .arg(GENERATOR_COMMAND)
        // By default, the allocator reserves 1 GiB before the process can set its limits.
        .env("MIMALLOC_ARENA_RESERVE", "32MiB")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
}

/// The main function of the process.
pub fn run_generator() -> ExitCode {
    if generate().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn generate() -> io::Result<()> {
    // A process that exceeds the memory limit aborts, which must not leave a core dump.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    for (resource, limit) in [(Resource::Cpu, MAX_CPU_SECONDS), (Resource::Data, MAX_DATA_BYTES)] {
        setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })?;
    }
    let paths: Vec<String> = receive()?;
    let texts = RefCell::new(BTreeMap::<String, Option<String>>::new());
    let read = |path: &str| -> Result<String, String> {
        let mut texts = texts.borrow_mut();
        let text = texts.entry(path.to_owned()).or_insert_with(|| {
            send(&GeneratorMessage::Read(path.to_owned())).ok()?;
            receive::<Option<String>>().ok()?
        });
        text.clone().ok_or_else(|| "the file does not exist".to_owned())
    };
    // The coordinator fetches each file separately, so this preview searches no source files.
    match tenon_init::plan(&Project::new(paths, &read), Origin::Automatic) {
        Ok(plan) => send(&GeneratorMessage::Pipeline(plan.pipeline)),
        Err(_) => Err(io::Error::other("the files cannot be translated")),
    }
}

fn send(message: &GeneratorMessage) -> io::Result<()> {
    let line = serde_json::to_string(message)?;
    writeln!(io::stdout(), "{line}")
}

fn receive<T: DeserializeOwned>() -> io::Result<T> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}
