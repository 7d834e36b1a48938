//! Compiles the regular expressions of VerificationPolicies. A run can bring its own policies, so
//! the compilation and the search are charged to its budget.
//!
//! Each pattern searches one short URL. It is therefore compiled only to an NFA. The crate `regex`
//! would also build prefilters, whose cost the budget cannot measure.

use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{BuildError, Config, NFA, State, WhichCaptures};
use tenon_regex_cost::{TooLong, expansion_operations, steps_per_byte};

use crate::budget::{Budget, Exceeded};

/// The maximum size of a compiled pattern, in bytes.
const MAX_COMPILED_BYTES: usize = 1 << 20;
/// The fixed cost of each compilation, in operations of the budget.
const SETUP_OPERATIONS: usize = 100_000;
/// The number of operations charged per byte of a pattern's text.
const PARSE_OPERATIONS: usize = 2_000;
/// The number of operations charged per byte of the compiled NFA.
const BUILD_OPERATIONS: usize = 16;
/// The number of operations charged per step of a search.
const STEP_OPERATIONS: usize = 8;

/// The reason why a pattern cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum PatternError {
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error(transparent)]
    Exceeded(#[from] Exceeded),
}

impl From<BuildError> for PatternError {
    fn from(error: BuildError) -> PatternError {
        PatternError::Invalid(std::error::Error::source(&error).unwrap_or(&error).to_string())
    }
}

/// Compiles a regular expression, and returns whether it matches anywhere in `text`. Charges the
/// compilation and the search to `budget`.
pub(super) fn is_match(pattern: &str, text: &str, budget: &Budget) -> Result<bool, PatternError> {
    let expansion = expansion_operations(pattern)?;
    let parsing = SETUP_OPERATIONS + PARSE_OPERATIONS * pattern.len();
    budget.charge_operations(expansion.saturating_add(parsing))?;
    let config = Config::new()
        .nfa_size_limit(Some(MAX_COMPILED_BYTES))
        .which_captures(WhichCaptures::Implicit);
    let nfa = NFA::compiler().configure(config).build(pattern);
    let size = match &nfa {
        Ok(nfa) => nfa.states().iter().map(state_bytes).sum(),
        Err(error) => error.size_limit().unwrap_or_default(),
    };
    budget.charge_operations(BUILD_OPERATIONS * size)?;
    let nfa = nfa?;
    let per_byte = STEP_OPERATIONS * steps_per_byte(&nfa);
    budget.charge_operations(per_byte.saturating_mul(text.len() + 1))?;
    let search = PikeVM::new_from_nfa(nfa)?;
    Ok(search.is_match(&mut search.create_cache(), text))
}

/// Returns the approximate size of a state. Unlike the real size, it is the same on all machines, so
/// that all coordinators charge the same amount.
fn state_bytes(state: &State) -> usize {
    24 + match state {
        State::Sparse(sparse) => 8 * sparse.transitions.len(),
        State::Union { alternates } => 4 * alternates.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(pattern: &str, text: &str) -> Result<bool, PatternError> {
        is_match(pattern, text, &Budget::new())
    }

    #[test]
    fn a_pattern_is_refused_before_its_classes_are_expanded() {
        assert!(matches!(search(&r"\W".repeat(250_000), ""), Err(PatternError::TooLong(_))));
        let folded = format!("(?i)[{}]", ["!-\u{10fffd}"; 200].join("&&"));
        assert!(matches!(search(&folded, ""), Err(PatternError::Exceeded(Exceeded::Operations))));
    }

    #[test]
    fn the_search_with_a_large_pattern_is_charged() {
        let search = |length: usize| search("(?:a?){5000}b", &"a".repeat(length));
        assert!(matches!(search(10), Ok(false)));
        assert!(matches!(search(100_000), Err(PatternError::Exceeded(Exceeded::Operations))));
    }

    #[test]
    fn empty_alternatives_are_charged_although_they_have_no_states() {
        let found = search(&format!("(?:~{}){{26}}!", "|".repeat(1_000)), &"a".repeat(3_500));
        assert!(matches!(found, Err(PatternError::Exceeded(Exceeded::Operations))));
    }
}
