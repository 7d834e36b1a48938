//! Help texts that depend on the fields of an error, which are only known after errors with the
//! same message were combined. Other help texts are in the rules themselves.

use std::collections::BTreeSet;

use super::field_error::FieldError;
use crate::codes;
use crate::load::removed_field;

/// Returns a help text that explains how to fix a validation error, or `None` if Tekton's message
/// is sufficient.
pub fn find(error: &FieldError) -> Option<String> {
    let fields = || error.paths.iter().filter_map(|path| path.rsplit('.').next());
    let names = |wanted: &str| fields().any(|field| field.eq_ignore_ascii_case(wanted));
    let help = match error.code {
        codes::VALIDATE_ONE_OF if names("name") => "this name is already used",
        _ if error.help.is_some() => return error.help.clone(),
        codes::VALIDATE_MISSING_FIELD if names("image") => {
            "each step needs an image: `image: NAME`"
        }
        codes::VALIDATE_MISSING_FIELD if names("steps") => {
            "a task needs at least one step: `steps: [{image: NAME, script: TEXT}]`"
        }
        codes::VALIDATE_ONE_OF if names("taskRef") => {
            "refer to a Task with `taskRef: {name: NAME}`, or define it here with `taskSpec: {steps: …}`"
        }
        codes::VALIDATE_ONE_OF if names("pipelineRef") => {
            "refer to a Pipeline with `pipelineRef: {name: NAME}`, or define it here with `pipelineSpec: {tasks: …}`"
        }
        codes::VALIDATE_ONE_OF if names("emptydir") => {
            "set the type of the workspace; `emptyDir: {}` creates an empty directory for this run"
        }
        codes::VALIDATE_DISALLOWED_FIELD => {
            let helps: BTreeSet<&str> = fields().filter_map(removed_field).collect();
            return (!helps.is_empty()).then(|| Vec::from_iter(helps).join("; "));
        }
        _ => return None,
    };
    Some(help.to_owned())
}

#[cfg(test)]
mod tests {
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};
    use crate::validate::check;

    /// Checks the code and the help text of the only error in a document. An empty `help` means
    /// that there is no help text.
    fn assert_error(kind: &str, name: &str, spec: &str, code: &str, help: &str) {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: {kind}\nmetadata: {{name: '{name}'}}\nspec: {{{spec}}}\n"
        );
        let flags = FeatureFlags::default();
        let loaded = load(&[Source { name: "t.yaml".to_owned(), text: text.into() }], &flags);
        let found = check(&loaded.bundle.documents, &flags);
        let [error] = &found[..] else { panic!("{spec}: {found:?} {:?}", loaded.diagnostics) };
        assert_eq!(error.code, format!("validate/{code}"), "{spec}");
        assert_eq!(error.help.is_none(), help.is_empty(), "{spec}: {:?}", error.help);
        assert!(error.help.as_deref().unwrap_or_default().contains(help), "{spec}: {error:?}");
    }

    #[test]
    fn errors_in_steps_have_a_code_and_a_help_text() {
        for (steps, code, help) in [
            ("", "missing-field", "at least one step"),
            ("{name: s}", "missing-field", "`image: NAME`"),
            ("{name: s, image: x}, {name: s, image: x}", "one-of", "this name"),
            ("{image: x, script: a, command: [a]}", "invalid", "remove `command`"),
            ("{image: x, script: $(params.nothing)}", "unknown-variable", "declare the param"),
            ("{image: x, script: $(context.task.x)}", "unknown-variable", ""),
            ("{image: x, script: $(params.a)}", "variable-use", "pass the array in `args"),
            ("{image: x, args: ['x $(params.a[*])']}", "variable-use", "a separate item"),
            ("{image: x, script: $(step.artifacts.path)}", "feature-flag", "enable-artifacts=true"),
            ("{image: x, stdoutConfig: {path: /x}}", "feature-flag", "enable-api-fields=alpha"),
            ("{image: x, results: [{name: r, type: int}]}", "invalid", "use string, array or"),
        ] {
            let spec = format!("params: [{{name: a, type: array}}], steps: [{steps}]");
            assert_error("Task", "t", &spec, code, help);
        }
    }

    #[test]
    fn errors_in_declarations_have_a_code_and_a_help_text() {
        for (fields, code, help) in [
            ("params: [{name: p, type: int}]", "invalid", "use string, array or object"),
            ("results: [{name: r, type: int}]", "invalid", "use string, array or object"),
            ("params: [{name: p, type: array, default: a}]", "invalid", "put brackets"),
            ("params: [{name: p, type: string, default: [a]}]", "invalid", ""),
            ("params: [{name: p, enum: [a]}]", "feature-flag", "enable-param-enum=true"),
            ("results: [{name: r, type: object}]", "missing-field", ""),
        ] {
            assert_error("Task", "t", &format!("{fields}, steps: [{{image: x}}]"), code, help);
        }
        assert_error("Task", "", "steps: [{image: x}]", "invalid", "set metadata.name");
        assert_error("Task", "T", "steps: [{image: x}]", "invalid", "names can contain");
    }

    #[test]
    fn errors_in_pipelines_and_runs_have_a_code_and_a_help_text() {
        for (fields, code, help) in [
            ("runAfter: [a]", "cycle", ""),
            ("runAfter: [nothing]", "unknown-task", ""),
            ("taskSpec: {steps: [{image: x}]}", "one-of", "keep one of them"),
            ("when: [{input: a, operator: eq, values: [a]}]", "invalid", "`operator: in`"),
            ("when: [{cel: 'true'}]", "feature-flag", "enable-cel-in-whenexpression=true"),
            ("workspaces: [{name: w}]", "invalid", "declare the workspace"),
            ("}], finally: [{name: f, taskRef: {name: t}, runAfter: [a]", "invalid", "same time"),
        ] {
            let spec = format!("tasks: [{{name: a, taskRef: {{name: t}}, {fields}}}]");
            assert_error("Pipeline", "p", &spec, code, help);
        }
        assert_error("PipelineRun", "r", "timeouts: {}", "one-of", "refer to a Pipeline");
        assert_error("TaskRun", "r", "retries: 1", "one-of", "refer to a Task");
        let unbound = "taskRef: {name: t}, workspaces: [{name: w}]";
        assert_error("TaskRun", "r", unbound, "one-of", "`emptyDir: {}`");
    }
}
