//! Translates the files of other CI systems into pipelines.
//!
//! Each job becomes a task that runs all its commands in one container, because only the workspaces
//! of a Tekton task outlive a step, and jobs rely on the programs that their earlier commands have
//! installed. The task works on its own copy of the project, as jobs do.
//!
//! The importers list what they translate exactly, and what cannot affect a result. Everything else
//! is a gap, which makes the pipeline fail (see `crate::gaps`). An ordinary note is only enough for
//! a difference that cannot make a failing job succeed.

mod caches;
pub mod concurrency;
pub mod exchange;
mod github;
mod gitlab;
mod guards;
mod jobs;
mod limits;
mod predefined;
mod runner_tools;
mod scalars;
mod script;
mod services;
pub(crate) mod source_search;
mod unknown_variables;
pub(crate) mod yaml;

use crate::deployment::may_be_check;
use crate::pipeline::{Pipeline, VARIABLE_MARK};
use crate::project::Project;
use crate::triggers::Start;
use crate::{Note, codes};
pub(crate) use github::is_only_scheduled;
use jobs::{CiFile, Disabled, Job};
use limits::limit_note;
pub(crate) use unknown_variables::JobVariables;

/// The directory with the workflows of GitHub Actions.
pub const GITHUB_DIRECTORY: &str = ".github/workflows";
/// The configuration file of GitLab CI.
pub const GITLAB_FILE: &str = ".gitlab-ci.yml";
/// Maximum number of combinations in a matrix. GitHub and Tekton have the same limit.
const MAX_COMBINATIONS: usize = 256;

/// Maximum length of the message of a note, in characters.
const MAX_MESSAGE_LENGTH: usize = 1_000;

/// A line in a CI file.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Location {
    file: std::rc::Rc<str>,
    line: usize,
}

impl Location {
    fn start_of(file: &str) -> Location {
        Location { file: file.into(), line: 1 }
    }

    /// Creates a note about this line. The message can contain any text from the file.
    pub(crate) fn note(&self, code: &'static str, message: impl AsRef<str>) -> Note {
        let message: String = message.as_ref().chars().take(MAX_MESSAGE_LENGTH).collect();
        let message = message.replace(VARIABLE_MARK, "$").replace(char::is_control, " ");
        Note { file: self.file.to_string(), line: self.line, code, message }
    }
}

impl Note {
    fn memory_bytes(&self) -> usize {
        size_of::<Note>() + self.file.len() + self.message.len()
    }
}

/// Translates each CI file of a project into a pipeline. Returns none if no job runs by default.
///
/// GitHub Actions workflows take precedence. The GitLab file is only used if they have no job that
/// runs by default. `gaps` receives the gaps that belong to no pipeline.
pub fn import_project(
    project: &Project<'_>,
    notes: &mut Vec<Note>,
    gaps: &mut Vec<Note>,
) -> Vec<Pipeline> {
    let is_workflow = |path: &&str| {
        let is_yaml = path.ends_with(".yml") || path.ends_with(".yaml");
        is_yaml && path.rsplit_once('/').is_some_and(|(parent, _)| parent == GITHUB_DIRECTORY)
    };
    let workflows: Vec<&str> = project.paths().filter(is_workflow).collect();
    let gitlab: Vec<&str> = project.first(&[GITLAB_FILE]).into_iter().collect();
    for files in [&workflows, &gitlab] {
        let mut translated = Vec::new();
        for file in files {
            match translate_file(project, file, false, notes, gaps) {
                Ok(file) => translated.push(file),
                Err(error) => gaps.push(error),
            }
        }
        let mut task_notes = Vec::new();
        let pipelines = match jobs::create_pipelines(&translated, &mut task_notes, &project.budget)
        {
            Ok(pipelines) => pipelines,
            Err(error) => {
                gaps.push(error);
                return Vec::new();
            }
        };
        let mut tasks = pipelines.iter().flat_map(|pipeline| &pipeline.tasks);
        if tasks.any(|task| !task.is_disabled && !task.is_secondary) {
            notes.extend(task_notes);
            if files == &workflows && !gitlab.is_empty() {
                let message = "the file is not imported, because the project also uses GitHub Actions; select it with --from";
                gaps.push(Location::start_of(GITLAB_FILE).note(codes::INIT_FILE, message));
            }
            return pipelines;
        }
        gaps.extend(pipelines.into_iter().flat_map(|pipeline| pipeline.gaps));
        // The disabled tasks are not written, so they cannot be enabled.
        gaps.retain(|gap| gap.code != codes::INIT_DISABLED);
        for job in translated.iter().flat_map(|file| &file.jobs) {
            notes.extend(job.gaps.iter().cloned());
            report_unused_job(job, notes, gaps);
        }
    }
    Vec::new()
}

/// Reports a job of a CI file that is not used, because none of its jobs runs by default.
fn report_unused_job(job: &Job, notes: &mut Vec<Note>, gaps: &mut Vec<Note>) {
    let omit = |reason: &str| {
        job.location.note(codes::INIT_JOB, format!("job {} is omitted, because {reason}", job.id))
    };
    let is_gap = match job.disabled {
        Some(Disabled::Uncertain(_)) | None => true,
        Some(Disabled::Skipped(_)) => may_be_check(&job.id),
        Some(Disabled::Deployment(_)) => false,
    };
    let list = if is_gap { gaps } else { notes };
    if job.variants.is_empty() {
        list.extend(job.omissions.iter().map(|reason| omit(reason)));
    } else {
        let reason = job.disabled.as_ref().map_or("it does not run by default", Disabled::reason);
        list.push(omit(&format!("{reason}; import the file with --from")));
    }
}

/// Reads a CI file. A workflow includes the workflows and actions of the project that it calls.
pub(crate) fn read_ci_file(project: &Project<'_>, file: &str) -> Result<yaml::Node, Note> {
    let mut root = yaml::read(project, file)?;
    if root.is_workflow() {
        github::inline_calls(project, &mut root);
    }
    Ok(root)
}

/// Translates the CI files that the user has selected.
pub fn import_files(
    project: &Project<'_>,
    files: &[String],
    notes: &mut Vec<Note>,
    gaps: &mut Vec<Note>,
) -> Result<Vec<Pipeline>, Vec<Note>> {
    let translated = files.iter().map(|file| translate_file(project, file, true, notes, gaps));
    let translated: Vec<_> = translated.collect::<Result<_, _>>().map_err(|error| vec![error])?;
    let pipelines =
        jobs::create_pipelines(&translated, notes, &project.budget).map_err(|error| vec![error])?;
    if pipelines.iter().all(|pipeline| pipeline.tasks.is_empty()) {
        notes.append(gaps);
        notes.extend(pipelines.into_iter().flat_map(|pipeline| pipeline.gaps));
        let message = "the file contains no job that can be translated";
        notes.extend(
            files.iter().map(|file| Location::start_of(file).note(codes::INIT_NO_JOBS, message)),
        );
        notes.dedup();
        return Err(std::mem::take(notes));
    }
    Ok(pipelines)
}

/// Translates a CI file. `is_selected` is true if the user selected the file explicitly.
fn translate_file(
    project: &Project<'_>,
    file: &str,
    is_selected: bool,
    notes: &mut Vec<Note>,
    gaps: &mut Vec<Note>,
) -> Result<CiFile, Note> {
    let root = read_ci_file(project, file)?;
    let location = root.location.clone();
    let (earlier_notes, earlier_gaps) = (notes.len(), gaps.len());
    let mut start = Start::new(project, file, &root);
    let jobs = if root.is_workflow() {
        start.group = github::find_group(project, &root, &root, "");
        github::translate(project, &root, is_selected, notes)
    } else {
        gitlab::translate(project, root, &mut start, notes, gaps)
    };
    if let Err(exceeded) = project.budget.charge_operations(1) {
        // The translation has ended early, so its notes can be wrong.
        notes.truncate(earlier_notes);
        gaps.truncate(earlier_gaps);
        return Err(limit_note(exceeded, &location));
    }
    let mut jobs = jobs?;
    start.group = concurrency::select_group(start.group.as_ref(), &mut jobs);
    Ok(CiFile { jobs, start })
}
