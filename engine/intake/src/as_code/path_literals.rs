//! Finds the string literals with which an `on-cel-expression` compares the changed paths.

use std::collections::BTreeSet;
use std::str::Chars;

use super::expression::PATH_CHANGED;
use super::path_filter::Effect;

/// The CEL macros for which a matching element makes a condition true.
const SEARCHING_MACROS: [&str; 3] = ["exists", "exists_one", "filter"];

/// The way in which a literal is compared with a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    /// A pattern of a path filter, or of `pathChanged()`.
    Glob,
    Regex,
    Equal,
    Prefix,
    Suffix,
    Substring,
}

/// A text with which the changed paths are compared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PathLiteral {
    pub comparison: Comparison,
    /// A match skips the run if the comparison is negated, directly or as a part of a group.
    pub effect: Effect,
    pub text: String,
}

/// Returns the literals in `"a".pathChanged()`, in `"a" in files.all`, and in conditions such as
/// `files.all.exists(path, path.startsWith("a"))`.
pub(super) fn find_path_literals(code: &str) -> Vec<PathLiteral> {
    let variables: BTreeSet<&str> =
        code.split("files.").skip(1).filter_map(find_variable).collect();
    let ends_with_variable = |code: &str| variables.contains(split_last_name(code).1);
    let mut found = Vec::new();
    // For each open parenthesis, whether the code before it was negated.
    let mut outer = Vec::new();
    let (mut is_group_negated, mut follows_not, mut is_in_list) = (false, false, false);
    let mut chars = code.chars();
    loop {
        let (before, _) = code.split_at(code.len() - chars.as_str().len());
        let Some(character) = chars.next() else { return found };
        let is_negated = is_group_negated != follows_not;
        match character {
            '(' => outer.push(std::mem::replace(&mut is_group_negated, is_negated)),
            ')' => is_group_negated = outer.pop().unwrap_or(false),
            '[' => {
                let (operand, operator) = split_last_name(before);
                is_in_list = operator == "in" && ends_with_variable(operand);
            }
            ']' => is_in_list = false,
            '/' if chars.as_str().starts_with('/') => _ = chars.find(|next| *next == '\n'),
            '"' | '\'' => {
                let without_prefix = before.strip_suffix(['r', 'R']);
                let text = read_literal(&mut chars, character, without_prefix.is_some());
                let (before, after) = (without_prefix.unwrap_or(before), chars.as_str());
                let comparison =
                    find_comparison(before.trim_end(), after.trim_start(), &ends_with_variable);
                let comparison = comparison.or(is_in_list.then_some(Comparison::Equal));
                let effect = if is_negated { Effect::Skips } else { Effect::Starts };
                if let Some((comparison, text)) = comparison.zip(text) {
                    found.push(PathLiteral { comparison, effect, text });
                }
            }
            _ => {}
        }
        let continues_operand = is_in_name(character) || character == '.';
        follows_not =
            character == '!' || follows_not && (character.is_whitespace() || continues_operand);
    }
}

/// Returns how the literal between two parts of the code is compared with a path, if it is.
fn find_comparison(
    before: &str,
    after: &str,
    ends_with_variable: &dyn Fn(&str) -> bool,
) -> Option<Comparison> {
    let continues_with = |first: &str, second: &str| {
        after.strip_prefix(first).is_some_and(|rest| rest.trim_start().starts_with(second))
    };
    if continues_with(".", PATH_CHANGED) {
        return Some(Comparison::Glob);
    }
    if before.ends_with('+') || after.starts_with(['+', '.']) {
        return None;
    }
    if continues_with("in", "files.") || before.strip_suffix("==").is_some_and(ends_with_variable) {
        return Some(Comparison::Equal);
    }
    let (receiver, method) = split_last_name(before.strip_suffix('(')?);
    if !ends_with_variable(receiver.trim_end().strip_suffix('.')?) {
        return None;
    }
    match method {
        "matches" => Some(Comparison::Regex),
        "startsWith" => Some(Comparison::Prefix),
        "endsWith" => Some(Comparison::Suffix),
        "contains" => Some(Comparison::Substring),
        _ => None,
    }
}

/// Returns the variable of a macro such as `all.exists(path, …`, which follows `files.`.
fn find_variable(code: &str) -> Option<&str> {
    let call = code.trim_start_matches(is_in_name).trim_start().strip_prefix('.')?;
    let (name, arguments) = call.split_once('(')?;
    let variable = arguments.split_once(',')?.0.trim();
    (SEARCHING_MACROS.contains(&name.trim()) && !variable.is_empty()).then_some(variable)
}

/// Splits code before the identifier at its end, which is empty if there is none.
fn split_last_name(code: &str) -> (&str, &str) {
    let code = code.trim_end();
    code.split_at(code.trim_end_matches(is_in_name).len())
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Reads a string literal after its opening quote. Returns `None` if it is not closed, has triple
/// quotes, or has another escape sequence than `\\`.
fn read_literal(chars: &mut Chars<'_>, quote: char, is_raw: bool) -> Option<String> {
    if let Some(inside) = chars.as_str().strip_prefix(&String::from_iter([quote; 2])) {
        *chars = inside.split_once(&String::from_iter([quote; 3])).unwrap_or_default().1.chars();
        return None;
    }
    let mut literal = String::new();
    let mut is_plain = true;
    loop {
        let character = chars.next()?;
        if character == quote {
            return is_plain.then_some(literal);
        }
        is_plain &= is_raw || character != '\\' || chars.next()? == '\\';
        literal.push(character);
    }
}
