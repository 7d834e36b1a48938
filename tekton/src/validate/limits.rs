//! Checks that the validation of an object fits into a [`Budget`], before any other rule runs.
//!
//! The other rules copy the `stepTemplate` into each step, evaluate CEL expressions, and compare
//! the `include` entries of a matrix with its values.

use crate::budget::{Budget, Exceeded};
use crate::object::Object;
use crate::v1::{PipelineSpec, TaskSpec, WhenExpression};

/// The number of operations to create one error.
const OPERATIONS_PER_ERROR: usize = 512;
/// The number of operations to validate one byte of a `stepTemplate` for one step.
const TEMPLATE_READS: usize = 8;

/// Charges the cost of validating an object.
pub(super) fn charge(object: &Object, budget: &Budget) -> Result<(), Exceeded> {
    let read = |size: Result<usize, Exceeded>| budget.check_room(size?);
    match object {
        Object::Task(task) => {
            read(budget.charge_reading(&**task))?;
            charge_task(&task.spec, budget)
        }
        Object::TaskRun(run) => {
            read(budget.charge_reading(&**run))?;
            run.spec.task_spec.iter().try_for_each(|spec| charge_task(spec, budget))
        }
        Object::Pipeline(pipeline) => {
            read(budget.charge_reading(&**pipeline))?;
            charge_pipeline(&pipeline.spec, budget)
        }
        Object::PipelineRun(run) => {
            read(budget.charge_reading(&**run))?;
            run.spec.pipeline_spec.iter().try_for_each(|spec| charge_pipeline(spec, budget))
        }
        Object::StepAction(action) => read(budget.charge_reading(&**action)),
        _ => Ok(()),
    }
}

fn charge_pipeline(spec: &PipelineSpec, budget: &Budget) -> Result<(), Exceeded> {
    // Each task gets an error for each object param without properties.
    let without_properties = spec
        .params
        .iter()
        .filter(|param| param.r#type == "object" && param.properties.is_empty())
        .count();
    for task in spec.tasks.iter().chain(&spec.finally) {
        budget.charge_operations(without_properties * OPERATIONS_PER_ERROR)?;
        charge_conditions(&task.when, budget)?;
        if let Some(matrix) = &task.matrix {
            let size = budget.charge_reading(&matrix.params)?;
            let rows = matrix.include.iter().map(|include| include.params.len().max(1));
            budget.charge_operations(size.saturating_mul(rows.sum()))?;
        }
        if let Some(embedded) = &task.task_spec {
            charge_task(&embedded.task_spec, budget)?;
        }
        if let Some(nested) = &task.pipeline_spec {
            charge_pipeline(nested, budget)?;
        }
    }
    Ok(())
}

fn charge_task(spec: &TaskSpec, budget: &Budget) -> Result<(), Exceeded> {
    if let Some(template) = &spec.step_template {
        let copies = crate::pod::count_template_copies(&spec.steps);
        budget.charge_copies(template, copies)?;
        // Several rules search each copy for variables, and can create an error for each text.
        let size = budget.charge_reading(template)?;
        budget.charge_operations(size.saturating_mul(TEMPLATE_READS * copies))?;
    }
    spec.steps.iter().try_for_each(|step| charge_conditions(&step.when, budget))
}

fn charge_conditions(conditions: &[WhenExpression], budget: &Budget) -> Result<(), Exceeded> {
    for condition in conditions.iter().filter(|condition| !condition.cel.is_empty()) {
        // Only the cost matters here. The rules for `when` report invalid expressions.
        let _ = crate::when::evaluate_cel(&condition.cel, budget)?;
    }
    Ok(())
}
