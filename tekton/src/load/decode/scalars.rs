//! Decodes numbers, quantities and durations like Go and Kubernetes.

use super::Decoder;
use crate::codes;
use crate::duration::GoDuration;
use crate::load::node::Value;
use crate::load::{go, scalar};

impl Decoder<'_, '_> {
    pub(super) fn package(&self) -> &'static str {
        if self.context.mode.v1beta1 { "v1beta1" } else { "v1" }
    }

    pub(super) fn integer(&self, go_type: &str, low: i64, high: i64) -> i64 {
        let value = match self.node.value {
            Value::Null => Some(0),
            Value::Int(value) => Some(value),
            Value::Float(value) => whole(value),
            _ => None,
        };
        value.filter(|value| (low..=high).contains(value)).unwrap_or_else(|| {
            self.report_type_mismatch(go_type);
            0
        })
    }

    /// Returns the text of a number, string or boolean, so that it can be parsed as a quantity.
    /// Returns `None` for lists and mappings.
    pub(super) fn scalar_text(&self) -> Option<String> {
        match &self.node.value {
            Value::String(text) => Some(text.to_string()),
            Value::Int(value) => Some(value.to_string()),
            Value::Uint(value) => Some(value.to_string()),
            Value::Float(value) => Some(scalar::go_float(*value)),
            Value::Bool(value) => Some(value.to_string()),
            Value::Null => Some(String::new()),
            Value::Seq(_) | Value::Map(_) => None,
        }
    }

    pub(super) fn quantity(&self) -> String {
        let text = self.scalar_text();
        let read = match &text {
            Some(_) if self.node.is_null() => Ok(()),
            Some(text) => go::check_quantity(text.trim()),
            None => Err(go::QUANTITY_FORMAT),
        };
        if let Err(message) = read {
            self.note(codes::DECODE_QUANTITY, message.to_owned(), true);
        }
        text.unwrap_or_default()
    }

    pub(super) fn duration(&self) -> &str {
        match &self.node.value {
            Value::String(text) => match GoDuration::parse(text) {
                Ok(_) => text,
                Err(message) => {
                    self.note(codes::DECODE_DURATION, message, true);
                    "0s"
                }
            },
            Value::Null => "0s",
            _ => {
                self.report_type_mismatch("string");
                "0s"
            }
        }
    }
}

/// Converts a number such as `3.0` to an integer. Returns `None` if it has a fraction or is too
/// large.
pub(super) fn whole(value: f64) -> Option<i64> {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    #[expect(clippy::cast_possible_truncation, reason = "whole and in range")]
    (value.fract() == 0.0 && value.abs() <= EXACT).then_some(value as i64)
}
