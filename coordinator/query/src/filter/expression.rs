//! The syntax tree of a filter. It is compact, so that it can be evaluated quickly for a million
//! rows.

use std::fmt;
use std::sync::{Arc, Mutex};

use tenon_cel::{Meter, Pattern};

use super::Value;

/// A variable that a filter can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FilterVariable {
    Parent,
    ResultName,
    Name,
    Uid,
    DataType,
    Data,
    Annotations,
    Summary,
    CreateTime,
    UpdateTime,
}

impl FilterVariable {
    pub const ALL: [(&str, FilterVariable); 10] = [
        ("parent", FilterVariable::Parent),
        ("result_name", FilterVariable::ResultName),
        ("name", FilterVariable::Name),
        ("uid", FilterVariable::Uid),
        ("data_type", FilterVariable::DataType),
        ("data", FilterVariable::Data),
        ("annotations", FilterVariable::Annotations),
        ("summary", FilterVariable::Summary),
        ("create_time", FilterVariable::CreateTime),
        ("update_time", FilterVariable::UpdateTime),
    ];

    /// Whether the variable contains an object with fields.
    pub fn has_fields(self) -> bool {
        matches!(self, FilterVariable::Data | FilterVariable::Annotations | FilterVariable::Summary)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathSegment {
    Name(String),
    Index(usize),
}

/// The path of a field, for example `data.metadata.labels["team"]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldPath {
    pub(crate) variable: FilterVariable,
    pub(crate) keys: Vec<PathSegment>,
}

impl FieldPath {
    /// Returns the segments of the path as strings. The list index 0 becomes `"0"`, and any other
    /// index becomes an empty string.
    pub(crate) fn names(&self) -> Vec<&str> {
        let names = self.keys.iter().map(|key| match key {
            PathSegment::Name(name) => name.as_str(),
            PathSegment::Index(0) => "0",
            PathSegment::Index(_) => "",
        });
        names.collect()
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = FilterVariable::ALL.iter().find(|(_, variable)| *variable == self.variable);
        f.write_str(known.map_or("", |(name, _)| name))?;
        let is_plain = |name: &str| name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
        for key in &self.keys {
            match key {
                PathSegment::Name(name) if is_plain(name) => write!(f, ".{name}")?,
                PathSegment::Name(name) => write!(f, "[{name:?}]")?,
                PathSegment::Index(at) => write!(f, "[{at}]")?,
            }
        }
        Ok(())
    }
}

/// A component of a time, such as its month, that a filter can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimePart {
    Year,
    /// The zero-based month (January is 0).
    Month,
    /// The one-based day of the month.
    Date,
    /// The zero-based day of the month.
    DayOfMonth,
    /// The zero-based day of the year.
    DayOfYear,
    /// The day of the week. 0 stands for Sunday.
    DayOfWeek,
    Hours,
    Minutes,
    Seconds,
    Milliseconds,
}

#[derive(Clone, Debug)]
pub(crate) enum FilterFunction {
    Not,
    And,
    Or,
    /// Tests whether a value is missing.
    IsNull,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
    Contains,
    StartsWith,
    EndsWith,
    /// All patterns of a filter share the meter, which is charged for slow searches.
    Matches(Arc<Mutex<Pattern>>, Meter),
    Size,
    String,
    Timestamp,
    Duration,
    Part(TimePart),
}

impl FilterFunction {
    /// Whether the function returns a boolean.
    pub fn returns_boolean(&self) -> bool {
        use FilterFunction::{
            Add, Divide, Duration, Modulo, Multiply, Part, Size, String, Subtract, Timestamp,
        };
        !matches!(
            self,
            Add | Subtract
                | Multiply
                | Divide
                | Modulo
                | Size
                | String
                | Timestamp
                | Duration
                | Part(_)
        )
    }
}

/// A filter expression. `F` is the type of its field references: either a field path or an index
/// column.
#[derive(Clone, Debug)]
pub(crate) enum Expression<F> {
    Literal(Value<'static>),
    Field(F),
    List(Vec<Expression<F>>),
    Call(FilterFunction, Vec<Expression<F>>),
}

impl<F> Expression<F> {
    /// Calls `visit` for each field in the expression.
    pub fn visit_fields<'a>(&'a self, visit: &mut dyn FnMut(&'a F)) {
        match self {
            Expression::Literal(_) => {}
            Expression::Field(field) => visit(field),
            Expression::List(items) | Expression::Call(_, items) => {
                items.iter().for_each(|item| item.visit_fields(visit));
            }
        }
    }
}
