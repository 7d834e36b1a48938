//! The function `matches`, whose cost depends on the size of the compiled regular expression.

use regex_lite::RegexBuilder;

use crate::PositionedError;
use crate::value::{Failure, Value};

/// The size limits in bytes with which a pattern is compiled, until one is sufficient. The library
/// does not reveal the size in another way.
const SIZE_LIMITS: [usize; 5] = [1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10];
/// The number of bytes of a compiled pattern that cost one step for each byte of the text.
const BYTES_PER_STEP: usize = 256;
/// The maximum length of a pattern in bytes. The library parses the whole pattern before it applies
/// the size limit, and needs up to 200 bytes of memory for each byte.
const MAX_PATTERN_BYTES: usize = 128 << 10;

/// Returns whether a regular expression in Go's syntax matches a part of the text. `charge` receives the cost of
/// each stage before it runs.
pub fn matches(
    text: &str,
    pattern: &str,
    mut charge: impl FnMut(usize) -> Result<(), PositionedError>,
) -> Result<Value, PositionedError> {
    if pattern.len() > MAX_PATTERN_BYTES {
        let why = format!("the regexp is longer than the limit of {MAX_PATTERN_BYTES} bytes");
        return Ok(Value::Failed(Failure::Other(why)));
    }
    let pattern = &tenon_go_regex::translate(pattern);
    let mut failure = String::new();
    for size in SIZE_LIMITS {
        charge(pattern.len() + size / 32)?;
        match RegexBuilder::new(pattern).size_limit(size).build() {
            Ok(regex) => {
                // The search stores the positions of all groups for each state of the pattern.
                charge((size / 32).saturating_mul(regex.captures_len()))?;
                charge((size / BYTES_PER_STEP).saturating_mul(text.len()))?;
                return Ok(Value::Bool(regex.is_match(text)));
            }
            Err(error) => failure = format!("error parsing regexp: {error}"),
        }
    }
    Ok(Value::Failed(Failure::Other(failure)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_pattern_is_refused_before_it_is_parsed() {
        let result = matches("", &"|".repeat(200_000), |_| Ok(()));
        assert!(matches!(result, Ok(Value::Failed(Failure::Other(why))) if why.contains("longer")));
    }
}
