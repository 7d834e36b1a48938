//! Evaluates a JSONPath. Each value that a step visits is charged to a meter.

use serde_json::Value;
use tenon_cel::{LimitExceeded, Meter};

use super::{Operand, Operator, Step};

/// The cost of visiting one value.
const VISIT_COST: usize = 16;

#[derive(Debug, PartialEq)]
pub(crate) enum SelectError {
    /// The value does not have the form that the path expects. Contains a description.
    Mismatch(String),
    Limit(LimitExceeded),
}

impl From<LimitExceeded> for SelectError {
    fn from(limit: LimitExceeded) -> SelectError {
        SelectError::Limit(limit)
    }
}

type Selection<'a> = Result<Vec<&'a Value>, SelectError>;

/// Returns the values that the steps select in `root`.
pub(crate) fn select<'a>(root: &'a Value, steps: &[Step], meter: &Meter) -> Selection<'a> {
    apply_all(vec![root], steps, meter)
}

fn apply_all<'a>(values: Vec<&'a Value>, steps: &[Step], meter: &Meter) -> Selection<'a> {
    steps.iter().try_fold(values, |values, step| apply(&values, step, meter))
}

fn apply<'a>(values: &[&'a Value], step: &Step, meter: &Meter) -> Selection<'a> {
    meter.charge(VISIT_COST * (values.len() + 1))?;
    let mut selected = Vec::new();
    match step {
        Step::Field(name) => {
            meter.charge(name.len() * (values.len() + 1))?;
            selected.extend(values.iter().filter_map(|value| value.get(name)));
            if selected.is_empty() && !values.is_empty() {
                return Err(SelectError::Mismatch(format!("the field {name:?} is missing")));
            }
        }
        Step::Children => {
            for value in values {
                selected.extend(children(value, meter)?);
            }
        }
        Step::Descendants => {
            let mut pending: Vec<&Value> = values.iter().rev().copied().collect();
            while let Some(value) = pending.pop() {
                let children = children(value, meter)?;
                if !children.is_empty() {
                    selected.push(value);
                }
                pending.extend(children.into_iter().rev());
            }
        }
        Step::Index(index) => {
            for value in values.iter().filter(|value| !value.is_null()) {
                let items = as_list(value)?;
                let item = position(*index, items).and_then(|position| items.get(position));
                selected.push(item.ok_or_else(|| out_of_range(items))?);
            }
        }
        Step::Slice { start, end, stride } => {
            for value in values.iter().filter(|value| !value.is_null()) {
                let items = slice(as_list(value)?, *start, *end)?;
                meter.charge(VISIT_COST * items.len())?;
                selected.extend(items.iter().step_by(*stride));
            }
        }
        Step::Union(alternatives) => {
            for steps in alternatives {
                selected.extend(apply_all(values.to_vec(), steps, meter)?);
            }
        }
        Step::Exists(steps) => {
            return filter(values, meter, |item| match select(item, steps, meter) {
                Ok(found) => Ok(!found.is_empty()),
                Err(SelectError::Mismatch(_)) => Ok(false),
                Err(limit) => Err(limit),
            });
        }
        Step::Compare(left, operator, right) => {
            return filter(values, meter, |item| {
                match (operand(left, item, meter)?, operand(right, item, meter)?) {
                    (Some(left), Some(right)) => compare(left, *operator, right, meter),
                    _ => Ok(false),
                }
            });
        }
    }
    Ok(selected)
}

fn children<'a>(value: &'a Value, meter: &Meter) -> Selection<'a> {
    let children: Vec<&Value> = match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(map) => map.values().collect(),
        _ => Vec::new(),
    };
    meter.charge(VISIT_COST * children.len())?;
    Ok(children)
}

fn as_list(value: &Value) -> Result<&[Value], SelectError> {
    let items = value.as_array().map(Vec::as_slice);
    items.ok_or_else(|| SelectError::Mismatch("the value before '[' is not a list".to_owned()))
}

/// Converts an index. A negative one counts from the end.
fn position(index: i64, items: &[Value]) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).ok()?;
    if index < 0 { items.len().checked_sub(distance) } else { Some(distance) }
}

fn slice(items: &[Value], start: i64, end: Option<i64>) -> Result<&[Value], SelectError> {
    let end = end.map_or(Some(items.len()), |end| position(end, items));
    match (position(start, items), end) {
        (Some(start), Some(end)) if start == end => Ok(&[]),
        (Some(start), Some(end)) => items.get(start..end).ok_or_else(|| out_of_range(items)),
        _ => Err(out_of_range(items)),
    }
}

fn out_of_range(items: &[Value]) -> SelectError {
    SelectError::Mismatch(format!("the index is outside a list of length {}", items.len()))
}

fn filter<'a>(
    lists: &[&'a Value],
    meter: &Meter,
    is_kept: impl Fn(&'a Value) -> Result<bool, SelectError>,
) -> Selection<'a> {
    let mut kept = Vec::new();
    for list in lists {
        for item in as_list(list)? {
            meter.charge(4 * VISIT_COST)?;
            if is_kept(item)? {
                kept.push(item);
            }
        }
    }
    Ok(kept)
}

fn operand<'a>(
    operand: &'a Operand,
    item: &'a Value,
    meter: &Meter,
) -> Result<Option<&'a Value>, SelectError> {
    match operand {
        Operand::Literal(value) => Ok(Some(value)),
        Operand::Path(steps) => match select(item, steps, meter)?[..] {
            [] => Ok(None),
            [value] => Ok(Some(value)),
            _ => Err(SelectError::Mismatch("a filter compares several values at once".to_owned())),
        },
    }
}

fn compare(
    left: &Value,
    operator: Operator,
    right: &Value,
    meter: &Meter,
) -> Result<bool, SelectError> {
    let is_equality = matches!(operator, Operator::Equal | Operator::NotEqual);
    let ordering = match (left, right) {
        (Value::String(left), Value::String(right)) => {
            meter.charge(left.len().min(right.len()))?;
            Some(left.cmp(right))
        }
        (Value::Number(left), Value::Number(right)) => left.as_f64().partial_cmp(&right.as_f64()),
        (Value::Bool(left), Value::Bool(right)) if is_equality => Some(left.cmp(right)),
        _ => None,
    };
    let ordering = ordering.ok_or_else(|| {
        SelectError::Mismatch("a filter compares values of unsuitable types".to_owned())
    })?;
    Ok(match operator {
        Operator::Equal => ordering.is_eq(),
        Operator::NotEqual => ordering.is_ne(),
        Operator::Less => ordering.is_lt(),
        Operator::LessOrEqual => ordering.is_le(),
        Operator::Greater => ordering.is_gt(),
        Operator::GreaterOrEqual => ordering.is_ge(),
    })
}
