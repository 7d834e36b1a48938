//! Placeholders `{{ name }}`, which Pipelines-as-Code and other tools replace before the YAML is
//! parsed. Here the YAML is parsed first, and then the strings are filled in. A value can therefore
//! never change the structure of the document.
//!
//! [`MaskedText`] makes a text with placeholders parseable, [`visit`] replaces the placeholders in
//! a syntax tree, and [`MissingValues`] reports those without a value.

use std::borrow::Cow;
use std::sync::Arc;

use super::decode::Finding;
use super::likely_cause::RENDER_TEMPLATE_HELP;
use super::node::{Node, Span, Value};
use super::{Document, Source};
use crate::codes;

/// The stand-in text that replaces a `{{ name }}` placeholder during YAML parsing. It is padded
/// with `~` to the placeholder's length.
const MASK: &str = "q~~~~";

/// Maximum number of warnings about placeholders without a value in one document.
const MAX_WARNINGS: usize = 100;
/// A help text quotes at most this many characters of a param's name.
const MAX_QUOTED_NAME: usize = 253;

/// A YAML text in which each placeholder `{{ name }}` is temporarily replaced with a plain word of
/// the same length, so that the YAML parser accepts the text.
pub struct MaskedText<'t> {
    pub text: Cow<'t, str>,
    /// The byte offset and original text of each replaced placeholder.
    placeholders: Vec<(usize, &'t str)>,
}

impl<'t> MaskedText<'t> {
    pub fn new(text: &'t str) -> Self {
        let mut placeholders = Vec::new();
        if text.contains("{{") && !text.contains(MASK) {
            placeholders.extend(in_text(text).filter(|(_, whole)| is_independent_of_quotes(whole)));
        }
        if placeholders.is_empty() {
            return MaskedText { text: Cow::Borrowed(text), placeholders };
        }
        let mut masked = String::with_capacity(text.len());
        for (at, whole) in &placeholders {
            masked.push_str(&text[masked.len()..*at]);
            masked.push_str(&mask(whole.len()));
        }
        masked.push_str(&text[masked.len()..]);
        MaskedText { text: Cow::Owned(masked), placeholders }
    }

    /// Puts the original placeholders back into a string that the parser read. `start` and `end`
    /// are the byte range of the string in the masked text.
    pub fn restore<'s>(&self, scalar: Cow<'s, str>, start: usize, end: usize) -> Cow<'s, str> {
        let first = self.placeholders.partition_point(|(at, _)| *at < start);
        let inside = self.placeholders[first..].iter().take_while(|(at, _)| *at < end);
        let mut restored = String::new();
        let mut rest = 0;
        for (_, whole) in inside {
            if let Some(at) = scalar[rest..].find(&mask(whole.len())) {
                restored.push_str(&scalar[rest..rest + at]);
                restored.push_str(whole);
                rest += at + whole.len();
            }
        }
        if rest == 0 {
            return scalar;
        }
        restored.push_str(&scalar[rest..]);
        Cow::Owned(restored)
    }
}

fn mask(length: usize) -> String {
    // `format!` would panic for a width above 65,535.
    MASK.to_owned() + &"~".repeat(length.saturating_sub(MASK.len()))
}

/// Returns true if the placeholder's text is unaffected by YAML quoting and escaping rules.
fn is_independent_of_quotes(whole: &str) -> bool {
    whole.len() >= MASK.len()
        && whole.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ')
        && !whole.contains('\\')
        && !whole.contains("''")
}

/// Returns all placeholders `{{ name }}` in a text, with their byte offsets. A placeholder cannot
/// contain line breaks.
pub fn in_text(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut from = 0;
    std::iter::from_fn(move || {
        loop {
            let start = from + text[from..].find("{{")?;
            let length = text[start..].find(['\n', '}'])?;
            from = start + length;
            if text[from..].starts_with("}}") {
                from += 2;
                return Some((start, &text[start..from]));
            }
            from = from.max(start + 2);
        }
    })
}

/// The tool that is expected to replace a placeholder `{{ name }}` with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    /// Pipelines-as-Code, which defines placeholders such as `{{ revision }}`.
    PipelinesAsCode,
    /// Helm or another tool with Go templates.
    Helm,
    /// A tool that cannot be determined from the placeholder.
    Unknown,
}

/// The prefix of the annotations that Pipelines-as-Code reads from a PipelineRun.
pub const PIPELINES_AS_CODE_PREFIX: &str = "pipelinesascode.tekton.dev/";

/// Returns true if the files are written for Pipelines-as-Code, which replaces placeholders such as
/// `{{ revision }}`.
///
/// A file qualifies if it has Pipelines-as-Code annotations. A file in a `.tekton` directory also
/// qualifies if it uses a Pipelines-as-Code placeholder.
pub fn is_for_pipelines_as_code(sources: &[Source]) -> bool {
    sources.iter().any(|source| {
        let is_known = |(_, whole): (usize, &str)| {
            tool_of_placeholder(name_of(whole)) == Tool::PipelinesAsCode
        };
        source.text.contains(PIPELINES_AS_CODE_PREFIX)
            || is_in_tekton_directory(source) && in_text(&source.text).any(is_known)
    })
}

/// Returns true if the file is in a directory `.tekton`, from which Pipelines-as-Code reads its
/// files.
pub fn is_in_tekton_directory(source: &Source) -> bool {
    source.name.split('/').any(|part| part == ".tekton")
}

/// Pairs each document with a flag that is true if its file contains Pipelines-as-Code annotations.
pub(crate) fn with_annotations(documents: &[Document]) -> impl Iterator<Item = (&Document, bool)> {
    // Consecutive documents are usually in the same file, which is then only searched once.
    let mut last: Option<(&Arc<Source>, bool)> = None;
    documents.iter().map(move |document| {
        let is_annotated = match last {
            Some((source, is_annotated)) if Arc::ptr_eq(source, &document.source) => is_annotated,
            _ => document.source.text.contains(PIPELINES_AS_CODE_PREFIX),
        };
        last = Some((&document.source, is_annotated));
        (document, is_annotated)
    })
}

/// A placeholder `{{ name }}` in a string of a YAML document.
#[derive(Debug)]
pub struct Placeholder<'n> {
    /// The text between the braces, without surrounding spaces.
    pub name: &'n str,
    /// The YAML string that contains the placeholder.
    pub node: &'n Node,
    /// The path of the string in the document: its keys, separated by dots.
    pub path: &'n str,
    /// True if the string starts with `{{` and has no quotes. Other YAML parsers reject such a
    /// string.
    pub is_bare: bool,
    /// True if the string consists only of the placeholder.
    pub is_all: bool,
}

impl Placeholder<'_> {
    /// Returns true if Pipelines-as-Code defines a placeholder with this name.
    pub fn is_known(&self) -> bool {
        tool_of_placeholder(self.name) == Tool::PipelinesAsCode
    }

    /// Returns the position of the placeholder. `text` is the content of the file.
    pub fn place(&self, text: &str) -> Span {
        let Span { start, end, .. } = self.node.span;
        let written = text.get(start as usize..end as usize).unwrap_or_default();
        let mut same = in_text(written).filter(|(_, whole)| name_of(whole) == self.name);
        let found = same.next();
        found.map_or(self.node.span, |(at, whole)| self.node.span.part(written, at, whole.len()))
    }
}

/// Returns the name in a placeholder `{{ name }}`, without braces and spaces.
fn name_of(whole: &str) -> &str {
    whole[2..whole.len() - 2].trim()
}

/// Returns the tool that is expected to replace a placeholder with this name.
fn tool_of_placeholder(name: &str) -> Tool {
    const PIPELINES_AS_CODE: [&str; 16] = [
        "revision",
        "repo_url",
        "source_url",
        "repo_owner",
        "repo_name",
        "sender",
        "target_branch",
        "source_branch",
        "git_tag",
        "pull_request_number",
        "pull_request_labels",
        "trigger_comment",
        "event_type",
        "event",
        "target_namespace",
        "git_auth_secret",
    ];
    const ACTIONS: [&str; 10] =
        ["if", "else", "end", "range", "with", "define", "block", "include", "template", "toYaml"];
    let word = name.trim_start_matches('-').trim_start();
    let first = word.split([' ', '(']).next().unwrap_or_default();
    if PIPELINES_AS_CODE.contains(&name) || is_event_expression(name) {
        Tool::PipelinesAsCode
    } else if word.starts_with(['.', '$', '/']) || ACTIONS.contains(&first) || word.contains(" .") {
        Tool::Helm
    } else {
        Tool::Unknown
    }
}

/// Returns true if the placeholder refers to the webhook event that started the run, such as
/// `{{ body.action }}`.
fn is_event_expression(name: &str) -> bool {
    ["body.", "body[", "headers.", "headers[", "files.", "files[", "cel:"]
        .iter()
        .any(|beginning| name.starts_with(beginning))
}

/// Returns a help text that explains how the user can set the value of a placeholder.
fn value_help(name: &str, tool: Tool) -> String {
    let quote = if name.contains('\'') { '"' } else { '\'' };
    let flag = format!("set its value with -p {quote}{name}=…{quote}");
    match name {
        _ if tool == Tool::Unknown => flag,
        "pull_request_number" => format!("only pull requests have this value; {flag}"),
        name if is_event_expression(name) => {
            format!("use --payload FILE with the JSON of a webhook event, or {flag}")
        }
        "revision" => {
            format!("this is the latest commit if the file is in a Git checkout; otherwise {flag}")
        }
        "source_branch" | "target_branch" => {
            format!("this value is known if the file is in a Git checkout; otherwise {flag}")
        }
        _ => format!(
            "this value is known if the file is in a Git checkout with a remote; otherwise {flag}"
        ),
    }
}

/// Calls `fill` for each placeholder in a YAML tree. If `fill` returns a value, it replaces the
/// placeholder.
pub fn visit(
    node: &mut Node,
    text: &str,
    fill: &mut dyn FnMut(&Placeholder<'_>) -> Option<String>,
) {
    visit_strings(node, &mut String::new(), &mut |node, path| {
        if let Some(filled) = fill_string(node, path, text, fill) {
            node.value = Value::String(filled.into());
        }
    });
}

/// Calls `see` with each string that contains `{{`, and with the path of the string in the
/// document.
pub fn visit_strings(node: &mut Node, path: &mut String, see: &mut dyn FnMut(&mut Node, &str)) {
    match &mut node.value {
        Value::Seq(items) => items.iter_mut().for_each(|item| visit_strings(item, path, see)),
        Value::Map(entries) => {
            let above = path.len();
            for entry in entries {
                if above > 0 {
                    path.push('.');
                }
                path.push_str(&entry.key);
                visit_strings(&mut entry.value, path, see);
                path.truncate(above);
            }
        }
        Value::String(string) if string.contains("{{") => see(node, path),
        _ => {}
    }
}

/// Replaces the placeholders in a string with the values that `fill` returns. Returns `None` if
/// nothing was replaced.
pub fn fill_string(
    node: &Node,
    path: &str,
    text: &str,
    fill: &mut dyn FnMut(&Placeholder<'_>) -> Option<String>,
) -> Option<String> {
    let string = node.as_str()?;
    let Span { start, .. } = node.span;
    let is_bare = text.get(start as usize..).is_some_and(|rest| rest.starts_with("{{"));
    let mut filled = String::new();
    let mut rest = 0;
    for (at, whole) in in_text(string) {
        let name = name_of(whole);
        let is_all = whole.len() == string.len();
        if let Some(value) = fill(&Placeholder { name, node, path, is_bare, is_all }) {
            filled.push_str(&string[rest..at]);
            filled.push_str(&value);
            rest = at + whole.len();
        }
    }
    (rest > 0).then(|| filled + &string[rest..])
}

/// Collects errors and warnings about placeholders of a document that have no value.
pub struct MissingValues<'t> {
    text: &'t str,
    is_pipelines_as_code: bool,
    found: Vec<Finding>,
}

impl<'t> MissingValues<'t> {
    pub fn new(text: &'t str, is_pipelines_as_code: bool) -> Self {
        MissingValues { text, is_pipelines_as_code, found: Vec::new() }
    }

    /// Reports a placeholder that has no value. Ignores text that is probably literal, such as
    /// another tool's template inside a script.
    ///
    /// Inside a quoted string, at least two of three conditions must hold: the placeholder is the
    /// entire string, Pipelines-as-Code defines its name, and the files are written for
    /// Pipelines-as-Code.
    pub fn add(&mut self, placeholder: &Placeholder<'_>) {
        let Placeholder { name, is_bare, is_all, .. } = *placeholder;
        let tool = tool_of_placeholder(name);
        let reasons = [is_all, tool == Tool::PipelinesAsCode, self.is_pipelines_as_code];
        let is_meant = is_bare || reasons.into_iter().filter(|reason| *reason).count() > 1;
        let (message, help, warning) = match tool {
            Tool::Helm if is_bare => {
                let message = "this is a template, not YAML".to_owned();
                (message, RENDER_TEMPLATE_HELP.to_owned(), false)
            }
            Tool::PipelinesAsCode | Tool::Unknown if is_meant => {
                let whose = if tool == Tool::Unknown { "" } else { " Pipelines-as-Code" };
                let message = format!("the{whose} placeholder {{{{ {name} }}}} has no value");
                let help = match self.is_pipelines_as_code {
                    true => value_help(name, tool),
                    false => "replace it with the value".to_owned(),
                };
                (message, help, true)
            }
            _ => return,
        };
        let is_full = warning && self.found.len() >= MAX_WARNINGS;
        if is_full || self.found.iter().any(|found| found.message == message) {
            return;
        }
        self.found.push(Finding {
            code: codes::DECODE_PLACEHOLDER,
            message,
            path: String::new(),
            span: placeholder.place(self.text),
            help: Some(help),
            aborts: false,
            warning,
        });
    }

    /// Returns the errors and warnings about placeholders without a value. If the placeholder is in
    /// a param of a run, the help text explains how to set this param.
    pub fn into_findings(mut self, root: &Node) -> Vec<Finding> {
        if self.is_pipelines_as_code {
            return self.found;
        }
        let params = root.get("spec").and_then(|spec| spec.get("params"));
        for param in params.and_then(Node::as_seq).unwrap_or_default() {
            let (Some(name), Some(value)) = (param.get("name"), param.get("value")) else {
                continue;
            };
            let inside = |found: &&mut Finding| {
                (value.span.start..value.span.end).contains(&found.span.start) && found.warning
            };
            for found in self.found.iter_mut().filter(inside) {
                let name = name.as_str().unwrap_or_default();
                found.help = Some(format!("set the param with -p {name:.MAX_QUOTED_NAME$}=…"));
            }
        }
        self.found
    }
}
