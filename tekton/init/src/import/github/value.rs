//! The values of GitHub Actions expressions, and the operators on them. A value that is only known
//! when the task runs is represented by shell code.

use std::cmp::Ordering;

use serde_json::Value as Json;

use crate::shell;

/// Maximum length in bytes of a computed text, because nested operations can grow exponentially.
pub const MAX_TEXT_LENGTH: usize = 1 << 16;

/// The result of an expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Known(Json),
    /// A value that is computed when the task runs.
    Dynamic {
        /// Shell code for use between double quotes, which expands to the text of the value.
        text: String,
        /// A shell command that succeeds if the value counts as true.
        condition: String,
        kind: Kind,
    },
    /// The value exists only on GitHub, or the expression is invalid.
    Unknown,
}

/// The type of a value, as far as it matters for comparisons.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Text,
    Boolean,
    Other,
}

impl Value {
    pub fn text(text: &str) -> Value {
        Value::Known(text.into())
    }

    /// Creates a text from shell code for use between double quotes.
    pub fn dynamic_text(text: String) -> Value {
        let condition = format!("[ -n \"{text}\" ]");
        Value::dynamic(text, condition, Kind::Text)
    }

    /// Creates a text that is read from a shell variable.
    pub fn variable(name: &str) -> Value {
        Value::dynamic_text(format!("${{{name}-}}"))
    }

    fn from_condition(condition: String) -> Value {
        let text = format!("$(if {condition}; then echo true; else echo false; fi)");
        Value::dynamic(text, condition, Kind::Boolean)
    }

    fn dynamic(text: String, condition: String, kind: Kind) -> Value {
        if text.len() + condition.len() > MAX_TEXT_LENGTH {
            return Value::Unknown;
        }
        Value::Dynamic { text, condition, kind }
    }

    /// Returns whether the value is truthy, or `None` if this cannot be determined at import time.
    pub fn truth(&self) -> Option<bool> {
        let Value::Known(value) = self else { return None };
        Some(match value {
            Json::Null => false,
            Json::Bool(value) => *value,
            Json::Number(_) => to_number(value) != 0.0,
            Json::String(text) => !text.is_empty(),
            _ => true,
        })
    }

    /// Returns a shell command that succeeds if the value counts as true.
    pub fn to_condition(&self) -> Option<String> {
        match self {
            Value::Dynamic { condition, .. } => Some(condition.clone()),
            _ => self.truth().map(|truth| truth.to_string()),
        }
    }

    /// Returns the text of the value as shell code for use between double quotes.
    pub fn to_quoted(&self) -> Option<String> {
        match self {
            Value::Known(value) => Some(shell::escape(&to_text(value))),
            Value::Dynamic { text, .. } => Some(text.clone()),
            Value::Unknown => None,
        }
    }

    fn kind(&self) -> Kind {
        match self {
            Value::Known(Json::String(_)) => Kind::Text,
            Value::Known(Json::Bool(_)) => Kind::Boolean,
            Value::Dynamic { kind, .. } => *kind,
            _ => Kind::Other,
        }
    }

    /// Returns the argument with which the shell function `compare_numbers` reads the value.
    fn to_number_argument(&self) -> Option<String> {
        match self {
            Value::Known(value) => Some(to_number(value).to_string()),
            Value::Dynamic { text, kind: Kind::Text, .. } => Some(format!("\"{text}\"")),
            Value::Dynamic { condition, kind: Kind::Boolean, .. } => {
                Some(format!("\"$(if {condition}; then echo 1; fi)\""))
            }
            _ => None,
        }
    }
}

/// Converts a value to the text that GitHub inserts for it.
pub fn to_text(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        Json::Number(number) if number.is_f64() => number.as_f64().unwrap_or(0.0).to_string(),
        other => other.to_string(),
    }
}

pub fn negate(value: &Value) -> Value {
    match value {
        Value::Dynamic { condition, .. } => Value::from_condition(format!("{{ ! {condition}; }}")),
        _ => value.truth().map_or(Value::Unknown, |truth| Value::Known((!truth).into())),
    }
}

/// Evaluates `&&` or `||`, which return one of their operands.
pub fn combine(left: Value, operator: &str, right: Value) -> Value {
    let deciding = operator == "||";
    if let Some(truth) = left.truth() {
        return if truth == deciding { left } else { right };
    }
    // The result of `TEXT || true` is the text, unless it is empty.
    let keeps_text = deciding && left.kind() == Kind::Text;
    let is_decided = !keeps_text && right == Value::Known(deciding.into())
        || !deciding && left == Value::Unknown && right.truth() == Some(false);
    if is_decided { right } else { choose(&left, operator, &right).unwrap_or(Value::Unknown) }
}

fn choose(left: &Value, operator: &str, right: &Value) -> Option<Value> {
    let test = left.to_condition()?;
    let condition = format!("{{ {test} {operator} {}; }}", right.to_condition()?);
    let (first, second) = if operator == "||" { (left, right) } else { (right, left) };
    let (first, second) = (first.to_quoted()?, second.to_quoted()?);
    let text = format!("$(if {test}; then printf %s \"{first}\"; else printf %s \"{second}\"; fi)");
    let kind = if left.kind() == right.kind() { left.kind() } else { Kind::Other };
    Some(Value::dynamic(text, condition, kind))
}

/// Evaluates an operator such as `==`. Returns `None` if this is not possible.
pub fn compare(left: &Value, operator: &str, right: &Value) -> Option<Value> {
    if operator == "!=" {
        return Some(negate(&compare(left, "==", right)?));
    }
    if let (Value::Known(left), Value::Known(right)) = (left, right) {
        let test = match operator {
            "==" => Ordering::is_eq,
            "<" => Ordering::is_lt,
            "<=" => Ordering::is_le,
            ">" => Ordering::is_gt,
            _ => Ordering::is_ge,
        };
        return Some(Value::Known(order(left, right).is_some_and(test).into()));
    }
    if left.kind() == Kind::Text && right.kind() == Kind::Text {
        return compare_text(left, "equals", right).filter(|_| operator == "==");
    }
    let (left, right) = (left.to_number_argument()?, right.to_number_argument()?);
    Some(Value::from_condition(format!("compare_numbers {left} '{operator}' {right}")))
}

/// Compares two texts when the task runs. `operator` is `equals`, or the name of a function such as
/// `contains`.
pub fn compare_text(text: &Value, operator: &str, part: &Value) -> Option<Value> {
    let (text, part) = (text.to_quoted()?, part.to_quoted()?);
    Some(Value::from_condition(format!("compare_text \"{text}\" {operator} \"{part}\"")))
}

/// Compares two strings regardless of case, and all other values as numbers.
pub fn order(left: &Json, right: &Json) -> Option<Ordering> {
    match (left, right) {
        (Json::String(left), Json::String(right)) => {
            Some(left.to_lowercase().cmp(&right.to_lowercase()))
        }
        _ => to_number(left).partial_cmp(&to_number(right)),
    }
}

fn to_number(value: &Json) -> f64 {
    match value {
        Json::Bool(value) => f64::from(*value),
        _ if to_text(value).trim().is_empty() => 0.0,
        _ => to_text(value).trim().parse().unwrap_or(f64::NAN),
    }
}
