//! Computes the results of a Pipeline from the results of its tasks.

use crate::budget::{Budget, Exceeded};
use crate::resultref::{expressions, parse_result_name};
use crate::substitute::{Kinds, Replacements};
use crate::v1::{ParamValue, PipelineResult, PipelineRunResult, TaskRunResult};

/// The results of a finished PipelineRun, and the errors in their references.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PipelineResults {
    /// The results with their values, for `status.results` of the PipelineRun.
    pub results: Vec<PipelineRunResult>,
    /// The names of pipeline results that reference a missing task result. Any entry causes the
    /// PipelineRun to fail. Names can repeat, as in Tekton's message.
    pub invalid: Vec<String>,
}

impl PipelineResults {
    /// Returns the reason why the PipelineRun fails, or `None` if all its results are valid. `run`
    /// is the name of the PipelineRun.
    pub fn rejection(&self, run: &str) -> Option<crate::Rejection> {
        (!self.invalid.is_empty()).then(|| {
            crate::Rejection::new(
                "CouldntGetPipelineResult",
                format!(
                    "Failed to get PipelineResult from TaskRun Results for PipelineRun {run}: invalid pipelineresults {}, the referenced results don't exist",
                    crate::rejection::go_list(&self.invalid)
                ),
            )
        })
    }
}

/// Computes the results of a finished PipelineRun from the results of its tasks. `results_of`
/// returns the results of a task by its name. `status_of` returns the status of a task:
/// `Succeeded`, `Failed` or `None`.
pub fn pipeline_results<'a>(
    declared: &[PipelineResult],
    results_of: impl Fn(&str) -> Option<&'a [TaskRunResult]>,
    status_of: impl Fn(&str) -> Option<&'a str>,
    budget: &Budget,
) -> Result<PipelineResults, Exceeded> {
    let mut found = PipelineResults::default();
    let mut with = Replacements::new(budget);
    for result in declared {
        let mut references: Vec<&str> = Vec::new();
        crate::resultref::visit_value(&result.value, &mut |text| {
            references.extend(expressions(text));
        });
        if references.is_empty() {
            continue;
        }
        let mut is_valid = true;
        for reference in references {
            // Each invalid reference adds the name of the result to the error message.
            budget.charge_size(result.name.len())?;
            match set_reference(&mut with, reference, &results_of) {
                ReferenceState::Valid => {}
                ReferenceState::NoResult { task } => {
                    is_valid = false;
                    // A missing result is only an error if the task has succeeded.
                    if status_of(task).is_none_or(|status| status == "Succeeded") {
                        found.invalid.push(result.name.clone());
                    }
                }
                ReferenceState::Invalid => {
                    is_valid = false;
                    found.invalid.push(result.name.clone());
                }
            }
        }
        if is_valid {
            let mut value = result.value.clone();
            with.apply_to_value(&mut value, Kinds::All);
            found.results.push(PipelineRunResult { name: result.name.clone(), value });
        }
    }
    budget.check()?;
    Ok(found)
}

enum ReferenceState<'r> {
    Valid,
    NoResult { task: &'r str },
    Invalid,
}

fn set_reference<'r, 'a>(
    with: &mut Replacements<'_>,
    reference: &'r str,
    results_of: impl Fn(&str) -> Option<&'a [TaskRunResult]>,
) -> ReferenceState<'r> {
    let parts: Vec<&str> = reference.split('.').collect();
    let (task, name, key) = match parts.as_slice() {
        ["tasks" | "finally", task, "results", name] => (*task, *name, None),
        ["tasks" | "finally", task, "results", name, key] => (*task, *name, Some(*key)),
        _ => return ReferenceState::Invalid,
    };
    let (name, index) = parse_result_name(name);
    let result = results_of(task).and_then(|all| all.iter().find(|r| r.name == name));
    let Some(result) = result else {
        return ReferenceState::NoResult { task };
    };
    if let Some(key) = key {
        return match &result.value {
            ParamValue::Object(entries) if entries.contains_key(key) => {
                with.set(reference, entries[key].clone());
                ReferenceState::Valid
            }
            _ => ReferenceState::Invalid,
        };
    }
    let whole = reference.strip_suffix("[*]").unwrap_or(reference);
    match &result.value {
        ParamValue::String(text) => with.set(reference, text.clone()),
        ParamValue::Array(items) if index == "*" => with.set_array(whole, items.clone()),
        // As in Tekton, an array without an index returns its first item.
        ParamValue::Array(items) => match items.get(index.parse().unwrap_or(0)) {
            Some(item) => with.set(reference, item.clone()),
            None => return ReferenceState::Invalid,
        },
        ParamValue::Object(entries) => with.set_object(whole, entries.clone()),
    }
    ReferenceState::Valid
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(name: &str, value: ParamValue) -> TaskRunResult {
        TaskRunResult { name: name.into(), r#type: value.type_name().into(), value }
    }

    fn declared(value: &str) -> PipelineResult {
        PipelineResult { name: "out".into(), value: value.into(), ..PipelineResult::default() }
    }

    #[test]
    fn pipeline_results_are_computed_like_in_tekton() {
        let produced = [
            result("s", "text".into()),
            result("a", ParamValue::Array(vec!["x".into(), "y".into()])),
            result("o", ParamValue::Object([("k".into(), "v".into())].into())),
        ];
        let value = |text: &str| {
            pipeline_results(
                &[declared(text)],
                |task| (task != "gone").then_some(&produced[..]),
                |task| Some(if task == "bad" { "Failed" } else { "Succeeded" }),
                &Budget::new(),
            )
            .expect("small results")
        };
        for (text, expected) in [
            ("$(tasks.t.results.s)!", Some(ParamValue::from("text!"))),
            ("$(tasks.t.results.a[*])", Some(ParamValue::Array(vec!["x".into(), "y".into()]))),
            ("$(tasks.t.results.a[1])", Some("y".into())),
            ("$(tasks.t.results.o.k)", Some("v".into())),
            (
                "$(tasks.t.results.o[*])",
                Some(ParamValue::Object([("k".into(), "v".into())].into())),
            ),
            ("$(finally.t.results.s)", Some("text".into())),
            ("$(tasks.t.results.a[9])", None),
            ("$(tasks.gone.results.s)", None),
        ] {
            let found = value(text);
            assert_eq!(found.results.first().map(|r| r.value.clone()), expected, "{text}");
            assert_eq!(found.invalid.is_empty(), expected.is_some(), "{text}");
        }
        // A failed task does not have to write its results.
        let found = value("$(tasks.bad.results.none)");
        assert!(found.results.is_empty() && found.invalid.is_empty());
        let found = value("$(tasks.t.results.none)");
        assert_eq!(
            found.rejection("pr").expect("a rejection").message,
            "Failed to get PipelineResult from TaskRun Results for PipelineRun pr: invalid pipelineresults [out], the referenced results don't exist"
        );
    }
}
