//! Typed params. Tekton params are strings, so each type is parsed from a string.

use std::borrow::Cow;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, de};
use tenon_tekton::duration::GoDuration;

/// A boolean param: `true` or `false`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flag(pub bool);

/// A param that is a non-negative integer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count(pub u32);

/// A param that is a duration in Go's format, such as `90s` or `5m`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurationParam(pub Duration);

impl Flag {
    /// The value of `format` in the JSON Schema.
    pub(crate) const FORMAT: &'static str = "flag";

    /// Parses `true` or `false`.
    pub fn parse(text: &str) -> Result<Flag, String> {
        match text {
            "true" => Ok(Flag(true)),
            "false" => Ok(Flag(false)),
            _ => Err(format!("\"{text}\" is not a boolean; use \"true\" or \"false\"")),
        }
    }
}

impl Count {
    pub(crate) const FORMAT: &'static str = "count";

    /// Parses a non-negative integer.
    pub fn parse(text: &str) -> Result<Count, String> {
        text.parse()
            .map(Count)
            .map_err(|_| format!("\"{text}\" is not an integer between 0 and 4294967295"))
    }
}

impl DurationParam {
    pub(crate) const FORMAT: &'static str = "time";

    /// Parses a positive duration.
    pub fn parse(text: &str) -> Result<DurationParam, String> {
        let span = GoDuration::parse(text).ok().and_then(|span| u64::try_from(span.0).ok());
        let span = span.filter(|nanos| *nanos > 0).map(Duration::from_nanos);
        span.map(DurationParam)
            .ok_or_else(|| format!("\"{text}\" is not a positive duration such as 90s or 5m"))
    }
}

macro_rules! from_text {
    ($type:ident, $schema:tt) => {
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                $type::parse(&text).map_err(de::Error::custom)
            }
        }

        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    };
}

from_text!(Flag, { "type": "string", "format": Flag::FORMAT, "enum": ["true", "false"] });
from_text!(Count, { "type": "string", "format": Count::FORMAT, "pattern": "^[0-9]+$" });
from_text!(DurationParam, {
    "type": "string", "format": DurationParam::FORMAT, "pattern": "^([0-9.]+(ns|us|µs|ms|s|m|h))+$"
});
