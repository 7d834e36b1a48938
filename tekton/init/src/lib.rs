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
mod imported;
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
use import::source_search::SourceSearch;
pub use import::{GITHUB_DIRECTORY, GITLAB_FILE};
use pipeline::Pipeline;
pub use project::{MAX_SOURCE_FILES, Project, is_generated_directory};
pub use triggers::VARIABLES_PARAM;

/// Selects the files from which the pipeline is created.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// Uses the project's CI files if they contain a runnable job. Otherwise, uses its build files.
    Automatic,
    /// The build files of the project, such as `Cargo.toml`.
    BuildFiles,
    /// Uses the given CI files, even if no push or pull request starts them.
    CiFiles(&'a [String]),
}

/// A new pipeline, and a description of how it was created.
#[derive(Debug, Default)]
pub struct Plan {
    /// The Pipeline as YAML. Each workflow, and each service of a monorepo, has its own document.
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
    let imported = match origin {
        Origin::CiFiles(files) => import::import_files(project, files, &mut notes, &mut gaps)?,
        Origin::Automatic => import::import_project(project, &mut notes, &mut gaps),
        Origin::BuildFiles => Vec::new(),
    };
    let mut pipelines = imported::arrange(imported);
    if matches!(origin, Origin::Automatic) {
        imported::add_image_build(project, &mut pipelines, &mut notes);
    }
    let is_detected = pipelines.is_empty();
    let mut others = pipelines.into_iter();
    let mut main = others.next().unwrap_or_else(|| detect::detect(project, &mut notes));
    let mut others: Vec<Pipeline> = others.collect();
    main.gaps.extend(gaps);
    let search = SourceSearch::default();
    let mut gaps = imported::add_gaps(project, &search, &mut main, &mut notes);
    let services = if is_detected { services::split(project, &main) } else { Vec::new() };
    let named = services.iter().map(|service| &service.pipeline).chain(&others).chain([&main]);
    let names = named.map(|pipeline| pipeline.name.as_deref().unwrap_or("ci").to_owned()).collect();
    others.extend(scheduled::import_workflows(project, names, &mut notes));
    for pipeline in &mut others {
        gaps.extend(imported::add_gaps(project, &search, pipeline, &mut notes));
    }
    sort_distinct(&mut notes);
    sort_distinct(&mut gaps);
    let (pipeline, triggers) = render_files(project, &main, &services, &others, &notes);
    let image_build_options = dockerfile::run_options(&main);
    let mut plan = Plan { pipeline, triggers, notes, gaps, image_build_options, ..Plan::default() };
    for pipeline in [main].into_iter().chain(others) {
        plan.secrets.extend(pipeline.secrets());
        plan.programs.extend(pipeline.programs);
        plan.found.extend(pipeline.found);
    }
    sort_distinct(&mut plan.secrets);
    sort_distinct(&mut plan.programs);
    Ok(plan)
}

/// Returns the Pipelines and their PipelineRuns as YAML. The services of a monorepo replace `main`.
fn render_files(
    project: &Project<'_>,
    main: &Pipeline,
    services: &[services::Service],
    others: &[Pipeline],
    notes: &[Note],
) -> (String, String) {
    let mut notes: Vec<&Note> = notes.iter().collect();
    let (mut pipelines, mut runs) = (Vec::new(), Vec::new());
    let mut later = Vec::new();
    for pipeline in others {
        let is_own = |note: &mut &Note| pipeline.ci_file() == Some(note.file.as_str());
        later.push((pipeline, notes.extract_if(.., is_own).collect::<Vec<_>>()));
    }
    for service in services {
        pipelines.push(render::render(&service.pipeline, &std::mem::take(&mut notes)));
        runs.push(triggers::create_service_run(project, service));
    }
    for (pipeline, notes) in services.is_empty().then_some((main, notes)).into_iter().chain(later) {
        pipelines.push(render::render(pipeline, &notes));
        runs.push(triggers::create_run(project, pipeline));
    }
    (pipelines.join("---\n"), runs.join("---\n"))
}

fn sort_distinct<T: Ord>(list: &mut Vec<T>) {
    list.sort();
    list.dedup();
}
