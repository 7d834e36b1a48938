//! Evaluates filter expressions.
//!
//! As in the database of Tekton Results, a comparison with a missing value is never true. Filters
//! can use `== null` to find missing values.

use serde_json::Value as Json;

use super::expression::{Expression, FilterFunction};
use super::functions;
use super::value::Value;

/// Provides the values of the fields in an expression.
pub(crate) trait FieldLookup<F> {
    fn value(&self, field: &F) -> Value<'_>;
}

pub(crate) fn evaluate<'a, F>(
    expression: &'a Expression<F>,
    from: &'a dyn FieldLookup<F>,
) -> Value<'a> {
    match expression {
        Expression::Literal(value) => value.borrow(),
        Expression::Field(field) => from.value(field),
        Expression::List(items) => {
            Value::List(items.iter().map(|item| evaluate(item, from)).collect())
        }
        Expression::Call(FilterFunction::And, parts) => evaluate_logical(parts, from, false),
        Expression::Call(FilterFunction::Or, parts) => evaluate_logical(parts, from, true),
        Expression::Call(function, arguments) => {
            let mut arguments = arguments.iter().map(|argument| evaluate(argument, from));
            let first = arguments.next().unwrap_or(Value::Null);
            match arguments.next() {
                Some(second) => evaluate_binary(function, &first, &second),
                None => functions::evaluate_unary(function, first),
            }
        }
    }
}

/// Evaluates `&&` or `||`. `decisive` is the operand value that short-circuits the operator:
/// `false` for `&&`, and `true` for `||`.
fn evaluate_logical<'a, F>(
    parts: &'a [Expression<F>],
    from: &'a dyn FieldLookup<F>,
    decisive: bool,
) -> Value<'a> {
    let mut result = Value::Bool(!decisive);
    for part in parts {
        match evaluate(part, from) {
            Value::Bool(answer) if answer == decisive => return Value::Bool(decisive),
            Value::Bool(_) => {}
            Value::Unknown => result = Value::Unknown,
            _ if matches!(result, Value::Unknown) => {}
            _ => result = Value::Null,
        }
    }
    result
}

fn evaluate_binary<'a>(function: &FilterFunction, one: &Value<'a>, other: &Value<'a>) -> Value<'a> {
    match (one, other) {
        (Value::Null, _) | (_, Value::Null) => return Value::Null,
        (Value::Unknown, _) | (_, Value::Unknown) => return Value::Unknown,
        _ => {}
    }
    let order = || one.compare(other);
    let ordered = |predicate: fn(std::cmp::Ordering) -> bool| {
        order().map_or(Value::Null, |order| Value::Bool(predicate(order)))
    };
    match function {
        FilterFunction::Equal => Value::Bool(equal(one, other)),
        FilterFunction::NotEqual => Value::Bool(!equal(one, other)),
        FilterFunction::Less => ordered(std::cmp::Ordering::is_lt),
        FilterFunction::LessOrEqual => ordered(std::cmp::Ordering::is_le),
        FilterFunction::Greater => ordered(std::cmp::Ordering::is_gt),
        FilterFunction::GreaterOrEqual => ordered(std::cmp::Ordering::is_ge),
        FilterFunction::In => is_in(one, other),
        _ => functions::evaluate_binary(function, one, other),
    }
}

fn equal(one: &Value<'_>, other: &Value<'_>) -> bool {
    match (one, other) {
        (Value::Json(one), Value::Json(other)) => one == other,
        _ => one.compare(other).is_some_and(std::cmp::Ordering::is_eq),
    }
}

fn is_in<'a>(one: &Value<'_>, other: &Value<'_>) -> Value<'a> {
    match other {
        Value::List(items) => {
            let is_unknown = items.iter().any(|item| matches!(item, Value::Unknown));
            match items.iter().any(|item| equal(one, item)) {
                false if is_unknown => Value::Unknown,
                is_found => Value::Bool(is_found),
            }
        }
        Value::Json(Json::Array(items)) => {
            Value::Bool(items.iter().any(|item| equal(one, &Value::from_json(item))))
        }
        Value::Json(Json::Object(fields)) => match one {
            Value::Text(name) => Value::Bool(fields.contains_key(name.as_ref())),
            _ => Value::Bool(false),
        },
        _ => Value::Null,
    }
}
