//! Evaluates expressions in the Common Expression Language (CEL) without variables. They are used
//! as `cel` in the `when` of tasks and steps.
//!
//! Tekton substitutes its variables as text before the evaluation, so that expressions contain only
//! literals. The standard library is supported except for bytes, times and durations.
//!
//! Expressions can come from any user. Time, memory and stack are therefore limited.
//!
//! The engine uses this crate for PipelineTasks. The entrypoint uses it for steps, and must remain
//! small because it is copied into every step container. The crate `cel`, which evaluates
//! expressions about Git events (`engine/intake/src/as_code`), is not suitable here: it does not
//! report the same type errors as Tekton, and needs many megabytes of stack for some expressions.

#![forbid(unsafe_code)]

mod evaluate;
mod functions;
mod pattern;
mod tokens;
mod value;

use std::fmt;

use evaluate::Parser;
use value::{Failure, Value};

/// The maximum length of an expression, in characters. The limit is the same as in Tekton.
const MAX_LENGTH: usize = 100_000;

/// The reasons why an expression cannot be evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// A syntax or type error, which does not depend on the input values.
    Wrong(String),
    /// The expression is valid, but its evaluation failed for the given values, for example because
    /// of a division by zero.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Error::Wrong(why) | Error::Failed(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for Error {}

/// Checks an expression for syntax errors and type errors. A failed evaluation, such as a division
/// by zero, is not an error.
///
/// # Errors
/// Returns the position and a description of the first error.
pub fn check(text: &str) -> Result<(), Error> {
    evaluate(text, &mut 0).map(|_| ())
}

/// Returns whether the value of an expression is `true`.
///
/// # Errors
/// Returns an error if the expression is invalid, if its evaluation fails, or if its value is not a
/// boolean.
pub fn is_true(text: &str) -> Result<bool, Error> {
    is_true_with_cost(text).0
}

/// Evaluates an expression like [`is_true`], and also returns the cost of the evaluation. Callers
/// that evaluate many expressions limit the sum of these costs.
pub fn is_true_with_cost(text: &str) -> (Result<bool, Error>, usize) {
    let mut cost = 0;
    let result = evaluate(text, &mut cost).and_then(|value| match value {
        Value::Bool(answer) => Ok(answer),
        Value::Failed(Failure::NoSuchKey(why) | Failure::Other(why)) => Err(Error::Failed(why)),
        _ => Err(Error::Failed(format!("the CEL expression {text} is not evaluated to a boolean"))),
    });
    (result, cost)
}

/// A syntax error or type error, and its position in the expression.
#[derive(Debug)]
struct PositionedError {
    /// The position of the error in the expression, in bytes.
    at: usize,
    why: String,
}

fn evaluate(text: &str, cost: &mut usize) -> Result<Value, Error> {
    let length = text.chars().count();
    if length > MAX_LENGTH {
        let why =
            format!("expression code point size exceeds limit: size: {length}, limit {MAX_LENGTH}");
        return Err(Error::Wrong(why));
    }
    let found = tokens::tokens(text).and_then(|tokens| {
        let mut parser = Parser::new(&tokens);
        let value = parser.parse_all();
        *cost = tokens.len() + parser.cost();
        value
    });
    found.map_err(|fault| Error::Wrong(format_error(text, &fault)))
}

/// Formats an error message with the offending source line, in the same way as Tekton's CEL
/// library.
fn format_error(text: &str, fault: &PositionedError) -> String {
    let before = text.get(..fault.at).unwrap_or(text);
    let start = before.rfind('\n').map_or(0, |end| end + 1);
    let (number, column) = (before.matches('\n').count() + 1, before[start..].chars().count());
    let line = text[start..].lines().next().unwrap_or_default();
    let dots = ".".repeat(column);
    format!("ERROR: <input>:{number}:{}: {}\n | {line}\n | {dots}^", column + 1, fault.why)
}

#[cfg(test)]
mod tests;
