//! The report that `tenon validate` prints for the files of a whole Tekton installation: what works
//! on Tenon, what is not needed, and what needs a step.
//!
//! [`analyse`] is a pure function. Each topic of the report has its own module.

mod addresses;
mod apply;
mod category;
mod cluster_credentials;
mod command_line;
mod cron_jobs;
mod http_request;
mod inventory;
mod listeners;
mod missing_objects;
mod objects;
mod render;
mod report;
mod repositories;
mod secrets;
mod shell;
mod start_check;
mod template_runs;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use tenon_intake::LoadedDocuments;
use tenon_tekton::load::{Diagnostic, Source};

use objects::Installation;
use report::Report;
pub use start_check::{Start, StartCheck};
pub use template_runs::check_templates;

/// Returns the report about the files, or `None` if they only contain pipelines. `checked` is the
/// result of their validation, `template_warnings` is the result of [`check_templates`], and
/// `paths` are the paths with which the user has selected the files.
pub fn analyse(
    sources: &[Source],
    checked: &LoadedDocuments,
    template_warnings: &[Diagnostic],
    paths: &[PathBuf],
) -> Option<Report> {
    let installation = Installation::read(sources, paths);
    if !category::is_installation(&installation.objects) {
        return None;
    }
    let cron_jobs = cron_jobs::read(&installation);
    let files_to_apply = apply::files_to_apply(&installation);
    // The steps are in the order in which the user takes them.
    let steps = [
        inventory::rendering_steps(&installation),
        inventory::validation_steps(&installation, checked),
        template_runs::steps(&installation, template_warnings),
        missing_objects::cluster_task_steps(&installation),
        addresses::steps(&installation),
        inventory::replacement_steps(&installation),
        apply::steps(&installation, &files_to_apply),
        secrets::steps(&installation),
        missing_objects::steps(&installation, checked),
        cluster_credentials::steps(&installation),
        listeners::steps(&installation, &cron_jobs),
        cron_jobs.iter().map(|job| job.step(&installation)).collect(),
        repositories::steps(&installation),
    ];
    let steps: Vec<_> = steps.into_iter().flatten().collect();
    Some(Report {
        works: inventory::working_objects(&installation, &steps),
        not_needed: inventory::unneeded_objects(&installation),
        steps,
        files_to_apply,
    })
}
