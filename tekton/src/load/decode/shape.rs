//! Finds the correct place of a field that is in the wrong struct.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::types::{FieldType, StructTypes};

/// All structs that a document can contain, such as a Task and its steps. The first entry is the
/// document itself.
pub(super) struct StructTree(Vec<ContainedStruct>);

struct ContainedStruct {
    /// The index of the struct that contains this one in [`StructTree`].
    parent: usize,
    /// The field of the parent struct that contains this struct, such as `steps`.
    field: &'static str,
    /// True if this field is a list, as in the case of `steps`.
    is_listed: bool,
    name: &'static str,
    fields: Vec<&'static str>,
}

/// Maximum number of nesting levels between a misplaced field and the location suggested for it.
const MAX_DISTANCE: usize = 3;

impl StructTree {
    /// Returns the tree of a type. It is only built once, because many documents can need it.
    pub(super) fn of<'de, T: serde::Deserialize<'de>>() -> Arc<StructTree> {
        static TREES: Mutex<BTreeMap<&str, Arc<StructTree>>> = Mutex::new(BTreeMap::new());
        let mut trees = TREES.lock().unwrap_or_else(PoisonError::into_inner);
        let tree = trees.entry(std::any::type_name::<T>());
        Arc::clone(tree.or_insert_with(|| Arc::new(StructTree::build::<T>())))
    }

    fn build<'de, T: serde::Deserialize<'de>>() -> StructTree {
        let mut types = StructTypes::default();
        let mut tree = StructTree(Vec::new());
        if let FieldType::Struct(name) = types.add::<T>() {
            tree.add(&types, name, 0, "", false);
        }
        tree
    }

    fn add(
        &mut self,
        types: &StructTypes,
        name: &'static str,
        parent: usize,
        field: &'static str,
        is_listed: bool,
    ) {
        let at = self.0.len();
        // StructTypes can be recursive: a task of a Pipeline can contain a Pipeline.
        let is_inside_itself =
            at > 0 && self.ancestors(parent).into_iter().any(|above| self.0[above].name == name);
        let fields = types.fields(name);
        let names = fields.iter().map(|(field, _)| *field).collect();
        self.0.push(ContainedStruct { parent, field, is_listed, name, fields: names });
        for (field, kind) in fields.iter().filter(|_| !is_inside_itself) {
            match kind {
                FieldType::Struct(name) => self.add(types, name, at, field, false),
                FieldType::List(item) => {
                    if let FieldType::Struct(name) = **item {
                        self.add(types, name, at, field, true);
                    }
                }
                _ => {}
            }
        }
    }

    /// Suggests the correct location for an unknown field that is valid in a nearby struct. `path`
    /// ends with the unknown field.
    pub(super) fn help(&self, path: &str) -> Option<String> {
        let (owner, key) = path.rsplit_once('.').unwrap_or(("", path));
        let at = self.find(owner)?;
        let ways = (0..self.0.len())
            .filter(|other| self.0[*other].fields.contains(&key))
            .filter_map(|other| Some((self.distance(at, other, key)?, other)));
        let (_, nearest) = ways.min()?;
        let place = match nearest {
            0 => "the top level of the document".to_owned(),
            _ => format!("`{}`", self.path(nearest)),
        };
        Some(format!("`{key}` belongs in {place}"))
    }

    fn find(&self, path: &str) -> Option<usize> {
        let mut fields = path.split('.').filter(|field| !field.is_empty());
        fields.try_fold(0, |at, field| {
            let field = field.split('[').next().unwrap_or_default();
            (1..self.0.len()).find(|it| self.0[*it].parent == at && self.0[*it].field == field)
        })
    }

    /// Returns a struct and all structs that contain it, up to the document itself.
    fn ancestors(&self, part: usize) -> Vec<usize> {
        let up = |at: &usize| (*at != 0).then(|| self.0[*at].parent);
        std::iter::successors(Some(part), up).collect()
    }

    /// Returns the distance between two structs in the type tree as (total levels, levels
    /// downward). Returns `None` if they are too far apart for a suggestion.
    fn distance(&self, from: usize, to: usize, key: &str) -> Option<(usize, usize)> {
        // All items of lists have these fields, so suggestions inside lists are less likely to be
        // right.
        let is_common = matches!(key, "name" | "value" | "type" | "kind" | "default");
        let above = self.ancestors(from);
        let below = self.ancestors(to);
        let down = below.iter().position(|part| above.contains(part))?;
        let up = above.iter().position(|part| *part == below[down])?;
        let listed = below[..down].iter().filter(|part| self.0[**part].is_listed).count();
        let steps = up + down + if is_common { 2 * listed } else { 0 };
        (1..=MAX_DISTANCE).contains(&steps).then_some((steps, down))
    }

    /// Returns the path of a struct in the document, such as `spec.tasks[].taskSpec`.
    fn path(&self, part: usize) -> String {
        let mut parts = self.ancestors(part);
        parts.pop();
        let name = |part: &usize| {
            let ContainedStruct { field, is_listed, .. } = self.0[*part];
            if is_listed { format!("{field}[]") } else { field.to_owned() }
        };
        parts.iter().rev().map(name).collect::<Vec<_>>().join(".")
    }
}
