//! The functions that Tekton Triggers adds to CEL. The target of a method is its first argument.

use cel::objects::{Key, Map};
use cel::{ExecutionError, Value};
use subtle::ConstantTimeEq;
use tenon_cel::{Function, Meter, replace_matches};
use tenon_tekton::load::parse_embedded_tree;

use super::convert::{from_json, to_json};
use crate::authenticate::secret_value;
use crate::json;
use crate::request::canonical_header_name;
use crate::{Event, SecretKey, Secrets};

pub(super) const COMPARE_SECRET: &str = "compareSecret";
/// The cost of creating one value while parsing a text.
const VALUE_COST: usize = 256;
/// The cost of parsing one byte of YAML.
const YAML_COST: usize = 200;

pub(super) enum CallError {
    /// The number or the types of the arguments are wrong.
    Arguments,
    Failed(String),
}

impl<E: std::error::Error> From<E> for CallError {
    fn from(error: E) -> CallError {
        CallError::Failed(error.to_string())
    }
}

type Returned = Result<Value, CallError>;
type Implementation = fn(&[Value], &Meter) -> Returned;

/// All functions except [`COMPARE_SECRET`].
pub(super) const FUNCTIONS: [(&str, Implementation); 13] = [
    ("canonical", |arguments, _| match arguments {
        [Value::Map(headers), Value::String(name)] => Ok(first_header(headers, name)),
        _ => Err(CallError::Arguments),
    }),
    ("match", |arguments, _| match arguments {
        [Value::Map(headers), Value::String(name), value @ Value::String(_)] => {
            Ok(Value::Bool(first_header(headers, name) == *value))
        }
        _ => Err(CallError::Arguments),
    }),
    ("truncate", truncate),
    ("translate", |arguments, meter| match arguments {
        [Value::String(text), Value::String(pattern), Value::String(replacement)] => {
            Ok(replace_matches(text, pattern, replacement, meter)?.into())
        }
        _ => Err(CallError::Arguments),
    }),
    ("parseJSON", parse_json),
    ("parseYAML", parse_yaml),
    ("parseURL", parse_url),
    ("marshalJSON", marshal_json),
    ("first", |arguments, _| match arguments {
        [Value::List(items)] => Ok(items.first().cloned().unwrap_or(Value::Null)),
        _ => Err(CallError::Arguments),
    }),
    ("last", |arguments, _| match arguments {
        [Value::List(items)] => Ok(items.last().cloned().unwrap_or(Value::Null)),
        _ => Err(CallError::Arguments),
    }),
    ("sets.contains", |arguments, meter| {
        compare_sets(arguments, meter, |all, part| part.iter().all(|item| all.contains(item)))
    }),
    ("sets.intersects", |arguments, meter| {
        compare_sets(arguments, meter, |left, right| left.iter().any(|item| right.contains(item)))
    }),
    ("sets.equivalent", |arguments, meter| {
        compare_sets(arguments, meter, |left, right| {
            left.iter().all(|item| right.contains(item))
                && right.iter().all(|item| left.contains(item))
        })
    }),
];

/// Adds the name of a function to its errors.
pub(super) fn with_name(
    name: &'static str,
    function: impl Fn(&[Value], &Meter) -> Returned + Send + Sync + 'static,
) -> Function {
    Box::new(move |arguments, meter| {
        function(arguments, meter).map_err(|error| match error {
            CallError::Failed(message) => ExecutionError::function_error(name, message),
            CallError::Arguments => {
                let types: Vec<_> =
                    arguments.iter().map(|value| value.type_of().to_string()).collect();
                ExecutionError::function_error(
                    name,
                    format!("cannot be applied to ({})", types.join(", ")),
                )
            }
        })
    })
}

fn first_header(headers: &Map, name: &str) -> Value {
    match headers.map.get(&Key::from(canonical_header_name(name))) {
        Some(Value::List(values)) if !values.is_empty() => values[0].clone(),
        _ => "".into(),
    }
}

fn truncate(arguments: &[Value], _: &Meter) -> Returned {
    let [Value::String(text), Value::Int(length)] = arguments else {
        return Err(CallError::Arguments);
    };
    let length = usize::try_from(*length)
        .map_err(|_| CallError::Failed("the length is negative".to_owned()))?;
    Ok(text[..text.floor_char_boundary(length)].into())
}

fn parse_json(arguments: &[Value], meter: &Meter) -> Returned {
    let [Value::String(text)] = arguments else { return Err(CallError::Arguments) };
    meter.charge(json::count_values(text).saturating_mul(VALUE_COST))?;
    require_map(&serde_json::from_str(text)?)
}

fn parse_yaml(arguments: &[Value], meter: &Meter) -> Returned {
    let [Value::String(text)] = arguments else { return Err(CallError::Arguments) };
    meter.charge((text.len() + 100).saturating_mul(YAML_COST))?;
    require_map(
        &parse_embedded_tree(text)
            .map_err(|_| CallError::Failed("the text is not valid YAML".to_owned()))?,
    )
}

fn require_map(json: &serde_json::Value) -> Returned {
    if !json.is_object() {
        return Err(CallError::Failed("the text does not contain a map".to_owned()));
    }
    Ok(from_json(json))
}

fn parse_url(arguments: &[Value], meter: &Meter) -> Returned {
    let [Value::String(text)] = arguments else { return Err(CallError::Arguments) };
    meter.charge((text.matches('&').count() + 1).saturating_mul(4 * VALUE_COST))?;
    let parts = super::url::parse(text)
        .ok_or_else(|| CallError::Failed("the text is not a URL".to_owned()))?;
    Ok(from_json(&parts))
}

fn marshal_json(arguments: &[Value], _: &Meter) -> Returned {
    let [value @ (Value::Map(_) | Value::List(_))] = arguments else {
        return Err(CallError::Arguments);
    };
    let mut text = String::new();
    json::write(&to_json(value)?, &mut text);
    Ok(text.into())
}

fn compare_sets(
    arguments: &[Value],
    meter: &Meter,
    compare: fn(&[Value], &[Value]) -> bool,
) -> Returned {
    let [Value::List(left), Value::List(right)] = arguments else {
        return Err(CallError::Arguments);
    };
    // Each comparison reads at most the item of the left list.
    meter.charge(json::size(&to_json(&arguments[0])?).saturating_mul(right.len()))?;
    Ok(Value::Bool(compare(left, right)))
}

/// A Secret that an expression can compare with a string.
pub(super) struct ComparedSecret {
    key: SecretKey,
    value: Option<Vec<u8>>,
    /// The texts that replace the Secret in the event. Only a sender who knew it has any.
    placeholders: Vec<String>,
}

impl ComparedSecret {
    pub fn new(key: SecretKey, event: &Event, secrets: &Secrets) -> ComparedSecret {
        let placeholders = event.placeholders_of(&key).map(str::to_owned).collect();
        ComparedSecret { value: secret_value(secrets, &key).map(<[u8]>::to_vec), placeholders, key }
    }
}

/// Creates `text.compareSecret(key, name)`. As in Tekton, a further argument is ignored.
pub(super) fn compare_secret(secrets: Vec<ComparedSecret>) -> Function {
    with_name(COMPARE_SECRET, move |arguments, meter| {
        let [Value::String(text), Value::String(key), Value::String(name), ..] = arguments else {
            return Err(CallError::Arguments);
        };
        meter.charge(secrets.len())?;
        let secret =
            secrets.iter().find(|secret| secret.key.name == **name && secret.key.key == **key);
        let secret = secret.ok_or(CallError::Arguments)?;
        if secret.placeholders.contains(text) {
            return Ok(Value::Bool(true));
        }
        let missing = || CallError::Failed(format!("{} is missing or empty", secret.key));
        Ok(Value::Bool(secret.value.as_ref().ok_or_else(missing)?.ct_eq(text.as_bytes()).into()))
    })
}
