//! Estimates the work of a search with a compiled regular expression.

use regex_automata::nfa::thompson::{NFA, State};

/// The number of steps for an assertion such as `\b`, which looks up two Unicode characters.
const ASSERTION_STEPS: usize = 8;
/// The number of byte ranges that a search compares in one step.
const RANGES_PER_STEP: usize = 8;

/// Returns the number of steps that a search needs for each byte of a text, in the worst case.
///
/// The search can follow every edge of the NFA, and a single state can have thousands of edges.
pub fn steps_per_byte(nfa: &NFA) -> usize {
    let steps = |state: &State| match state {
        State::Union { alternates } => alternates.len(),
        State::Sparse(sparse) => 1 + sparse.transitions.len() / RANGES_PER_STEP,
        State::Look { .. } => ASSERTION_STEPS,
        State::BinaryUnion { .. } => 2,
        State::ByteRange { .. }
        | State::Dense(_)
        | State::Capture { .. }
        | State::Fail
        | State::Match { .. } => 1,
    };
    nfa.states().iter().map(steps).sum()
}
