//! Filters for records of Tekton Results. A filter is parsed once and can then be evaluated for
//! many records.

mod evaluate;
mod expression;
mod functions;
mod parse;
mod value;

use serde_json::Value as Json;
use tenon_cel::{CostBudget, ExpressionError, LimitExceeded, Meter};
use tenon_engine::Time;

pub(crate) use evaluate::{FieldLookup, evaluate};
pub use expression::FieldPath;
pub(crate) use expression::{Expression, FilterFunction, FilterVariable, PathSegment};
pub(crate) use value::{Value, parse_time};

/// A syntax error in a filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error compiling CEL filters: ERROR: <input>:{line}:{column}: {message}")]
pub struct FilterError {
    /// The one-based line number of the error.
    pub line: u32,
    /// The one-based column of the error, counted in characters.
    pub column: u32,
    pub message: String,
}

impl From<ExpressionError> for FilterError {
    fn from(ExpressionError { line, column, message }: ExpressionError) -> FilterError {
        FilterError { line, column, message }
    }
}

/// Whether a record matches a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterResult {
    /// The record matches.
    Yes,
    /// The record does not match, or it lacks a field that the filter refers to.
    No,
    /// The index alone cannot decide. The filter uses fields that exist only in the run's stored
    /// documents.
    Unknown,
}

/// A parsed filter. An empty filter matches every record.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The parsed expression, or `None` if the filter is empty.
    expression: Option<Expression<FieldPath>>,
    /// Limits the cost of `matches` for all records together.
    search_meter: Meter,
}

/// The fields of a record to which a filter can refer.
#[derive(Clone, Copy, Debug)]
pub struct FilteredRecord<'a> {
    /// The namespace of the record.
    pub parent: &'a str,
    /// The name of the record's parent `Result` in the Tekton Results API.
    pub result: &'a str,
    /// The UID of the record.
    pub name: &'a str,
    /// The data type of the record.
    pub kind: &'a str,
    /// The JSON object that the record contains.
    pub data: &'a Json,
    /// The annotations of the record's parent `Result` in the Tekton Results API.
    pub annotations: &'a Json,
    /// The summary of the record's parent `Result` in the Tekton Results API.
    pub summary: &'a Json,
    /// The time when the run was accepted.
    pub created: Time,
    /// The time of the last change of the run.
    pub updated: Time,
}

impl Filter {
    /// Parses a filter.
    pub fn new(text: &str) -> Result<Filter, FilterError> {
        let text = text.trim();
        let search_meter = CostBudget::default().meter();
        if text.is_empty() {
            return Ok(Filter { expression: None, search_meter });
        }
        let expression =
            tenon_cel::with_limits(text, || parse::parse_expression(text, search_meter.clone()))??;
        Ok(Filter { expression: Some(expression), search_meter })
    }

    /// Fails if the filter has exceeded a cost limit. It may then have given wrong results.
    pub fn check_cost(&self) -> Result<(), LimitExceeded> {
        self.search_meter.check()
    }

    /// Whether the filter matches every record.
    pub fn is_empty(&self) -> bool {
        self.expression.is_none()
    }

    /// Whether the filter matches a record.
    pub fn admits(&self, document: &FilteredRecord<'_>) -> bool {
        let Some(expression) = &self.expression else { return true };
        let result = evaluate(expression, document).truth();
        if result == FilterResult::Unknown {
            // All fields are known, so the evaluation has exceeded its limit. `check_cost` reports it.
            let _ = self.search_meter.charge(usize::MAX);
        }
        result == FilterResult::Yes
    }

    pub(crate) fn expression(&self) -> Option<&Expression<FieldPath>> {
        self.expression.as_ref()
    }
}

impl FieldLookup<FieldPath> for FilteredRecord<'_> {
    fn value(&self, field: &FieldPath) -> Value<'_> {
        let json = match field.variable {
            FilterVariable::Parent => return Value::text(self.parent),
            FilterVariable::ResultName | FilterVariable::Uid => return Value::text(self.result),
            FilterVariable::Name => return Value::text(self.name),
            FilterVariable::DataType => return Value::text(self.kind),
            FilterVariable::CreateTime => return Value::Time(self.created.0),
            FilterVariable::UpdateTime => return Value::Time(self.updated.0),
            FilterVariable::Data => self.data,
            FilterVariable::Annotations => self.annotations,
            FilterVariable::Summary => self.summary,
        };
        let found = field.keys.iter().try_fold(json, |json, key| match key {
            PathSegment::Name(name) => json.get(name),
            PathSegment::Index(at) => json.get(at),
        });
        found.map_or(Value::Null, Value::from_json)
    }
}

#[cfg(test)]
mod tests;
