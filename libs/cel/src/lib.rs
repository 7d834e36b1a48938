//! Limits and errors for expressions in the Common Expression Language (CEL) that the crate `cel`
//! parses: filters for past runs, and the expressions of Pipelines-as-Code and Tekton Triggers.
//!
//! These expressions come from users, and the parser and the evaluator are recursive. All code that
//! uses the crate `cel` must therefore run inside [`with_limits`]. Its evaluator has no cost limit,
//! so only [`with_expression`] may call it.

#![forbid(unsafe_code)]

mod calls;
mod charges;
mod evaluate;
mod instrument;
mod meter;
mod pattern;

use std::thread;

use cel::common::ast::SourceInfo;
use cel::parser::Parser;
use cel::{IdedExpr, ParseErrors};

pub use calls::Call;
pub use evaluate::{
    EvaluationError, Expression, Function, Library, Predicate, Variable, with_expression,
};
pub use meter::{CostBudget, MAX_COST, MAX_TOTAL_COST, MAX_VALUE_SIZE, Meter};
pub use pattern::{Pattern, PatternError, replace_matches};
pub use tenon_limits::LimitExceeded;
pub use tenon_regex_cost::MAX_PATTERN_BYTES;

/// Maximum length of an expression, in bytes.
pub const MAX_EXPRESSION_BYTES: usize = 4 << 10;
/// Stack size in bytes of the thread that parses and evaluates an expression. It is four times what
/// the deepest possible nesting needs.
const STACK_BYTES: usize = 256 << 20;

/// An error in an expression, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpressionError {
    /// The line of the error, beginning with 1.
    pub line: u32,
    /// The column of the error in characters, beginning with 1.
    pub column: u32,
    /// A description of the error.
    pub message: String,
}

impl ExpressionError {
    fn at_start(message: String) -> ExpressionError {
        ExpressionError { line: 1, column: 1, message }
    }
}

impl From<ParseErrors> for ExpressionError {
    /// Converts the first error that the parser has found.
    fn from(errors: ParseErrors) -> ExpressionError {
        let Some(error) = errors.errors.into_iter().next() else {
            return ExpressionError::at_start("the text is not an expression".to_owned());
        };
        let position = |at: isize| u32::try_from(at).unwrap_or_default().max(1);
        let message = match error.msg.contains("Recursion limit") {
            true => "the expression is nested too deeply".to_owned(),
            false => error.msg,
        };
        ExpressionError { line: position(error.pos.0), column: position(error.pos.1), message }
    }
}

/// Parses a CEL expression. Call this function only inside [`with_limits`].
///
/// The parser's depth limit applies to nested brackets, but also to chains such as `a + b + c`.
/// Chains are already limited by [`MAX_EXPRESSION_BYTES`]. If only a chain exceeds the depth limit,
/// the text is therefore parsed again without it. `new_parser` creates the parser for each attempt.
pub fn parse(
    text: &str,
    new_parser: impl Fn() -> Parser,
) -> Result<(IdedExpr, SourceInfo), ExpressionError> {
    // The message for too many brackets begins with "Syntax error".
    let is_long_chain = |errors: &ParseErrors| {
        errors.errors.iter().all(|error| error.msg.starts_with("Recursion limit"))
    };
    Ok(match new_parser().parse_with_source_info(text) {
        Err(errors) if is_long_chain(&errors) => {
            new_parser().max_recursion_depth(u16::MAX).parse_with_source_info(text)
        }
        parsed => parsed,
    }?)
}

/// Runs `work` on a thread with a large stack, to parse or evaluate the expression `text` safely.
/// Fails if the expression is too long or if `work` panics.
pub fn with_limits<T: Send>(
    text: &str,
    work: impl FnOnce() -> T + Send,
) -> Result<T, ExpressionError> {
    if text.len() > MAX_EXPRESSION_BYTES {
        let message = format!("an expression must have at most {MAX_EXPRESSION_BYTES} bytes");
        return Err(ExpressionError::at_start(message));
    }
    let result = thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
        let thread =
            thread.map_err(|error| format!("cannot start a thread for the expression: {error}"))?;
        thread.join().map_err(|_| "the expression cannot be evaluated".to_owned())
    });
    result.map_err(ExpressionError::at_start)
}

#[cfg(test)]
mod tests;
