//! Parsers: child processes that parse, validate and expand the files of users.
//!
//! Budgets refuse the expensive input that is known. If one is missing, the kernel stops the parser,
//! and only that request or run fails.
//!
//! The coordinator sends one [`Job`] at a time. A parser does no other I/O, and asks the coordinator
//! for files and stored objects. Both are the same program, so the messages need no version.

mod channel;
mod prepare;
mod process;
mod worker;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::prepare::{PrepareDraft, ReadSecrets};
pub use self::prepare::{PrepareNestedRun, PreparedDraft, prepare};
pub use self::process::{Parser, ParserPool};
pub use self::worker::{JobKind, Worker, run_parser};
use crate::settings::ParseFlags;

/// The jobs of this crate, which every parser can execute.
const OWN_JOBS: [JobKind; 4] = [
    JobKind::of::<ParseFlags>(),
    JobKind::of::<PrepareDraft>(),
    JobKind::of::<PrepareNestedRun>(),
    JobKind::of::<ReadSecrets>(),
];

/// The hidden command of the program that must call [`run_parser`].
pub const PARSER_COMMAND: &str = "parser";

/// The resources that a job can use.
pub struct JobLimits {
    cpu_seconds: u64,
    memory_mib: u64,
    /// The size of the output, which the coordinator must decode.
    output_mib: u64,
}

/// The limits for pipeline files. The stack for CEL expressions reserves 256 MiB of the memory.
const LARGE_JOB: JobLimits = JobLimits { cpu_seconds: 20, memory_mib: 640, output_mib: 64 };
/// The limits for all other input.
pub const SMALL_JOB: JobLimits = JobLimits { cpu_seconds: 2, memory_mib: 192, output_mib: 4 };

/// Work that a parser does for the coordinator. Each job must be in the list of
/// [`JobKind`]s that [`run_parser`] and [`ParserPool::new`] get.
pub trait Job: Serialize + DeserializeOwned {
    /// The unique name of this kind of job.
    const NAME: &str;
    /// What the job parses, for error messages.
    const INPUT: &str = "the files";
    const LIMITS: JobLimits = LARGE_JOB;

    /// The requests that the job sends with [`Worker::ask`].
    type Question: Serialize + DeserializeOwned;
    type Output: Serialize + DeserializeOwned;

    /// Does the work inside of the parser.
    fn execute(self, worker: &Worker) -> Self::Output;
}

/// The question of a job that asks none.
#[derive(Serialize, Deserialize)]
pub enum NoQuestion {}

impl NoQuestion {
    pub fn answer(self) -> serde_json::Value {
        match self {}
    }
}
