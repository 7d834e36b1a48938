//! Evaluates the expressions of GitHub Actions as far as possible before the pipeline runs.

use std::cmp::Ordering;
use std::io::Cursor;

use serde_json::Value as Json;
use tenon_tekton::budget::Budget;

use super::value::{
    MAX_TEXT_LENGTH, Value, combine, compare, compare_text, negate, order, to_text,
};
use crate::shell;

/// Maximum number of tokens in an expression. The limit also bounds the depth of the recursion.
const MAX_TOKENS: usize = 400;
/// The operations for each byte of an operand, which functions copy, convert and search.
const OPERATIONS_PER_BYTE: usize = 8;

/// A callback that resolves property paths such as `matrix.os`. A call without arguments, such as
/// `success()`, is looked up as a one-element path.
pub type Lookup<'a> = &'a mut dyn FnMut(&[String]) -> Value;

/// Returns the value of an expression. It is unknown if the budget is exceeded.
pub fn evaluate(expression: &str, budget: &Budget, lookup: Lookup<'_>) -> Value {
    let Some(tokens) = tokenize(expression) else { return Value::Unknown };
    let mut parser = Parser { tokens: &tokens, budget, lookup };
    parser.parse_logic("||").filter(|_| parser.tokens.is_empty()).unwrap_or(Value::Unknown)
}

/// Returns the value at a path of keys, or null. As on GitHub, the case of keys is ignored.
pub fn select(value: &Json, path: &[String]) -> Value {
    if path.iter().any(|key| key == "*") {
        return Value::Unknown;
    }
    let found = path.iter().try_fold(value, |value, key| match value {
        Json::Array(items) => items.get(key.parse::<usize>().ok()?),
        _ => Some(value.as_object()?.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?.1),
    });
    Value::Known(found.cloned().unwrap_or_default())
}

/// Splits a text at its first `${{ … }}` into the text before, the expression, and the text after.
pub fn split_template(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${{")?;
    let mut is_quoted = false;
    let (end, _) = rest.char_indices().find(|(at, c)| {
        is_quoted ^= *c == '\'';
        !is_quoted && rest[*at..].starts_with("}}")
    })?;
    Some((before, rest[..end].trim(), &rest[end + 2..]))
}

pub fn tokenize(expression: &str) -> Option<Vec<&str>> {
    let mut tokens = Vec::new();
    let mut rest = expression.trim_start();
    while let Some(first) = rest.chars().next() {
        let is_number = first.is_ascii_digit() || first == '-';
        let is_word = |c: char| shell::is_name_character(c) || c == '-' || is_number && c == '.';
        let length = if first == '\'' {
            let mut end = 0;
            // Two quotes in a row stand for one quote in the string.
            while rest[end..].starts_with('\'') {
                end += rest[end + 1..].find('\'')? + 2;
            }
            end
        } else if is_word(first) {
            rest.find(|c| !is_word(c)).unwrap_or(rest.len())
        } else if ["==", "!=", "<=", ">=", "&&", "||"].iter().any(|it| rest.starts_with(it)) {
            2
        } else {
            first.len_utf8()
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    (tokens.len() <= MAX_TOKENS).then_some(tokens)
}

/// A recursive descent parser that evaluates while it parses. Methods return `None` for invalid
/// syntax.
struct Parser<'a, 'l> {
    tokens: &'a [&'a str],
    budget: &'a Budget,
    lookup: Lookup<'l>,
}

impl<'a> Parser<'a, '_> {
    fn next(&mut self) -> Option<&'a str> {
        self.tokens.split_off_first().copied()
    }

    /// Consumes the next token if it is one of these.
    fn accept(&mut self, tokens: &[&str]) -> Option<&'a str> {
        self.tokens.first().filter(|token| tokens.contains(token))?;
        self.next()
    }

    fn parse_logic(&mut self, operator: &str) -> Option<Value> {
        let operand = |parser: &mut Self| match operator {
            "||" => parser.parse_logic("&&"),
            _ => parser.parse_comparison(&["==", "!="]),
        };
        let mut left = operand(self)?;
        while self.accept(&[operator]).is_some() {
            left = combine(left, operator, operand(self)?);
        }
        Some(left)
    }

    fn parse_comparison(&mut self, operators: &[&str]) -> Option<Value> {
        let operand = |parser: &mut Self| match operators {
            ["==", ..] => parser.parse_comparison(&["<", "<=", ">", ">="]),
            _ => parser.parse_operand(),
        };
        let mut left = operand(self)?;
        while let Some(operator) = self.accept(operators) {
            left = compare(&left, operator, &operand(self)?).unwrap_or(Value::Unknown);
        }
        Some(left)
    }

    fn parse_operand(&mut self) -> Option<Value> {
        let value = self.parse_uncharged_operand()?;
        self.charge(&value, 1)?;
        Some(value)
    }

    /// Charges the operations to use a value `count` times.
    fn charge(&self, value: &Value, count: usize) -> Option<()> {
        let size = match value {
            Value::Known(value) => self.budget.charge_reading(value).ok()?,
            Value::Dynamic { text, condition, .. } => text.len() + condition.len(),
            Value::Unknown => 0,
        };
        self.budget.charge_operations((size * OPERATIONS_PER_BYTE).saturating_mul(count)).ok()
    }

    fn parse_uncharged_operand(&mut self) -> Option<Value> {
        let token = self.next()?;
        let value = match token {
            "!" => return Some(negate(&self.parse_operand()?)),
            "(" => {
                let value = self.parse_logic("||")?;
                self.accept(&[")"])?;
                value
            }
            _ if token.starts_with('\'') => {
                Value::text(&token[1..token.len() - 1].replace("''", "'"))
            }
            _ if self.accept(&["("]).is_some() => self.parse_call(&token.to_ascii_lowercase())?,
            _ => match serde_json::from_str(token) {
                Ok(literal) => Value::Known(literal),
                Err(_) => {
                    let path = self.parse_path(vec![token.to_ascii_lowercase()])?;
                    return Some((self.lookup)(&path));
                }
            },
        };
        Some(match (self.parse_path(Vec::new())?, value) {
            (path, value) if path.is_empty() => value,
            (path, Value::Known(value)) => select(&value, &path),
            _ => Value::Unknown,
        })
    }

    /// Parses any `.key` and `['key']` accessors and appends their keys to `path`.
    fn parse_path(&mut self, mut path: Vec<String>) -> Option<Vec<String>> {
        while let Some(token) = self.accept(&[".", "["]) {
            if token == "." {
                path.push(self.next()?.to_owned());
                continue;
            }
            let Value::Known(key) = self.parse_logic("||")? else { return None };
            self.accept(&["]"])?;
            path.push(to_text(&key));
        }
        Some(path)
    }

    fn parse_call(&mut self, name: &str) -> Option<Value> {
        let mut arguments = Vec::new();
        while self.accept(&[")"]).is_none() {
            arguments.push(self.parse_logic("||")?);
            self.accept(&[","]);
        }
        if arguments.is_empty() || name == "hashfiles" {
            return Some((self.lookup)(&[format!("{name}()")]));
        }
        if let ("contains", [Value::Known(Json::Array(items)), item]) = (name, &arguments[..]) {
            self.charge(item, items.len())?;
        }
        let known = arguments.iter().map(|argument| match argument {
            Value::Known(value) => Some(value.clone()),
            _ => None,
        });
        let result = match known.collect::<Option<Vec<_>>>() {
            Some(arguments) => call(name, &arguments).map(Value::Known),
            None => call_at_run_time(name, &arguments),
        };
        Some(result.unwrap_or(Value::Unknown))
    }
}

/// Translates a call with arguments that are only known when the task runs.
fn call_at_run_time(name: &str, arguments: &[Value]) -> Option<Value> {
    match (name, arguments) {
        ("contains", [Value::Known(Json::Array(items)), item]) => {
            items.iter().try_fold(Value::Known(false.into()), |found, listed| {
                Some(combine(found, "||", compare(&Value::Known(listed.clone()), "==", item)?))
            })
        }
        ("contains" | "startswith" | "endswith", [text, part]) => compare_text(text, name, part),
        ("format", [Value::Known(pattern), values @ ..]) => {
            let values: Vec<String> = values.iter().map(Value::to_quoted).collect::<Option<_>>()?;
            Some(Value::dynamic_text(format(&shell::escape(&to_text(pattern)), &values)?))
        }
        _ => None,
    }
}

fn call(name: &str, arguments: &[Json]) -> Option<Json> {
    let lower = |value: &Json| to_text(value).to_lowercase();
    Some(match (name, arguments) {
        ("contains", [Json::Array(items), item]) => {
            items.iter().any(|it| order(it, item) == Some(Ordering::Equal)).into()
        }
        ("contains", [text, part]) => lower(text).contains(&lower(part)).into(),
        ("startswith", [text, part]) => lower(text).starts_with(&lower(part)).into(),
        ("endswith", [text, part]) => lower(text).ends_with(&lower(part)).into(),
        ("fromjson", [text]) if !to_text(text).contains("\\u0000") => {
            serde_json::from_str(&to_text(text)).ok()?
        }
        ("tojson", [value]) => {
            let mut buffer = Cursor::new(vec![0; MAX_TEXT_LENGTH].into_boxed_slice());
            serde_json::to_writer_pretty(&mut buffer, value).ok()?;
            let length = usize::try_from(buffer.position()).ok()?;
            str::from_utf8(buffer.get_ref().get(..length)?).ok()?.into()
        }
        ("join", [Json::Array(items), rest @ ..]) => {
            let separator = rest.first().map_or(",".to_owned(), to_text);
            if items.len().saturating_mul(separator.len()) > MAX_TEXT_LENGTH {
                return None;
            }
            let text = items.iter().map(to_text).collect::<Vec<_>>().join(&separator);
            Some(text).filter(|it| it.len() <= MAX_TEXT_LENGTH)?.into()
        }
        ("format", [pattern, values @ ..]) => {
            format(&to_text(pattern), &values.iter().map(to_text).collect::<Vec<_>>())?.into()
        }
        _ => return None,
    })
}

fn format(pattern: &str, values: &[String]) -> Option<String> {
    let (mut text, mut rest) = (String::new(), pattern);
    while let Some(at) = rest.find(['{', '}']).filter(|_| text.len() <= MAX_TEXT_LENGTH) {
        text.push_str(&rest[..at]);
        rest = &rest[at..];
        if rest.starts_with("{{") || rest.starts_with("}}") {
            text.push_str(&rest[..1]);
            rest = &rest[2..];
        } else {
            let (index, after) = rest[1..].split_once('}')?;
            text.push_str(values.get(index.parse::<usize>().ok()?)?);
            rest = after;
        }
    }
    (text.len() <= MAX_TEXT_LENGTH).then(|| text + rest)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn evaluate_example(expression: &str) -> Value {
        evaluate(expression, &Budget::new(), &mut |path| match path[0].as_str() {
            "matrix" => select(&json!({"os": "Ubuntu", "node": 20}), &path[1..]),
            "env" => Value::variable(&path[1]),
            _ => Value::Unknown,
        })
    }

    #[test]
    fn known_values_are_computed() {
        for (expression, expected) in [
            ("matrix.os == 'ubuntu' && matrix['node'] >= '18'", json!(true)),
            ("matrix.tox || format('py{0}-{{x}}', matrix.node)", json!("py20-{x}")),
            ("!startsWith(matrix.os, 'win') && 'it''s' || 'no'", json!("it's")),
            ("contains(fromJSON('[18, 20]'), matrix.node)", json!(true)),
            ("github.actor == 'bot' && matrix.missing", json!(null)),
        ] {
            assert_eq!(evaluate_example(expression), Value::Known(expected), "{expression}");
        }
    }

    #[test]
    fn variables_become_shell_conditions() {
        let condition = evaluate_example("matrix.node && env.MODE != 'a b'").to_condition();
        assert_eq!(condition.unwrap(), "{ ! compare_text \"${MODE-}\" equals \"a b\"; }");
    }

    #[test]
    fn invalid_expressions_are_unknown() {
        for expression in ["", "'open", "a ==", "f(", "(1", "1 1", "é", &"(".repeat(100_000)] {
            assert_eq!(evaluate_example(expression), Value::Unknown, "{expression}");
        }
    }
}
