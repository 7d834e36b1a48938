//! Evaluates filter expressions.
//!
//! As in the database of Tekton Results, a comparison with a missing value is never true. Filters
//! can use `== null` to find missing values.

use serde_json::Value as Json;
use tenon_cel::MAX_COST;

use super::expression::{Expression, FilterFunction};
use super::functions;
use super::value::Value;

const COST_PER_BYTE: usize = 4;
const COST_PER_VALUE: usize = 64;

/// Provides the values of the fields in an expression.
pub(crate) trait FieldLookup<F> {
    fn value(&self, field: &F) -> Value<'_>;
}

/// Evaluates an expression for one record. After the cost has exceeded [`MAX_COST`], further calls
/// that have a cost return [`Value::Unknown`]. One call therefore works on a record of any size.
pub(crate) fn evaluate<'a, F>(
    expression: &'a Expression<F>,
    from: &'a dyn FieldLookup<F>,
) -> Value<'a> {
    evaluate_part(expression, from, &mut 0)
}

fn evaluate_part<'a, F>(
    expression: &'a Expression<F>,
    from: &'a dyn FieldLookup<F>,
    cost: &mut usize,
) -> Value<'a> {
    match expression {
        Expression::Literal(value) => value.borrow(),
        Expression::Field(field) => from.value(field),
        Expression::List(items) => {
            Value::List(items.iter().map(|item| evaluate_part(item, from, cost)).collect())
        }
        Expression::Call(FilterFunction::And, parts) => evaluate_logical(parts, from, false, cost),
        Expression::Call(FilterFunction::Or, parts) => evaluate_logical(parts, from, true, cost),
        Expression::Call(function, arguments) => {
            let mut arguments = arguments.iter().map(|it| evaluate_part(it, from, cost));
            let (first, second) = (arguments.next().unwrap_or(Value::Null), arguments.next());
            if is_expensive(function, &first, second.as_ref()) {
                if *cost > MAX_COST.as_usize() {
                    return Value::Unknown;
                }
                add_cost(&first, cost);
                second.iter().for_each(|second| add_cost(second, cost));
            }
            match second {
                Some(second) => evaluate_binary(function, &first, &second),
                None => functions::evaluate_unary(function, first),
            }
        }
    }
}

/// Returns whether a call can copy its arguments, or visit all their parts.
fn is_expensive(function: &FilterFunction, first: &Value<'_>, second: Option<&Value<'_>>) -> bool {
    matches!(
        (function, first, second),
        (FilterFunction::String | FilterFunction::Contains | FilterFunction::In, Value::Json(_), _)
            | (FilterFunction::Add, Value::Text(_), _)
            | (FilterFunction::In, _, Some(Value::Json(Json::Array(_))))
            | (_, Value::Json(_), Some(Value::Json(_)))
    )
}

/// Adds the cost of reading a value. Skips its parts once the limit is exceeded.
fn add_cost(value: &Value<'_>, cost: &mut usize) {
    *cost += COST_PER_VALUE;
    match value {
        _ if *cost > MAX_COST.as_usize() => {}
        Value::Text(text) => *cost += COST_PER_BYTE * text.len(),
        Value::List(items) => items.iter().for_each(|item| add_cost(item, cost)),
        Value::Json(Json::Array(items)) => {
            items.iter().for_each(|item| add_cost(&Value::from_json(item), cost));
        }
        Value::Json(Json::Object(fields)) => {
            for (name, field) in fields {
                *cost += COST_PER_BYTE * name.len();
                add_cost(&Value::from_json(field), cost);
            }
        }
        _ => {}
    }
}

/// Evaluates `&&` or `||`. `decisive` is the operand value that short-circuits the operator:
/// `false` for `&&`, and `true` for `||`.
fn evaluate_logical<'a, F>(
    parts: &'a [Expression<F>],
    from: &'a dyn FieldLookup<F>,
    decisive: bool,
    cost: &mut usize,
) -> Value<'a> {
    let mut result = Value::Bool(!decisive);
    for part in parts {
        match evaluate_part(part, from, cost) {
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
