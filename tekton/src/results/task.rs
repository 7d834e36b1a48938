//! Computes the results of a finished TaskRun from the files that its steps wrote.

use std::collections::BTreeMap;

use crate::rejection::{Rejection, go_map};
use crate::resultref::{exact_expression, parse_step};
use crate::v1::{ParamValue, TaskRunResult, TaskSpec};

/// The result files that a step wrote. The keys are the names of the results, and the values are
/// the contents of the files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepOutput {
    /// The name of the step, or an empty string if it has none.
    pub step: String,
    /// The results of the Task: the files in /tekton/results after the step has ended.
    pub task_results: BTreeMap<String, String>,
    /// The results of the step itself, which are in a separate directory.
    pub step_results: BTreeMap<String, String>,
}

/// The results of a finished TaskRun with their types.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskResults {
    /// The results of the Task for `status.results`. If several steps wrote the same result, the
    /// last value is used.
    pub results: Vec<TaskRunResult>,
    /// The results of each step for `status.steps[].results`.
    pub step_results: Vec<Vec<TaskRunResult>>,
    /// The error for a result that does not match its declared type. It fails the TaskRun even if
    /// all steps succeeded.
    pub rejection: Option<Rejection>,
}

fn typed(name: &str, raw: &str, declared: Option<&str>) -> TaskRunResult {
    let value = if declared == Some("string") {
        ParamValue::String(raw.to_owned())
    } else {
        from_text(raw)
    };
    TaskRunResult { name: name.to_owned(), r#type: value.type_name().to_owned(), value }
}

/// Converts the content of a result file to a value, as Tekton does. JSON arrays and objects of
/// strings are parsed, and everything else is a string.
fn from_text(raw: &str) -> ParamValue {
    match raw.as_bytes().first() {
        Some(b'[') => {
            if let Ok(items) = serde_json::from_str::<Vec<Option<String>>>(raw) {
                let items = items.into_iter().map(Option::unwrap_or_default);
                return ParamValue::Array(items.collect());
            }
        }
        Some(b'{') => {
            if let Ok(entries) = serde_json::from_str::<BTreeMap<String, Option<String>>>(raw) {
                let entries =
                    entries.into_iter().map(|(key, item)| (key, item.unwrap_or_default()));
                return ParamValue::Object(entries.collect());
            }
        }
        _ => {}
    }
    match serde_json::from_str::<Option<String>>(raw) {
        Ok(text) => ParamValue::String(text.unwrap_or_default()),
        Err(_) => ParamValue::String(raw.to_owned()),
    }
}

fn declared_type(r#type: &str) -> &str {
    if r#type.is_empty() { "string" } else { r#type }
}

/// Computes the results of a finished TaskRun from the files that its steps wrote. `spec` is the
/// executed Task, in which StepActions are already replaced.
pub fn task_results(spec: &TaskSpec, steps: &[StepOutput]) -> TaskResults {
    let mut all: Vec<TaskRunResult> = Vec::new();
    let mut step_results = Vec::with_capacity(steps.len());
    let mut positions: BTreeMap<String, usize> = BTreeMap::new();
    let mut add = |result: TaskRunResult| {
        let at = *positions.entry(result.name.clone()).or_insert(all.len());
        match all.get_mut(at) {
            Some(existing) => *existing = result,
            None => all.push(result),
        }
    };
    let mut types: BTreeMap<&str, &str> = BTreeMap::new();
    let mut receivers: BTreeMap<(String, String), &String> = BTreeMap::new();
    for result in &spec.results {
        types.insert(&result.name, declared_type(&result.r#type));
        let expression =
            result.value.as_ref().and_then(ParamValue::as_str).and_then(exact_expression);
        // As in Tekton, if several task results refer to the same step result, only the last one
        // gets the value.
        if let Some(reference) = expression.and_then(parse_step) {
            receivers.insert((reference.pipeline_task, reference.result), &result.name);
        }
    }
    for (i, output) in steps.iter().enumerate() {
        for (name, raw) in &output.task_results {
            add(typed(name, raw, types.get(name.as_str()).copied()));
        }
        let own = spec.steps.get(i);
        let own_results: Vec<TaskRunResult> = output
            .step_results
            .iter()
            .map(|(name, raw)| {
                let declared = own.and_then(|s| s.results.iter().rfind(|r| r.name == *name));
                typed(name, raw, declared.map(|r| declared_type(&r.r#type)))
            })
            .collect();
        if !output.step.is_empty() {
            for result in &own_results {
                if let Some(&name) = receivers.get(&(output.step.clone(), result.name.clone())) {
                    add(TaskRunResult { name: name.clone(), ..result.clone() });
                }
            }
        }
        step_results.push(own_results);
    }
    let rejection = check(spec, &mut all);
    TaskResults { results: all, step_results, rejection }
}

/// Removes results that do not match their declared type, and returns an error that describes them.
fn check(spec: &TaskSpec, results: &mut Vec<TaskRunResult>) -> Option<Rejection> {
    let declared = |name: &str| spec.results.iter().rfind(|result| result.name == name);
    let mut mismatched = Vec::new();
    results.retain(|result| {
        let Some(declaration) = declared(&result.name) else {
            return true;
        };
        let wanted = declared_type(&declaration.r#type);
        if wanted == result.r#type {
            return true;
        }
        mismatched.push(format!(
            " \"{}\": task result is expected to be \"{wanted}\" type but was initialized to a different type \"{}\"",
            result.name, result.r#type
        ));
        false
    });
    if !mismatched.is_empty() {
        mismatched.sort();
        return Some(Rejection::user(
            "TaskRunValidationFailed",
            format!(
                "Provided results don't match declared results; may be invalid JSON or missing result declaration: {}",
                mismatched.join(",")
            ),
        ));
    }
    let mut lacking = BTreeMap::new();
    for result in results.iter() {
        if let (ParamValue::Object(entries), Some(declaration)) =
            (&result.value, declared(&result.name))
            && !entries.is_empty()
        {
            let keys: Vec<String> = declaration
                .properties
                .keys()
                .filter(|key| !entries.contains_key(*key))
                .cloned()
                .collect();
            if !keys.is_empty() {
                lacking.insert(result.name.clone(), keys);
            }
        }
    }
    (!lacking.is_empty()).then(|| {
        Rejection::user(
            "TaskRunValidationFailed",
            format!(
                "missing keys for these results which are required in TaskResult's properties {}",
                go_map(&lacking)
            ),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(json: serde_json::Value) -> TaskSpec {
        serde_json::from_value(json).expect("a TaskSpec")
    }

    fn output(step: &str, task: &[(&str, &str)], own: &[(&str, &str)]) -> StepOutput {
        let map = |entries: &[(&str, &str)]| {
            entries.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
        };
        StepOutput { step: step.into(), task_results: map(task), step_results: map(own) }
    }

    #[test]
    fn strings_are_unchanged_and_the_last_step_overrides_earlier_ones() {
        let spec = spec(serde_json::json!({
            "results": [{"name": "a", "type": "string"}, {"name": "l", "type": "array"}],
            "steps": [{}, {}],
        }));
        let found = task_results(
            &spec,
            &[
                output("", &[("a", "1\n"), ("l", "[\"x\"]\n")], &[]),
                output("", &[("a", "[2]\n")], &[]),
            ],
        );
        assert_eq!(found.rejection, None);
        let shown: Vec<_> = found.results.iter().map(|r| (&*r.name, &r.value)).collect();
        assert_eq!(
            shown,
            [("a", &ParamValue::from("[2]\n")), ("l", &ParamValue::Array(vec!["x".into()]))]
        );
    }

    #[test]
    fn wrong_types_and_missing_keys_are_errors() {
        let array =
            spec(serde_json::json!({"results": [{"name": "r", "type": "array"}], "steps": [{}]}));
        let found = task_results(&array, &[output("", &[("r", "oops")], &[])]);
        assert_eq!(
            found.rejection.expect("a rejection").message,
            "[User error] Provided results don't match declared results; may be invalid JSON or missing result declaration:  \"r\": task result is expected to be \"array\" type but was initialized to a different type \"string\""
        );
        assert!(found.results.is_empty());
        let object = spec(serde_json::json!({
            "results": [{"name": "r", "type": "object", "properties": {"k": {"type": "string"}, "j": {}}}],
            "steps": [{}],
        }));
        let found = task_results(&object, &[output("", &[("r", "{\"j\":\"1\"}")], &[])]);
        assert_eq!(
            found.rejection.expect("a rejection").message,
            "[User error] missing keys for these results which are required in TaskResult's properties map[r:[k]]"
        );
    }

    #[test]
    fn task_results_can_refer_to_step_results() {
        let spec = spec(serde_json::json!({
            "results": [{"name": "out", "type": "string", "value": "$(steps.s.results.r)"}],
            "steps": [{"name": "s", "results": [{"name": "r", "type": "string"}]}],
        }));
        let found = task_results(&spec, &[output("s", &[], &[("r", "v")])]);
        assert_eq!(found.results[0].name, "out");
        assert_eq!(found.results[0].value, "v".into());
        assert_eq!(found.step_results[0][0].name, "r");
    }
}
