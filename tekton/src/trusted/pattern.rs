//! Compiles the regular expressions of VerificationPolicies. A run can bring its own policies, so
//! the compilation and the search are charged to its budget.

use regex::{Regex, RegexBuilder};
use tenon_regex_cost::{TooLong, class_operations};

use crate::budget::{Budget, Exceeded};

/// The size limits in bytes with which a pattern is compiled, until one is sufficient. The library
/// does not reveal the size in another way.
const SIZE_LIMITS: [usize; 3] = [16 << 10, 128 << 10, 1 << 20];
/// The operations to parse one byte of a pattern.
const PARSE_OPERATIONS: usize = 500;
/// A group costs as much as this many bytes of text, because a search stores it for each state.
const BYTES_PER_GROUP: usize = 64;

/// The reason why a pattern cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum PatternError {
    #[error(transparent)]
    Invalid(#[from] regex::Error),
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error(transparent)]
    Exceeded(#[from] Exceeded),
}

/// Compiles a pattern, and charges one search in a text with `text_length` bytes.
#[expect(clippy::disallowed_methods, reason = "each stage is charged before it runs")]
pub(super) fn compile(
    pattern: &str,
    text_length: usize,
    budget: &Budget,
) -> Result<Regex, PatternError> {
    let parsing = class_operations(pattern)?.saturating_add(PARSE_OPERATIONS * pattern.len());
    let input = text_length.saturating_add(BYTES_PER_GROUP * pattern.matches('(').count());
    let mut failure = regex::Error::CompiledTooBig(0);
    for size in SIZE_LIMITS {
        // Large patterns need a slower kind of search.
        let operations_per_byte = if size == SIZE_LIMITS[0] { size / 64 } else { size / 8 };
        budget.charge_operations(parsing + 4 * size + operations_per_byte.saturating_mul(input))?;
        match RegexBuilder::new(pattern).size_limit(size).build() {
            Err(error @ regex::Error::CompiledTooBig(_)) => failure = error,
            compiled => return Ok(compiled?),
        }
    }
    Err(failure.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_refused_before_its_classes_are_expanded() {
        let compile = |pattern: &str| compile(pattern, 100, &Budget::new());
        assert!(matches!(compile(&r"\W".repeat(250_000)), Err(PatternError::TooLong(_))));
        let folded = format!("(?i)[{}]", ["!-\u{10fffd}"; 200].join("&&"));
        assert!(matches!(compile(&folded), Err(PatternError::Exceeded(Exceeded::Operations))));
    }

    #[test]
    fn the_groups_of_a_large_pattern_are_charged() {
        let compile = |groups: usize| {
            compile(&format!("(?:a?){{5000}}{}", "()".repeat(groups)), 100, &Budget::new())
        };
        assert!(compile(5).is_ok());
        assert!(matches!(compile(100), Err(PatternError::Exceeded(Exceeded::Operations))));
    }
}
