//! Converts GitHub's patterns for branches, tags and paths to CEL conditions.
//!
//! The patterns of Pipelines-as-Code cannot replace them: their `*` also matches `/`, and their `?`
//! has another meaning.

use regex_lite::Regex;

/// Maximum number of patterns in a filter, and maximum length of each in bytes.
const MAX_PATTERNS: usize = 200;
const MAX_PATTERN_BYTES: usize = 500;

/// Returns a condition that is true if the patterns select the value of `variable` after `prefix`.
/// The last matching pattern decides, and one that starts with `!` excludes the value.
///
/// Returns `None` if there is no exact translation.
pub fn to_condition(patterns: &[&str], variable: &str, prefix: &str) -> Option<String> {
    // If a condition contains `refs/heads/`, all of its branch names must be full names.
    let is_unusable =
        |pattern: &&str| pattern.len() > MAX_PATTERN_BYTES || pattern.contains("refs/heads/");
    if patterns.len() > MAX_PATTERNS || patterns.iter().any(is_unusable) {
        return None;
    }
    let mut condition = None;
    for group in patterns.chunk_by(|one, next| one.starts_with('!') == next.starts_with('!')) {
        let is_exclusion = group.iter().all(|pattern| pattern.starts_with('!'));
        let group: Vec<&str> =
            group.iter().map(|pattern| pattern.strip_prefix('!').unwrap_or(pattern)).collect();
        let is_match = match_any(&group, variable, prefix)?;
        condition = match (condition, is_exclusion) {
            (None, true) => None,
            (None, false) => Some(is_match),
            (Some(earlier), true) => Some(format!("({earlier} && !({is_match}))")),
            (Some(earlier), false) => Some(format!("({earlier} || {is_match})")),
        };
    }
    condition
}

/// Returns whether a condition from [`to_condition`] only accepts a fixed list of branch names.
pub fn is_list_of_names(condition: &str) -> bool {
    condition.starts_with("target_branch in [")
}

/// Returns whether a text has no meaning as a pattern, and needs no escaping in CEL.
pub fn is_plain_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
}

fn match_any(patterns: &[&str], variable: &str, prefix: &str) -> Option<String> {
    if patterns.iter().all(|pattern| is_plain_name(pattern)) {
        let names: Vec<String> = patterns.iter().map(|name| format!("{prefix}{name}")).collect();
        return Some(format!("{variable} in {names:?}"));
    }
    let alternatives: Vec<String> =
        patterns.iter().map(|pattern| to_regex(pattern)).collect::<Option<_>>()?;
    let regex = format!("^{prefix}({})$", alternatives.join("|"));
    Regex::new(&regex).is_ok().then(|| format!("{variable}.matches(\"{regex}\")"))
}

/// Converts a pattern to a regular expression without backslashes and quotes.
fn to_regex(pattern: &str) -> Option<String> {
    let mut regex = String::new();
    let mut chars = pattern.chars().peekable();
    // In GitHub's patterns, `?` and `+` repeat the previous character.
    let mut is_repeatable = false;
    while let Some(c) = chars.next() {
        match c {
            '*' if chars.next_if_eq(&'*').is_some() => {
                regex.push_str(if chars.next_if_eq(&'/').is_some() { "(.*/)?" } else { ".*" });
            }
            '*' => regex.push_str("[^/]*"),
            '?' | '+' if is_repeatable => regex.push(c),
            '?' | '+' => return None,
            '[' => {
                let is_member = |c: &char| c.is_ascii_alphanumeric() || *c == '-';
                let class: String = std::iter::from_fn(|| chars.next_if(is_member)).collect();
                chars.next_if(|c| *c == ']' && !class.is_empty() && !class.contains("--"))?;
                regex.extend(["[", &class, "]"]);
            }
            '\\' => push_literal(chars.next()?, &mut regex)?,
            c => push_literal(c, &mut regex)?,
        }
        is_repeatable = !"*?+".contains(c);
    }
    Some(regex)
}

fn push_literal(c: char, regex: &mut String) -> Option<()> {
    if c.is_alphanumeric() || "/_-@ ,=%#~!".contains(c) {
        regex.push(c);
    } else if ".*?+$()|".contains(c) {
        regex.extend(['[', c, ']']);
    } else {
        return None;
    }
    Some(())
}
