//! Warns about texts that are valid in Tekton, but probably do not do what the author expects:
//! variables in the syntax of other systems, invalid image names, characters that a shell does not
//! treat as white space, and scripts that use features of another shell.

use std::collections::BTreeSet;

use crate::load::{Diagnostic, Document, Node, Severity, Span, Value, with_annotations};
use crate::object::Object;
use crate::unknown_variables::{self, MAX_VARIABLE_LENGTH};
use crate::{codes, script};

/// Maximum number of warnings. The position of each one is searched in the text.
const MAX_WARNINGS: usize = 100;

/// Returns a warning for each text that is valid, but probably does not do what the author expects.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (document, is_template) in with_annotations(documents) {
        let has_steps = matches!(
            document.object,
            Object::Task(_)
                | Object::Pipeline(_)
                | Object::TaskRun(_)
                | Object::PipelineRun(_)
                | Object::StepAction(_)
        );
        if has_steps {
            let mut names = DeclaredNames { is_template, ..DeclaredNames::default() };
            names.collect(&document.root);
            check_node(document, &names, "", &document.root, &mut found);
            found.extend(script::check(document));
        }
    }
    found
}

/// The names declared in a document, used to recognise Tekton variables written in another system's
/// syntax.
#[derive(Default)]
struct DeclaredNames<'n> {
    params: BTreeSet<&'n str>,
    workspaces: BTreeSet<&'n str>,
    results: BTreeSet<&'n str>,
    tasks: BTreeSet<&'n str>,
    /// True if the document is written for Pipelines-as-Code, which replaces placeholders such as
    /// `{{ revision }}`.
    is_template: bool,
}

/// The names of Tekton's context variables, which describe the run. They are case-sensitive.
const CONTEXT: [&str; 9] = [
    "context.pipeline.name",
    "context.pipelineRun.name",
    "context.pipelineRun.namespace",
    "context.pipelineRun.uid",
    "context.task.name",
    "context.task.retry-count",
    "context.taskRun.name",
    "context.taskRun.namespace",
    "context.taskRun.uid",
];

impl<'n> DeclaredNames<'n> {
    fn collect(&mut self, node: &'n Node) {
        for item in node.as_seq().unwrap_or_default() {
            self.collect(item);
        }
        for entry in node.as_map().unwrap_or_default() {
            let names = match &*entry.key {
                "params" => Some(&mut self.params),
                "workspaces" => Some(&mut self.workspaces),
                "results" => Some(&mut self.results),
                "tasks" | "finally" => Some(&mut self.tasks),
                _ => None,
            };
            if let Some(names) = names {
                let items = entry.value.as_seq().unwrap_or_default();
                names.extend(items.iter().filter_map(|item| item.get("name")?.as_str()));
            }
            self.collect(&entry.value);
        }
    }

    /// Returns the Tekton variable that the author probably meant, such as `$(params.url)` for
    /// `inputs.url`. Returns `None` if the document declares no such name.
    fn to_tekton_variable(&self, inside: &str) -> Option<String> {
        let path = inside.trim().trim_start_matches('.');
        let parts: Vec<&str> = path.split('.').collect();
        match parts[..] {
            ["param" | "params" | "parameters" | "inputs", name]
            | ["inputs", "params" | "parameters", name]
                if self.params.contains(name) =>
            {
                Some(format!("$(params.{name})"))
            }
            ["workspace" | "workspaces", name, ..] if self.workspaces.contains(name) => {
                let what = parts.get(2).filter(|what| ["bound", "claim", "volume"].contains(*what));
                Some(format!("$(workspaces.{name}.{})", what.unwrap_or(&"path")))
            }
            ["result" | "results", name, ..] if self.results.contains(name) => {
                Some(format!("$(results.{name}.path)"))
            }
            ["task" | "tasks" | "needs", name, "result" | "results" | "outputs", result]
                if self.tasks.contains(name) =>
            {
                Some(format!("$(tasks.{name}.results.{result})"))
            }
            ["context", ..] => {
                let known = CONTEXT.iter().find(|known| known.eq_ignore_ascii_case(path))?;
                Some(format!("$({known})"))
            }
            _ => None,
        }
    }
}

fn check_node(
    document: &Document,
    names: &DeclaredNames<'_>,
    key: &str,
    node: &Node,
    found: &mut Vec<Diagnostic>,
) {
    match &node.value {
        Value::Seq(items) => {
            items.iter().for_each(|item| check_node(document, names, key, item, found));
        }
        Value::Map(entries) => {
            // Variables are not replaced in these fields, which only contain information for
            // people.
            let said = entries.iter().filter(|entry| {
                !matches!(&*entry.key, "metadata" | "description" | "displayName" | "status")
            });
            said.for_each(|entry| check_node(document, names, &entry.key, &entry.value, found));
        }
        Value::String(text) => {
            for (part, meant) in find_foreign_variables(text, names) {
                let message = format!("{part} is not a Tekton variable, so it is not replaced");
                let help = format!("write {meant}");
                add_warning(document, node, part, message, help, found);
            }
            match key {
                "script" => check_script_characters(document, node, text, found),
                "image" => check_image_name(document, node, text, found),
                "value" | "input" | "values" => check_prefixes(document, node, text, found),
                _ => {}
            }
        }
        _ => {}
    }
}

/// Adds a warning for each text such as `$(foo.bar)` in a Pipeline, which is probably a misspelled
/// variable. A text without a dot, such as `$(whoami)`, is a command or an environment variable.
fn check_prefixes(document: &Document, node: &Node, text: &str, found: &mut Vec<Diagnostic>) {
    if !matches!(document.object, Object::Pipeline(_) | Object::PipelineRun(_)) {
        return;
    }
    let is_of_task = |name: &&str| name.starts_with("inputs.");
    for name in unknown_variables::find(text, true).filter(|it| !is_of_task(it)).take(MAX_WARNINGS)
    {
        let part = format!("$({name})");
        let message = format!("{part} is not a Tekton variable, so it is not replaced");
        let help = "the variables of a Pipeline begin with params, tasks, context or workspaces";
        add_warning(document, node, &part, message, help.to_owned(), found);
    }
}

/// Finds variables in the syntax of other systems, such as `${{ inputs.url }}`. Returns each of
/// them with the Tekton variable that the author probably meant.
fn find_foreign_variables<'t>(text: &'t str, names: &DeclaredNames<'_>) -> Vec<(&'t str, String)> {
    const BRACKETS: [(&str, &str); 4] = [("${{", "}}"), ("{{", "}}"), ("${", "}"), ("$(", ")")];
    let mut found = Vec::new();
    for (open, close) in BRACKETS {
        // Other warnings already cover the placeholders of Pipelines-as-Code.
        if names.is_template && open == "{{" {
            continue;
        }
        for (at, _) in text.match_indices(open) {
            let rest = &text[at + open.len()..];
            let near = &rest[..rest.floor_char_boundary(MAX_VARIABLE_LENGTH)];
            let Some(inside) = near.find(close).map(|end| &near[..end]) else { continue };
            let is_part = open == "{{" && text[..at].ends_with('$');
            if is_part || open == "$(" && is_tekton_variable(inside) {
                continue;
            }
            if let Some(meant) = names.to_tekton_variable(inside) {
                found.push((&text[at..at + open.len() + inside.len() + close.len()], meant));
            }
        }
    }
    found
}

/// Returns true if Tekton replaces this variable or reports an error for it, so that no warning is
/// necessary. `inside` is the text between `$(` and `)`.
fn is_tekton_variable(inside: &str) -> bool {
    const BEGINNINGS: [&str; 4] = ["params.", "workspaces.", "results.", "inputs.params."];
    let of_task = [".results.", ".outputs", ".inputs"];
    let is_result = inside.starts_with("tasks.") && of_task.iter().any(|it| inside.contains(it));
    (is_result || BEGINNINGS.iter().any(|it| inside.starts_with(it)) || CONTEXT.contains(&inside))
        && !inside.ends_with(char::is_whitespace)
}

/// Adds a warning if a script contains Windows line endings or no-break spaces, which shells do not
/// treat as white space.
fn check_script_characters(
    document: &Document,
    node: &Node,
    text: &str,
    found: &mut Vec<Diagnostic>,
) {
    if text.contains("\r\n") {
        let message = "this script has Windows line endings; the shell treats each \\r as part of the last word of a line";
        let help = "remove the \\r characters, or write the script as a block after `|`";
        add_warning(document, node, "\\r", message.to_owned(), help.to_owned(), found);
    }
    let blank = text.lines().find_map(|line| {
        let at = line.find('\u{a0}')?;
        let is_open = |quote: char| line[..at].matches(quote).count() % 2 == 1;
        let is_text = is_open('"') || is_open('\'') || line.trim_start().starts_with('#');
        (!is_text).then(|| &line[at..at + '\u{a0}'.len_utf8()])
    });
    if let Some(blank) = blank {
        let message = "this is a no-break space (U+00A0), which the shell treats as part of a word";
        let help = "replace it with a normal space; text copied from web pages often contains no-break spaces";
        add_warning(document, node, blank, message.to_owned(), help.to_owned(), found);
    }
}

/// Adds a warning if the name of an image is not valid, for example because of upper-case letters.
fn check_image_name(document: &Document, node: &Node, text: &str, found: &mut Vec<Diagnostic>) {
    if text.contains(['$', '{']) {
        return;
    }
    let (name, has_scheme) = match text.split_once("://") {
        Some((_, name)) => (name, true),
        None => (text, false),
    };
    // The host name before the first slash and the tag can contain upper-case letters.
    let path = name.split_once('/').map_or(name, |(_, path)| path);
    let path = path.split([':', '@']).next().unwrap_or_default();
    let wrong = match text {
        _ if has_scheme => "an image name must not start with a scheme such as https://",
        _ if text.contains(char::is_whitespace) => "an image name must not contain spaces",
        _ if path.contains(|c: char| c.is_uppercase()) => "an image name must be in lower case",
        _ => return,
    };
    let name: String = name.split_whitespace().collect();
    let right = match path.contains(|c: char| c.is_uppercase()) {
        true => name.replace(path, &path.to_lowercase()),
        false => name,
    };
    add_warning(document, node, text, wrong.to_owned(), format!("write {right}"), found);
}

/// Adds a warning about a part of a string, unless there is already a warning with the same
/// message.
fn add_warning(
    document: &Document,
    node: &Node,
    part: &str,
    message: String,
    help: String,
    found: &mut Vec<Diagnostic>,
) {
    let source = &document.source;
    let is_known = |it: &Diagnostic| it.message == message && it.source == *source;
    if found.len() >= MAX_WARNINGS || found.iter().any(is_known) {
        return;
    }
    let Span { start, end, .. } = node.span;
    let written = source.text.get(start as usize..end as usize).unwrap_or_default();
    let place = written.find(part).map(|at| node.span.part(written, at, part.len()));
    found.push(Diagnostic {
        severity: Severity::Warning,
        span: place.unwrap_or(node.span),
        help: Some(help),
        ..document.diagnostic(codes::TEXT_LITERAL, message, "")
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    #[test]
    fn a_param_can_contain_a_shell_command() {
        let text = "{apiVersion: tekton.dev/v1, kind: Pipeline, metadata: {name: p}, spec: {tasks: [\
            {name: a, taskRef: {name: t}, params: [{name: p, value: '$(whoami) $(parms.user)'}]}]}}";
        let flags = FeatureFlags::default();
        let loaded = load(&[Source { name: "p.yaml".to_owned(), text: text.into() }], &flags);
        assert!(crate::validate::validate_document(&loaded.bundle.documents[0], &flags).is_empty());
        let warnings = check(&loaded.bundle.documents);
        let messages: Vec<&str> = warnings.iter().map(|warning| &*warning.message).collect();
        assert_eq!(messages, ["$(parms.user) is not a Tekton variable, so it is not replaced"]);
    }

    fn find_warnings(script: &str) -> Vec<String> {
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  description: ${{params.who}}\n  params: [{{name: who}}]\n  workspaces: [{{name: src}}]\n  results: [{{name: tag}}]\n  steps:\n  - image: a\n    script: {script}\n"
        );
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let loaded = load(&[source], &FeatureFlags::default());
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        let found = check(&loaded.bundle.documents);
        let show = |it: &Diagnostic| {
            format!("{}:{} {}", it.span.line, it.span.column, it.help.clone().unwrap_or_default())
        };
        found.iter().map(show).collect()
    }

    #[test]
    fn variables_of_other_systems_are_reported() {
        for (script, expected) in [
            ("echo ${params.who}", &["11:18 write $(params.who)"][..]),
            ("echo ${{ params.who }}", &["11:18 write $(params.who)"]),
            ("'{{inputs.parameters.who}}'", &["11:14 write $(params.who)"]),
            ("ls $( workspaces.src.path )", &["11:16 write $(workspaces.src.path)"]),
            ("ls $(workspace.src.path)", &["11:16 write $(workspaces.src.path)"]),
            ("date > ${results.tag.path}", &["11:20 write $(results.tag.path)"]),
            ("echo $(context.taskrun.name)", &["11:18 write $(context.taskRun.name)"]),
            (
                "echo $(params.who) $(context.taskRun.name) ${who} $(who) ${{ github.sha }} ${params.other}",
                &[],
            ),
            ("echo $(inputs.params.who) $(workspaces.src.path) ${who:-params.who}", &[]),
        ] {
            assert_eq!(find_warnings(script), expected, "{script}");
        }
    }

    #[test]
    fn invalid_image_names_are_reported() {
        for (image, right) in [
            ("docker://alpine:3", Some("alpine:3")),
            ("https://ghcr.io/a/b", Some("ghcr.io/a/b")),
            ("Alpine:Latest", Some("alpine:Latest")),
            ("ghcr.io/Acme/App@sha256:0A", Some("ghcr.io/acme/app@sha256:0A")),
            ("'alpine '", Some("alpine")),
            ("localhost:5000/app:V1", None),
            ("$(params.Image)", None),
        ] {
            let text = format!(
                "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec: {{steps: [{{image: {image}}}]}}\n"
            );
            let source = Source { name: "a.yaml".to_owned(), text: text.into() };
            let found = check(&load(&[source], &FeatureFlags::default()).bundle.documents);
            let help = found.first().and_then(|it| it.help.clone());
            assert_eq!(help, right.map(|right| format!("write {right}")), "{image}");
        }
    }

    #[test]
    fn results_of_other_systems_are_reported() {
        let text = "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {name: p}\nspec:\n  tasks:\n  - {name: build, taskRef: {name: build}}\n  - name: deploy\n    taskRef: {name: deploy}\n    params: [{name: a, value: $(tasks.build.result.tag)}, {name: b, value: $(tasks.build.results.tag)}, {name: c, value: $(tasks.build.outputs.image)}]\n";
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let found = check(&load(&[source], &FeatureFlags::default()).bundle.documents);
        let helps: Vec<_> = found.iter().filter_map(|it| it.help.as_deref()).collect();
        assert_eq!(helps, ["write $(tasks.build.results.tag)"]);
    }

    #[test]
    fn unusual_white_space_in_scripts_is_reported() {
        assert!(find_warnings("\"echo a\\r\\necho b\\r\\n\"")[0].starts_with("11:"));
        assert!(find_warnings("echo\u{a0}hi")[0].starts_with("11:17 replace it with"));
        assert_eq!(find_warnings("echo \"fini\u{a0}!\" # a\u{a0}b")[..], [""; 0]);
    }
}
