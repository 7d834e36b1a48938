//! Replaces the params in the resources of a template.
//!
//! The replacement happens once, inside parsed strings, so a value cannot change the structure of
//! a resource or insert another param.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use tenon_limits::Meter;

use super::{PARAM_PREFIX, ParamValue, Template, UID, values};
use crate::evaluate::Stop;
use crate::json::VALUE_SIZE;
use crate::reader::shorten;

/// Labels and annotations in these domains and their subdomains change how a run behaves.
const RESERVED_DOMAINS: [&str; 4] = ["tenon.dev", "tekton.dev", "kubernetes.io", "k8s.io"];

impl Template {
    /// Returns the resources with their params and `$(uid)` replaced. A param without a value stays
    /// as it is. `size` is charged for the result.
    pub fn render(
        &self,
        values: &BTreeMap<&str, ParamValue>,
        uid: &str,
        size: &Meter,
    ) -> Result<Vec<Value>, Stop> {
        let renderer = Renderer { texts: values::escape(values), uid, size };
        self.resources.iter().map(|resource| renderer.render(resource)).collect()
    }
}

struct Renderer<'a> {
    texts: BTreeMap<&'a str, String>,
    uid: &'a str,
    size: &'a Meter,
}

impl Renderer<'_> {
    fn render(&self, value: &Value) -> Result<Value, Stop> {
        self.size.charge(VALUE_SIZE)?;
        Ok(match value {
            Value::String(text) => Value::String(self.substitute(text)?),
            Value::Array(items) => {
                items.iter().map(|item| self.render(item)).collect::<Result<_, _>>()?
            }
            Value::Object(map) => {
                let mut rendered = Map::new();
                for (written, item) in map {
                    let key = self.substitute(written)?;
                    let problem = if rendered.contains_key(&key)
                        || key != *written && map.contains_key(&key)
                    {
                        "another key"
                    } else if selects_reserved_key(written, &key) {
                        "a reserved key"
                    } else {
                        rendered.insert(key, self.render(item)?);
                        continue;
                    };
                    let written = shorten(written);
                    return Err(Stop::Failed(format!(
                        "the key {written:?} of the template becomes {problem}"
                    )));
                }
                Value::Object(rendered)
            }
            other => other.clone(),
        })
    }

    fn substitute(&self, text: &str) -> Result<String, Stop> {
        self.size.charge(text.len())?;
        let mut starts = text.match_indices("$(").map(|(start, _)| start).peekable();
        let mut result = String::new();
        let mut copied = 0;
        while let Some(start) = starts.next() {
            let candidate = &text[start..starts.peek().copied().unwrap_or(text.len())];
            let Some(end) = candidate.find(')') else { continue };
            let replacement = match candidate[..end].strip_prefix(PARAM_PREFIX) {
                Some(name) => self.texts.get(name).map(String::as_str),
                None => candidate.starts_with(UID).then_some(self.uid),
            };
            if let Some(replacement) = replacement {
                self.size.charge(replacement.len())?;
                result.push_str(&text[copied..start]);
                result.push_str(replacement);
                copied = start + end + 1;
            }
        }
        result.push_str(&text[copied..]);
        Ok(result)
    }
}

/// Returns whether params have moved a key into a reserved domain that the template does not name.
fn selects_reserved_key(written: &str, key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else { return false };
    let is_written = written.split_once('/').is_some_and(|(written, _)| written == domain);
    !is_written
        && RESERVED_DOMAINS.iter().any(|reserved| domain.to_ascii_lowercase().ends_with(reserved))
}
