//! Imports the GitHub workflows that only schedules start.
//!
//! They check no changes, so they do not decide whether the project's CI files are used at all.

use std::collections::BTreeSet;

use crate::pipeline::Pipeline;
use crate::project::Project;
use crate::{Note, codes, import, imported, triggers};

/// Imports the scheduled workflows that `notes` report as not imported, and replaces these notes.
/// `used_names` are the names of the other Pipelines.
pub fn import_workflows(
    project: &Project<'_>,
    mut used_names: BTreeSet<String>,
    notes: &mut Vec<Note>,
) -> Vec<Pipeline> {
    let mut pipelines = Vec::new();
    let mut new_notes = Vec::new();
    notes.retain(|note| {
        let imported = (note.code == codes::INIT_TRIGGER).then(|| import_file(project, &note.file));
        let Some((mut pipeline, own_notes)) = imported.flatten() else { return true };
        imported::name_after_file(&mut pipeline, &mut used_names);
        pipelines.push(pipeline);
        new_notes.extend(own_notes);
        false
    });
    notes.extend(new_notes);
    pipelines
}

/// Returns `None` unless the workflow has a valid schedule and a job that runs by default.
fn import_file(project: &Project<'_>, file: &str) -> Option<(Pipeline, Vec<Note>)> {
    let root = import::read_ci_file(project, file).ok().filter(import::is_only_scheduled)?;
    if triggers::translate_schedules(&root, &mut Vec::new()).is_empty() {
        return None;
    }
    let (mut notes, mut gaps) = (Vec::new(), Vec::new());
    let pipelines =
        import::import_files(project, &[file.to_owned()], &mut notes, &mut gaps).ok()?;
    let mut pipeline = pipelines.into_iter().find(Pipeline::has_enabled_job)?;
    pipeline.gaps.extend(gaps);
    Some((pipeline, notes))
}
