//! Parses a JSONPath. A filter cannot contain another filter, which limits the recursion.

use std::fmt;

use serde_json::Value;
use tenon_limits::LimitExceeded;

use super::{Operand, Operator, Path, Step};
use crate::limits::MAX_PATH_BYTES;

/// Longer operators come first.
const OPERATORS: [(&str, Operator); 6] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

#[derive(Debug, PartialEq)]
pub(crate) enum SyntaxError {
    Expected(&'static str),
    TooLong(LimitExceeded),
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SyntaxError::Expected(what) => write!(out, "expected {what}"),
            SyntaxError::TooLong(limit) => limit.fmt(out),
        }
    }
}

type Parsed<T> = Result<T, SyntaxError>;

/// Parses the text between `$(` and `)`. It can have braces around it, and begin with a dot.
pub(crate) fn parse(text: &str) -> Parsed<Path> {
    MAX_PATH_BYTES.check(text.len() as u64).map_err(SyntaxError::TooLong)?;
    let text = text.trim();
    let text = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')).unwrap_or(text);
    let mut parser = Parser { rest: text, is_in_filter: false };
    parser.skip(".");
    let root = parser.name().to_ascii_lowercase();
    if root.is_empty() {
        return Err(SyntaxError::Expected("body, header, extensions or context at the start"));
    }
    let steps = parser.steps()?;
    if !parser.rest.is_empty() {
        return Err(SyntaxError::Expected("'.', '[' or the end after a name"));
    }
    Ok(Path { root, steps })
}

/// Splits a text at its dots. A backslash escapes the next character.
pub(crate) fn split_at_dots(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '.' => parts.push(std::mem::take(&mut part)),
            '\\' => part.extend(characters.next()),
            other => part.push(other),
        }
    }
    parts.push(part);
    parts
}

struct Parser<'a> {
    rest: &'a str,
    is_in_filter: bool,
}

impl<'a> Parser<'a> {
    /// Consumes whitespace, and `prefix` if it follows.
    fn skip(&mut self, prefix: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, prefix: &str, description: &'static str) -> Parsed<()> {
        if self.skip(prefix) { Ok(()) } else { Err(SyntaxError::Expected(description)) }
    }

    /// Consumes the text before the first character that matches `is_end` and is not escaped.
    fn take_until(&mut self, is_end: impl Fn(char) -> bool) -> &'a str {
        let mut is_escaped = false;
        let end = self.rest.find(|character| {
            let ends = !is_escaped && is_end(character);
            is_escaped = !is_escaped && character == '\\';
            ends
        });
        let (taken, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn name(&mut self) -> String {
        let ends = if self.is_in_filter { ".,[]$@{})!<>=" } else { ".,[]$@{}" };
        self.take_until(|c| c.is_whitespace() || ends.contains(c)).replace('\\', "")
    }

    fn steps(&mut self) -> Parsed<Vec<Step>> {
        let mut steps = Vec::new();
        loop {
            if self.skip("..") {
                if steps.last() == Some(&Step::Descendants) {
                    return Err(SyntaxError::Expected("a name after '..'"));
                }
                steps.push(Step::Descendants);
                if self.rest.starts_with(|c: char| c.is_alphanumeric() || c == '_') {
                    steps.push(Step::Field(self.name()));
                }
            } else if self.skip(".") {
                let is_escaped = self.rest.starts_with('\\');
                let name = self.name();
                steps.push(if name == "*" && !is_escaped {
                    Step::Children
                } else {
                    Step::Field(name)
                });
            } else if !self.is_in_filter && self.skip("[?(") {
                steps.push(self.filter()?);
            } else if self.skip("[") {
                let mut alternatives = vec![self.subscript()?];
                while self.skip(",") {
                    alternatives.push(self.subscript()?);
                }
                self.expect("]", "']'")?;
                if alternatives.len() == 1 {
                    steps.extend(alternatives.into_iter().flatten());
                } else {
                    steps.push(Step::Union(alternatives));
                }
            } else {
                return Ok(steps);
            }
        }
    }

    fn subscript(&mut self) -> Parsed<Vec<Step>> {
        if self.skip("*") {
            return Ok(vec![Step::Slice { start: 0, end: None, stride: 1 }]);
        }
        // In kubectl, `['a.b']` is the same as `.a.b`.
        if let Some(names) = self.quoted()? {
            return Ok(split_at_dots(names).into_iter().map(Step::Field).collect());
        }
        let start = self.integer()?;
        if !self.skip(":") {
            let index = start
                .ok_or(SyntaxError::Expected("an index, a slice or a quoted name after '['"))?;
            return Ok(vec![Step::Index(index)]);
        }
        let end = self.integer()?;
        let stride = if self.skip(":") { self.integer()?.unwrap_or(1) } else { 1 };
        let stride = usize::try_from(stride).ok().filter(|stride| *stride > 0);
        let stride = stride.ok_or(SyntaxError::Expected("a step above 0"))?;
        Ok(vec![Step::Slice { start: start.unwrap_or(0), end, stride }])
    }

    fn integer(&mut self) -> Parsed<Option<i64>> {
        self.skip("");
        match self.take_until(|c| !c.is_ascii_digit() && c != '-') {
            "" => Ok(None),
            digits => digits.parse().map(Some).map_err(|_| SyntaxError::Expected("an integer")),
        }
    }

    /// Consumes a string in single or double quotes, and returns its content with its escapes.
    fn quoted(&mut self) -> Parsed<Option<&'a str>> {
        let Some(quote) = ["'", "\""].into_iter().find(|quote| self.skip(quote)) else {
            return Ok(None);
        };
        let content = self.take_until(|c| quote.contains(c));
        self.expect(quote, "a closing quote").map(|()| Some(content))
    }

    fn filter(&mut self) -> Parsed<Step> {
        self.is_in_filter = true;
        let left = self.operand()?;
        let operator = OPERATORS.into_iter().find(|(text, _)| self.skip(text));
        let step = match (left, operator) {
            (left, Some((_, operator))) => Step::Compare(left, operator, self.operand()?),
            (Operand::Path(steps), None) => Step::Exists(steps),
            (Operand::Literal(_), None) => return Err(SyntaxError::Expected("a comparison")),
        };
        self.is_in_filter = false;
        self.expect(")]", "one of ==, !=, <, <=, > and >=, and then ')]'").map(|()| step)
    }

    fn operand(&mut self) -> Parsed<Operand> {
        if let Some(text) = self.quoted()? {
            let json = format!("\"{}\"", text.replace("\\'", "'"));
            let decoded = serde_json::from_str(&json).unwrap_or_else(|_| Value::from(text));
            return Ok(Operand::Literal(decoded));
        }
        if self.skip("@") || self.skip("$") || self.rest.starts_with('.') {
            return self.steps().map(Operand::Path);
        }
        let word = self.take_until(|c| !c.is_ascii_alphanumeric() && !"+-.".contains(c));
        match serde_json::from_str(word.trim_start_matches('+')) {
            Ok(literal @ (Value::Bool(_) | Value::Number(_))) => Ok(Operand::Literal(literal)),
            _ => Err(SyntaxError::Expected("'@', a quoted string, a number, true or false")),
        }
    }
}
