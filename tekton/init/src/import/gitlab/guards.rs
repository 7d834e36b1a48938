//! Skips the tasks of a job for the events that its rules exclude.

use super::{File, PlannedJob, passes_files};
use crate::Note;
use crate::import::exchange::directory_name;
use crate::import::guards::Guard;
use crate::import::jobs::{Disabled, Job};
use crate::import::script::JobScript;

/// Sets the guard of a job whose variants have been translated. The PipelineRun evaluates the rules,
/// so a run without an event skips nothing.
pub fn add_guard(file: &File<'_>, planned: &PlannedJob<'_>, job: &mut Job, notes: &mut Vec<Note>) {
    // A user who enables an excluded job overrides its rules.
    let is_excluded = matches!(job.disabled, Some(Disabled::Skipped(_)));
    let Some(events) = planned.events.as_ref().filter(|_| job.guard.is_none() && !is_excluded)
    else {
        return;
    };
    let Some(image) = job.variants.first().map(|variant| variant.task.image.clone()) else {
        return;
    };
    let node = &planned.definition.node;
    match events.skipping_events() {
        Some(events) if events.is_empty() => return,
        Some(events) if !passes_files(node) => {
            job.guard = Some(Guard::ExceptEvents(events));
            return;
        }
        _ => {}
    }
    let Some(placeholder) = events.to_placeholder() else { return };
    let name = format!("trigger-runs-{}", directory_name(&job.id));
    job.condition_param = Some((name.clone(), placeholder));
    let replacement = passes_files(node).then(|| {
        let mut script = JobScript { own_image: Some(image), ..JobScript::default() };
        script
            .task
            .comments
            .push("Removes the files that the skipped job left in an earlier run.".into());
        script.push(format!("forget_job {}", directory_name(&job.id)));
        Box::new(script.into_task((file.project, file.root), (&job.id, node), notes).0)
    });
    job.guard = Some(Guard::Param(name, replacement));
}
