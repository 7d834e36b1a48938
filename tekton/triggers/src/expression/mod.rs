//! Checks and evaluates the CEL expressions of the interceptor `cel`.

mod convert;
mod functions;
mod url;

use std::collections::HashMap;

use cel::ExecutionError;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_cel::{
    EvaluationError, Expression, Library, Meter, Pattern, PatternError, with_expression,
};

use crate::evaluate::{Context, Stop};
use crate::interceptor::{CelInterceptor, SecretRef};
use crate::reader::{Field, Purpose, Reader, shorten};
use crate::request::group_headers;

pub(crate) use convert::from_json;
use functions::{COMPARE_SECRET, ComparedSecret, FUNCTIONS};

/// A call of `compareSecret`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SecretComparison {
    pub secret: SecretRef,
    /// Whether the call compares a credential that can be checked without parsing the body.
    pub is_of_header_or_url: bool,
}

/// Checks the syntax and the functions of an expression, and returns its calls of `compareSecret`.
pub(crate) fn check(field: &Field<'_>, reader: &mut Reader) -> Vec<SecretComparison> {
    let text = field.value.as_str().unwrap_or("");
    if text.is_empty() || reader.purpose == Purpose::Use && !text.contains(COMPARE_SECRET) {
        return Vec::new();
    }
    let parsed = with_expression(text, Library::Full, &reader.budget.meter(), |expression| {
        let patterns = find_literal_patterns(&expression);
        Ok((expression.external_functions(), expression.calls_of(COMPARE_SECRET), patterns))
    });
    let (functions, calls, patterns) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
            reader.invalid(field, shorten(&describe(&error)));
            return Vec::new();
        }
    };
    if reader.purpose == Purpose::Admission {
        for pattern in patterns {
            // An exceeded budget says nothing about the pattern, because a request has its own.
            if let Err(error @ PatternError::Invalid(_)) =
                Pattern::from_go(&pattern, &reader.pattern_budget.meter())
            {
                reader.invalid(field, format!("{:?}: {error}", shorten(&pattern)));
            }
        }
    }
    for name in functions {
        if name != COMPARE_SECRET && FUNCTIONS.iter().all(|(known, _)| *known != name) {
            reader.unsupported(
                field,
                format!("the CEL function {:?} is not supported", shorten(&name)),
            );
        }
    }
    let mut comparisons = Vec::new();
    for call in calls {
        let ([Some(key), Some(name)] | [Some(key), Some(name), _]) = &call.literals[..] else {
            let message = "compareSecret needs the key and the name of a Secret as string literals";
            reader.unsupported(field, message);
            continue;
        };
        let mut variables = call.target_variables.iter();
        comparisons.push(SecretComparison {
            secret: SecretRef { name: name.clone(), key: key.clone() },
            is_of_header_or_url: variables.any(|name| name == "header" || name == "requestURL"),
        });
    }
    comparisons
}

/// Returns the regular expressions that an expression contains as string literals.
fn find_literal_patterns(expression: &Expression) -> Vec<String> {
    let of_matches = expression.calls_of("matches").into_iter();
    let of_translate = expression.calls_of("translate").into_iter();
    of_matches
        .filter_map(|call| call.literals.into_iter().next_back()?)
        .chain(of_translate.filter_map(|call| call.literals.into_iter().nth_back(1)?))
        .collect()
}

/// The inputs of the expressions of one interceptor.
pub(crate) struct Scope<'a> {
    pub interceptor: &'a CelInterceptor,
    pub namespace: &'a str,
    pub extensions: &'a Value,
    pub context: &'a Context<'a>,
    pub meter: &'a Meter,
}

/// The reason why an expression has no value.
pub(crate) enum ExpressionFailure {
    /// The event lacks a field that the expression reads.
    MissingKey(String),
    Other(String),
}

impl Scope<'_> {
    pub fn evaluate(&self, text: &str) -> Result<Value, ExpressionFailure> {
        let failure = |error: &EvaluationError| {
            let description = self.context.quote(&describe(error));
            match error {
                EvaluationError::Failed(ExecutionError::NoSuchKey(_)) => {
                    ExpressionFailure::MissingKey(description)
                }
                _ => ExpressionFailure::Other(description),
            }
        };
        // Results and errors can be nested deeply, so they must not leave the thread with the large
        // stack.
        let result = with_expression(text, Library::Full, self.meter, |mut expression| {
            if expression.uses_variable("body") {
                match self.context.cel_body() {
                    Ok(body) => expression.share("body", body),
                    Err(Stop::Failed(why) | Stop::NotMatched(why)) => {
                        return Ok(Err(ExpressionFailure::Other(why)));
                    }
                }
            }
            self.define_inputs(&mut expression)?;
            let value = expression
                .evaluate()
                .and_then(|value| convert::to_json(&value).map_err(EvaluationError::Failed));
            Ok(value.map_err(|error| failure(&error)))
        });
        result.map_err(|error| failure(&error))?
    }

    fn define_inputs(&self, expression: &mut Expression) -> Result<(), EvaluationError> {
        let event = self.context.event;
        expression.define("requestURL", || event.request.url.as_str())?;
        expression.define("extensions", || from_json(self.extensions))?;
        expression.define("header", || {
            let headers = group_headers(event.request.headers.iter().chain(&event.masked_headers));
            headers.into_iter().collect::<HashMap<_, _>>()
        })?;
        for (name, function) in FUNCTIONS {
            expression.define_function(name, functions::with_name(name, function));
        }
        if expression.uses_function(COMPARE_SECRET) {
            let calls = self.interceptor.comparisons.iter();
            self.meter.charge(calls.len().saturating_mul(1_000 + self.context.secrets.len()))?;
            let secrets = calls.map(|call| {
                ComparedSecret::new(
                    call.secret.in_namespace(self.namespace),
                    event,
                    self.context.secrets,
                )
            });
            expression
                .define_function(COMPARE_SECRET, functions::compare_secret(secrets.collect()));
        }
        Ok(())
    }
}

/// Describes an error. The library's own messages can contain whole values of the payload, in a
/// random order.
fn describe(error: &EvaluationError) -> String {
    let error = match error {
        EvaluationError::Invalid(error) => {
            let (line, column) = (error.line, error.column);
            return format!(
                "invalid CEL expression at line {line}, column {column}: {}",
                error.message
            );
        }
        EvaluationError::Limit(limit) => return limit.to_string(),
        EvaluationError::Failed(error) => error,
    };
    match error {
        ExecutionError::NoSuchKey(key) => format!("the field \"{key}\" is missing"),
        ExecutionError::UndeclaredReference(name) => format!(
            "unknown name \"{name}\"; the variables are body, header, extensions and requestURL"
        ),
        ExecutionError::FunctionError { function, message } => format!("{function}: {message}"),
        ExecutionError::NoSuchOverload(_) | ExecutionError::UnexpectedType { .. } => {
            error.to_string()
        }
        ExecutionError::UnsupportedBinaryOperator(operator, left, right) => {
            format!(
                "the operator {operator} cannot combine {} and {}",
                left.type_of(),
                right.type_of()
            )
        }
        ExecutionError::ValuesNotComparable(left, right) => {
            format!("{} and {} cannot be compared", left.type_of(), right.type_of())
        }
        ExecutionError::IndexOutOfBounds(_) => "an index is outside its list".to_owned(),
        ExecutionError::DivisionByZero(_) | ExecutionError::RemainderByZero(_) => {
            "division by zero".to_owned()
        }
        ExecutionError::Overflow(..) => "a number is too large".to_owned(),
        ExecutionError::DuplicateKey(_) => "a map has the same key twice".to_owned(),
        _ => "a value has an unsuitable type".to_owned(),
    }
}
