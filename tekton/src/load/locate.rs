//! Finds the position of a field from its path in an error message.
//!
//! The paths in Tekton's messages are not exact: they can have the wrong case, omit a part, contain
//! a name instead of an index, or contain v1 names for a v1beta1 document. If a field does not
//! exist, the position of its nearest existing parent is returned.

use super::node::{Entry, Node, Span, Value};

/// Fields that have different names in the API versions: the name in v1, and the name in v1beta1.
const OTHER_NAMES: [(&str, &str); 7] = [
    ("computeResources", "resources"),
    ("stepSpecs", "stepOverrides"),
    ("sidecarSpecs", "sidecarOverrides"),
    ("serviceAccountName", "taskServiceAccountName"),
    ("podTemplate", "taskPodTemplate"),
    ("pipeline", "timeout"),
    ("timeouts", "timeout"),
];

/// Returns the position of a field in the YAML tree of a document. See [`super::Document::locate`].
pub(super) fn locate(root: &Node, field_path: &str) -> Span {
    find_node(root, field_path).span()
}

/// Returns the position of a field's key in the YAML tree of a document. See
/// [`super::Document::locate_key`].
pub(super) fn locate_key(root: &Node, field_path: &str) -> Span {
    let place = find_node(root, field_path);
    place.key.unwrap_or_else(|| place.span())
}

fn find_node<'n>(root: &'n Node, field_path: &str) -> LocatedNode<'n> {
    let mut place = LocatedNode { node: root, key: None };
    for step in split_path(field_path) {
        match step {
            PathSegment::Name(name) => match find_entry(place.node, name) {
                Some(entry) => place = LocatedNode::of(entry),
                // The fields in `taskRunTemplate` are directly in `spec` in v1beta1.
                None if name == "taskRunTemplate" => {}
                None => break,
            },
            PathSegment::Bracket(inside) => match find_item(place.node, inside) {
                Some(next) => place = next,
                None => break,
            },
        }
    }
    place
}

/// A value that was found in a YAML tree, and the position of its key if it has one.
#[derive(Clone, Copy)]
struct LocatedNode<'n> {
    node: &'n Node,
    key: Option<Span>,
}

impl<'n> LocatedNode<'n> {
    fn of(entry: &'n Entry) -> Self {
        LocatedNode { node: &entry.value, key: Some(entry.key_span) }
    }

    /// Returns the span to highlight in errors about this value. For lists and mappings, which can
    /// span many lines, this is the key.
    fn span(self) -> Span {
        match (&self.node.value, self.key) {
            (Value::Map(_) | Value::Seq(_) | Value::Null, Some(key)) => key,
            _ => self.node.span,
        }
    }
}

enum PathSegment<'p> {
    Name(&'p str),
    Bracket(&'p str),
}

/// Splits the path of a field, such as `spec.tasks[0].params[url]`, into its parts. The text in
/// brackets can contain dots.
fn split_path(path: &str) -> impl Iterator<Item = PathSegment<'_>> {
    let mut rest = path.trim();
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches('.');
        if let Some(inside) = rest.strip_prefix('[') {
            let (inside, after) = inside.split_once(']').unwrap_or((inside, ""));
            rest = after;
            return Some(PathSegment::Bracket(inside));
        }
        let end = rest.find(['.', '[']).unwrap_or(rest.len());
        let (name, after) = rest.split_at(end);
        rest = after;
        (!name.is_empty()).then_some(PathSegment::Name(name))
    })
}

fn find_entry<'n>(node: &'n Node, name: &str) -> Option<&'n Entry> {
    node.entry(name).or_else(|| {
        let mut others = OTHER_NAMES.iter().filter(|(new, _)| *new == name);
        others.find_map(|(_, old)| node.entry(old))
    })
}

/// Resolves a bracketed segment of a field path. `inside` can be a list index, the `name` of a list
/// item, or a mapping key.
fn find_item<'n>(node: &'n Node, inside: &str) -> Option<LocatedNode<'n>> {
    match &node.value {
        Value::Seq(items) => {
            let index: Option<usize> = inside.parse().ok();
            let by_index = index.and_then(|index| items.get(index));
            let by_name = || items.iter().find(|item| is_named(item, inside));
            let node = by_index.or_else(by_name)?;
            Some(LocatedNode { node, key: None })
        }
        Value::Map(_) => node.entry(inside).map(LocatedNode::of),
        _ => None,
    }
}

fn is_named(item: &Node, name: &str) -> bool {
    ["name", "pipelineTaskName"]
        .iter()
        .any(|key| item.get(key).and_then(Node::as_str) == Some(name))
        || item.as_str() == Some(name)
}
