//! JSONPath in the dialect of kubectl, as bindings use it.
//!
//! The libraries for RFC 9535 do not fit: in this dialect, names can contain `-` and `\.`, and a
//! missing field is an error. The evaluation must also charge a meter.

mod parse;
mod select;

use serde_json::Value;

pub(crate) use parse::{parse, split_at_dots};
pub(crate) use select::{SelectError, select};

/// A parsed path.
#[derive(Debug, PartialEq)]
pub(crate) struct Path {
    /// The first name in lower case, such as `body`.
    pub root: String,
    pub steps: Vec<Step>,
}

/// Computes a list of values from the previous list.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// `.name` or `['name']`
    Field(String),
    /// `.*`
    Children,
    /// `..`: each list or map, and all lists and maps within it.
    Descendants,
    /// `[1]` or `[-1]`
    Index(i64),
    /// `[0:2]`, `[::2]` or `[*]`
    Slice { start: i64, end: Option<i64>, stride: usize },
    /// `[0,2]` or `['a','b']`
    Union(Vec<Vec<Step>>),
    /// `[?(@.a)]`
    Exists(Vec<Step>),
    /// `[?(@.a == 'b')]`
    Compare(Operand, Operator, Operand),
}

#[derive(Debug, PartialEq)]
pub(crate) enum Operand {
    /// A path that begins at the filtered item.
    Path(Vec<Step>),
    Literal(Value),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}
