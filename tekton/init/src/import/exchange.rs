//! The directories through which jobs pass artifacts, outputs and cached paths on to later jobs.
//!
//! Each instance of a job owns the directory `.tenon-artifacts/FILE/JOB.INSTANCE` of the project,
//! and empties it when it starts. A job reads only from the jobs that it waits for, so it never
//! gets files that these jobs have left in an earlier run.

use super::Location;
use crate::pipeline::{RUN_ID, to_name};

/// The subdirectory of the project that contains the directories of all jobs.
pub const DIRECTORY: &str = ".tenon-artifacts";
/// The shell functions that write to the directory of their job.
pub const WRITERS: [&str; 5] =
    ["pass_on_files", "upload_artifact", "save_output", "save_artifacts", "save_dotenv"];
/// The shell functions that use the directories of other jobs.
pub const READERS: [&str; 6] = [
    "receive_files",
    "download_artifact",
    "read_output",
    "receive_artifacts",
    "load_dotenv",
    "forget_job",
];

/// Converts the name of a job or file to the name of a directory. Different names give different
/// results.
pub fn directory_name(text: &str) -> String {
    let name = to_name(text, "job");
    if name == text {
        return name;
    }
    let checksum = text.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31) ^ u32::from(byte));
    format!("{name}_{checksum:x}")
}

/// Returns the command that the functions in [`READERS`] and [`WRITERS`] need. `root` is the location
/// of the main CI file. A job that writes has an `instance`.
pub fn setup_command(root: &Location, job_id: &str, instance: Option<&str>) -> String {
    let file = root.file.rsplit('/').next().unwrap_or_default();
    let name = directory_name(file.strip_suffix(".yml").unwrap_or(file).trim_start_matches('.'));
    let own = instance.map(|instance| format!(" {}.{instance} {RUN_ID}", directory_name(job_id)));
    format!("use_artifacts {name}{}", own.unwrap_or_default())
}
