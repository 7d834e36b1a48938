//! The job shell: the script that runs the steps of tasks with the annotation `tenon.dev/job`.
//!
//! Committed pipelines call its functions, so their names and arguments must stay compatible.

#![forbid(unsafe_code)]

/// The annotation that makes a task a job, if its value is `true`.
pub const JOB: &str = "tenon.dev/job";
/// The annotation with the names of the job's steps that also run after a failure.
pub const ALWAYS_RUN: &str = "tenon.dev/always-run";

/// The functions that configure the caches of tools.
pub const CACHE_FUNCTIONS: &str = include_str!("caches.sh");
/// The script for `sh`. Its first argument is the file with the commands of a step.
pub const SHELL: &str = concat!(
    include_str!("caches.sh"),
    include_str!("exchange.sh"),
    include_str!("github.sh"),
    include_str!("gitlab.sh"),
    include_str!("tools.sh"),
    include_str!("variables.sh"),
    include_str!("step.sh"),
);

/// Returns whether the job shell runs a script. Other scripts select their own interpreter.
pub fn runs_script(script: &str) -> bool {
    !script.trim_start().starts_with("#!")
}
