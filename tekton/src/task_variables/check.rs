//! Refuses variables about tasks that have no value when the task that uses them starts. Tekton
//! accepts most of them, and passes on their text or a wrong number.
//!
//! This is no part of [`crate::validate`], because the engine applies those rules to stored runs.

use std::collections::{BTreeMap, BTreeSet};

use super::{TaskVariable, has_unknown_size};
use crate::budget::{Budget, Exceeded};
use crate::graph::Graph;
use crate::load::{Diagnostic, Document};
use crate::object::Object;
use crate::unknown_variables::MAX_VARIABLE_LENGTH;
use crate::v1::{PipelineSpec, PipelineTask};
use crate::{codes, matrix, resultref};

/// The maximum number of errors. The position of each one is searched in the text.
const MAX_ERRORS: usize = 100;

/// Returns an error for each variable about a task that would not be replaced.
pub fn check(documents: &[Document], budget: &Budget) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for document in documents {
        let (spec, path) = match &document.object {
            Object::Pipeline(pipeline) => (Some(&pipeline.spec), "spec"),
            Object::PipelineRun(run) => (run.spec.pipeline_spec.as_ref(), "spec.pipelineSpec"),
            _ => continue,
        };
        let Some(spec) = spec else { continue };
        if let Err(exceeded) = check_spec(document, spec, path, budget, &mut errors) {
            errors.push(document.diagnostic(
                codes::TOO_LARGE_EXPANSION,
                exceeded.to_string(),
                path,
            ));
            break;
        }
    }
    errors
}

fn check_spec(
    document: &Document,
    spec: &PipelineSpec,
    path: &str,
    budget: &Budget,
    errors: &mut Vec<Diagnostic>,
) -> Result<(), Exceeded> {
    let mut pipeline = None;
    for (list, tasks) in [("tasks", &spec.tasks), ("finally", &spec.finally)] {
        for (index, task) in tasks.iter().enumerate() {
            let path = format!("{path}.{list}[{index}]");
            if let Some(inner) = &task.pipeline_spec {
                check_spec(document, inner, &format!("{path}.pipelineSpec"), budget, errors)?;
            }
            for (expression, is_in_step) in find_variables(task) {
                if errors.len() >= MAX_ERRORS {
                    return Ok(());
                }
                let pipeline = pipeline.get_or_insert_with(|| Pipeline::new(spec));
                let usage = Usage { pipeline, task, is_finally: list == "finally", is_in_step };
                let Some((why, help)) = usage.find_problem(expression, budget)? else { continue };
                let variable = format!("$({expression})");
                let message = format!("{variable} has no value in task {:?}: {why}", task.name);
                errors.push(Diagnostic {
                    span: document.locate_in(&path, &variable),
                    help: Some(help),
                    ..document.diagnostic(codes::VALIDATE_VARIABLE_USE, message, path.clone())
                });
            }
        }
    }
    Ok(())
}

/// Returns the variables about tasks in a task, except for results. The flag is true for those that
/// only occur in steps and sidecars.
fn find_variables(task: &PipelineTask) -> BTreeMap<&str, bool> {
    fn about_tasks(text: &str) -> impl Iterator<Item = &str> {
        resultref::expressions(text).filter(|expression| {
            expression.starts_with("tasks.")
                && expression.len() <= 2 * MAX_VARIABLE_LENGTH
                && !resultref::looks_like_result_ref(expression)
        })
    }
    let mut found = BTreeMap::new();
    resultref::visit_task(task, &mut |text| {
        found.extend(about_tasks(text).map(|expression| (expression, true)));
    });
    let mut texts = Vec::new();
    for param in resultref::all_params(task) {
        resultref::visit_value(&param.value, &mut |text| texts.push(text));
    }
    for when in &task.when {
        resultref::visit_when(when, &mut |text| texts.push(text));
    }
    found.extend(texts.into_iter().flat_map(about_tasks).map(|expression| (expression, false)));
    found
}

/// The tasks of a Pipeline and their order.
struct Pipeline<'a> {
    tasks: BTreeMap<&'a str, &'a PipelineTask>,
    /// The names of the tasks whose matrix has a size that depends on results.
    sized_by_results: BTreeSet<&'a str>,
    /// `None` if the graph is invalid, which is reported elsewhere.
    graph: Option<Graph>,
}

impl<'a> Pipeline<'a> {
    fn new(spec: &'a PipelineSpec) -> Pipeline<'a> {
        let all = || spec.tasks.iter().chain(&spec.finally);
        let sized_by_results =
            all().filter(|task| task.matrix.as_ref().is_some_and(has_unknown_size));
        Pipeline {
            tasks: all().map(|task| (task.name.as_str(), task)).collect(),
            sized_by_results: sized_by_results.map(|task| task.name.as_str()).collect(),
            graph: Graph::build(&spec.tasks).ok(),
        }
    }
}

/// The place in which a variable is used.
struct Usage<'a> {
    pipeline: &'a Pipeline<'a>,
    task: &'a PipelineTask,
    is_finally: bool,
    /// Steps can contain any text, such as a Pipeline that a script writes to a file.
    is_in_step: bool,
}

impl Usage<'_> {
    /// Returns why a variable has no value, and a help text.
    fn find_problem(
        &self,
        expression: &str,
        budget: &Budget,
    ) -> Result<Option<(String, String)>, Exceeded> {
        let problem = |why: &str, help: &str| Ok(Some((why.to_owned(), help.to_owned())));
        let (name, must_have_ended) = match TaskVariable::parse(expression) {
            Some(TaskVariable::MatrixLength { task }) => {
                (task, task != self.task.name && self.pipeline.sized_by_results.contains(task))
            }
            Some(TaskVariable::ResultLength { task, .. }) => (task, true),
            Some(TaskVariable::Artifact { task })
                if self.is_in_step && self.pipeline.tasks.contains_key(task) =>
            {
                return self.check_order(task, budget);
            }
            Some(TaskVariable::AggregateStatus | TaskVariable::Outcome { .. })
                if !self.is_finally
                    && !self.is_in_step
                    && !self.is_refused_by_tekton(expression) =>
            {
                return problem(
                    "only `finally` tasks can use the status of tasks",
                    "move the task to `finally`",
                );
            }
            None if !self.is_in_step => {
                return problem(
                    "there is no such variable",
                    "a task has the variables results.NAME, status, reason, matrix.length and matrix.RESULT.length",
                );
            }
            _ => return Ok(None),
        };
        match self.pipeline.tasks.get(name) {
            None => problem(&format!("the Pipeline has no task {name:?}"), "correct the name"),
            Some(task) if !matrix::is_matrixed(task.matrix.as_ref()) => problem(
                &format!("task {name:?} has no matrix"),
                "name a task with a `matrix`, or write the number",
            ),
            Some(_) if must_have_ended => self.check_order(name, budget),
            Some(_) => Ok(None),
        }
    }

    /// Returns whether Tekton's own rules report this status variable. They only cover `params` and
    /// `when`, and skip values that also refer to a result.
    fn is_refused_by_tekton(&self, expression: &str) -> bool {
        let is_covered = |texts: &[&str]| {
            let all = || texts.iter().flat_map(|text| resultref::expressions(text));
            all().any(|other| other == expression) && !all().any(resultref::looks_like_result_ref)
        };
        let in_params = self.task.params.iter().any(|param| {
            let mut texts = Vec::new();
            resultref::visit_value(&param.value, &mut |text| texts.push(text));
            is_covered(&texts)
        });
        in_params
            || self.task.when.iter().any(|when| {
                let mut texts = Vec::new();
                resultref::visit_when(when, &mut |text| texts.push(text));
                is_covered(&texts)
            })
    }

    /// Returns a problem unless the task `name` always ends before this task starts.
    fn check_order(
        &self,
        name: &str,
        budget: &Budget,
    ) -> Result<Option<(String, String)>, Exceeded> {
        let Some(graph) = &self.pipeline.graph else { return Ok(None) };
        let why = format!("it is only known after task {name:?} has ended");
        let Some(wanted) = graph.index(name).filter(|_| name != self.task.name) else {
            return Ok(Some((why, "use it in a task that runs later".to_owned())));
        };
        let Some(own) = graph.index(&self.task.name) else { return Ok(None) };
        let mut seen = BTreeSet::new();
        let mut open = vec![own];
        while let Some(task) = open.pop() {
            let predecessors = graph.predecessors(task);
            budget.charge_operations(1 + predecessors.len())?;
            if predecessors.contains(&wanted) {
                return Ok(None);
            }
            open.extend(predecessors.iter().copied().filter(|before| seen.insert(*before)));
        }
        Ok(Some((why, format!("add {name:?} to `runAfter`"))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    #[test]
    fn a_variable_is_refused_unless_its_value_is_known_when_the_task_starts() {
        let param = |variable: &str| format!("params: [{{name: p, value: '$({variable})'}}]");
        let step = |variable: &str| format!("taskSpec: {{steps: [{{script: '$({variable})'}}]}}");
        let after = |task: &str, rest: String| format!("runAfter: [{task}], {rest}");
        let rows = "matrix: {params: [{name: row, value: '$(tasks.list.results.rows[*])'}]}";
        for (task, error) in [
            (param("tasks.fixed.matrix.length"), None),
            (format!("{rows}, {}", param("tasks.t.matrix.length")), None),
            (after("late", param("tasks.listed.matrix.length")), None),
            (after("fixed", step("tasks.fixed.matrix.r.length")), None),
            (after("list", step("tasks.list.outputs.image")), None),
            (step("tasks.other.anything"), None),
            (param("tasks.listed.matrix.length"), Some("after task \"listed\" has ended")),
            (step("tasks.fixed.matrix.r.length"), Some("after task \"fixed\" has ended")),
            (format!("{rows}, {}", param("tasks.t.matrix.r.length")), Some("after task \"t\"")),
            (step("tasks.list.outputs.image"), Some("after task \"list\" has ended")),
            (param("tasks.list.matrix.length"), Some("has no matrix")),
            (step("tasks.fxied.matrix.length"), Some("has no task")),
            (param("tasks.fixed.matrix.size"), Some("no such variable")),
            ("when: [{input: '$(tasks.list.result.go)'}]".to_owned(), Some("no such variable")),
            (format!("matrix: {{{}}}", param("tasks.list.status")), Some("only `finally`")),
        ] {
            let text = format!(
                "{{apiVersion: tekton.dev/v1, kind: Pipeline, metadata: {{name: p}}, spec: {{tasks: [\
                 {{name: list}}, {{name: listed, {rows}}}, {{name: late, runAfter: [listed]}}, \
                 {{name: fixed, matrix: {{params: [{{name: row, value: [a, b]}}]}}}}, \
                 {{name: t, {task}}}]}}}}"
            );
            let source = Source { name: "p.yaml".to_owned(), text: text.into() };
            let loaded = load(&[source], &FeatureFlags::default());
            assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
            let errors = check(&loaded.bundle.documents, &Budget::new());
            assert_eq!(errors.len(), usize::from(error.is_some()), "{task}: {errors:?}");
            if let Some(error) = error {
                assert!(errors[0].message.contains(error), "{task}: {}", errors[0].message);
            }
        }
    }
}
