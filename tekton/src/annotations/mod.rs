//! Validates the annotations and labels in the domain `tenon.dev` against one [table](KEYS).
//!
//! Many of them restrict or check a task, so a key without an effect is an error. Each message
//! contains its advice, because `kubectl` shows no separate help text.

mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use table::{Form, GENERATED_KEYS, GeneratedKeys, KEYS, Key, Place, Values};

use crate::codes;
use crate::hosts::HostList;
use crate::load::{Diagnostic, Document, Entry, Node, Severity, Source, Span};
use crate::load::{limit_length, nearest, parse_objects};
use crate::object::KINDS;
use crate::pipelinerun::has_foreign_spec;

const DOMAIN: &str = "tenon.dev";
/// The maximum number of errors that one check returns.
const MAX_ERRORS: usize = 100;

/// Returns an error for each key of the documents that is unknown, misplaced or has an invalid value.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for Document { source, root, .. } in documents {
        Checker { source, errors: &mut errors }.check_object(root, false);
    }
    errors
}

/// Like [`check`], for the objects that [`crate::load`] skips, such as Namespaces and TriggerTemplates.
pub fn check_other_kinds(sources: &[Source]) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for source in sources.iter().filter(|source| source.text.contains(DOMAIN)) {
        let source = &Arc::new(source.clone());
        for root in parse_objects(&source.text) {
            if !KINDS.contains(&text_of(&root, "kind")) {
                Checker { source, errors: &mut errors }.check_object(&root, false);
            }
        }
    }
    errors
}

/// Returns the key that an unknown key probably means.
pub fn suggest(key: &str) -> Option<String> {
    let (domain, name) = key.split_once('/')?;
    let mut names = KEYS.iter().map(|known| known.name);
    let meant = if domain == DOMAIN {
        nearest(name, names).filter(|meant| *meant != name && find_generated(name).is_none())
    } else {
        // Other domains have keys of their own, so the name must be exact.
        names.find(|known| *known == name && nearest(domain, [DOMAIN].into_iter()).is_some())
    };
    meant.map(|name| format!("{DOMAIN}/{name}"))
}

fn find_generated(name: &str) -> Option<&'static GeneratedKeys> {
    GENERATED_KEYS.iter().find(|keys| keys.names.contains(&name))
}

fn text_of<'n>(node: &'n Node, key: &str) -> &'n str {
    node.get(key).and_then(Node::as_str).unwrap_or_default()
}

/// Returns the entries of the field `annotations` or `labels`.
fn entries<'n>(metadata: &'n Node, field: &str) -> &'n [Entry] {
    metadata.get(field).and_then(Node::as_map).unwrap_or_default()
}

/// The `metadata` of an object or of a part of it.
struct Site<'a> {
    metadata: &'a Node,
    /// The places whose keys have an effect here.
    places: &'a [Place],
    /// The name of the site in messages.
    name: &'a str,
    /// Whether variables are replaced before the object is submitted, and checked again.
    is_template: bool,
}

struct Checker<'a> {
    source: &'a Arc<Source>,
    errors: &'a mut Vec<Diagnostic>,
}

impl Checker<'_> {
    fn check_object(&mut self, root: &Node, is_template: bool) {
        let kind = text_of(root, "kind");
        if let Some(metadata) = root.get("metadata") {
            let places = places_of_object(kind, metadata);
            self.check_site(&Site { metadata, places, name: kind, is_template });
        }
        if let Some(spec) = root.get("spec") {
            self.check_parts(spec, is_template);
        }
    }

    /// Finds the parts of a `spec` that have their own `metadata`.
    fn check_parts(&mut self, node: &Node, is_template: bool) {
        for item in node.as_seq().unwrap_or_default() {
            self.check_parts(item, is_template);
        }
        for Entry { key, value, .. } in node.as_map().unwrap_or_default() {
            let items = value.as_seq().unwrap_or_default();
            let mut check_part = |part: &Node, places: &[Place], name: &str| {
                if let Some(metadata) = part.get("metadata") {
                    self.check_site(&Site { metadata, places, name, is_template });
                }
            };
            let mut has_variables = is_template;
            match key.to_ascii_lowercase().as_str() {
                "resourcetemplates" => {
                    items.iter().for_each(|item| self.check_object(item, true));
                    continue;
                }
                "taskrunspecs" => {
                    let places = [Place::Task, Place::Matrix];
                    items.iter().for_each(|item| check_part(item, &places, "task"));
                }
                "volumeclaimtemplate" => check_part(value, &[Place::Other], "claim"),
                "taskspec" => {
                    let is_custom = !text_of(value, "apiVersion").is_empty()
                        && !text_of(value, "kind").is_empty();
                    let place = if is_custom { Place::CustomTask } else { Place::Task };
                    let mut places = vec![place];
                    places.extend(node.get("matrix").and_then(Node::as_map).map(|_| Place::Matrix));
                    check_part(value, &places, if is_custom { place.name() } else { "task" });
                    if has_foreign_spec(value) {
                        continue;
                    }
                    has_variables |= is_custom;
                }
                "params" | "steps" | "sidecars" => continue,
                _ => {}
            }
            self.check_parts(value, has_variables);
        }
    }

    fn check_site(&mut self, site: &Site<'_>) {
        for (form, field) in [(Form::Annotation, "annotations"), (Form::Label, "labels")] {
            for entry in entries(site.metadata, field) {
                if self.errors.len() >= MAX_ERRORS {
                    return;
                }
                let Err((code, span, message)) = self.check_entry(site, form, entry) else {
                    continue;
                };
                self.errors.push(Diagnostic {
                    code,
                    severity: Severity::Error,
                    message: limit_length(message),
                    path: String::new(),
                    details: String::new(),
                    source: Arc::clone(self.source),
                    span,
                    help: None,
                    related: Vec::new(),
                    missing: None,
                });
            }
        }
    }

    /// Checks one annotation or label. The error has its code, position and message.
    fn check_entry(
        &self,
        site: &Site<'_>,
        form: Form,
        entry: &Entry,
    ) -> Result<(), (&'static str, Span, String)> {
        let key = &*entry.key;
        let noun = if form == Form::Label { "label" } else { "annotation" };
        let unknown = |advice: &str| {
            let message = format!("Tenon has no {noun} {}: {advice}", key.escape_debug());
            Err((codes::ANNOTATION_UNKNOWN, entry.key_span, message))
        };
        let misplaced = |advice: &str| {
            let message = format!("the {noun} {key} has no effect on this {}: {advice}", site.name);
            Err((codes::ANNOTATION_MISPLACED, entry.key_span, message))
        };
        let applies = |places: &[Place]| places.iter().any(|place| site.places.contains(place));
        let name = key.strip_prefix(DOMAIN).and_then(|rest| rest.strip_prefix('/'));
        if let Some(generated) = name.and_then(find_generated) {
            return if applies(generated.places) {
                Ok(())
            } else {
                misplaced("Tenon sets it itself, so remove it")
            };
        }
        let Some(known) = KEYS.iter().find(|known| Some(known.name) == name) else {
            return match (name, suggest(key)) {
                (None, _) if form == Form::Label => Ok(()),
                (_, Some(meant)) => unknown(&format!("did you mean {meant}?")),
                (Some(name), None) if !(site.is_template && name.contains("$(")) => {
                    unknown("docs/reference/annotations.md lists all keys")
                }
                _ => Ok(()),
            };
        };
        if !applies(known.places) {
            return misplaced(&advise_move(known, site));
        }
        if ![form, Form::Both].contains(&known.form) {
            let field = if form == Form::Label { "annotations" } else { "labels" };
            return misplaced(&format!("move it to metadata.{field}"));
        }
        if let Some(needed) = known.needs.map(|name| format!("{DOMAIN}/{name}")) {
            let mut all = entries(site.metadata, "annotations")
                .iter()
                .chain(entries(site.metadata, "labels"));
            if !all.any(|other| *other.key == needed) {
                return misplaced(&format!("add {needed}"));
            }
        }
        let invalid = self.find_invalid_value(known.values, entry, site.is_template);
        invalid.map_or(Ok(()), |(span, message)| Err((codes::ANNOTATION_VALUE, span, message)))
    }

    fn find_invalid_value(
        &self,
        values: Values,
        Entry { key, value, .. }: &Entry,
        is_template: bool,
    ) -> Option<(Span, String)> {
        // The loader reports the values of other types.
        let text = if value.is_null() { "" } else { value.as_str()? };
        if is_template && text.contains("$(") {
            return None;
        }
        let is_valid = match values {
            Values::Hosts => {
                let invalid = text.parse::<HostList>().err()?;
                let (file, length) = (&self.source.text, invalid.entry.len());
                let span =
                    crate::script::position::locate(file, value, text, invalid.offset, length);
                return Some((span, format!("{key}: {invalid}")));
            }
            Values::OneOf(words) => words.contains(&text),
            Values::Number(least, most) => {
                text.trim().parse().is_ok_and(|number| (least..=most).contains(&number))
            }
            Values::Text(_) => true,
        };
        // Only a repository knows the values of its own placeholders.
        let message = || format!("{key} has the invalid value {text:?}: use {}", values.describe());
        (!is_valid && !text.contains("{{")).then(|| (value.span, message()))
    }
}

fn places_of_object(kind: &str, metadata: &Node) -> &'static [Place] {
    let is_owner =
        |label: &Entry| ["tekton.dev/pipelineRun", "tekton.dev/task"].contains(&&*label.key);
    match kind {
        // An exported run has inherited the keys of its PipelineRun and its Task.
        "TaskRun" | "CustomRun" if entries(metadata, "labels").iter().any(is_owner) => {
            &[Place::TaskRun, Place::PipelineRun]
        }
        "TaskRun" => &[Place::TaskRun],
        "PipelineRun" => &[Place::PipelineRun],
        "Pipeline" => &[Place::Pipeline],
        "Task" => &[Place::Task, Place::Matrix],
        "Namespace" => &[Place::Namespace],
        "ResourceQuota" => &[Place::ResourceQuota],
        "Secret" => &[Place::Secret],
        _ => &[Place::Other],
    }
}

fn advise_move(key: &Key, site: &Site<'_>) -> String {
    match (key.values, site.places) {
        (Values::Hosts, [Place::Secret]) => {
            "an operator ties a Secret to hosts with `tenon hosts set --secret NAME`".to_owned()
        }
        (Values::Hosts, [Place::Namespace]) => {
            "an operator limits a namespace with `tenon hosts set`".to_owned()
        }
        _ => {
            let names: Vec<&str> = key.places.iter().map(|place| place.name()).collect();
            format!("move it to a {}", names.join(" or "))
        }
    }
}
