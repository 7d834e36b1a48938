//! Creates a Pipeline of its own for each GitHub workflow that only schedules start.
//!
//! In the common Pipeline, its jobs would also run for pushes, and at the times of other workflows.

use std::collections::BTreeSet;

use crate::pipeline::{Pipeline, reserve_name, to_name};
use crate::project::Project;
use crate::{Note, Origin, Plan, codes, gaps, import, render, triggers};

/// A workflow that has become a Pipeline.
pub struct ScheduledWorkflow {
    pipeline: Pipeline,
    /// The PipelineRun with the schedules, as YAML.
    run: String,
    notes: Vec<Note>,
    gaps: Vec<Note>,
}

/// Imports the scheduled workflows that `notes` report as not imported, and removes these notes.
/// `used_names` are the names of the other Pipelines.
pub fn import_workflows(
    project: &Project<'_>,
    mut used_names: BTreeSet<String>,
    notes: &mut Vec<Note>,
) -> Vec<ScheduledWorkflow> {
    let mut workflows = Vec::new();
    notes.retain(|note| {
        if note.code != codes::INIT_TRIGGER {
            return true;
        }
        let workflow = import_workflow(project, &note.file, &mut used_names);
        let is_omitted = workflow.is_none();
        workflows.extend(workflow);
        is_omitted
    });
    workflows
}

/// Returns `None` unless the workflow has a valid schedule and a job that runs by default.
fn import_workflow(
    project: &Project<'_>,
    file: &str,
    used_names: &mut BTreeSet<String>,
) -> Option<ScheduledWorkflow> {
    let root = import::read_ci_file(project, file).ok().filter(import::is_only_scheduled)?;
    let (mut notes, mut gaps) = (Vec::new(), Vec::new());
    if triggers::translate_schedules(&root, &mut notes).is_empty() {
        return None;
    }
    let files = [file.to_owned()];
    let mut pipeline = import::import_files(project, &files, &mut notes, &mut gaps).ok()?;
    if !pipeline.found.iter().any(|task| task.enabled) {
        return None;
    }
    let name = file.rsplit('/').next().unwrap_or_default();
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    pipeline.name = Some(reserve_name(&to_name(stem, "scheduled"), used_names));
    gaps.extend(import::source_search::find_gaps(project, &pipeline));
    pipeline.gaps.extend(gaps);
    let gaps = gaps::add_failing_steps(project, &mut pipeline, &mut notes);
    let run = triggers::create_run(project, Origin::CiFiles(&files), &pipeline, &mut notes);
    notes.sort();
    notes.dedup();
    Some(ScheduledWorkflow { pipeline, run, notes, gaps })
}

impl ScheduledWorkflow {
    /// Appends the Pipeline and its PipelineRun to the files of a plan.
    pub fn add_to(self, plan: &mut Plan) {
        plan.pipeline.extend(["---\n", &render::render(&self.pipeline, &self.notes)]);
        plan.triggers.extend(["---\n", &self.run]);
        merge(&mut plan.secrets, self.pipeline.secrets());
        merge(&mut plan.programs, self.pipeline.programs);
        merge(&mut plan.notes, self.notes);
        merge(&mut plan.gaps, self.gaps);
        plan.found.extend(self.pipeline.found);
    }
}

/// Adds items to a sorted list without duplicates.
fn merge<T: Ord>(list: &mut Vec<T>, items: Vec<T>) {
    list.extend(items);
    list.sort();
    list.dedup();
}
