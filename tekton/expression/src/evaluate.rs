//! The parser for CEL expressions, which evaluates an expression while reading it.
//!
//! Only brackets cause recursion, so that long expressions do not need a large stack. Both operands
//! of `&&`, `||` and `?:` are always evaluated, so that type errors are found everywhere. The body
//! of a macro such as `exists` is parsed again for each element.

use crate::functions::{call_function, call_method};
use crate::tokens::Token;
use crate::value::{Failure, Value, apply_operator, no_overload_error};
use crate::{PositionedError, pattern};

/// The maximum depth of nested brackets in an expression.
const MAX_DEPTH: usize = 64;
/// The maximum cost of evaluating an expression, counted in parsed tokens and copied values. Macros
/// such as `exists` incur the parsing cost once per element.
const MAX_COST: usize = 2_000_000;

pub struct Parser<'t> {
    tokens: &'t [(Token, usize)],
    next: usize,
    /// The names and values of the variables that macros such as `exists` define. The innermost
    /// macro comes last.
    bound: Vec<(&'t str, Value)>,
    depth: usize,
    work: usize,
}

type Result<T> = std::result::Result<T, PositionedError>;

impl<'t> Parser<'t> {
    pub fn new(tokens: &'t [(Token, usize)]) -> Self {
        Parser { tokens, next: 0, bound: Vec::new(), depth: 0, work: 0 }
    }

    /// Returns the cost of the evaluation so far.
    pub fn cost(&self) -> usize {
        self.work.min(MAX_COST)
    }

    pub fn parse_all(&mut self) -> Result<Value> {
        let value = self.parse_expression()?;
        match self.peek() {
            Token::End => Ok(value),
            _ => Err(self.unexpected_token("the end")),
        }
    }

    fn peek(&self) -> &'t Token {
        self.tokens.get(self.next).map_or(&Token::End, |(token, _)| token)
    }

    fn position(&self) -> usize {
        self.tokens.get(self.next).or(self.tokens.last()).map_or(0, |(_, place)| *place)
    }

    fn error_here(&self, why: impl Into<String>) -> PositionedError {
        PositionedError { at: self.position(), why: why.into() }
    }

    fn unexpected_token(&self, wanted: &str) -> PositionedError {
        let found = match self.peek() {
            Token::End => "<EOF>".to_owned(),
            Token::Name(name) => format!("'{name}'"),
            Token::Sign(sign) => format!("'{sign}'"),
            Token::Int(_) | Token::Uint(_) | Token::Double(_) => "a number".to_owned(),
            Token::Text(_) => "a string".to_owned(),
        };
        self.error_here(format!("Syntax error: mismatched input {found} expecting {wanted}"))
    }

    /// Adds to the cost of the evaluation. Returns an error if the cost exceeds the limit.
    fn add_cost(&mut self, cost: usize) -> Result<()> {
        self.work = self.work.saturating_add(cost);
        if self.work > MAX_COST {
            let why =
                format!("the expression takes too long to evaluate: the limit is {MAX_COST} steps");
            return Err(self.error_here(why));
        }
        Ok(())
    }

    fn accept_sign(&mut self, sign: &str) -> bool {
        let found = matches!(self.peek(), Token::Sign(found) if *found == sign);
        self.next += usize::from(found);
        found
    }

    fn expect_sign(&mut self, sign: &str) -> Result<()> {
        match self.accept_sign(sign) {
            true => Ok(()),
            false => Err(self.unexpected_token(&format!("'{sign}'"))),
        }
    }

    fn parse_expression(&mut self) -> Result<Value> {
        if self.depth == MAX_DEPTH {
            return Err(self.error_here("expression recursion limit exceeded"));
        }
        self.depth += 1;
        let mut value = self.parse_operands(0)?;
        let at = self.position();
        if self.accept_sign("?") {
            let yes = self.parse_expression()?;
            self.expect_sign(":")?;
            let no = self.parse_expression()?;
            value = match value {
                Value::Bool(true) => yes,
                Value::Bool(false) => no,
                Value::Failed(_) | Value::Unknown => value,
                other => return Err(no_overload_error(at, "_?_:_", &[&other, &yes, &no])),
            };
        }
        self.depth -= 1;
        Ok(value)
    }

    /// Parses and evaluates a binary expression, consuming only operators with a precedence of at
    /// least `least`.
    fn parse_operands(&mut self, least: u8) -> Result<Value> {
        let mut left = self.parse_signed()?;
        while let Some((operator, binds)) =
            self.next_operator().filter(|(_, binds)| *binds >= least)
        {
            let at = self.position();
            self.next += 1;
            let right = self.parse_operands(binds + 1)?;
            self.add_cost(left.weight() + right.weight())?;
            left = apply_operator(at, operator, left, right)?;
        }
        Ok(left)
    }

    fn next_operator(&self) -> Option<(&'t str, u8)> {
        let operator: &str = match self.peek() {
            Token::Sign(sign) => sign,
            Token::Name(name) if name == "in" => name,
            _ => return None,
        };
        let binds = match operator {
            "||" => 1,
            "&&" => 2,
            "==" | "!=" | "<" | "<=" | ">" | ">=" | "in" => 3,
            "+" | "-" => 4,
            "*" | "/" | "%" => 5,
            _ => return None,
        };
        Some((operator, binds))
    }

    /// Parses and evaluates an operand with any number of `!` or `-` before it.
    fn parse_signed(&mut self) -> Result<Value> {
        let first = self.next;
        while matches!(self.peek(), Token::Sign("!" | "-")) {
            self.next += 1;
            self.add_cost(1)?;
        }
        let signs = &self.tokens[first..self.next];
        let is_negative = matches!(signs.last(), Some((Token::Sign("-"), _)));
        let (mut value, done) = match self.peek() {
            Token::Int(size) if is_negative => {
                let value = 0_i64.checked_sub_unsigned(*size);
                let value = value.ok_or_else(|| self.error_here("invalid int literal"))?;
                self.next += 1;
                (self.parse_suffixes(Value::Int(value))?, 1)
            }
            _ => {
                let value = self.parse_primary()?;
                (self.parse_suffixes(value)?, 0)
            }
        };
        for (sign, at) in signs.iter().rev().skip(done) {
            value = match (sign, value) {
                (_, value @ (Value::Failed(_) | Value::Unknown)) => value,
                (Token::Sign("!"), Value::Bool(value)) => Value::Bool(!value),
                (Token::Sign("-"), Value::Double(value)) => Value::Double(-value),
                (Token::Sign("-"), Value::Int(value)) => match value.checked_neg() {
                    Some(value) => Value::Int(value),
                    None => Value::Failed(Failure::Other("integer overflow".to_owned())),
                },
                (Token::Sign("!"), other) => return Err(no_overload_error(*at, "!_", &[&other])),
                (_, other) => return Err(no_overload_error(*at, "-_", &[&other])),
            };
        }
        Ok(value)
    }

    fn parse_primary(&mut self) -> Result<Value> {
        self.add_cost(1)?;
        let token = self.peek();
        let at = self.position();
        self.next += 1;
        match token {
            Token::Int(size) => match i64::try_from(*size) {
                Ok(value) => Ok(Value::Int(value)),
                Err(_) => Err(PositionedError { at, why: "invalid int literal".to_owned() }),
            },
            Token::Uint(value) => Ok(Value::Uint(*value)),
            Token::Double(value) => Ok(Value::Double(*value)),
            Token::Text(text) => {
                self.add_cost(text.len() / 16)?;
                Ok(Value::Text(text.clone()))
            }
            Token::Sign("(") => {
                let value = self.parse_expression()?;
                self.expect_sign(")")?;
                Ok(value)
            }
            Token::Sign("[") => {
                let items = self.parse_list("]")?;
                self.check_depth(Value::List(items), at)
            }
            Token::Sign("{") => self.parse_map(at),
            Token::Name(name) => self.parse_name(name, at),
            _ => {
                self.next -= 1;
                Err(self.unexpected_token("an expression"))
            }
        }
    }

    /// Parses and evaluates a comma-separated list of expressions until the closing bracket `end`.
    fn parse_list(&mut self, end: &str) -> Result<Vec<Value>> {
        let mut items = Vec::new();
        while !self.accept_sign(end) {
            items.push(self.parse_expression()?);
            if !self.accept_sign(",") {
                self.expect_sign(end)?;
                break;
            }
        }
        Ok(items)
    }

    fn parse_map(&mut self, at: usize) -> Result<Value> {
        let mut entries: Vec<(Value, Value)> = Vec::new();
        while !self.accept_sign("}") {
            let key = self.parse_expression()?;
            self.expect_sign(":")?;
            let value = self.parse_expression()?;
            self.add_cost(entries.len().saturating_mul(key.weight()))?;
            if entries.iter().any(|(other, _)| *other == key) {
                return Err(self.error_here("Failed with repeated key"));
            }
            entries.push((key, value));
            if !self.accept_sign(",") {
                self.expect_sign("}")?;
                break;
            }
        }
        self.check_depth(Value::Map(entries), at)
    }

    /// Fails if a list or map is nested too deeply. The check visits all elements, and charges for them.
    fn check_depth(&mut self, value: Value, at: usize) -> Result<Value> {
        self.add_cost(value.weight() / 4)?;
        value.check_depth(at)
    }

    fn parse_name(&mut self, name: &'t str, at: usize) -> Result<Value> {
        match name {
            "true" => return Ok(Value::Bool(true)),
            "false" => return Ok(Value::Bool(false)),
            "null" => return Ok(Value::Null),
            _ => {}
        }
        if self.accept_sign("(") {
            let values = self.parse_list(")")?;
            self.add_cost(values.iter().map(Value::weight).sum())?;
            if let ("matches", [Value::Text(text), Value::Text(pattern)]) = (name, &values[..]) {
                return pattern::matches(text, pattern, |cost| self.add_cost(cost));
            }
            return call_function(at, name, &values);
        }
        self.add_cost(name.len() / 16)?;
        let bound = self.bound.iter().rev().find(|(bound, _)| *bound == name);
        let Some((_, value)) = bound else {
            let why = format!("undeclared reference to '{name}' (in container '')");
            return Err(PositionedError { at, why });
        };
        let value = value.clone();
        self.add_cost(value.weight())?;
        Ok(value)
    }

    /// Parses and evaluates everything that can follow a value: `.key`, `[index]` and
    /// `.function(...)`.
    fn parse_suffixes(&mut self, mut value: Value) -> Result<Value> {
        loop {
            let at = self.position();
            if self.accept_sign("[") {
                let key = self.parse_expression()?;
                self.expect_sign("]")?;
                value = get_element(at, value, &key)?;
            } else if self.accept_sign(".") {
                let Token::Name(name) = self.peek() else {
                    return Err(self.unexpected_token("a name"));
                };
                self.next += 1;
                self.add_cost(1 + name.len() / 16)?;
                value = match self.accept_sign("(") {
                    false => get_element(at, value, &Value::Text(name.clone()))?,
                    true if is_macro(name) => self.parse_macro(at, name, value)?,
                    true => {
                        let values = self.parse_list(")")?;
                        self.add_cost(value.weight())?;
                        match (name.as_str(), &value, &values[..]) {
                            ("matches", Value::Text(text), [Value::Text(pattern)]) => {
                                pattern::matches(text, pattern, |cost| self.add_cost(cost))?
                            }
                            _ => call_method(at, name, &value, &values)?,
                        }
                    }
                };
            } else {
                return Ok(value);
            }
        }
    }

    /// Parses and evaluates a macro such as `list.exists(x, ...)`. If the macro is applied to a
    /// map, the variable takes the keys of the map.
    fn parse_macro(&mut self, at: usize, name: &str, of: Value) -> Result<Value> {
        let Token::Name(variable) = self.peek() else {
            return Err(self.unexpected_token("a name"));
        };
        self.next += 1;
        self.expect_sign(",")?;
        let items = match of {
            Value::List(items) => items,
            Value::Map(entries) => entries.into_iter().map(|(key, _)| key).collect(),
            Value::Failed(_) | Value::Unknown => Vec::new(),
            other => {
                let why = format!(
                    "expression of type '{}' cannot be range of a comprehension",
                    other.type_name()
                );
                return Err(PositionedError { at, why });
            }
        };
        let body = self.next;
        if items.is_empty() {
            // The body must also be parsed for an empty list, to find errors and the end of the
            // macro.
            self.parse_macro_body(body, variable, Value::Unknown)?;
        }
        let mut answers = Vec::with_capacity(items.len());
        for item in items {
            let mut values = self.parse_macro_body(body, variable, item.clone())?;
            let answer = values.pop().unwrap_or(Value::Unknown);
            answers.push((item, values.pop(), answer));
        }
        self.expect_sign(")")?;
        combine_macro_results(at, name, answers)
    }

    /// Evaluates the one or two expressions in a macro's body, with the loop variable bound to the
    /// value `is`.
    fn parse_macro_body(
        &mut self,
        start: usize,
        variable: &'t str,
        is: Value,
    ) -> Result<Vec<Value>> {
        self.next = start;
        self.add_cost(is.weight())?;
        self.bound.push((variable, is));
        let mut values = vec![self.parse_expression()?];
        if self.accept_sign(",") {
            values.push(self.parse_expression()?);
        }
        self.bound.pop();
        Ok(values)
    }
}

fn is_macro(name: &str) -> bool {
    matches!(name, "all" | "exists" | "exists_one" | "map" | "filter")
}

/// Combines the per-element results of a macro such as `map` into its final value. Each item of
/// `answers` is (element, optional filter condition, result).
fn combine_macro_results(
    at: usize,
    name: &str,
    answers: Vec<(Value, Option<Value>, Value)>,
) -> Result<Value> {
    if name == "map" {
        let mut mapped = Vec::new();
        for (_, condition, answer) in answers {
            match condition {
                None | Some(Value::Bool(true)) => mapped.push(answer),
                Some(Value::Bool(false)) => {}
                Some(other @ (Value::Failed(_) | Value::Unknown)) => return Ok(other),
                Some(other) => return Err(no_overload_error(at, "_?_:_", &[&other])),
            }
        }
        if let Some(failed) = mapped.iter().find(|value| !value.is_concrete()) {
            return Ok(failed.clone());
        }
        return Value::List(mapped).check_depth(at);
    }
    let operator = if name == "all" { "&&" } else { "||" };
    let mut any_or_all = Value::Bool(name == "all");
    let mut kept = Vec::new();
    for (item, _, answer) in answers {
        if answer == Value::Bool(true) {
            kept.push(item);
        }
        any_or_all = apply_operator(at, operator, any_or_all, answer.clone())?;
        if matches!(name, "exists_one" | "filter") && !answer.is_concrete() {
            return Ok(answer);
        }
    }
    Ok(match name {
        "filter" => Value::List(kept),
        "exists_one" => Value::Bool(kept.len() == 1),
        _ => any_or_all,
    })
}

/// Evaluates `value[key]` or `value.key`.
fn get_element(at: usize, value: Value, key: &Value) -> Result<Value> {
    match (value, key) {
        (value @ (Value::Failed(_) | Value::Unknown), _) => Ok(value),
        (_, key @ (Value::Failed(_) | Value::Unknown)) => Ok(key.clone()),
        (Value::List(mut items), Value::Int(index)) => {
            let place = usize::try_from(*index).ok().filter(|place| *place < items.len());
            Ok(match place {
                Some(place) => items.swap_remove(place),
                None => Value::Failed(Failure::Other(format!("index out of bounds: {index}"))),
            })
        }
        (Value::Map(entries), key) => {
            let found = entries.into_iter().find(|(other, _)| other == key);
            Ok(match found {
                Some((_, value)) => value,
                None => Value::Failed(Failure::NoSuchKey(match key {
                    Value::Text(key) => format!("no such key: {key}"),
                    _ => "no such key".to_owned(),
                })),
            })
        }
        (value, key) => Err(no_overload_error(at, "_[_]", &[&value, key])),
    }
}
