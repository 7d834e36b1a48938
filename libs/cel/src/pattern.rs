//! Regular expressions from users, whose compilation and searches are charged to a [`Meter`].
//!
//! A search normally builds a DFA on demand, and then costs little for each byte. If the DFA gets
//! too large, the search is repeated with an NFA, and is charged for the worst case in advance.

use std::fmt;

use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use tenon_regex_cost::{MAX_PATTERN_BYTES, expansion_operations, steps_per_byte};

use crate::{LimitExceeded, Meter};

/// Maximum size of a compiled regular expression and of its DFA, in bytes.
const MAX_COMPILED_BYTES: usize = 1 << 20;
/// The cost of parsing one byte of a pattern, which can name a large class of Unicode characters.
const PARSE_COST: usize = 2_000;
/// The cost of creating one byte of a compiled pattern or of its DFA.
const BUILD_COST: usize = 16;
/// The cost of one step of a search with the NFA.
const STEP_COST: usize = 4;

/// The reason why a regular expression cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PatternError {
    /// The pattern is invalid or too large. Contains a description.
    Invalid(String),
    /// The compilation exceeds a cost limit.
    Limit(LimitExceeded),
}

impl fmt::Display for PatternError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PatternError::Invalid(why) => write!(out, "invalid regular expression: {why}"),
            PatternError::Limit(limit) => limit.fmt(out),
        }
    }
}

impl std::error::Error for PatternError {}

impl From<LimitExceeded> for PatternError {
    fn from(limit: LimitExceeded) -> PatternError {
        PatternError::Limit(limit)
    }
}

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub struct Pattern {
    dfa: DFA,
    cache: Cache,
    nfa: PikeVM,
    /// The cost of searching one byte with the NFA, in the worst case.
    byte_cost: usize,
}

impl Pattern {
    /// Compiles a regular expression with the syntax of the crate `regex`.
    pub fn new(pattern: &str, meter: &Meter) -> Result<Pattern, PatternError> {
        Pattern::compile(pattern, WhichCaptures::Implicit, meter)
    }

    /// Compiles a regular expression with the syntax of Go, which CEL and Tekton use.
    pub fn from_go(pattern: &str, meter: &Meter) -> Result<Pattern, PatternError> {
        Pattern::new(&translate(pattern), meter)
    }

    fn compile(
        pattern: &str,
        captures: WhichCaptures,
        meter: &Meter,
    ) -> Result<Pattern, PatternError> {
        let expansion = expansion_operations(pattern).map_err(|error| invalid(&error))?;
        meter.charge(expansion.saturating_add(PARSE_COST * (pattern.len() + 1)))?;
        let config = thompson::Config::new()
            .nfa_size_limit(Some(MAX_COMPILED_BYTES))
            .which_captures(captures);
        let nfa = match NFA::compiler().configure(config).build(pattern) {
            Ok(nfa) => nfa,
            Err(error) if error.size_limit().is_some() => {
                meter.charge(BUILD_COST * MAX_COMPILED_BYTES)?;
                let why = format!("it needs more than the limit of {MAX_COMPILED_BYTES} bytes");
                return Err(PatternError::Invalid(why));
            }
            Err(error) => return Err(invalid(&error)),
        };
        meter.charge(BUILD_COST * nfa.memory_usage())?;
        let config = DFA::config()
            .cache_capacity(MAX_COMPILED_BYTES)
            .skip_cache_capacity_check(true)
            .minimum_cache_clear_count(Some(0))
            .unicode_word_boundary(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa.clone());
        let dfa = dfa.map_err(|error| invalid(&error))?;
        let byte_cost = STEP_COST * steps_per_byte(&nfa);
        let nfa = PikeVM::new_from_nfa(nfa).map_err(|error| invalid(&error))?;
        Ok(Pattern { cache: dfa.create_cache(), dfa, nfa, byte_cost })
    }

    /// Returns whether the pattern matches a part of the text.
    pub fn is_match(&mut self, text: &str, meter: &Meter) -> Result<bool, LimitExceeded> {
        meter.charge(2 * text.len())?;
        self.search(text, meter)
    }

    /// Returns whether the pattern matches a part of the text. Only building the DFA and falling back
    /// to the NFA are charged to `meter`. The DFA's pass over the text is free, so a caller that
    /// searches many texts needs its own limit, such as a deadline.
    pub fn search(&mut self, text: &str, meter: &Meter) -> Result<bool, LimitExceeded> {
        meter.check()?;
        let before = self.cache.memory_usage();
        let found = self.search_with_dfa(text, meter)?;
        meter.charge(BUILD_COST * self.cache.memory_usage().saturating_sub(before))?;
        if let Some(is_match) = found {
            return Ok(is_match);
        }
        meter.charge(self.worst_cost(text))?;
        Ok(self.nfa.is_match(&mut self.nfa.create_cache(), text))
    }

    /// Charges each transition that the DFA has to build, which can visit all states of the NFA.
    /// Returns `None` if the search needs the NFA.
    fn search_with_dfa(
        &mut self,
        text: &str,
        meter: &Meter,
    ) -> Result<Option<bool>, LimitExceeded> {
        let transition_cost = self.worst_cost("");
        let Pattern { dfa, cache, .. } = self;
        let Ok(mut state) = dfa.start_state_forward(cache, &Input::new(text)) else {
            return Ok(None);
        };
        for (position, byte) in text.bytes().enumerate() {
            // Only states that end the search have a tag.
            if state.is_tagged() {
                break;
            }
            let known = dfa.next_state_untagged(cache, state, byte);
            state = if known.is_unknown() {
                meter.charge(transition_cost)?;
                let Ok(built) = dfa.next_state(cache, state, byte) else { return Ok(None) };
                built
            } else {
                known
            };
            // The DFA also finds empty matches inside a character, which do not count.
            if state.is_match() && !text.is_char_boundary(position) {
                return Ok(None);
            }
        }
        let last = if state.is_tagged() { Ok(state) } else { dfa.next_eoi_state(cache, state) };
        Ok(last.ok().filter(|last| !last.is_quit()).map(|last| last.is_match()))
    }

    /// Returns the position up to which the NFA reads the text to find the next match.
    fn end_of_search(&mut self, input: &Input<'_>, meter: &Meter) -> Result<usize, LimitExceeded> {
        let Pattern { dfa, cache, byte_cost, .. } = self;
        let Ok(mut state) = dfa.start_state_forward(cache, input) else { return Ok(input.end()) };
        for position in input.start()..input.end() {
            meter.charge(*byte_cost)?;
            match dfa.next_state(cache, state, input.haystack()[position]) {
                Ok(next) if next.is_dead() => return Ok(position),
                Ok(next) if !next.is_quit() => state = next,
                _ => break,
            }
        }
        Ok(input.end())
    }

    /// Returns the cost of searching the text with the NFA, in the worst case.
    pub fn worst_cost(&self, text: &str) -> usize {
        self.byte_cost.saturating_mul(text.len() + 1)
    }
}

/// Replaces all matches of a regular expression of Go. In `replacement`, `$1` and `${name}` stand
/// for groups.
pub fn replace_matches(
    text: &str,
    pattern: &str,
    replacement: &str,
    meter: &Meter,
) -> Result<String, PatternError> {
    let mut pattern = Pattern::compile(&translate(pattern), WhichCaptures::All, meter)?;
    let nfa = pattern.nfa.get_nfa();
    let groups = nfa.group_info().all_group_len();
    // The search stores the positions of all groups for each state.
    meter
        .charge(nfa.states().len().saturating_mul(groups).saturating_mul(4 * size_of::<usize>()))?;
    let byte_cost = pattern.byte_cost.saturating_mul(groups);
    let references = replacement.matches('$').count();
    let mut cache = pattern.nfa.create_cache();
    let mut captures = pattern.nfa.create_captures();
    let mut result = String::new();
    let mut previous_end = None;
    let mut start = 0;
    while start <= text.len() {
        let input = Input::new(text).range(start..);
        let searched = pattern.end_of_search(&input, meter)? - start + 1;
        meter.charge(byte_cost.saturating_mul(searched))?;
        pattern.nfa.search(&mut cache, &input, &mut captures);
        let Some(found) = captures.get_match() else { break };
        // An empty match directly after another match does not count.
        if previous_end != Some(found.end()) {
            meter
                .charge(references.saturating_mul(found.len()).saturating_add(replacement.len()))?;
            result.push_str(&text[previous_end.unwrap_or(0)..found.start()]);
            captures.interpolate_string_into(text, replacement, &mut result);
            previous_end = Some(found.end());
        }
        let next_length = text[found.end()..].chars().next().map_or(1, char::len_utf8);
        start = found.end() + if found.is_empty() { next_length } else { 0 };
    }
    result.push_str(&text[previous_end.unwrap_or(0)..]);
    Ok(result)
}

/// Translates a pattern of Go, unless it or its longer translation exceeds the limit for patterns.
fn translate(pattern: &str) -> String {
    let is_allowed = |text: &str| text.len() <= MAX_PATTERN_BYTES;
    let translated = is_allowed(pattern).then(|| tenon_go_regex::translate(pattern));
    translated.filter(|text| is_allowed(text)).unwrap_or_else(|| pattern.to_owned())
}

fn invalid(error: &dyn std::error::Error) -> PatternError {
    let description = error.source().unwrap_or(error).to_string();
    // The last line describes the error. The lines before it show the position.
    let last_line = description.lines().next_back().unwrap_or_default().trim();
    PatternError::Invalid(last_line.trim_start_matches("error: ").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CostBudget;

    #[test]
    fn the_dfa_agrees_with_the_nfa() {
        let patterns =
            ["", "a", "^a$", "é$", r"\bb\b", r"(?-u:\B)", "(?i)É", "(?m)^b", "a*$", r"[^\s\S]"];
        let meter = CostBudget::default().meter();
        for source in patterns {
            let mut pattern = Pattern::new(source, &meter).unwrap();
            for text in ["", "a", "ba", "a b", "aéa", "é b", "é", "a\nb"] {
                let expected = pattern.nfa.is_match(&mut pattern.nfa.create_cache(), text);
                assert_eq!(pattern.is_match(text, &meter), Ok(expected), "{source:?} {text:?}");
            }
        }
    }

    #[test]
    fn all_matches_are_replaced() {
        let replace = |text: &str, pattern, replacement| {
            replace_matches(text, pattern, replacement, &CostBudget::default().meter())
        };
        assert_eq!(replace("Fix/Login_2", "[^a-z0-9]+", "-").unwrap(), "-ix-ogin-2");
        assert_eq!(replace("v1.2", r"^v(\d)\.(?<minor>\d)", "${minor}+$1").unwrap(), "2+1");
        assert_eq!(replace("éaab", "a*", "-").unwrap(), "-é-b-");
        // Many matches are cheap, unless each search reads the rest of the text.
        let long = "a ".repeat(5_000);
        assert_eq!(replace(&long, " ", "").unwrap().len(), 5_000);
        assert_eq!(replace(&long, "(?:.*b|a){1,9}", ""), Err(crate::MAX_COST.exceeded().into()));
    }

    #[test]
    fn a_new_transition_between_known_states_is_charged() {
        let letters: String = ('a'..='z').chain('A'..='Z').collect();
        // Each letter is new to each of the 7 states that count the position.
        let source = format!("(?:[ -z]*){{2000}}~{letters}|^(?:[ -z]{{7}})*~");
        let mut pattern = Pattern::new(&source, &CostBudget::default().meter()).unwrap();
        let meter_with_room = |units| {
            let meter = CostBudget::default().meter();
            meter.charge(crate::MAX_COST.as_usize() - units).unwrap();
            meter
        };
        assert_eq!(pattern.search(&"a".repeat(20), &meter_with_room(50_000_000)), Ok(false));
        assert_eq!(pattern.search(&"a".repeat(10_000), &meter_with_room(0)), Ok(false));
        let found = pattern.search(&letters.repeat(7), &meter_with_room(1_000_000));
        assert_eq!(found, Err(crate::MAX_COST.exceeded()));
    }

    #[test]
    fn empty_alternatives_and_word_boundaries_cost_more_than_characters() {
        let cost = |source: &str| {
            Pattern::new(source, &CostBudget::default().meter()).unwrap().worst_cost("")
        };
        assert!(cost(&format!("(?:~{}){{26}}", "|".repeat(1_000))) > cost("a{20000}"));
        assert!(cost(&r"\B".repeat(100)) > cost("a{500}"));
    }
}
