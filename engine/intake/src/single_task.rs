//! Runs a single task of a Pipeline, for `--task NAME` if no Task has this name.
//!
//! The run has an embedded Pipeline with only this task. If the task uses results of other tasks,
//! the user passes them as params with the names of the references, for example
//! `tasks.build.results.image`. If the task has a matrix, the params of the user select its
//! combinations.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::load::{Bundle, Document, MAX_NAME_BYTES};
use tenon_tekton::matrix::combinations;
use tenon_tekton::object::Object;
use tenon_tekton::resultref::{ResultRef, expressions, parse};
use tenon_tekton::results::{ResolvedRef, replacements};
use tenon_tekton::substitute::{Replacements, apply_to_pipeline_task};
use tenon_tekton::task_variables::{TaskVariable, matrix_length};
use tenon_tekton::v1::{
    IncludeParams, Matrix, Param, ParamSpec, ParamValue, PipelineRunSpec, PipelineSpec,
    PipelineTask,
};

use super::error::{Error, Result};
use super::unused::mentions;
use super::{RequestOrigin, RunRequest, params};
use crate::codes;

/// The default status assumed for the other tasks of a Pipeline when only one task is run.
const DEFAULT_STATUS: &str = "Succeeded";
/// The operations that the budget is charged for comparing two names.
const OPERATIONS_PER_PAIR: usize = 32;

/// A task, and the Pipeline that contains it.
pub(super) struct TaskInPipeline<'b> {
    /// Where the Pipeline is defined: `Pipeline`, or `PipelineRun` if it is embedded in a run.
    pub kind: &'static str,
    pub name: &'b str,
    spec: &'b PipelineSpec,
    run: Option<&'b PipelineRunSpec>,
    pub task: &'b PipelineTask,
}

/// Returns all tasks of all Pipelines. If a name is given, returns only the tasks of the Pipeline
/// with this name.
pub(super) fn pipeline_tasks<'b>(
    bundle: &'b Bundle,
    pipeline: Option<&str>,
) -> impl Iterator<Item = TaskInPipeline<'b>> {
    bundle
        .documents
        .iter()
        .filter(move |document| pipeline.is_none_or(|name| object_name(document) == name))
        .filter_map(|document| match &document.object {
            Object::Pipeline(it) => Some(("Pipeline", object_name(document), &it.spec, None)),
            Object::PipelineRun(it) => {
                let spec = it.spec.pipeline_spec.as_ref()?;
                Some(("PipelineRun", object_name(document), spec, Some(&it.spec)))
            }
            _ => None,
        })
        .flat_map(|(kind, name, spec, run)| {
            let all = spec.tasks.iter().chain(&spec.finally);
            all.map(move |task| TaskInPipeline { kind, name, spec, run, task })
        })
}

/// The name of a document's object, or the prefix from which its name is generated.
fn object_name(document: &Document) -> &str {
    let generated = document.object.metadata().map_or("", |it| it.generate_name.as_str());
    if document.name().is_empty() { generated.trim_end_matches('-') } else { document.name() }
}

impl TaskInPipeline<'_> {
    /// Replaces `$(tasks.NAME.matrix.length)` for each matrix without variables. The lengths are
    /// those of the whole Pipeline, even if only some combinations run.
    fn replace_matrix_lengths(&self, task: &mut PipelineTask, budget: &Budget) {
        let mut with = Replacements::new(budget);
        for other in self.spec.tasks.iter().chain(&self.spec.finally) {
            let Some(matrix) = &other.matrix else { continue };
            if !json!(matrix).to_string().contains("$(") {
                let length = matrix_length(matrix).to_string();
                with.set(format!("tasks.{}.matrix.length", other.name), length);
            }
        }
        apply_to_pipeline_task(task, &with);
    }

    /// Creates the `spec` of a PipelineRun that runs only this task of the Pipeline.
    pub(super) fn single_task_spec(&self, request: &RunRequest) -> Result<Value> {
        let budget = Budget::new();
        let mut task = self.task.clone();
        task.when.clear();
        task.run_after.clear();
        // The whole task is searched for each param and workspace of the Pipeline.
        let names = self.spec.params.len() + self.spec.workspaces.len();
        budget.charge_operations(budget.charge_reading(&task)?.saturating_mul(8 * names))?;
        // Each of these names is also compared with each input of the request and the run.
        let of_run = self.run.map_or(0, |run| run.params.len() + run.workspaces.len());
        let inputs = request.params.len() + request.workspaces.len() + of_run;
        budget.charge_operations(inputs.saturating_mul(names * OPERATIONS_PER_PAIR))?;
        let selected = self.read_selected_values(request, &task)?;
        self.replace_matrix_lengths(&mut task, &budget);
        if let Some(matrix) = &mut task.matrix
            && !selected.is_empty()
        {
            *matrix = select_combinations(matrix, &selected, &budget)?
                .ok_or_else(|| no_combination_error(&task.name, matrix, &selected))?;
        }
        let required = RequiredResults::of_task(&task, selected.is_empty());
        let (given, missing) = required.read_values(request)?;
        if !missing.is_empty() {
            return Err(self.missing_inputs_error(request, &task, &missing));
        }
        required.replace_references(&mut task, &given, &budget);
        budget.check()?;
        let declared = self.spec.params.iter().map(|spec| self.declare_param(spec, &task));
        // Declare the results and the selected values of the matrix as params too, so that they are
        // not reported as unknown params.
        let requested = params::texts_by_name(request);
        let others = required.names().chain(selected.keys().cloned()).map(|name| {
            let times = requested.get(name.as_str()).map_or(0, Vec::len);
            let (kind, default) =
                if times > 1 { ("array", json!([])) } else { ("string", json!("")) };
            json!({"name": name, "type": kind, "default": default})
        });
        let workspaces = self.spec.workspaces.iter().map(|it| {
            let optional = it.optional || !uses_workspace(&task, &it.name);
            json!({"name": it.name, "description": it.description, "optional": optional})
        });
        let pipeline = json!({
            "params": declared.chain(others).collect::<Vec<_>>(),
            "workspaces": workspaces.collect::<Vec<_>>(),
            "tasks": [task],
        });
        let mut spec = json!({"pipelineSpec": pipeline});
        if let Some(run) = self.run {
            spec["params"] = json!(run.params);
            spec["workspaces"] = json!(run.workspaces);
            spec["taskRunTemplate"] = json!(run.task_run_template);
            let own = run.task_run_specs.iter().filter(|it| it.pipeline_task_name == task.name);
            spec["taskRunSpecs"] = json!(own.collect::<Vec<_>>());
        }
        Ok(spec)
    }

    /// Reads the request's params that filter the task's matrix combinations. A param that the
    /// Pipeline itself declares is not treated as a filter.
    fn read_selected_values(
        &self,
        request: &RunRequest,
        task: &PipelineTask,
    ) -> Result<SelectedValues> {
        let mut selected = SelectedValues::new();
        let mut requested = params::texts_by_name(request);
        for declared in &self.spec.params {
            requested.remove(declared.name.as_str());
        }
        for param in task.matrix.iter().flat_map(params_of_matrix) {
            let name = &param.name;
            let Some(texts) = requested.remove(name.as_str()) else { continue };
            let values = match params::parse_value(request.front, name, "", &texts)? {
                ParamValue::String(value) => vec![value],
                ParamValue::Array(values) => values,
                ParamValue::Object(_) => Vec::new(),
            };
            selected.insert(name.clone(), values);
        }
        Ok(selected)
    }

    /// Declares a param of the original Pipeline in the new one. If the task does not use the
    /// param, it becomes optional.
    fn declare_param(&self, spec: &ParamSpec, task: &PipelineTask) -> Value {
        let mut spec = spec.clone();
        if spec.default.is_none() && !uses_param(task, &spec.name) {
            spec.default = Some(match spec.r#type.as_str() {
                "array" => ParamValue::Array(Vec::new()),
                "object" => {
                    let keys = spec.properties.keys();
                    ParamValue::Object(keys.map(|key| (key.clone(), String::new())).collect())
                }
                _ => ParamValue::String(spec.r#enum.first().cloned().unwrap_or_default()),
            });
        }
        json!(spec)
    }

    /// Creates the error that lists all missing params and workspaces of the task.
    fn missing_inputs_error(
        &self,
        request: &RunRequest,
        task: &PipelineTask,
        results: &[String],
    ) -> Error {
        let given_by_run = |name: &str| {
            self.run.is_some_and(|run| run.params.iter().any(|param| param.name == name))
        };
        let bound_by_run = |name: &str| {
            self.run.is_some_and(|run| run.workspaces.iter().any(|it| it.name == name))
        };
        let params = self.spec.params.iter().filter(|spec| {
            let is_given = request.params.iter().any(|(name, _)| *name == spec.name);
            spec.default.is_none()
                && !is_given
                && !given_by_run(&spec.name)
                && uses_param(task, &spec.name)
        });
        let workspaces = self.spec.workspaces.iter().filter(|it| {
            let is_bound = request.workspaces.iter().any(|(name, _)| *name == it.name);
            !it.optional && !is_bound && !bound_by_run(&it.name) && uses_workspace(task, &it.name)
        });
        let params = results.iter().chain(params.map(|spec| &spec.name));
        let flags: Vec<String> = match request.front {
            RequestOrigin::CommandLine => params
                .map(|name| format!("-p {name}=…"))
                .chain(workspaces.map(|it| format!("-w {}=DIR", it.name)))
                .collect(),
            RequestOrigin::Api => params.map(|name| request.front.param(name)).collect(),
        };
        let message = format!(
            "task {:?} uses results of other tasks, which do not run: it needs {}",
            task.name,
            flags.join(" ")
        );
        Error::request("params", codes::INVALID_MISSING, message)
            .hint(format!("omit --task to run all tasks of {} {:?}", self.kind, self.name))
    }
}

/// The values that the user passed to filter a matrix's combinations, keyed by matrix param name.
type SelectedValues = BTreeMap<String, Vec<String>>;

fn params_of_matrix(matrix: &Matrix) -> impl Iterator<Item = &Param> {
    matrix.params.iter().chain(matrix.include.iter().flat_map(|include| &include.params))
}

/// Filters a matrix down to the combinations that have the selected values. Returns `None` if no
/// combination matches.
///
/// Values that contain variables are unknown until the run starts, so they are assumed to equal the
/// selected value.
fn select_combinations(
    matrix: &Matrix,
    selected: &SelectedValues,
    budget: &Budget,
) -> Result<Option<Matrix>, Exceeded> {
    // Each param can get a copy of its selected values, and is compared with all of them.
    for param in params_of_matrix(matrix) {
        let Some(values) = selected.get(&param.name) else { continue };
        budget.charge(values)?;
        let size = budget.charge_reading(values)? + budget.charge_reading(param)?;
        budget.charge_operations(size.saturating_mul(values.len()))?;
    }
    let mut matrix = matrix.clone();
    for param in &mut matrix.params {
        let mut values = match &param.value {
            ParamValue::Array(values) => values.clone(),
            other => other.as_str().map(str::to_owned).into_iter().collect(),
        };
        if let Some(selected) = selected.get(&param.name)
            && values.iter().any(|value| has_variable(value))
        {
            values.retain(|value| !has_variable(value) && !selected.contains(value));
            values.extend(selected.iter().cloned());
        }
        param.value = ParamValue::Array(values);
    }
    for param in matrix.include.iter_mut().flat_map(|include| &mut include.params) {
        if let Some([selected, ..]) = selected.get(&param.name).map(Vec::as_slice)
            && param.value.as_str().is_some_and(has_variable)
        {
            param.value = selected.as_str().into();
        }
    }
    let is_selected = |param: &Param| {
        let wanted = selected.get(&param.name);
        wanted.is_none_or(|values| {
            values.iter().any(|value| param.value.as_str() == Some(value.as_str()))
        })
    };
    let mut kept = combinations(&matrix, budget)?;
    // Each combination is compared with the whole matrix.
    budget.charge_operations(budget.charge_reading(&matrix)?.saturating_mul(kept.len()))?;
    kept.retain(|combination| {
        let has_param = |name: &String| combination.params.iter().any(|it| it.name == *name);
        selected.keys().all(has_param) && combination.params.iter().all(is_selected)
    });
    let is_array = |param: &Param| param.value.as_str().is_some_and(|it| it.contains("[*]"));
    if kept.is_empty() {
        return Ok(None);
    }
    if kept.iter().flat_map(|combination| &combination.params).any(is_array) {
        // The combinations cannot be listed, because a variable can have any number of values.
        for param in &mut matrix.params {
            if let ParamValue::Array(values) = &mut param.value {
                values.retain(|value| {
                    let param = Param { name: param.name.clone(), value: value.as_str().into() };
                    kept.iter().any(|combination| combination.params.contains(&param))
                });
            }
        }
        matrix.include.retain(|include| include.params.iter().all(is_selected));
        return Ok(Some(matrix));
    }
    let include = kept.into_iter().map(|combination| {
        let all = matrix.include.iter().filter(|include| {
            include.params.iter().all(|param| combination.params.contains(param))
        });
        let names: Vec<&str> = all.map(|include| include.name.as_str()).collect();
        let names = names.join(" ");
        let name = names[..names.floor_char_boundary(MAX_NAME_BYTES)].trim().to_owned();
        IncludeParams { name, params: combination.params }
    });
    Ok(Some(Matrix { params: Vec::new(), include: include.collect() }))
}

fn has_variable(value: &str) -> bool {
    value.contains("$(")
}

fn no_combination_error(task: &str, matrix: &Matrix, selected: &SelectedValues) -> Error {
    let wanted = selected.iter().map(|(name, values)| format!("{name}={}", values.join(",")));
    let wanted = wanted.collect::<Vec<_>>().join(" and ");
    let known = selected.keys().map(|name| {
        let params = params_of_matrix(matrix).filter(|param| param.name == *name);
        let values: BTreeSet<&str> = params
            .flat_map(|param| match &param.value {
                ParamValue::Array(values) => values.iter().map(String::as_str).collect(),
                other => Vec::from_iter(other.as_str()),
            })
            .collect();
        format!("{name} can be {}", Vec::from_iter(values).join(", "))
    });
    let known = known.collect::<Vec<_>>().join("; ");
    let message = format!("the matrix of task {task:?} has no combination with {wanted}");
    Error::request("params", codes::INVALID_PARAM, message).hint(known)
}

/// The results and statuses of other tasks that a task refers to. The other tasks do not run, so
/// the user must pass the values.
#[derive(Default)]
struct RequiredResults {
    results: BTreeSet<(String, String)>,
    /// The variables that refer to the status of other tasks, for example `tasks.build.status` and
    /// `tasks.status`.
    outcomes: BTreeSet<String>,
    /// The variables that count the TaskRuns or the results of a matrix.
    lengths: BTreeSet<String>,
}

impl RequiredResults {
    /// `runs_whole_matrix` is false if the user has selected some combinations of the task.
    fn of_task(task: &PipelineTask, runs_whole_matrix: bool) -> RequiredResults {
        // References contain no characters that JSON escapes.
        let text = json!(task).to_string();
        let mut required = RequiredResults::default();
        for expression in expressions(&text) {
            if let Some(reference) = parse(expression) {
                required.results.insert((reference.pipeline_task, reference.result));
            } else if expression.starts_with("tasks.")
                && (expression.ends_with(".status") || expression.ends_with(".reason"))
            {
                required.outcomes.insert(expression.to_owned());
            }
            let is_unknown_length = match TaskVariable::parse(expression) {
                Some(TaskVariable::MatrixLength { task: name }) => {
                    name != task.name || !runs_whole_matrix
                }
                variable => matches!(variable, Some(TaskVariable::ResultLength { .. })),
            };
            if is_unknown_length {
                required.lengths.insert(expression.to_owned());
            }
        }
        required
    }

    /// Returns the param names under which the user can supply the results and statuses of other
    /// tasks.
    fn names(&self) -> impl Iterator<Item = String> {
        let results = self.results.iter().map(|(task, result)| param_name(task, result));
        results.chain(self.outcomes.iter().chain(&self.lengths).cloned())
    }

    /// Reads the results and statuses of other tasks from the request. Also returns the names of
    /// results that the request does not contain.
    fn read_values(
        &self,
        request: &RunRequest,
    ) -> Result<(BTreeMap<String, ParamValue>, Vec<String>)> {
        let mut given = BTreeMap::new();
        let mut missing = Vec::new();
        let requested = params::texts_by_name(request);
        for name in self.names() {
            if let Some(texts) = requested.get(name.as_str()) {
                let value = params::parse_value(request.front, &name, "", texts)?;
                given.insert(name, value);
            } else if self.outcomes.contains(&name) {
                given.insert(name, DEFAULT_STATUS.into());
            } else {
                missing.push(name);
            }
        }
        Ok((given, missing))
    }

    /// Substitutes the user-supplied values for references to other tasks, as if those tasks had
    /// run.
    fn replace_references(
        &self,
        task: &mut PipelineTask,
        given: &BTreeMap<String, ParamValue>,
        budget: &Budget,
    ) {
        let results: Vec<ResolvedRef> = self
            .results
            .iter()
            .filter_map(|(task, result)| {
                let value = given.get(&param_name(task, result))?.clone();
                let reference = ResultRef {
                    pipeline_task: task.clone(),
                    result: result.clone(),
                    index: None,
                    property: None,
                };
                Some(ResolvedRef { reference, value, task_run: String::new() })
            })
            .collect();
        let mut with = replacements(&results, budget);
        for outcome in &self.outcomes {
            let value = given.get(outcome).and_then(ParamValue::as_str).unwrap_or(DEFAULT_STATUS);
            with.set(outcome.clone(), value);
        }
        for length in &self.lengths {
            if let Some(value) = given.get(length).and_then(ParamValue::as_str) {
                with.set(length.clone(), value);
            }
        }
        apply_to_pipeline_task(task, &with);
    }
}

fn param_name(task: &str, result: &str) -> String {
    format!("tasks.{task}.results.{result}")
}

fn uses_param(task: &PipelineTask, name: &str) -> bool {
    const PARAM_REFERENCES: &[&str] = &["params.", "params[\"", "params['"];
    let (outside, embedded) = split_task(task);
    let is_own = task.task_spec.as_ref().is_some_and(|embedded| {
        embedded.task_spec.params.iter().any(|declared| declared.name == name)
    });
    mentions(&outside, PARAM_REFERENCES, name)
        || !is_own && mentions(&embedded, PARAM_REFERENCES, name)
}

/// Returns whether a task binds a workspace of its Pipeline, or refers to it in its `taskSpec`.
pub fn uses_workspace(task: &PipelineTask, name: &str) -> bool {
    let is_bound = task.workspaces.iter().any(|binding| match binding.workspace.as_str() {
        "" => binding.name == name,
        workspace => workspace == name,
    });
    is_bound || mentions(&split_task(task).1, &["workspaces."], name)
}

/// Splits a task into its own fields and its embedded `taskSpec`.
fn split_task(task: &PipelineTask) -> (Value, Value) {
    let mut outside = json!(task);
    let embedded = outside["taskSpec"].take();
    (outside, embedded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selected_value_is_charged_before_it_is_copied() {
        let include = vec![json!({"params": [{"name": "a", "value": "$(params.b)"}]}); 100];
        let matrix = serde_json::from_value(json!({"include": include})).unwrap();
        let selected = [("a".to_owned(), vec!["x".repeat(1 << 20)])].into();
        let budget = Budget::new();
        assert_eq!(select_combinations(&matrix, &selected, &budget), Err(Exceeded::Size));
    }

    /// The combinations of a matrix that the params select, or `None` if there are none.
    fn selected(matrix: Value, params: &[(&str, &str)]) -> Option<Vec<String>> {
        let matrix: Matrix = serde_json::from_value(matrix).expect("a matrix");
        let mut values = SelectedValues::new();
        for (name, value) in params {
            values.entry((*name).to_owned()).or_default().push((*value).to_owned());
        }
        let matrix = select_combinations(&matrix, &values, &Budget::new()).unwrap()?;
        let shown = combinations(&matrix, &Budget::new()).unwrap().into_iter().map(|combination| {
            let values = combination.params.iter();
            let values = values.map(|param| param.value.as_str().unwrap_or("?").to_owned());
            values.collect::<Vec<_>>().join(" ")
        });
        Some(shown.collect())
    }

    #[test]
    fn params_select_the_combinations_of_a_matrix() {
        let matrix = json!({
            "params": [
                {"name": "os", "value": ["linux", "mac"]},
                {"name": "python", "value": ["3.11", "3.12"]},
            ],
            "include": [
                {"name": "signed", "params": [{"name": "os", "value": "mac"}, {"name": "key", "value": "k"}]},
                {"name": "old", "params": [{"name": "os", "value": "bsd"}, {"name": "python", "value": "2.7"}]},
            ],
        });
        type Case<'a> = (&'a [(&'a str, &'a str)], Option<&'a [&'a str]>);
        let cases: [Case<'_>; 8] = [
            (&[("python", "3.12")], Some(&["linux 3.12", "k mac 3.12"])),
            (&[("python", "3.12"), ("os", "linux")], Some(&["linux 3.12"])),
            (&[("os", "mac"), ("os", "bsd")], Some(&["k mac 3.11", "k mac 3.12", "bsd 2.7"])),
            (&[("key", "k")], Some(&["k mac 3.11", "k mac 3.12"])),
            (&[("python", "2.7")], Some(&["bsd 2.7"])),
            (&[("python", "3.13")], None),
            (&[("python", "2.7"), ("os", "linux")], None),
            (&[("key", "k"), ("os", "linux")], None),
        ];
        for (params, expected) in cases {
            let expected = expected.map(|all| all.iter().map(|it| (*it).to_owned()).collect());
            assert_eq!(selected(matrix.clone(), params), expected, "{params:?}");
        }
    }

    #[test]
    fn values_with_variables_match_every_selected_value() {
        let matrix = json!({"params": [
            {"name": "os", "value": "$(params.systems[*])"},
            {"name": "python", "value": ["3.11", "3.12"]},
            {"name": "mode", "value": ["fast", "$(params.mode)"]},
        ]});
        let select = |params| selected(matrix.clone(), params);
        let python = select(&[("python", "3.12")]).expect("combinations");
        assert_eq!(
            python,
            ["fast $(params.systems[*]) 3.12", "$(params.mode) $(params.systems[*]) 3.12",]
        );
        let one = select(&[("python", "3.11"), ("os", "bsd"), ("mode", "slow")]);
        assert_eq!(one, Some(vec!["slow bsd 3.11".to_owned()]));
        assert_eq!(select(&[("python", "3.13"), ("os", "bsd")]), None);
    }
}
