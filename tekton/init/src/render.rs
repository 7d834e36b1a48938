//! Formats a pipeline as YAML for people to edit: with comments, and with fields in the usual order.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::import::exchange;
use crate::pipeline::{
    EnvValue, INCREMENTAL_PARAM, Params, Pipeline, Probe, Sidecar, SkippedTask, Step, Task,
    VARIABLE_MARK, When, param_reference,
};
use crate::{Note, shell};

/// The first line of each document. The schema has no extension, so that formatters skip it.
pub const SCHEMA_COMMENT: &str = "# yaml-language-server: $schema=.schema";
/// The comment that keeps Prettier from changing the next key. No format satisfies all its settings.
pub const KEEP_FORMAT: &str = "# prettier-ignore";
/// The length up to which a list of mappings is written on one line.
const MAX_INLINE_LENGTH: usize = 124;
/// The scripts of steps that users have no reason to edit.
const FIXED_COMMANDS: [&str; 2] = ["replaced_by_task", "remove_own_crates || true"];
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

/// Returns the text of the pipeline file. The notes that no skipped step prints become comments at
/// its start, because Prettier would move them at its end.
pub fn render(pipeline: &Pipeline, notes: &[&Note]) -> String {
    let first = pipeline.tasks.iter().find(|task| !task.is_disabled && !task.is_secondary);
    let mut out = Writer(format!("{SCHEMA_COMMENT}\n"));
    if let Some(name) = &pipeline.name {
        out.comment(0, &format!("`tenon run --pipeline {name}` runs only this pipeline."));
    } else if let Some(Task { name, .. }) = first {
        out.comment(0, &format!("`tenon run` runs all tasks. `tenon run --task {name}` runs one."));
    }
    out.notes(pipeline, notes);
    out.line(0, &format!("apiVersion: tekton.dev/v1\nkind: Pipeline\n{KEEP_FORMAT}\nmetadata:"));
    out.field(2, "name", pipeline.name.as_deref().unwrap_or("ci"));
    out.line(0, &format!("{KEEP_FORMAT}\nspec:"));
    out.params(pipeline);
    out.line(2, "workspaces: [{name: source, description: The directory of the project}]");
    out.line(2, "tasks:");
    for (index, task) in pipeline.tasks.iter().enumerate() {
        if index > 0 {
            out.0.push('\n');
        }
        out.task(task);
    }
    let image = crate::gaps::shared_image(pipeline);
    out.0.extend((!pipeline.skipped.is_empty()).then_some('\n'));
    pipeline.skipped.iter().for_each(|task| out.skipped_task(task, image));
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
        self.line(indent, &format!("# {}", text.trim_end()));
    }

    fn field(&mut self, indent: usize, key: &str, value: &str) {
        self.line(indent, &format!("{key}: {}", quote(value)));
    }

    /// Appends a list whose items are already formatted, unless it is empty.
    fn items(&mut self, indent: usize, key: &str, items: &[String]) {
        let inline = format!("{key}: [{}]", items.join(", "));
        if inline.len() > MAX_INLINE_LENGTH {
            self.line(indent, &format!("{key}:\n- {}", items.join("\n- ")));
        } else if !items.is_empty() {
            self.line(indent, &inline);
        }
    }

    fn notes(&mut self, pipeline: &Pipeline, notes: &[&Note]) {
        let steps = pipeline.tasks.iter().flat_map(|task| &task.steps);
        let lines = steps.flat_map(|step| step.script.lines());
        let shown: BTreeSet<&str> =
            lines.filter_map(|line| line.strip_prefix("skip_step ")).collect();
        let is_shown = |note: &&Note| shown.contains(shell::quote(&note.to_string()).as_str());
        let notes: Vec<&Note> = notes.iter().copied().filter(|note| !is_shown(note)).collect();
        if !notes.is_empty() {
            self.line(
                0,
                "#\n# `tenon init` omitted or changed these parts of the project's files:",
            );
            notes.iter().for_each(|note| self.comment(0, &format!("- {note}")));
        }
    }

    fn params(&mut self, pipeline: &Pipeline) {
        let mut params = Vec::new();
        if pipeline.tasks.iter().any(|task| task.is_disabled) {
            let description = "description: The names of disabled tasks that should run";
            params.push(format!("{{name: enable, type: array, default: [], {description}}}"));
        }
        for name in pipeline.params() {
            let default = if name == INCREMENTAL_PARAM { "false" } else { "" };
            params.push(format!("{{name: {}, default: \"{default}\"}}", quote_in_brackets(name)));
        }
        if !params.is_empty() {
            self.line(2, &format!("params:\n- {}", params.join("\n- ")));
        }
    }

    fn conditions(&mut self, task: &Task) {
        let enable = task.is_disabled.then(|| When::In {
            input: task.name.clone(),
            values: vec![param_reference("enable[*]")],
        });
        let conditions = enable.iter().chain(&task.when).map(|condition| {
            let (input, operator, values) = match condition {
                When::In { input, values } => (input, "in", values),
                When::NotIn { input, values } => (input, "notin", values),
            };
            let input = quote_in_brackets(input);
            format!("{{input: {input}, operator: {operator}, values: {}}}", list(values))
        });
        self.items(4, "when", &conditions.collect::<Vec<_>>());
    }

    fn skipped_task(&mut self, task: &SkippedTask, image: &str) {
        self.field(2, "- name", &task.name);
        let reason = shell::separate_braces(&task.reason, " ");
        self.field(4, "displayName", &format!("Skipped: {reason}"));
        self.line(4, "when: [{input: omitted, operator: notin, values: [omitted]}]");
        let image = quote_in_brackets(image);
        self.line(4, &format!("taskSpec: {{steps: [{{image: {image}, script: exit 1}}]}}"));
    }

    fn task(&mut self, task: &Task) {
        task.comments.iter().for_each(|comment| self.comment(2, comment));
        self.field(2, "- name", &task.name);
        if !task.run_after.is_empty() {
            self.line(4, &format!("runAfter: {}", list(&task.run_after)));
        }
        self.conditions(task);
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
        let mut workspaces = vec!["{name: source}".to_owned()];
        if task.exchanges_files {
            let path = exchange::DIRECTORY;
            workspaces.push(format!("{{name: artifacts, workspace: source, subPath: {path}}}"));
        }
        self.items(4, "workspaces", &workspaces);
        self.line(4, "taskSpec:");
        self.task_spec(task);
    }

    fn matrix(&mut self, combinations: &[Params]) {
        if combinations.is_empty() {
            return;
        }
        let param = |name: &str, value: &str| format!("{{name: {}, value: {value}}}", quote(name));
        if let Some(axes) = find_axes(combinations) {
            let params = axes.iter().map(|(name, values)| param(name, &list(values)));
            let params: Vec<String> = params.collect();
            if let [only] = &params[..] {
                return self.line(4, &format!("matrix: {{params: [{only}]}}"));
            }
            self.line(4, "matrix:");
            return self.items(6, "params", &params);
        }
        self.line(4, "matrix:\n  include:");
        for (index, params) in combinations.iter().enumerate() {
            let params = params.iter().map(|(name, value)| param(name, &quote_in_brackets(value)));
            let params: Vec<String> = params.collect();
            let name = format!("name: combination-{}", index + 1);
            let inline = format!("- {{{name}, params: [{}]}}", params.join(", "));
            if inline.len() <= MAX_INLINE_LENGTH {
                self.line(6, &inline);
            } else {
                self.line(6, &format!("- {name}"));
                self.items(8, "params", &params);
            }
        }
    }

    fn annotations(&mut self, task: &Task) {
        let always = task.steps.iter().filter(|step| step.runs_after_failure);
        let always: Vec<&str> = always.map(|step| step.name.as_str()).collect();
        let fails_fast = task.fails_fast && task.matrix.len() > 1 && !task.may_fail;
        let lists = [
            ("tenon.dev/fail-fast", if fails_fast { "true" } else { "" }.to_owned()),
            ("tenon.dev/job", if task.is_job { "true" } else { "" }.to_owned()),
            ("tenon.dev/allowed-hosts", task.allowed_hosts.clone().unwrap_or_default()),
            ("tenon.dev/always-run", always.join(", ")),
            ("tenon.dev/clean-copy", if task.has_clean_copy { "source" } else { "" }.to_owned()),
            ("tenon.dev/cache-paths", task.cache_paths.join(", ")),
            ("tenon.dev/build-cache-paths", task.build_cache_paths.join(", ")),
            ("tenon.dev/test-reports", task.test_reports.join(", ")),
            (
                "tenon.dev/incomplete-test-reports",
                if task.may_lack_reports { "warn" } else { "" }.to_owned(),
            ),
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
        let results = task.results.iter().map(|name| format!("{{name: {name}}}"));
        self.items(6, "results", &results.collect::<Vec<_>>());
        let names = task.matrix.first().into_iter().flat_map(Params::keys);
        let params: Vec<String> = names.map(|name| format!("{{name: {}}}", quote(name))).collect();
        self.items(6, "params", &params);
        let path = task.source_path.map(|path| format!(", mountPath: {path}")).unwrap_or_default();
        let is_read_only = task.is_source_read_only || task.has_clean_copy;
        let access = if is_read_only { ", readOnly: true" } else { "" };
        let mut workspaces = vec![format!("{{name: source{path}{access}}}")];
        workspaces.extend(task.exchanges_files.then(|| "{name: artifacts}".to_owned()));
        self.items(6, "workspaces", &workspaces);
        if !task.sidecars.is_empty() {
            self.line(6, "sidecars:");
            task.sidecars.iter().for_each(|sidecar| self.sidecar(sidecar));
        }
        if !task.hidden_paths.is_empty() {
            self.line(6, "volumes: [{name: hidden, emptyDir: {}}]");
        }
        self.line(6, "stepTemplate:");
        self.field(8, "image", &task.image);
        self.field(8, "workingDir", &task.working_dir);
        if task.is_privileged {
            self.line(8, "securityContext: {privileged: true}");
        }
        // On Tekton, the step that creates the clean copy fills these mounts, so they must not overlap.
        let mounts = task.hidden_paths.iter().enumerate().map(|(index, path)| {
            format!("{{name: hidden, subPath: \"{index}\", mountPath: {}}}", quote(path))
        });
        self.items(8, "volumeMounts", &mounts.collect::<Vec<_>>());
        self.env(&task.env);
        self.line(6, "steps:");
        task.steps.iter().for_each(|step| self.step(step, task.is_job));
    }

    fn step(&mut self, step: &Step, is_job: bool) {
        let command = to_tekton_text(step.script.trim_end_matches('\n'));
        // Brackets are only used for generated commands, because most edits would need quotes there.
        let is_generated = FIXED_COMMANDS.contains(&command.as_str());
        if is_generated && *step == Step::new(&step.name, &[&command]) {
            return self.line(6, &format!("- {{name: {}, script: {command}}}", quote(&step.name)));
        }
        self.field(6, "- name", &step.name);
        if let Some(name) = &step.display_name {
            self.field(8, "displayName", &shell::separate_braces(name, " "));
        }
        if let Some(image) = step.image {
            self.field(8, "image", image);
        }
        if step.is_root {
            self.line(8, "securityContext: {runAsUser: 0}");
        }
        if step.may_fail {
            self.line(8, "onError: continue");
        }
        if is_job && is_plain_command(&command) {
            self.line(8, &format!("script: {command}"));
        } else {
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
        let mut items = Vec::new();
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
            items.push(format!("{{name: {}, {value}}}", quote_in_brackets(name)));
        }
        self.items(8, "env", &items);
    }
}

/// Returns the values of each param, if a matrix consists of all their combinations.
fn find_axes(combinations: &[Params]) -> Option<Vec<(&String, Vec<String>)>> {
    let mut axes = Vec::new();
    for name in combinations.first()?.keys() {
        let mut seen = BTreeSet::new();
        let values = combinations.iter().filter_map(|params| params.get(name));
        axes.push((name, values.filter(|value| seen.insert(*value)).cloned().collect::<Vec<_>>()));
    }
    let count = axes.iter().try_fold(1_usize, |count, (_, values)| count.checked_mul(values.len()));
    (count == Some(combinations.len())).then_some(axes)
}

/// Returns whether a command can follow `script:` without quotes.
fn is_plain_command(text: &str) -> bool {
    (text.starts_with(|c: char| c.is_ascii_alphabetic()) || text.starts_with("./"))
        && text.chars().all(|c| c.is_ascii_graphic() || c == ' ')
        && (text.contains([' ', '/']) || quote(text) == text)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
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
pub fn quote(text: &str) -> String {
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
