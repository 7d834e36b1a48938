//! The steps for runs and tasks that cannot start, and for those that could not be checked.

use std::collections::BTreeSet;

use tenon_intake::LoadedDocuments;
use tenon_tekton::load::{Diagnostic, Severity};

use crate::objects::{Installation, Object};
use crate::planner::{Problem, ProblemKind};
use crate::plans::{Origin, PlannedRun, Plans};
use crate::report::{Finding, with_objects};

/// A problem, and the run that has it.
type Found<'a> = (&'a PlannedRun<'a>, &'a Problem);

fn problems<'a>(plans: &'a Plans<'a>) -> impl Iterator<Item = Found<'a>> {
    plans.runs.iter().flat_map(|run| run.plan.problems.iter().map(move |problem| (run, problem)))
}

fn affected<'a>(found: &[Found<'a>], installation: &'a Installation) -> Vec<&'a Object> {
    let pipelines = found.iter().filter_map(|(_, problem)| problem.pipeline);
    let pipelines = pipelines.map(|index| &installation.objects[index]);
    found.iter().map(|(run, _)| run.owner).chain(pipelines).collect()
}

fn describe(object: &Object, problem: &Problem) -> String {
    format!("{} {}: {}", object.kind, object.name, problem.message)
}

/// `warnings` are the validation errors in the resources of templates.
pub fn refusal_steps(
    installation: &Installation,
    warnings: &[Diagnostic],
    plans: &Plans<'_>,
) -> Vec<Finding> {
    let refusals = problems(plans).filter(|(_, problem)| problem.kind != ProblemKind::Unchecked);
    let (of_templates, others): (Vec<_>, Vec<_>) =
        refusals.partition(|(run, _)| matches!(run.origin, Origin::Template { .. }));
    let details = |(run, problem): &Found<'_>| describe(run.owner, problem);
    let invalid = warnings.iter();
    let invalid =
        invalid.map(|found| format!("{}:{}: {}", found.source.name, found.span.line, found.text()));
    let templates = Finding::new(
        "template-runs",
        "The runs of these templates are invalid, or have a task that cannot start. Correct the \
         templates, their Pipelines or their Tasks. Then create this report again, because it \
         can find further steps for them.",
    )
    .limited_details(invalid.chain(of_templates.iter().map(details)))
    .about(installation.objects_at(warnings))
    .about(affected(&of_templates, installation));
    let tasks = Finding::new("refused-tasks", "These runs and tasks cannot start. Correct them.")
        .limited_details(others.iter().map(details))
        .about(affected(&others, installation));
    with_objects([templates.blocking(), tasks.blocking()])
}

pub fn unchecked_steps(
    installation: &Installation,
    checked: &LoadedDocuments,
    template_warnings: &[Diagnostic],
    plans: &Plans<'_>,
) -> Vec<Finding> {
    let errors = checked.diagnostics.iter().filter(|found| found.severity == Severity::Error);
    let invalid = installation.objects_at(errors.chain(template_warnings));
    let invalid: BTreeSet<usize> = invalid.into_iter().map(|object| object.index).collect();
    let unchecked = problems(plans).filter(|(run, problem)| {
        let is_reported = run.plan.is_invalid && invalid.contains(&run.owner.index);
        problem.kind == ProblemKind::Unchecked && !is_reported
    });
    let unchecked: Vec<_> = unchecked.collect();
    // Many templates can start the same Pipeline, whose problems then appear once.
    let details = unchecked.iter().map(|(run, problem)| {
        describe(problem.pipeline.map_or(run.owner, |index| &installation.objects[index]), problem)
    });
    let step = Finding::new(
        "not-checked",
        "The files do not show whether these runs and tasks start, or what else they need. Add the \
         missing definitions to the files, or try the runs on your cluster.",
    );
    with_objects([step
        .limited_details(details)
        .about(affected(&unchecked, installation))
        .blocking()])
}
