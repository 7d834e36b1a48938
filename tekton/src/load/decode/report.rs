//! Creates the errors and warnings for values that have the wrong type, or a different type than
//! they seem to have.

use super::{Decoder, Finding};
use crate::codes;
use crate::load::node::{Node, Span, Value};
use crate::load::{field_hints, go, scalar};

impl Decoder<'_, '_> {
    pub(super) fn note(&self, code: &'static str, message: String, aborts: bool) {
        if !self.context.wants(aborts) {
            return;
        }
        self.push(Finding {
            code,
            message,
            path: self.path.path_text(),
            span: self.node.span,
            help: field_hints::value_format(code).map(str::to_owned),
            aborts,
            warning: false,
        });
    }

    fn push(&self, found: Finding) {
        self.context.found.borrow_mut().push(found);
    }

    /// Warns if YAML changes a param value during parsing. For example, an unquoted `yes` becomes
    /// `true`.
    pub(super) fn warn_about_param_type(&self) {
        if !self.context.has_room() {
            return;
        }
        let (at, message) = match &self.node.value {
            Value::Seq(items) => (
                items.iter().find(is_not_string),
                "this item is not a string, so Tekton converts the whole list to one string"
                    .to_owned(),
            ),
            Value::Map(entries) => (
                entries.iter().map(|entry| &entry.value).find(is_not_string),
                "this value is not a string, so Tekton converts the whole object to one string"
                    .to_owned(),
            ),
            _ if is_not_string(&self.node) || self.node.is_null() => {
                let given = self.scalar_text().unwrap_or_default();
                if self.source_text() == given {
                    return;
                }
                let what = match self.node.value {
                    Value::Null => "nothing",
                    Value::Bool(_) => "a boolean",
                    _ => "a number",
                };
                (
                    Some(self.node),
                    format!("YAML reads this as {what}, so the value of the param is {given:?}"),
                )
            }
            _ => return,
        };
        if let Some(node) = at {
            self.push(Finding {
                code: codes::DECODE_PARAM,
                message,
                path: self.path.path_text(),
                span: node.span,
                help: suggest_quotes(node),
                aborts: false,
                warning: true,
            });
        }
    }

    /// Returns the value exactly as it is written in the file.
    fn source_text(&self) -> &str {
        let Span { start, end, .. } = self.node.span;
        self.context.text.get(start as usize..end as usize).unwrap_or_default()
    }

    /// Returns true if the value belongs to a field with a duration, such as `timeout`.
    fn is_duration(&self) -> bool {
        self.path.field() == "timeout" || self.owner == "TimeoutFields"
    }

    /// Adds an error about a value of the wrong type. `go_type` is the expected type, as Tekton's
    /// message shows it.
    pub(super) fn report_type_mismatch(&self, go_type: &str) {
        if !self.context.wants(false) {
            return;
        }
        let what = match &self.node.value {
            Value::Null => "null".to_owned(),
            Value::Bool(_) => "bool".to_owned(),
            Value::Float(value) if go_type.starts_with("int") => {
                format!("number {}", scalar::go_float(*value))
            }
            Value::Int(value) if go_type.starts_with("int") => format!("number {value}"),
            Value::Uint(value) if go_type.starts_with("int") => format!("number {value}"),
            Value::Int(_) | Value::Uint(_) | Value::Float(_) => "number".to_owned(),
            Value::String(_) => "string".to_owned(),
            Value::Seq(_) => "array".to_owned(),
            Value::Map(_) => "object".to_owned(),
        };
        let message = if self.owner.is_empty() {
            format!("json: cannot unmarshal {what} into Go value of type {go_type}")
        } else {
            format!(
                "json: cannot unmarshal {what} into Go struct field {}.{} of type {go_type}",
                go::struct_name(self.owner),
                self.path.go_path()
            )
        };
        self.push(Finding {
            code: codes::DECODE_TYPE,
            message,
            path: self.path.path_text(),
            span: self.node.span,
            help: match go_type {
                "string" if self.is_duration() => field_hints::value_format(codes::DECODE_DURATION),
                _ => field_hints::value_structure(self.path.field(), self.node, go_type),
            }
            .map(str::to_owned)
            .or_else(|| suggest_quotes(self.node).filter(|_| go_type == "string")),
            aborts: false,
            warning: false,
        });
    }
}

/// Returns the help text "put it in quotes" if a value should be a string, but YAML reads it as
/// another type.
fn suggest_quotes(node: &Node) -> Option<String> {
    match node.value {
        Value::Bool(_) => Some(
            "put it in quotes; otherwise YAML reads y, n, yes, no, on and off as booleans, like true and false"
                .to_owned(),
        ),
        Value::Null | Value::Int(_) | Value::Uint(_) | Value::Float(_) => {
            Some("put it in quotes".to_owned())
        }
        _ => None,
    }
}

fn is_not_string(node: &&Node) -> bool {
    matches!(node.value, Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Float(_))
}
