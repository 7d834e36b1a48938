//! Completes the Pipelines of the imported CI files.
//!
//! Each file has its own Pipeline and PipelineRun, so that it keeps its own events. The *main*
//! Pipeline also gets everything that belongs to no file, such as the build of a Dockerfile.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::detect::dockerfile;
use crate::import::source_search::SourceSearch;
use crate::pipeline::{Pipeline, reserve_name, to_name};
use crate::project::Project;
use crate::{Note, codes, gaps};

/// Moves the main Pipeline to the front, and gives it the contents of the files that need no Pipeline
/// of their own. Each Pipeline gets a name, unless it is the only one that runs.
pub fn arrange(mut pipelines: Vec<Pipeline>) -> Vec<Pipeline> {
    let rank = |(index, pipeline): &(usize, &Pipeline)| {
        let breadth = pipeline.start.as_ref().map(|start| start.breadth());
        (pipeline.has_enabled_job(), !pipeline.tasks.is_empty(), breadth, Reverse(*index))
    };
    let Some((index, _)) = pipelines.iter().enumerate().max_by_key(rank) else { return pipelines };
    let mut main = pipelines.remove(index);
    // A run reports an omitted job for the events of its own workflow.
    let is_needed = |other: &Pipeline| {
        !other.tasks.is_empty() || !other.gaps.is_empty() && !other.skipped.is_empty()
    };
    for other in pipelines.extract_if(.., |other| !is_needed(other)) {
        main.skipped.extend(other.skipped);
        main.gaps.extend(other.gaps);
    }
    let is_alone = !pipelines.iter().any(Pipeline::has_enabled_job);
    pipelines.insert(0, main);
    let mut names = BTreeSet::from_iter(is_alone.then(|| "ci".to_owned()));
    for pipeline in pipelines.iter_mut().skip(usize::from(is_alone)) {
        name_after_file(pipeline, &mut names);
    }
    pipelines
}

pub fn name_after_file(pipeline: &mut Pipeline, used_names: &mut BTreeSet<String>) {
    let name = pipeline.ci_file().and_then(|file| file.rsplit('/').next()).unwrap_or_default();
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    pipeline.name = Some(reserve_name(&to_name(stem, "workflow"), used_names));
}

/// Adds the build of the project's Dockerfile to the first Pipeline.
pub fn add_image_build(project: &Project<'_>, pipelines: &mut [Pipeline], notes: &mut Vec<Note>) {
    if let Some(main) = pipelines.first_mut() {
        dockerfile::add_tasks(project, &[""], main, notes);
    }
}

/// Adds the failing steps for all gaps of a Pipeline. Returns the gaps that fail its runs.
pub fn add_gaps(
    project: &Project<'_>,
    search: &SourceSearch,
    pipeline: &mut Pipeline,
    notes: &mut Vec<Note>,
) -> Vec<Note> {
    let found = search.find_gaps(project, pipeline, notes);
    pipeline.gaps.extend(found);
    if let Some(start) = &mut pipeline.start {
        notes.append(&mut start.notes);
        for gap in start.gaps.drain(..) {
            let jobs = pipeline.tasks.iter_mut().filter(|task| task.results.is_empty());
            jobs.for_each(|task| task.block(gap.clone()));
        }
    }
    let gaps = gaps::add_failing_steps(project, pipeline, notes);
    if let Some(file) = pipeline.ci_file().filter(|_| pipeline.is_idle()) {
        let name = pipeline.name.as_deref().unwrap_or("ci");
        let message = format!(
            "no event starts the pipeline {name}, because none of its tasks is enabled; select it with `--pipeline {name}`"
        );
        notes.push(Note { file: file.to_owned(), line: 1, code: codes::INIT_EVENT, message });
    }
    gaps
}
