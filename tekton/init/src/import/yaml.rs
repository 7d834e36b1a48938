//! Parses a CI file into a tree with line numbers.
//!
//! Unlike the parser for Tekton files, this one keeps keys such as `on` as they are written, reads
//! other scalars as the file's CI system does, and supports GitLab's tag `!reference`.

use std::collections::{HashMap, HashSet};

use granit_parser::{Event, Parser, ScalarStyle};

use super::limits::limit_note;
use super::{GITHUB_DIRECTORY, Location, scalars};
use crate::pipeline::VARIABLE_MARK;
use crate::project::Project;
use crate::{Note, codes};

/// Maximum size of a file in bytes.
const MAX_FILE_SIZE: usize = 1 << 20;
/// Maximum length in bytes of the path of a CI file. Each note about the file has a copy of it.
const MAX_PATH_LENGTH: usize = 255;
/// Maximum nesting depth of a tree.
pub const MAX_DEPTH: usize = 64;
/// Limit on the total [`Node::size`] of the nodes copied while expanding YAML aliases and
/// references.
pub const MAX_COPIED_SIZE: usize = 32 << 20;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    /// The source location of this value. For a value in a mapping, this is the location of its
    /// key.
    pub location: Location,
    pub value: Value,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Scalar {
        text: String,
        is_quoted: bool,
    },
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
    /// A list of keys with the tag `!reference`.
    Reference(Vec<Node>),
}

impl Value {
    pub fn string(text: String) -> Value {
        Value::Scalar { text, is_quoted: true }
    }
}

impl Node {
    /// Sets the value of a key, if this node is a mapping.
    pub fn set(&mut self, key: &str, value: Value) {
        let Value::Map(entries) = &mut self.value else { return };
        match entries.iter_mut().find(|(name, _)| name == key) {
            Some((_, node)) => node.value = value,
            None => entries.push((key.to_owned(), Node { location: self.location.clone(), value })),
        }
    }

    pub fn remove(&mut self, keys: &[&str]) {
        if let Value::Map(entries) = &mut self.value {
            entries.retain(|(name, _)| !keys.contains(&name.as_str()));
        }
    }

    /// Returns the value of a key, unless it is missing or null.
    pub fn get(&self, key: &str) -> Option<&Node> {
        let (_, node) = self.entries().iter().find(|(name, _)| name == key)?;
        (node.value != Value::Null).then_some(node)
    }

    /// Returns whether this node is a mapping that contains `key`, even if its value is null.
    pub fn has(&self, key: &str) -> bool {
        self.entries().iter().any(|(name, _)| name == key)
    }

    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    /// Returns the value of a key if it is a scalar.
    pub fn text_of(&self, key: &str) -> Option<&str> {
        self.get(key)?.text()
    }

    pub fn entries(&self) -> &[(String, Node)] {
        match &self.value {
            Value::Map(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the entries of the mapping at a key.
    pub fn entries_of(&self, key: &str) -> &[(String, Node)] {
        self.get(key).map_or(&[], Node::entries)
    }

    /// Returns the items of a list. Any other value counts as a list with one item.
    pub fn items(&self) -> &[Node] {
        match &self.value {
            Value::List(items) => items,
            Value::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }

    /// Returns the items of the list under `key`, flattening nested lists.
    pub fn items_of(&self, key: &str) -> Vec<&Node> {
        let mut items = Vec::new();
        let mut pending: Vec<&Node> = self.get(key).into_iter().collect();
        while let Some(node) = pending.pop() {
            match &node.value {
                Value::List(nested) => pending.extend(nested.iter().rev()),
                Value::Null => {}
                _ => items.push(node),
            }
        }
        items
    }

    /// Returns the scalars in the list at a key.
    pub fn texts_of(&self, key: &str) -> Vec<&str> {
        self.items_of(key).into_iter().filter_map(Node::text).collect()
    }

    /// Returns a gap for each key of this mapping that is not in the list `known`.
    pub fn unknown_keys(&self, known: &str) -> Vec<Note> {
        let is_known = |key: &str| known.split_whitespace().any(|name| name == key);
        let unknown = self.entries().iter().filter(|(key, _)| !is_known(key));
        let gaps = unknown.map(|(key, node)| {
            node.location.note(codes::INIT_FIELD, format!("the key `{key}` is not translated"))
        });
        gaps.collect()
    }

    /// Returns the first scalar in this tree that contains `part`.
    pub fn find_text(&self, part: &str) -> Option<&Node> {
        match self.text() {
            Some(text) => text.contains(part).then_some(self),
            None => self.children().into_iter().find_map(|child| child.find_text(part)),
        }
    }

    /// Returns whether a key or a scalar in this tree contains `part`.
    pub fn mentions(&self, part: &str) -> bool {
        self.text().is_some_and(|text| text.contains(part))
            || self.entries().iter().any(|(key, _)| key.contains(part))
            || self.children().into_iter().any(|child| child.mentions(part))
    }

    /// Returns whether this is the root of a GitHub Actions workflow.
    pub fn is_workflow(&self) -> bool {
        self.location.file.contains(GITHUB_DIRECTORY) || self.has("on") && self.has("jobs")
    }

    /// Replaces each unquoted scalar of this tree for which `convert` returns a text.
    fn convert_scalars(&mut self, convert: fn(&str) -> Option<String>) {
        match &mut self.value {
            Value::Scalar { text, is_quoted: false } => {
                if let Some(converted) = convert(text) {
                    *text = converted;
                }
            }
            Value::List(items) => items.iter_mut().for_each(|item| item.convert_scalars(convert)),
            Value::Map(entries) => {
                entries.iter_mut().for_each(|(_, node)| node.convert_scalars(convert));
            }
            _ => {}
        }
    }

    fn children(&self) -> Vec<&Node> {
        match &self.value {
            Value::List(items) | Value::Reference(items) => items.iter().collect(),
            _ => self.entries().iter().map(|(_, node)| node).collect(),
        }
    }

    /// Returns the approximate number of bytes that a copy of this tree needs.
    pub fn size(&self) -> usize {
        let keys: usize = self.entries().iter().map(|(key, _)| key.len()).sum();
        let children: usize = self.children().into_iter().map(Node::size).sum();
        size_of::<Node>() + self.text().map_or(0, str::len) + keys + children
    }

    fn depth(&self) -> usize {
        1 + self.children().into_iter().map(Node::depth).max().unwrap_or(0)
    }
}

/// Reads a CI file and returns its top-level mapping. A header document with the key `spec`, which
/// GitLab allows, is skipped.
pub fn read(project: &Project<'_>, file: &str) -> Result<Node, Note> {
    let start = Location::start_of(file);
    let invalid = |message: String| start.note(codes::INIT_INVALID_FILE, message);
    project.budget.check().map_err(|exceeded| limit_note(exceeded, &start))?;
    if file.len() > MAX_PATH_LENGTH {
        return Err(invalid(format!(
            "the path is longer than the limit of {MAX_PATH_LENGTH} bytes"
        )));
    }
    let text =
        project.read(file).map_err(|error| invalid(format!("cannot read the file: {error}")))?;
    if text.len() > MAX_FILE_SIZE {
        return Err(invalid(format!("the file is larger than the limit of {MAX_FILE_SIZE} bytes")));
    }
    project.budget.charge_size(text.len()).map_err(|exceeded| limit_note(exceeded, &start))?;
    let mut builder = TreeBuilder::default();
    let mut parser = Parser::new_from_str(&text);
    while let Some(result) = parser.next_event() {
        let at = |line| Location { line, ..start.clone() };
        let (event, span) = result.map_err(|error| {
            let message = format!("the file is not valid YAML: {}", error.info());
            at(error.marker().line()).note(codes::INIT_INVALID_FILE, message)
        })?;
        if matches!(event, Event::StreamEnd { .. }) {
            break;
        }
        let location = at(span.start.line());
        let copied_before = builder.copied_size;
        let added = builder.add_event(event, location.clone());
        let size = size_of::<Node>() + builder.copied_size - copied_before;
        project.budget.charge_size(size).map_err(|exceeded| limit_note(exceeded, &location))?;
        added.map_err(|why| location.note(codes::INIT_INVALID_FILE, why))?;
    }
    let root = builder.root.filter(|root| !root.entries().is_empty());
    let mut root = root
        .ok_or_else(|| invalid("the file does not contain a YAML mapping with jobs".to_owned()))?;
    let is_workflow = root.is_workflow();
    if let Some(key) = builder.repeated_key.filter(|_| is_workflow) {
        let name = key.text().unwrap_or_default();
        let message = format!("the key `{name}` occurs twice, so GitHub rejects the workflow");
        return Err(key.location.note(codes::INIT_INVALID_FILE, message));
    }
    let is_github = is_workflow || root.get("runs").is_some_and(|runs| runs.has("using"));
    root.convert_scalars(if is_github { scalars::for_github } else { scalars::for_gitlab });
    Ok(root)
}

#[derive(Default)]
struct TreeBuilder {
    open: Vec<OpenCollection>,
    anchors: HashMap<usize, Node>,
    copied_size: usize,
    /// The first key that occurs twice in a mapping.
    repeated_key: Option<Node>,
    root: Option<Node>,
}

/// A YAML list or mapping that is still being parsed.
struct OpenCollection {
    location: Location,
    anchor: usize,
    /// The items of a list, or the alternating keys and values of a mapping.
    children: Vec<Node>,
    finish: fn(Vec<Node>) -> Value,
}

impl TreeBuilder {
    fn add_event(&mut self, event: Event<'_>, location: Location) -> Result<(), &'static str> {
        let (anchor, finish): (_, fn(Vec<Node>) -> Value) = match event {
            Event::MappingStart { anchor_id, .. } => (anchor_id, create_map),
            Event::SequenceStart { anchor_id, tag: Some(tag), .. }
                if tag.to_string().ends_with("reference") =>
            {
                (anchor_id, Value::Reference)
            }
            Event::SequenceStart { anchor_id, .. } => (anchor_id, Value::List),
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let is_quoted = !matches!(style, ScalarStyle::Plain { .. })
                    || tag.is_some_and(|tag| tag.to_string().ends_with("str"));
                let value = match &*text {
                    "" | "~" | "null" | "Null" | "NULL" if !is_quoted => Value::Null,
                    _ => Value::Scalar { text: text.replace(VARIABLE_MARK, ""), is_quoted },
                };
                return self.add_node(Node { location, value }, anchor);
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(open) = self.open.pop() else { return Ok(()) };
                if matches!(event, Event::MappingEnd { .. }) && self.repeated_key.is_none() {
                    let mut names = HashSet::new();
                    let mut keys = open.children.iter().step_by(2);
                    self.repeated_key = keys.find(|key| !names.insert(key.text())).cloned();
                }
                let value = (open.finish)(open.children);
                return self.add_node(Node { location: open.location, value }, open.anchor);
            }
            Event::Alias { anchor_id: id, .. } => {
                let node = self
                    .anchors
                    .get(&id)
                    .ok_or("an alias refers to the value that contains it")?
                    .clone();
                self.count_copy(&node)?;
                return self.add_node(node, 0);
            }
            _ => return Ok(()),
        };
        if self.open.len() >= MAX_DEPTH {
            return Err("the values are nested too deeply");
        }
        self.open.push(OpenCollection { location, anchor, children: Vec::new(), finish });
        Ok(())
    }

    fn count_copy(&mut self, node: &Node) -> Result<(), &'static str> {
        self.copied_size += node.size();
        if self.copied_size > MAX_COPIED_SIZE || self.open.len() + node.depth() > MAX_DEPTH {
            return Err("the aliases of the file create too many values");
        }
        Ok(())
    }

    fn add_node(&mut self, node: Node, anchor: usize) -> Result<(), &'static str> {
        if anchor != 0 {
            self.count_copy(&node)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            Some(parent) => parent.children.push(node),
            None if node.value == Value::Null => {}
            None if self.root.as_ref().is_some_and(|root| !is_header(root)) => {
                return Err("the file contains several YAML documents");
            }
            None => self.root = Some(node),
        }
        Ok(())
    }
}

/// Returns whether a document is the header of a GitLab CI file.
fn is_header(document: &Node) -> bool {
    matches!(document.entries(), [(key, _)] if key == "spec")
}

/// Builds a mapping from alternating keys and values. If a key occurs twice, the last value wins.
/// As on GitLab, this also applies to the entries from the merge key `<<`.
fn create_map(children: Vec<Node>) -> Value {
    let mut entries = Vec::<(String, Node)>::new();
    let mut indexes = HashMap::new();
    let mut children = children.into_iter();
    while let (Some(key), Some(node)) = (children.next(), children.next()) {
        let name = key.text().unwrap_or_default().to_owned();
        let added: Vec<(String, Node)> = if name == "<<" {
            // In a list of merged mappings, the first one takes precedence.
            node.items().iter().rev().flat_map(Node::entries).cloned().collect()
        } else {
            vec![(name, Node { location: key.location, value: node.value })]
        };
        for (name, node) in added {
            let index = *indexes.entry(name.clone()).or_insert(entries.len());
            match entries.get_mut(index) {
                Some(entry) => entry.1 = node,
                None => entries.push((name, node)),
            }
        }
    }
    Value::Map(entries)
}
