//! The values of expressions, and the operators on them.

use crate::PositionedError;

/// The maximum depth of nested lists and maps in a value.
const MAX_DEPTH: usize = 64;

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(String),
    List(Vec<Value>),
    Map(Vec<(Value, Value)>),
    /// An evaluation error. The operators `&&` and `||` can ignore it if the other operand decides
    /// the result.
    Failed(Failure),
    /// A dummy element for an empty list, used only to type-check the body of a macro.
    Unknown,
}

/// The reason why the evaluation of an expression has failed.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// A map does not contain a key. The function `has` returns false for this failure.
    NoSuchKey(String),
    Other(String),
}

impl Value {
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Int(_) => "int",
            Value::Uint(_) => "uint",
            Value::Double(_) => "double",
            Value::Text(_) => "string",
            Value::List(_) => "list(dyn)",
            Value::Map(_) => "map(dyn, dyn)",
            Value::Failed(_) | Value::Unknown => "dyn",
        }
    }

    pub fn is_concrete(&self) -> bool {
        !matches!(self, Value::Failed(_) | Value::Unknown)
    }

    /// Returns the approximate size of the value. It counts towards the cost limit of the
    /// evaluation.
    pub fn weight(&self) -> usize {
        1 + match self {
            Value::Text(text) | Value::Failed(Failure::NoSuchKey(text) | Failure::Other(text)) => {
                text.len() / 16
            }
            Value::List(items) => items.iter().map(Value::weight).sum(),
            Value::Map(entries) => entries.iter().map(|(k, v)| k.weight() + v.weight()).sum(),
            _ => 0,
        }
    }

    fn depth(&self) -> usize {
        match self {
            Value::List(items) => 1 + items.iter().map(Value::depth).max().unwrap_or(0),
            Value::Map(entries) => {
                1 + entries.iter().map(|(k, v)| k.depth().max(v.depth())).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Returns this list or map unchanged, or an error if it is nested too deeply.
    pub fn check_depth(self, at: usize) -> Result<Value, PositionedError> {
        match self.depth() > MAX_DEPTH {
            true => {
                Err(PositionedError { at, why: "expression recursion limit exceeded".to_owned() })
            }
            false => Ok(self),
        }
    }
}

/// Creates the error message for a function or operator that does not accept values of these types.
pub fn no_overload_error(at: usize, function: &str, values: &[&Value]) -> PositionedError {
    let types: Vec<&str> = values.iter().map(|value| value.type_name()).collect();
    let types = types.join(", ");
    PositionedError {
        at,
        why: format!("found no matching overload for '{function}' applied to '({types})'"),
    }
}

/// Evaluates a binary operator such as `+` or `<`.
pub fn apply_operator(
    at: usize,
    operator: &str,
    left: Value,
    right: Value,
) -> Result<Value, PositionedError> {
    if matches!(operator, "&&" | "||") {
        return apply_logical_operator(at, operator, left, right);
    }
    let (left, right) = match (left, right) {
        (Value::Failed(why), _) | (_, Value::Failed(why)) => return Ok(Value::Failed(why)),
        (Value::Unknown, _) | (_, Value::Unknown) => return Ok(Value::Unknown),
        both => both,
    };
    let name = match operator {
        "in" => "@in".to_owned(),
        operator => format!("_{operator}_"),
    };
    let wrong = || no_overload_error(at, &name, &[&left, &right]);
    let is_alike = left.type_name() == right.type_name();
    match operator {
        "==" | "!=" if is_alike => Ok(Value::Bool((left == right) == (operator == "=="))),
        "<" | "<=" | ">" | ">=" if is_alike => {
            let order = compare(&left, &right).ok_or_else(wrong)?;
            Ok(Value::Bool(order.is_some_and(|order| match operator {
                "<" => order.is_lt(),
                "<=" => order.is_le(),
                ">" => order.is_gt(),
                _ => order.is_ge(),
            })))
        }
        "in" => contains_value(&left, &right).map(Value::Bool).ok_or_else(wrong),
        "+" | "-" | "*" | "/" | "%" if is_alike => {
            apply_arithmetic_operator(operator, &left, &right).ok_or_else(wrong)?.check_depth(at)
        }
        _ => Err(wrong()),
    }
}

/// Evaluates `&&` or `||`. If one operand decides the result, an evaluation error in the other one
/// is ignored.
fn apply_logical_operator(
    at: usize,
    operator: &str,
    left: Value,
    right: Value,
) -> Result<Value, PositionedError> {
    for value in [&left, &right] {
        if value.is_concrete() && !matches!(value, Value::Bool(_)) {
            return Err(no_overload_error(at, &format!("_{operator}_"), &[&left, &right]));
        }
    }
    let enough = Value::Bool(operator == "||");
    Ok(match (left, right) {
        (left, right) if left == enough || right == enough => enough,
        (Value::Failed(why), _) | (_, Value::Failed(why)) => Value::Failed(why),
        (Value::Unknown, _) | (_, Value::Unknown) => Value::Unknown,
        (left, _) => left,
    })
}

/// Compares two values of the same type. Returns `None` if the type has no order, and `Some(None)`
/// if one of the numbers is NaN.
fn compare(left: &Value, right: &Value) -> Option<Option<std::cmp::Ordering>> {
    match (left, right) {
        (Value::Bool(a), Value::Bool(b)) => Some(Some(a.cmp(b))),
        (Value::Int(a), Value::Int(b)) => Some(Some(a.cmp(b))),
        (Value::Uint(a), Value::Uint(b)) => Some(Some(a.cmp(b))),
        (Value::Double(a), Value::Double(b)) => Some(a.partial_cmp(b)),
        (Value::Text(a), Value::Text(b)) => Some(Some(a.cmp(b))),
        _ => None,
    }
}

/// Returns whether the list `of` contains a value, or the map `of` contains a key. Returns `None`
/// if the types do not match.
fn contains_value(value: &Value, of: &Value) -> Option<bool> {
    let among = |values: &mut dyn Iterator<Item = &Value>| {
        let (mut found, mut is_alike, mut is_empty) = (false, false, true);
        for item in values {
            found |= item == value;
            is_alike |= item.type_name() == value.type_name();
            is_empty = false;
        }
        (is_alike || is_empty).then_some(found)
    };
    match of {
        Value::List(items) => among(&mut items.iter()),
        Value::Map(entries) => among(&mut entries.iter().map(|(key, _)| key)),
        _ => None,
    }
}

/// Evaluates an arithmetic operator for two values of the same type.
fn apply_arithmetic_operator(operator: &str, left: &Value, right: &Value) -> Option<Value> {
    let done = |result: Option<Value>, is_division_by_zero: bool| {
        result.unwrap_or_else(|| {
            let why = match (is_division_by_zero, operator) {
                (true, "%") => "modulus by zero",
                (true, _) => "division by zero",
                _ => "integer overflow",
            };
            Value::Failed(Failure::Other(why.to_owned()))
        })
    };
    macro_rules! integers {
        ($make:path, $a:expr, $b:expr) => {{
            let result = match operator {
                "+" => $a.checked_add(*$b),
                "-" => $a.checked_sub(*$b),
                "*" => $a.checked_mul(*$b),
                "/" => $a.checked_div(*$b),
                _ => $a.checked_rem(*$b),
            };
            Some(done(result.map($make), *$b == 0 && matches!(operator, "/" | "%")))
        }};
    }
    match (left, right) {
        (Value::Int(a), Value::Int(b)) => integers!(Value::Int, a, b),
        (Value::Uint(a), Value::Uint(b)) => integers!(Value::Uint, a, b),
        (Value::Double(a), Value::Double(b)) => Some(Value::Double(match operator {
            "+" => a + b,
            "-" => a - b,
            "*" => a * b,
            "/" => a / b,
            _ => return None,
        })),
        (Value::Text(a), Value::Text(b)) if operator == "+" => Some(Value::Text(format!("{a}{b}"))),
        (Value::List(a), Value::List(b)) if operator == "+" => {
            Some(Value::List(a.iter().chain(b).cloned().collect()))
        }
        _ => None,
    }
}
