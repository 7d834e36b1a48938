//! Reads the fields of an object, and collects its problems with their paths.
//!
//! Reading never stops at a problem, so that one invalid trigger does not affect the others. As in
//! Go, the names of fields ignore case, and `null` is the same as a missing field.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_cel::CostBudget;
use tenon_tekton::load::nearest;

use crate::codes;
use crate::limits::{MAX_EVENT_COST, MAX_PROBLEMS, MAX_QUOTED_BYTES};

/// A problem of an object or a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The field, such as `spec.triggers[0].interceptors[1].ref.name`.
    pub path: String,
    pub message: String,
    pub kind: ProblemKind,
}

/// The class of a [`Problem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProblemKind {
    /// The value is wrong or missing.
    Invalid,
    /// No field has this name.
    UnknownField,
    /// Tekton Triggers has this feature, but Tenon does not.
    Unsupported,
    /// The field has no effect in Tenon. Only [`crate::warnings`] returns this kind.
    Ignored,
}

impl ProblemKind {
    pub fn code(self) -> &'static str {
        match self {
            ProblemKind::Invalid => codes::TRIGGERS_INVALID,
            ProblemKind::UnknownField => codes::DECODE_UNKNOWN_FIELD,
            ProblemKind::Unsupported => codes::TRIGGERS_UNSUPPORTED,
            ProblemKind::Ignored => codes::TRIGGERS_IGNORED,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.path, self.message)
    }
}

impl std::error::Error for Problem {}

/// Shortens a text for a message, and joins its lines.
pub(crate) fn shorten(text: &str) -> String {
    let kept = &text[..text.floor_char_boundary(MAX_QUOTED_BYTES)];
    let words = kept.split(|c: char| c.is_whitespace() || c.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    if kept.len() < text.len() { line + "…" } else { line }
}

/// A value in an object, with its path. A missing value is `null`.
#[derive(Clone)]
pub(crate) struct Field<'a> {
    pub value: &'a Value,
    pub path: String,
}

impl<'a> Field<'a> {
    pub fn root(object: &'a Value) -> Field<'a> {
        Field { value: object, path: String::new() }
    }

    pub fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    /// Returns the field `name` of this map.
    pub fn get(&self, name: &str) -> Field<'a> {
        let entry = self.value.as_object().and_then(|map| {
            map.get_key_value(name)
                .or_else(|| map.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)))
        });
        match entry {
            Some((key, value)) => self.child(key, value),
            None => self.child(name, &Value::Null),
        }
    }

    pub fn child(&self, key: &str, value: &'a Value) -> Field<'a> {
        let key = shorten(key);
        let path = if self.path.is_empty() {
            key
        } else if key.contains('.') {
            format!("{}[{key}]", self.path)
        } else {
            format!("{}.{key}", self.path)
        };
        Field { value, path }
    }

    /// Returns the items of this list. Any other value has none.
    pub fn items(&self) -> impl Iterator<Item = Field<'a>> + use<'a> {
        let path = self.path.clone();
        let items = self.value.as_array().into_iter().flatten().enumerate();
        items.map(move |(index, value)| Field { value, path: format!("{path}[{index}]") })
    }
}

/// The reason for reading an object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The object is new, so all checks apply.
    Admission,
    /// The object is stored. An invalid CEL expression is only noticed when it is evaluated, which
    /// saves parsing it twice.
    Use,
}

pub(crate) struct Reader {
    pub purpose: Purpose,
    /// Limits the cost of parsing CEL expressions.
    pub budget: CostBudget,
    /// Limits the cost of compiling their regular expressions.
    pub pattern_budget: CostBudget,
    pub problems: Vec<Problem>,
}

impl Reader {
    pub fn new(purpose: Purpose) -> Reader {
        let [budget, pattern_budget] = [MAX_EVENT_COST; 2].map(CostBudget::new);
        Reader { purpose, budget, pattern_budget, problems: Vec::new() }
    }

    pub fn report(&mut self, kind: ProblemKind, field: &Field<'_>, message: impl Into<String>) {
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(Problem { path: field.path.clone(), message: message.into(), kind });
        }
    }

    pub fn invalid(&mut self, field: &Field<'_>, message: impl Into<String>) {
        self.report(ProblemKind::Invalid, field, message);
    }

    pub fn unsupported(&mut self, field: &Field<'_>, message: impl Into<String>) {
        self.report(ProblemKind::Unsupported, field, message);
    }

    /// Checks that a value is a map with no other fields than `names`, or missing.
    pub fn check_fields(&mut self, field: &Field<'_>, names: &[&str]) {
        let mut seen = Vec::new();
        for (key, child) in self.entries(field) {
            let Some(name) = names.iter().find(|name| name.eq_ignore_ascii_case(key)) else {
                let advice = match nearest(key, names.iter().copied()) {
                    Some(name) => format!("did you mean {name:?}?"),
                    None => format!("the fields are {}", names.join(", ")),
                };
                let message = format!("unknown field {:?}; {advice}", shorten(key));
                self.report(ProblemKind::UnknownField, &child, message);
                continue;
            };
            if seen.contains(&name) {
                self.invalid(&child, format!("the field {name:?} is set twice"));
            } else {
                seen.push(name);
            }
        }
    }

    pub fn entries<'a>(&mut self, field: &Field<'a>) -> Vec<(&'a str, Field<'a>)> {
        if field.is_set() && !field.value.is_object() {
            self.invalid(field, "expected a map");
        }
        let entries = field.value.as_object().into_iter().flatten();
        entries.map(|(key, value)| (key.as_str(), field.child(key, value))).collect()
    }

    pub fn list<'a>(&mut self, field: &Field<'a>) -> Vec<Field<'a>> {
        if field.is_set() && !field.value.is_array() {
            self.invalid(field, "expected a list");
        }
        field.items().collect()
    }

    pub fn optional_text<'a>(&mut self, field: &Field<'a>) -> Option<&'a str> {
        if field.is_set() && !field.value.is_string() {
            self.invalid(field, "expected a string; put numbers and booleans in quotes");
        }
        field.value.as_str()
    }

    /// Returns a string, which is empty if the field is missing.
    pub fn text<'a>(&mut self, field: &Field<'a>) -> &'a str {
        self.optional_text(field).unwrap_or("")
    }

    pub fn required_text<'a>(&mut self, field: &Field<'a>) -> &'a str {
        if !field.is_set() || field.value == "" {
            let name = field.path.rsplit('.').next().unwrap_or("");
            self.invalid(field, format!("the field {name:?} is required"));
        }
        self.text(field)
    }

    pub fn texts(&mut self, field: &Field<'_>) -> Vec<String> {
        self.list(field).iter().map(|item| self.text(item).to_owned()).collect()
    }

    pub fn flag(&mut self, field: &Field<'_>) -> bool {
        if field.is_set() && !field.value.is_boolean() {
            self.invalid(field, "expected true or false");
        }
        field.value == true
    }
}
