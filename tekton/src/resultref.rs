//! Finds references to results (`$(tasks.T.results.R…)`) in the fields of a PipelineTask.
//!
//! Each reference found here becomes an edge of the dependency graph. Variables in
//! `taskRef.params`, `displayName` and `workspaces[].subPath` are replaced too, but as in Tekton,
//! they create no edge.

use crate::k8s::EnvVar;
use crate::v1::{Param, ParamValue, PipelineTask, Sidecar, Step, WhenExpression};

/// A reference to a result of a task, such as `$(tasks.build.results.image)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResultRef {
    /// The name of the PipelineTask that writes the result.
    pub pipeline_task: String,
    /// The name of the result.
    pub result: String,
    /// The index `i` if the reference has the form `R[i]`, which selects an item of an array
    /// result.
    pub index: Option<usize>,
    /// The key if the reference has the form `R.key`, which selects a value of an object result.
    pub property: Option<String>,
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-')
}

/// Returns the length of the variable name that follows `$(`. `bytes` starts after `$(`. Returns
/// `None` if this is not a valid variable.
fn variable_length(bytes: &[u8]) -> Option<usize> {
    let name = bytes.iter().take_while(|byte| is_name_byte(**byte)).count();
    if name == 0 {
        return None;
    }
    let mut end = name;
    if bytes.get(end) == Some(&b'[') {
        let inside = &bytes[end + 1..];
        let length = if inside.first() == Some(&b'*') {
            1
        } else {
            inside.iter().take_while(|byte| byte.is_ascii_digit()).count()
        };
        if length == 0 || inside.get(length) != Some(&b']') {
            return None;
        }
        end += length + 2;
    }
    (bytes.get(end) == Some(&b')')).then_some(end)
}

/// Returns the position of the first `$(` in a text. The search is fast, because most texts contain
/// no `$`.
pub(crate) fn find_open(text: &str) -> Option<usize> {
    let mut from = 0;
    loop {
        let at = from + text[from..].find('$')?;
        if text.as_bytes().get(at + 1) == Some(&b'(') {
            return Some(at);
        }
        from = at + 1;
    }
}

/// Returns all variables in a text without `$(` and `)`, such as `params.x` or
/// `tasks.a.results.b[0]`.
pub fn expressions(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        loop {
            let start = find_open(rest)? + 2;
            let after = &rest[start..];
            match variable_length(after.as_bytes()) {
                Some(length) => {
                    rest = &after[length + 1..];
                    return Some(&after[..length]);
                }
                None => rest = after,
            }
        }
    })
}

/// Returns the remainder of each variable that begins with `start`, such as `.a` for `$(params.a)`
/// and the start `$(params`. Reads each part of the text only once.
pub(crate) fn variables_after<'t>(text: &'t str, start: &'t str) -> impl Iterator<Item = &'t str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        loop {
            rest = rest.split_once(start)?.1;
            if rest.starts_with(['.', '[']) {
                let (inner, after) = std::mem::take(&mut rest).split_once(')')?;
                rest = after;
                return Some(inner);
            }
        }
    })
}

/// Returns the name of the variable, without `$(` and `)`, if the text consists only of one
/// variable.
pub fn exact_expression(text: &str) -> Option<&str> {
    let inner = text.strip_prefix("$(")?;
    let length = variable_length(inner.as_bytes())?;
    (length + 1 == inner.len()).then(|| &inner[..length])
}

/// Returns true if a variable was probably meant as a reference to a result, even if it has a
/// syntax error. `expression` is the variable without `$(` and `)`.
pub fn looks_like_result_ref(expression: &str) -> bool {
    let parts: Vec<&str> = expression.split('.').collect();
    parts.len() >= 4 && matches!(parts[0], "tasks" | "finally") && parts[2] == "results"
}

/// Splits the name of a result with an index, such as `name[1]`, into `name` and `1`. The second
/// part is empty if there is no index.
pub fn parse_result_name(name: &str) -> (&str, &str) {
    match name.strip_suffix(']').and_then(|inner| inner.split_once('[')) {
        Some((base, index)) => (base, index),
        None => (name, ""),
    }
}

/// Parses a variable such as `tasks.build.results.image` as a reference to a result. Returns `None`
/// for other variables.
pub fn parse(expression: &str) -> Option<ResultRef> {
    let rest = expression.strip_prefix("tasks.").or_else(|| expression.strip_prefix("finally."))?;
    parse_result(rest)
}

/// Parses a variable such as `steps.build.results.image` as a reference to the result of a step.
/// The field `pipeline_task` then contains the name of the step.
pub fn parse_step(expression: &str) -> Option<ResultRef> {
    parse_result(expression.strip_prefix("steps.")?)
}

/// Parses a result reference of the form `OWNER.results.NAME`, optionally followed by an index or
/// key. `OWNER` is the name of a task or step.
fn parse_result(rest: &str) -> Option<ResultRef> {
    let mut parts = rest.split('.');
    let owner = parts.next()?;
    if parts.next()? != "results" {
        return None;
    }
    let name = parts.next()?;
    let key = parts.next();
    if parts.next().is_some() {
        return None;
    }
    // As in Tekton, an index is ignored if the reference also has a key.
    let (result, index) = if key.is_some() { (name, "") } else { parse_result_name(name) };
    Some(ResultRef {
        pipeline_task: owner.to_owned(),
        result: result.to_owned(),
        // In Tekton, an index that is too large for an integer becomes 0.
        index: (!index.is_empty() && index != "*").then(|| index.parse().unwrap_or(0)),
        property: key.map(str::to_owned),
    })
}

/// Calls `visit` with each string in the value of a param that can refer to results.
pub fn visit_value<'a>(value: &'a ParamValue, visit: &mut impl FnMut(&'a str)) {
    match value {
        ParamValue::String(text) => visit(text),
        ParamValue::Array(items) => items.iter().for_each(|item| visit(item)),
        ParamValue::Object(entries) => entries.values().for_each(|item| visit(item)),
    }
}

/// Calls `visit` with each string of a `when` expression that can refer to results.
pub fn visit_when<'a>(when: &'a WhenExpression, visit: &mut impl FnMut(&'a str)) {
    visit(&when.input);
    visit(&when.cel);
    when.values.iter().for_each(|value| visit(value));
}

fn visit_env<'a>(env: &'a [EnvVar], visit: &mut impl FnMut(&'a str)) {
    for variable in env {
        visit(&variable.value);
        if let Some(source) = &variable.value_from {
            for selector in
                [&source.secret_key_ref, &source.config_map_key_ref].into_iter().flatten()
            {
                visit(&selector.key);
                visit(&selector.name);
            }
        }
    }
}

fn visit_step<'a>(step: &'a Step, visit: &mut impl FnMut(&'a str)) {
    visit(&step.name);
    visit(&step.image);
    visit(&step.image_pull_policy);
    visit(&step.script);
    visit(&step.working_dir);
    step.command.iter().for_each(|text| visit(text));
    step.args.iter().for_each(|text| visit(text));
    visit_env(&step.env, visit);
}

fn visit_sidecar<'a>(sidecar: &'a Sidecar, visit: &mut impl FnMut(&'a str)) {
    visit(&sidecar.name);
    visit(&sidecar.image);
    visit(&sidecar.image_pull_policy);
    visit(&sidecar.script);
    visit(&sidecar.working_dir);
    sidecar.command.iter().for_each(|text| visit(text));
    sidecar.args.iter().for_each(|text| visit(text));
    visit_env(&sidecar.env, visit);
}

/// Returns all params that a PipelineTask sets: those in `params`, in `matrix.params` and in
/// `matrix.include`.
pub fn all_params(task: &PipelineTask) -> impl Iterator<Item = &Param> {
    let matrix = task.matrix.iter().flat_map(|matrix| {
        matrix.params.iter().chain(matrix.include.iter().flat_map(|include| include.params.iter()))
    });
    task.params.iter().chain(matrix)
}

/// Calls `visit` with each string of a PipelineTask that can refer to results of other tasks. These
/// references determine for which tasks it must wait.
pub fn visit_task<'a>(task: &'a PipelineTask, visit: &mut impl FnMut(&'a str)) {
    for param in all_params(task) {
        visit_value(&param.value, visit);
    }
    for when in &task.when {
        visit_when(when, visit);
    }
    if let Some(embedded) = &task.task_spec {
        for step in &embedded.task_spec.steps {
            visit_step(step, visit);
        }
        for sidecar in &embedded.task_spec.sidecars {
            visit_sidecar(sidecar, visit);
        }
    }
}

/// Returns all references to results of tasks in a text.
pub fn in_text(text: &str) -> impl Iterator<Item = ResultRef> {
    expressions(text).filter_map(parse)
}

/// Returns all references to results of tasks in the value of a param.
pub fn in_value(value: &ParamValue) -> Vec<ResultRef> {
    let mut refs = Vec::new();
    visit_value(value, &mut |text| refs.extend(in_text(text)));
    refs
}

/// Returns all references to results of other tasks in a PipelineTask, including duplicates. They
/// are in the same order as in Tekton.
pub fn result_refs(task: &PipelineTask) -> Vec<ResultRef> {
    let mut refs = Vec::new();
    visit_task(task, &mut |text| refs.extend(in_text(text)));
    refs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_found_like_in_tekton() {
        for (text, found) in [
            ("$(tasks.a.results.b)", vec!["tasks.a.results.b"]),
            ("x $(a) $(b[0]) $(c[*]) y", vec!["a", "b[0]", "c[*]"]),
            ("$(a b) $(date)", vec!["date"]),
            ("$($(params.x))", vec!["params.x"]),
            ("$(params[\"x\"]) $(", vec![]),
            ("$(a[]) $(a[x])", vec![]),
        ] {
            assert_eq!(expressions(text).collect::<Vec<_>>(), found, "{text}");
        }
    }

    #[test]
    fn result_references_are_parsed() {
        let reference = |task: &str, result: &str, index, property: Option<&str>| {
            Some(ResultRef {
                pipeline_task: task.into(),
                result: result.into(),
                index,
                property: property.map(str::to_owned),
            })
        };
        for (text, expected) in [
            ("tasks.a.results.b", reference("a", "b", None, None)),
            ("tasks.a.results.b[*]", reference("a", "b", None, None)),
            ("tasks.a.results.b[12]", reference("a", "b", Some(12), None)),
            ("tasks.a.results.b.key", reference("a", "b", None, Some("key"))),
            ("finally.a.results.b", reference("a", "b", None, None)),
            ("tasks.a.results.b.c.d", None),
            ("tasks.a.status", None),
            ("tasks.a.matrix.length", None),
            ("steps.a.results.b", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
        assert_eq!(parse_step("steps.a.results.b"), reference("a", "b", None, None));
    }
}
