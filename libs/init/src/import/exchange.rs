//! The directories through which jobs pass artifacts, outputs and cached paths on to later jobs.
//!
//! Each instance of a job owns the directory `.tenon-artifacts/FILE/JOB.INSTANCE` of the project,
//! and empties it when it starts. A job reads only from the jobs that it waits for, so it never
//! gets files that these jobs have left in an earlier run.

use super::Location;
use crate::pipeline::{RUN_ID, SOURCE, to_name};

/// The subdirectory of the project that contains the directories of all jobs.
pub const DIRECTORY: &str = ".tenon-artifacts";
/// The shell functions that write to the directory of their job.
pub const WRITERS: [&str; 5] =
    ["pass_on_files", "upload_artifact", "save_output", "save_artifacts", "save_dotenv"];
/// The shell functions that read from the directories of other jobs.
pub const READERS: [&str; 5] =
    ["receive_files", "download_artifact", "read_output", "receive_artifacts", "load_dotenv"];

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
/// of the main CI file.
pub fn select_file(root: &Location) -> String {
    let file = root.file.rsplit('/').next().unwrap_or_default();
    let name = directory_name(file.strip_suffix(".yml").unwrap_or(file).trim_start_matches('.'));
    format!("_jobs=\"{SOURCE}/{DIRECTORY}/{name}\"")
}

/// Returns the commands that give an instance of a job its empty directory.
pub fn create_directory(job_id: &str, instance: &str) -> Vec<String> {
    vec![
        format!("_own=\"$_jobs/{}.{instance}\"", directory_name(job_id)),
        format!("rm -rf \"$_own\"; mkdir -p \"$_own\"; echo \"{RUN_ID}\" > \"$_own/run\""),
        "# Git and backup programs skip directories with these files.".to_owned(),
        "echo '*' > \"$_jobs/../.gitignore\"".to_owned(),
        "echo 'Signature: 8a477f597d28d172789f06886806bc55' > \"$_jobs/../CACHEDIR.TAG\""
            .to_owned(),
    ]
}
