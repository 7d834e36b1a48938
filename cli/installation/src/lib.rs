//! The report that `tenon validate` prints for the files of a whole Tekton installation: what works
//! on Tenon, what is not needed, and what needs a step.
//!
//! [`Plans`] contains every run and task as coordinators and agents would prepare it, and
//! [`analyse`] derives the steps from it. Each topic of the report has its own module.

#![forbid(unsafe_code)]

mod addresses;
mod agents;
mod apply;
mod category;
mod cluster_credentials;
mod command_line;
mod cron_jobs;
mod forks;
mod http_request;
mod inventory;
mod listeners;
mod missing_objects;
mod objects;
mod plan_problems;
mod planner;
mod plans;
mod render;
mod report;
mod repositories;
mod required_objects;
mod restrictions;
mod samples;
mod secrets;
mod shell;
mod stored_objects;
mod task_needs;
mod template_runs;
#[cfg(test)]
mod tests;
mod triggers;

use tenon_intake::LoadedDocuments;
use tenon_tekton::load::Diagnostic;

pub use objects::Installation;
pub use planner::{Planner, Start};
pub use plans::Plans;
pub use report::Report;
pub use required_objects::{find_required_objects, may_require_objects};
pub use template_runs::{check_templates, refusal_warnings};

/// Returns the report about the files. `checked` is the result of their validation, and
/// `template_warnings` is the result of [`check_templates`].
pub fn analyse(
    installation: &Installation,
    checked: &LoadedDocuments,
    template_warnings: &[Diagnostic],
    plans: &Plans<'_>,
) -> Report {
    let cron_jobs = cron_jobs::read(installation);
    let files_to_apply = apply::files_to_apply(installation);
    // The steps are in the order in which the user takes them.
    let steps = [
        inventory::rendering_steps(installation),
        inventory::validation_steps(installation, checked),
        plan_problems::refusal_steps(installation, template_warnings, plans),
        missing_objects::cluster_task_steps(installation),
        addresses::steps(installation),
        inventory::replacement_steps(installation),
        restrictions::edit_steps(installation),
        apply::steps(installation, &files_to_apply),
        restrictions::network_steps(installation),
        secrets::steps(installation),
        missing_objects::steps(installation, checked, plans),
        agents::steps(installation, plans),
        cluster_credentials::steps(installation, plans),
        listeners::steps(installation, plans, &cron_jobs),
        cron_jobs.iter().map(|job| job.step(installation)).collect(),
        repositories::steps(installation),
        plan_problems::unchecked_steps(installation, checked, template_warnings, plans),
    ];
    let steps: Vec<_> = steps.into_iter().flatten().collect();
    Report {
        works: inventory::working_objects(installation, &steps),
        not_needed: inventory::unneeded_objects(installation),
        steps,
        files_to_apply,
    }
}
