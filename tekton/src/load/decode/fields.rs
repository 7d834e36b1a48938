//! Decodes a mapping as a struct: matches each key to a field, in the same order as Go, and reports
//! unknown keys.

use serde::de::{DeserializeSeed, Error as _, MapAccess, value::StrDeserializer};

use super::lost_fields::{IDLE_STEP, UnknownField};
use super::path::Path;
use super::{Decoder, DeserializeError, Finding};
use crate::codes;
use crate::k8s::kubernetes_field_name;
use crate::load::node::Entry;
use crate::load::v1beta1::{self, FieldConversion};
use crate::load::{field_hints, go, suggest};

/// The maximum number of unknown fields in a document for Pipelines-as-Code. Further ones are errors.
const MAX_IGNORED_FIELDS: usize = 500;

/// Provides the entries of a YAML mapping to serde as the fields of a struct. They are sorted by
/// key, as in Go.
pub(super) struct Fields<'de, 'c> {
    parent: Decoder<'de, 'c>,
    name: &'static str,
    fields: &'static [&'static str],
    entries: std::vec::IntoIter<(KeyMatch, &'de Entry)>,
    current: Option<(&'static str, &'de Entry)>,
}

/// Whether a key in a YAML document is a field of the expected struct.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyMatch {
    Field(&'static str),
    Unknown,
    /// The key is known, but its value is ignored, for example because the field does not exist in
    /// v1.
    Dropped,
}

impl<'de, 'c> Fields<'de, 'c> {
    pub(super) fn new(
        parent: Decoder<'de, 'c>,
        name: &'static str,
        fields: &'static [&'static str],
        entries: &'de [Entry],
    ) -> Self {
        let mut matched: Vec<(KeyMatch, &'de Entry)> = entries
            .iter()
            .map(|entry| (match_field(&parent, name, fields, entry), entry))
            .collect();
        matched.retain(|(found, entry)| {
            let is_absent = matches!(found, KeyMatch::Field(_)) && entry.value.is_null();
            if is_absent && (name, &*entry.key) == ("Param", "value") {
                let path = Path::Field(parent.path, "value");
                Decoder { node: &entry.value, path: &path, ..parent }.warn_about_param_type();
            }
            !is_absent
        });
        matched.sort_unstable_by(|(_, a), (_, b)| a.key.cmp(&b.key));
        // If a field occurs twice with different upper and lower case, the last one is used, as in
        // Go.
        let mut seen: Vec<&str> = Vec::new();
        matched.reverse();
        matched.retain(|(found, _)| match found {
            KeyMatch::Field(field) if seen.contains(field) => false,
            KeyMatch::Field(field) => {
                seen.push(field);
                true
            }
            KeyMatch::Unknown | KeyMatch::Dropped => true,
        });
        matched.reverse();
        Fields { parent, name, fields, entries: matched.into_iter(), current: None }
    }
}

fn match_field(
    parent: &Decoder<'_, '_>,
    name: &'static str,
    fields: &'static [&'static str],
    entry: &Entry,
) -> KeyMatch {
    let key = &*entry.key;
    if matches!(parent.path, Path::Root) && key == "status" {
        // Only the controller of an object sets its status. Kubernetes ignores the status in
        // submitted objects.
        return KeyMatch::Dropped;
    }
    let is_exact = parent.context.mode.strict && !parent.path.is_schemaless();
    let is_key = |field: &str| field == key || !is_exact && field.eq_ignore_ascii_case(key);
    if parent.context.mode.v1beta1 {
        let found = match v1beta1::field(name, is_key) {
            FieldConversion::Same => None,
            FieldConversion::Renamed(field) => Some(KeyMatch::Field(field)),
            FieldConversion::Dropped => Some(KeyMatch::Dropped),
            FieldConversion::Unknown => return KeyMatch::Unknown,
        };
        if let Some(found) = found {
            let path = Path::Field(parent.path, key).path_text();
            parent.context.size.update(|size| size + size_of::<String>() + path.len());
            parent.context.v1beta1_fields.borrow_mut().push(path);
            return found;
        }
    }
    let exact = fields.iter().find(|field| **field == key || kubernetes_field_name(field) == key);
    let field = exact.or_else(|| fields.iter().find(|field| is_key(field)));
    field.map_or(KeyMatch::Unknown, |field| KeyMatch::Field(field))
}

fn unknown_field(parent: &Decoder<'_, '_>, name: &str, fields: &[&str], entry: &Entry) {
    let context = parent.context;
    let mode = context.mode;
    let has_room = if mode.strict { context.wants(false) } else { context.has_room() };
    if !has_room {
        return;
    }
    let key = &*entry.key;
    let path = Path::Field(parent.path, key).path_text();
    let right_place = || (context.tree)().help(&path);
    let mut is_error = mode.strict;
    let mut reason = None;
    if mode.strict && mode.lenient {
        let field = UnknownField { key, owner: name, fields, mapping: parent.node };
        context.unknown_fields.update(|count| count + 1);
        if context.unknown_fields.get() > MAX_IGNORED_FIELDS {
            reason =
                Some(format!("a document can have at most {MAX_IGNORED_FIELDS} unknown fields"));
        } else if field.leaves_step_idle() {
            reason = Some(IDLE_STEP.to_owned());
        }
        is_error = reason.is_some() || field.resembles_known_field(|| right_place().is_some());
    }
    if !is_error && !context.has_room() {
        return;
    }
    let help = if mode.v1beta1 {
        v1beta1::hint_for_v1_field(name, key).or_else(|| v1beta1::removed_field(key))
    } else {
        v1beta1::hint_for_v1beta1_field(name, key)
    };
    let help = help
        .or_else(|| field_hints::equivalent_field(name, key))
        .map(str::to_owned)
        .or_else(|| {
            let near = suggest::nearest(key, fields.iter().copied().map(kubernetes_field_name))?;
            Some(match near.eq_ignore_ascii_case(key) {
                true => {
                    format!("use `{near}`; the name of this field is case-sensitive")
                }
                false => format!("did you mean `{near}`?"),
            })
        })
        .or_else(right_place)
        .or(reason);
    context.found.borrow_mut().push(Finding {
        code: codes::DECODE_UNKNOWN_FIELD,
        message: format!("json: unknown field {}", go::quote(key)),
        path,
        span: entry.key_span,
        help,
        aborts: false,
        warning: !is_error,
    });
}

impl<'de> MapAccess<'de> for Fields<'de, '_> {
    type Error = DeserializeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DeserializeError> {
        for (found, entry) in self.entries.by_ref() {
            match found {
                KeyMatch::Field(field) => {
                    self.current = Some((field, entry));
                    return seed.deserialize(StrDeserializer::new(field)).map(Some);
                }
                KeyMatch::Unknown => unknown_field(&self.parent, self.name, self.fields, entry),
                KeyMatch::Dropped => {}
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DeserializeError> {
        let Some((field, entry)) = self.current else {
            return Err(DeserializeError::custom("the value was requested before its key"));
        };
        let is_renamed = !field.eq_ignore_ascii_case(&entry.key);
        let shown = if is_renamed { &*entry.key } else { kubernetes_field_name(field) };
        seed.deserialize(Decoder {
            node: &entry.value,
            path: &Path::Field(self.parent.path, shown),
            owner: self.name,
            ..self.parent
        })
    }
}
