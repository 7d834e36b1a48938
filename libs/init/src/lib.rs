//! Creates the first pipeline of a project, for the command `tenon init`.
//!
//! The pipeline is either translated from the project's GitHub Actions workflows or GitLab CI file,
//! or derived from its build files. This crate does no I/O: the caller provides the files as a
//! [`Project`], and writes the resulting [`Plan`].

#![forbid(unsafe_code)]

mod accept;
pub mod codes;
mod deployment;
mod detect;
mod gaps;
mod import;
mod pipeline;
mod project;
mod render;
mod repository;
mod scheduled;
mod shell;
mod tool_caches;
mod toolchain;
mod triggers;
mod versions;

use std::fmt;

use serde::Serialize;

pub use accept::{ACCEPTED_PATH, Acceptance, Difference, accept};
use detect::{dockerfile, services};
pub use import::{GITHUB_DIRECTORY, GITLAB_FILE};
use pipeline::Pipeline;
pub use project::{MAX_SOURCE_FILES, Project, is_generated_directory};

/// Selects the files from which the pipeline is created.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// Uses the project's CI files if they contain a runnable job. Otherwise, uses its build files.
    Automatic,
    /// The build files of the project, such as `Cargo.toml`.
    BuildFiles,
    /// Uses the given CI files, ignoring their trigger conditions.
    CiFiles(&'a [String]),
}

/// A new pipeline, and a description of how it was created.
#[derive(Debug)]
pub struct Plan {
    /// The Pipeline as YAML. Each service of a monorepo, and each workflow that only schedules start,
    /// has its own document.
    pub pipeline: String,
    /// The PipelineRun that starts each Pipeline for pushes, pull requests and schedules, as YAML.
    pub triggers: String,
    pub found: Vec<TaskOrigin>,
    /// Notes about anything in the project's files that the generated pipeline omits or handles
    /// differently.
    pub notes: Vec<Note>,
    /// The notes that make the pipeline fail until the user accepts them.
    pub gaps: Vec<Note>,
    /// The keys of the Secret `ci` that the tasks read.
    pub secrets: Vec<String>,
    /// The programs that must be installed if the tasks run without containers.
    pub programs: Vec<&'static str>,
    /// The options with which `tenon run` builds the project's Dockerfiles, or `None` if it has
    /// none.
    pub image_build_options: Option<String>,
}

/// The build file or CI job from which a task was created.
#[derive(Debug, Serialize)]
pub struct TaskOrigin {
    /// The language or the CI job, as shown to users.
    pub what: String,
    pub file: String,
    pub task: String,
    /// Whether the task runs by default. A disabled task runs only with `-p enable=TASK`.
    pub enabled: bool,
}

/// A message about a line in a file of the project.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Note {
    pub file: String,
    /// The line number, counted from 1.
    pub line: usize,
    /// A stable identifier for the kind of message, such as `init/action`.
    pub code: &'static str,
    pub message: String,
}

impl fmt::Display for Note {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}: {}", self.file, self.line, self.message)
    }
}

/// Creates a pipeline for a project.
///
/// # Errors
/// Only for [`Origin::CiFiles`]: returns the reasons if a file is invalid, or if the files contain
/// no job that can be translated.
pub fn plan(project: &Project<'_>, origin: Origin<'_>) -> Result<Plan, Vec<Note>> {
    let mut notes = Vec::new();
    let mut gaps = Vec::new();
    let pipeline = match origin {
        Origin::CiFiles(files) => {
            Some(import::import_files(project, files, &mut notes, &mut gaps)?)
        }
        Origin::Automatic => {
            import::import_project(project, &mut notes, &mut gaps).map(|mut pipeline| {
                dockerfile::add_tasks(project, &[""], &mut pipeline, &mut notes);
                pipeline
            })
        }
        Origin::BuildFiles => None,
    };
    let is_detected = pipeline.is_none();
    let mut pipeline = pipeline.unwrap_or_else(|| detect::detect(project, &mut notes));
    gaps.extend(import::source_search::find_gaps(project, &pipeline));
    pipeline.gaps.extend(gaps);
    let gaps = gaps::add_failing_steps(project, &mut pipeline, &mut notes);
    let triggers = triggers::create_run(project, origin, &pipeline, &mut notes);
    notes.sort();
    notes.dedup();
    let services = if is_detected { services::split(project, &pipeline) } else { Vec::new() };
    let names = services.iter().filter_map(|service| service.pipeline.name.clone());
    let names = names.chain(["ci".to_owned()]).collect();
    let scheduled = scheduled::import_workflows(project, names, &mut notes);
    let (text, triggers) = if services.is_empty() {
        (render::render(&pipeline, &notes), triggers)
    } else {
        render_services(project, &services, &notes)
    };
    let secrets = pipeline.secrets();
    let image_build_options = dockerfile::run_options(&pipeline);
    let Pipeline { found, mut programs, .. } = pipeline;
    programs.sort_unstable();
    programs.dedup();
    let mut plan = Plan {
        pipeline: text,
        triggers,
        found,
        notes,
        gaps,
        secrets,
        programs,
        image_build_options,
    };
    for workflow in scheduled {
        workflow.add_to(&mut plan);
    }
    Ok(plan)
}

/// Returns the Pipelines and the PipelineRuns of a monorepo as YAML.
fn render_services(
    project: &Project<'_>,
    services: &[services::Service],
    notes: &[Note],
) -> (String, String) {
    let mut pipelines = Vec::new();
    let mut runs = Vec::new();
    for (index, service) in services.iter().enumerate() {
        let is_last = index + 1 == services.len();
        pipelines.push(render::render(&service.pipeline, if is_last { notes } else { &[] }));
        runs.push(triggers::create_service_run(project, service));
    }
    (pipelines.join("---\n"), runs.join("---\n"))
}
