//! The params of bindings: texts with JSONPaths such as `$(body.ref)`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_cel::Meter;

use crate::evaluate::{Context, Stop};
use crate::json;
use crate::jsonpath::{self, SelectError, Step};
use crate::reader::{Field, Reader, shorten};
use crate::request::canonical_header_name;
use crate::template::{ParamValue, Piece};

/// The cost of parsing one byte of a path.
const PARSE_COST: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Param {
    pub name: String,
    value: String,
}

/// A part of the value of a param.
enum Part<'a> {
    Constant(&'a str),
    /// The text between `$(` and `)`.
    Path(&'a str),
}

impl Param {
    /// Reads the `spec` of a TriggerBinding or ClusterTriggerBinding.
    pub fn read_binding(spec: &Field<'_>, reader: &mut Reader) -> Vec<Param> {
        reader.check_fields(spec, &["params"]);
        let mut names = BTreeSet::new();
        let mut params = Vec::new();
        for field in reader.list(&spec.get("params")) {
            reader.check_fields(&field, &["name", "value"]);
            let name = reader.text(&field.get("name"));
            if !names.insert(name) {
                reader.invalid(
                    &field.get("name"),
                    format!("the param {:?} is set twice", shorten(name)),
                );
            }
            params.push(Param::read(name, &field.get("value"), reader));
        }
        params
    }

    pub fn read(name: &str, field: &Field<'_>, reader: &mut Reader) -> Param {
        let value = reader.text(field);
        // Only the last `$(` can lack its `)`.
        if value.rsplit_once("$(").is_some_and(|(before, _)| {
            before.split("$(").skip(1).any(|text| closing_parenthesis(text).is_none())
        }) {
            reader.invalid(field, "a $(…) cannot contain another one");
        }
        for part in split(value) {
            if let Part::Path(path) = part
                && let Err(error) = jsonpath::parse(path)
            {
                reader.invalid(field, format!("invalid JSONPath $({}): {error}", shorten(path)));
            }
        }
        Param { name: name.to_owned(), value: value.to_owned() }
    }

    /// Computes the value. `default` replaces each path that does not fit the event.
    pub fn evaluate(
        &self,
        default: Option<&str>,
        extensions: &Value,
        context: &Context<'_>,
        meter: &Meter,
    ) -> Result<ParamValue, Stop> {
        meter.charge(PARSE_COST.saturating_mul(self.value.len() + 1))?;
        let mut pieces = Vec::new();
        for part in split(&self.value) {
            pieces.push(match part {
                Part::Constant(text) => Piece::constant(text),
                Part::Path(path) => match (select_text(path, extensions, context, meter)?, default)
                {
                    (Ok(text), _) => Piece::Payload(text),
                    (Err(_), Some(default)) => {
                        meter.charge(default.len())?;
                        Piece::constant(default)
                    }
                    (Err(Mismatch(why)), None) => {
                        return Err(Stop::Failed(format!(
                            "the param {:?} has no default, and $({}) fails: {}",
                            shorten(&self.name),
                            shorten(path),
                            shorten(&why)
                        )));
                    }
                },
            });
        }
        Ok(ParamValue(pieces))
    }
}

fn split(value: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("$(")
        && let Some(end) = closing_parenthesis(after)
    {
        parts.extend([Part::Constant(before), Part::Path(&after[..end])]);
        rest = &after[end + 1..];
    }
    parts.push(Part::Constant(rest));
    parts
}

/// Returns the position of the first `)` that has no `(` before it.
fn closing_parenthesis(text: &str) -> Option<usize> {
    let mut depth = 0_isize;
    text.bytes().position(|byte| {
        depth += isize::from(byte == b'(') - isize::from(byte == b')');
        depth < 0
    })
}

/// The reason why a path does not fit an event.
struct Mismatch(String);

/// Returns the text of a selected string, or JSON for anything else.
fn select_text(
    path: &str,
    extensions: &Value,
    context: &Context<'_>,
    meter: &Meter,
) -> Result<Result<String, Mismatch>, Stop> {
    let mut path = jsonpath::parse(path).map_err(|error| Stop::Failed(error.to_string()))?;
    let root = match path.root.as_str() {
        "body" => context.body()?,
        "extensions" => extensions,
        "context" => &context.metadata,
        "header" => {
            if let Some(Step::Field(name)) = path.steps.first_mut() {
                *name = canonical_header_name(name);
            }
            &context.joined_headers
        }
        _ => {
            return Ok(Err(Mismatch(
                "a path begins with body, header, extensions or context".to_owned(),
            )));
        }
    };
    let values = match jsonpath::select(root, &path.steps, meter) {
        Ok(values) => values,
        Err(SelectError::Limit(limit)) => return Err(limit.into()),
        Err(SelectError::Mismatch(why)) => {
            return Ok(Err(match path.steps.first() {
                Some(Step::Field(name))
                    if path.root == "header" && crate::authenticate::is_credential_header(name) =>
                {
                    Mismatch("Tenon removes headers with credentials".to_owned())
                }
                _ => Mismatch(why),
            }));
        }
    };
    for value in &values {
        meter.charge(json::size(value))?;
    }
    let mut text = String::new();
    match values[..] {
        [Value::String(single)] => text.push_str(single),
        [single] => json::write(single, &mut text),
        _ => json::write_list(values, &mut text),
    }
    Ok(Ok(text))
}
