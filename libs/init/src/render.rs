//! Formats a pipeline as YAML for people to edit: with comments, and with fields in the usual order.

use std::fmt::Write as _;

use crate::pipeline::{
    EnvValue, Params, Pipeline, Probe, Sidecar, Task, VARIABLE_MARK, param_reference,
};
use crate::{Note, shell};

/// The first words of all Tekton variables, such as `params` in `$(params.url)`.
const VARIABLE_PREFIXES: [&str; 12] = [
    "params",
    "inputs",
    "outputs",
    "resources",
    "results",
    "workspaces",
    "context",
    "credentials",
    "artifacts",
    "tasks",
    "steps",
    "step",
];

/// Returns the text of the pipeline file. The notes become comments at its end.
pub fn render(pipeline: &Pipeline, notes: &[Note]) -> String {
    let first = pipeline.tasks.iter().find(|task| !task.is_disabled);
    let mut out = Writer(String::from("# yaml-language-server: $schema=.schema.json\n"));
    if let Some(Task { name, .. }) = first {
        out.line(0, "#");
        out.comment(0, &format!("`tenon run` runs all tasks. `tenon run --task {name}` runs one."));
    }
    out.line(0, "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata:\n  name: ci\nspec:");
    let has_disabled = pipeline.tasks.iter().any(|task| task.is_disabled);
    if has_disabled || !pipeline.params().is_empty() {
        out.line(2, "params:");
    }
    if has_disabled {
        out.line(2, "- name: enable\n  description: The names of disabled tasks that should run");
        out.line(4, "type: array\ndefault: []");
    }
    for name in pipeline.params() {
        out.line(2, &format!("- name: {}\n  default: \"\"", quote(name)));
    }
    out.line(2, "workspaces:\n- name: source\n  description: The directory of the project");
    out.line(2, "tasks:");
    for (index, task) in pipeline.tasks.iter().enumerate() {
        if index > 0 {
            out.0.push('\n');
        }
        out.task(task);
    }
    if !notes.is_empty() {
        out.0.push('\n');
        out.comment(0, "`tenon init` omitted or changed these parts of the project's files:");
        notes.iter().for_each(|note| out.comment(0, &format!("- {note}")));
    }
    out.0
}

struct Writer(String);

impl Writer {
    /// Appends each line of `text` with an indentation.
    fn line(&mut self, indent: usize, text: &str) {
        for line in text.split('\n') {
            let indent = if line.is_empty() { 0 } else { indent };
            let _ = writeln!(self.0, "{:indent$}{line}", "");
        }
    }

    fn comment(&mut self, indent: usize, text: &str) {
        // In `.tekton/`, even a comment with `{{ revision }}` selects Pipelines-as-Code.
        let text = shell::separate_braces(&text.replace(|c| !is_printable(c), " "), " ");
        self.line(indent, &format!("# {text}"));
    }

    fn field(&mut self, indent: usize, key: &str, value: &str) {
        self.line(indent, &format!("{key}: {}", quote(value)));
    }

    fn task(&mut self, task: &Task) {
        task.comments.iter().for_each(|comment| self.comment(2, comment));
        self.field(2, "- name", &task.name);
        if !task.run_after.is_empty() {
            self.line(4, &format!("runAfter: {}", list(&task.run_after)));
        }
        if task.is_disabled {
            let input = quote(&task.name);
            self.line(4, "when:");
            let values = "[\"$(params.enable[*])\"]";
            self.line(4, &format!("- {{input: {input}, operator: in, values: {values}}}"));
        }
        // Tekton rejects a task that has both fields.
        if task.may_fail {
            self.line(4, "onError: continue");
        } else if task.retries > 0 {
            self.line(4, &format!("retries: {}", task.retries));
        }
        match task.timeout_seconds {
            Some(seconds) if seconds % 60 == 0 => {
                self.line(4, &format!("timeout: {}m", seconds / 60));
            }
            Some(seconds) => self.line(4, &format!("timeout: {seconds}s")),
            None => {}
        }
        self.matrix(&task.matrix);
        self.line(4, "workspaces:\n- name: source");
        self.line(4, "taskSpec:");
        self.task_spec(task);
    }

    fn matrix(&mut self, combinations: &[Params]) {
        let Some(first) = combinations.first() else { return };
        self.line(4, "matrix:");
        if let (1, Some(name)) = (first.len(), first.keys().next()) {
            let values: Vec<String> =
                combinations.iter().flat_map(Params::values).cloned().collect();
            self.line(6, &format!("params:\n- name: {}\n  value: {}", quote(name), list(&values)));
            return;
        }
        self.line(6, "include:");
        for (index, params) in combinations.iter().enumerate() {
            self.line(6, &format!("- name: combination-{}\n  params:", index + 1));
            for (name, value) in params {
                let (name, value) = (quote(name), quote_in_brackets(value));
                self.line(8, &format!("- {{name: {name}, value: {value}}}"));
            }
        }
    }

    fn annotations(&mut self, task: &Task) {
        let lists = [
            ("tenon.dev/inputs", task.inputs.join(", ")),
            ("tenon.dev/cache-paths", task.cache_paths.join(", ")),
            ("tenon.dev/test-reports", task.test_reports.join(", ")),
        ];
        if !task.artifacts.is_empty() || lists.iter().any(|(_, value)| !value.is_empty()) {
            self.line(6, "metadata:\n  annotations:");
        }
        for (name, value) in lists.iter().filter(|(_, value)| !value.is_empty()) {
            self.field(10, name, value);
        }
        if !task.artifacts.is_empty() {
            self.line(10, "tenon.dev/artifacts: |");
        }
        for artifact in &task.artifacts {
            self.field(12, "- name", &artifact.name);
            self.line(14, &format!("path: {}", list(&artifact.paths)));
            artifact
                .options
                .iter()
                .for_each(|(key, value)| self.line(14, &format!("{key}: {value}")));
        }
    }

    fn task_spec(&mut self, task: &Task) {
        self.annotations(task);
        if let Some(params) = task.matrix.first() {
            self.line(6, "params:");
            params.keys().for_each(|name| self.field(6, "- name", name));
        }
        self.line(6, "workspaces:\n- name: source");
        if task.is_source_read_only {
            self.line(8, "readOnly: true");
        }
        if !task.sidecars.is_empty() {
            self.line(6, "sidecars:");
            task.sidecars.iter().for_each(|sidecar| self.sidecar(sidecar));
        }
        self.line(6, "stepTemplate:");
        self.field(8, "image", &task.image);
        self.field(8, "workingDir", &task.working_dir);
        if task.is_privileged {
            self.line(8, "securityContext: {privileged: true}");
        }
        self.env(&task.env);
        self.line(6, "steps:");
        for step in &task.steps {
            self.field(6, "- name", step.name);
            if let Some(image) = step.image {
                self.field(8, "image", image);
            }
            if step.is_root {
                self.line(8, "securityContext: {runAsUser: 0}");
            }
            self.script(&step.script);
        }
    }

    fn script(&mut self, script: &str) {
        let text = to_tekton_text(script);
        let is_block = text.chars().all(|c| is_printable(c) || c == '\n' || c == '\t')
            && !text.starts_with(char::is_whitespace);
        if is_block {
            self.line(8, "script: |");
            self.line(10, text.trim_end_matches('\n'));
        } else {
            self.field(8, "script", script);
        }
    }

    fn sidecar(&mut self, sidecar: &Sidecar) {
        self.field(6, "- name", &sidecar.name);
        self.field(8, "image", &sidecar.image);
        for (key, words) in [("command", &sidecar.command), ("args", &sidecar.args)] {
            if !words.is_empty() {
                let words: Vec<String> = words.iter().map(|it| escape_expansion(it)).collect();
                self.line(8, &format!("{key}: {}", list(&words)));
            }
        }
        self.env(&sidecar.env);
        let probe = match &sidecar.probe {
            Some(Probe::Command(command)) => {
                format!("exec: {{command: [sh, \"-c\", {}]}}", quote_in_brackets(command))
            }
            Some(Probe::Port(port)) => format!("tcpSocket: {{port: {port}}}"),
            None => return,
        };
        self.line(
            8,
            &format!("readinessProbe:\n  {probe}\n  periodSeconds: 1\n  timeoutSeconds: 5"),
        );
    }

    fn env(&mut self, env: &[(String, EnvValue)]) {
        if !env.is_empty() {
            self.line(8, "env:");
        }
        for (name, value) in env {
            let value = match value {
                EnvValue::Text(text) => {
                    format!("value: {}", quote_in_brackets(&escape_expansion(text)))
                }
                EnvValue::Param(name) => {
                    format!("value: {}", quote_in_brackets(&param_reference(name)))
                }
                EnvValue::Secret(key) => format!(
                    "valueFrom: {{secretKeyRef: {{name: ci, key: {}, optional: true}}}}",
                    quote(key)
                ),
            };
            self.line(8, &format!("- {{name: {}, {value}}}", quote_in_brackets(name)));
        }
    }
}

/// Prevents Kubernetes from expanding `$(NAME)` and `$$` in arguments and environment variables.
fn escape_expansion(text: &str) -> String {
    if text.contains("$(") || text.contains("$$") {
        text.replace('$', "$$")
    } else {
        text.to_owned()
    }
}

/// Returns whether user-provided text contains something that Tekton would interpret as a variable.
pub fn has_tekton_variable(text: &str) -> bool {
    text.split("$(").skip(1).any(starts_with_variable_name)
}

/// Returns whether user-provided text contains something like `{{ revision }}`, which would be
/// replaced after a push.
pub fn has_placeholder(text: &str) -> bool {
    let mut rests = text.split("{{").skip(1);
    rests.any(|rest| rest.trim_start().starts_with(|c: char| c.is_ascii_alphabetic()))
}

fn starts_with_variable_name(text: &str) -> bool {
    let mut rests = VARIABLE_PREFIXES.iter().filter_map(|prefix| text.strip_prefix(prefix));
    rests.any(|rest| rest.starts_with(['.', '[']))
}

/// Converts the placeholders in `text` to Tekton variables, and escapes user text that looks like a
/// variable.
///
/// Tekton has no escape syntax, so `$(a.b)` is rewritten as `$( a.b)`. A shell treats both the
/// same.
fn to_tekton_text(text: &str) -> String {
    let mut parts = text.split("$(");
    let mut escaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        escaped.push_str(if starts_with_variable_name(part) { "$( " } else { "$(" });
        escaped.push_str(part);
    }
    escaped.replace(VARIABLE_MARK, "$")
}

fn is_printable(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Formats a string as a YAML scalar. Adds quotes if a parser might otherwise misread it.
fn quote(text: &str) -> String {
    let text = to_tekton_text(text);
    let keywords = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || "/$".contains(c))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:$()@".contains(c))
        && !text.ends_with(':')
        && !keywords.contains(&text.to_ascii_lowercase().as_str());
    if is_plain { text } else { double_quote(&text) }
}

/// Formats a string as a YAML scalar inside `[…]` or `{…}`, where old parsers reject a bare colon.
fn quote_in_brackets(text: &str) -> String {
    if text.contains(':') { double_quote(&to_tekton_text(text)) } else { quote(text) }
}

fn double_quote(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        c if is_printable(c) => c.to_string(),
        c => format!("\\u{:04x}", u32::from(c)),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

fn list(items: &[String]) -> String {
    let items: Vec<String> = items.iter().map(|item| quote_in_brackets(item)).collect();
    format!("[{}]", items.join(", "))
}
