//! Label selectors and field selectors, which select the objects of a list or watch.

use serde_json::Value;
use tenon_labels::{LabelSelector, MAX_REQUIREMENTS};
use tenon_tekton::validate::label_faults;

use crate::kinds::ResourceKind;
use crate::status::Status;

/// Parses a label selector. Fails if it contains a key or value that Kubernetes does not allow.
pub fn parse_label_selector(text: &str) -> Result<LabelSelector, Status> {
    let invalid = |message: String| {
        Status::bad_request(format!(
            "unable to parse requirement: {message} in the label selector {text:?}"
        ))
    };
    let selector = LabelSelector::parse_for_request(text).map_err(invalid)?;
    for (key, values) in selector.keys_and_values() {
        for value in values.iter().map(String::as_str).chain([""]) {
            let faults = label_faults(key, value);
            if !faults.is_empty() {
                return Err(invalid(faults.join("; ")));
            }
        }
    }
    Ok(selector)
}

/// A list of requirements for fields, for example `metadata.name=a`. An object must meet all of
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSelector(Vec<FieldRequirement>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct FieldRequirement {
    field: String,
    value: String,
    is_equal: bool,
}

/// Fields that selectors of every kind support.
const COMMON_FIELDS: [&str; 2] = ["metadata.name", "metadata.namespace"];

impl FieldSelector {
    /// Parses requirements of the forms `a=b`, `a==b` and `a!=b`, which are separated by commas. A
    /// backslash escapes the next character.
    pub fn parse(text: &str) -> Result<Self, Status> {
        let mut requirements = Vec::new();
        for term in split(text, ',').into_iter().filter(|term| !term.is_empty()) {
            let Some((field, value)) = term.split_once('=') else {
                return Err(Status::bad_request(format!(
                    "invalid selector: {text:?}; can't understand {term:?}"
                )));
            };
            let (field, is_equal) = field.strip_suffix('!').map_or((field, true), |it| (it, false));
            let value = if is_equal { value.strip_prefix('=').unwrap_or(value) } else { value };
            requirements.push(FieldRequirement {
                field: field.trim().to_owned(),
                value: unescape(value),
                is_equal,
            });
        }
        if requirements.len() > MAX_REQUIREMENTS {
            return Err(Status::bad_request(format!(
                "the field selector has more than the limit of {MAX_REQUIREMENTS} requirements"
            )));
        }
        Ok(FieldSelector(requirements))
    }

    /// Fails if the selector uses a field that is not selectable for `kind`.
    pub fn check(&self, kind: &ResourceKind) -> Result<(), Status> {
        let kind_fields: &[&str] = match (kind.group, kind.plural) {
            ("", "pods") => &[
                "spec.nodeName",
                "spec.restartPolicy",
                "spec.serviceAccountName",
                "status.phase",
                "status.podIP",
            ],
            ("", "events") => &[
                "involvedObject.kind",
                "involvedObject.namespace",
                "involvedObject.name",
                "involvedObject.uid",
                "involvedObject.apiVersion",
                "involvedObject.resourceVersion",
                "involvedObject.fieldPath",
                "reason",
                "reportingComponent",
                "source",
                "type",
            ],
            ("", "namespaces") => &["status.phase"],
            ("", "secrets") => &["type"],
            _ => &[],
        };
        let unknown = self.0.iter().find(|requirement| {
            !COMMON_FIELDS.iter().chain(kind_fields).any(|it| *it == requirement.field)
        });
        match unknown {
            Some(requirement) => Err(Status::bad_request(format!(
                "field label not supported: {}",
                requirement.field
            ))),
            None => Ok(()),
        }
    }

    /// Whether the fields of an object meet all requirements. A missing field has an empty value.
    pub fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|requirement| {
            let field =
                if requirement.field == "source" { "source.component" } else { &requirement.field };
            let value = field.split('.').fold(object, |value, part| &value[part]);
            (value.as_str().unwrap_or_default() == requirement.value) == requirement.is_equal
        })
    }

    /// Returns the object name that the selector requires, if any.
    pub fn name(&self) -> Option<&str> {
        let requirement = self
            .0
            .iter()
            .find(|requirement| requirement.is_equal && requirement.field == "metadata.name");
        requirement.map(|requirement| requirement.value.as_str())
    }
}

/// Splits `text` at each `separator` that is not escaped with a backslash.
fn split(text: &str, operator: char) -> Vec<&str> {
    let (mut parts, mut start, mut is_escaped) = (Vec::new(), 0, false);
    for (at, c) in text.char_indices() {
        if c == operator && !is_escaped {
            parts.push(&text[start..at]);
            start = at + c.len_utf8();
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    parts.push(&text[start..]);
    parts
}

fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        plain.push(if c == '\\' { chars.next().unwrap_or(c) } else { c });
    }
    plain
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::kinds;

    #[test]
    fn selectors_with_too_many_requirements_are_rejected() {
        for (count, is_allowed) in [(MAX_REQUIREMENTS, true), (MAX_REQUIREMENTS + 1, false)] {
            let text = vec!["a!=b"; count].join(",");
            assert_eq!(parse_label_selector(&text).is_ok(), is_allowed);
            assert_eq!(FieldSelector::parse(&text).is_ok(), is_allowed);
        }
    }

    #[test]
    fn invalid_label_selectors_are_rejected() {
        assert!(parse_label_selector("app in (db, web),!old,e=").is_ok());
        for wrong in [
            "a b",
            "=b",
            "a=b c",
            "a in b",
            "a in (b",
            "a in (b c)",
            ",",
            "a,,b",
            "n>x",
            "a b/c/d=e",
            "-=a",
            "a=b)",
            "!",
            "a=é",
        ] {
            let status = parse_label_selector(wrong).unwrap_err();
            assert!(status.code == 400 && status.message.contains("unable to parse"), "{wrong}");
        }
    }

    #[test]
    fn field_selectors_only_support_the_fields_of_a_kind() {
        let event = json!({"metadata": {"name": "e", "namespace": "a"}, "involvedObject": {"kind": "Pod", "name": "p"}, "source": {"component": "tenon"}});
        let events = kinds::find("", "v1", "events").unwrap();
        let runs = kinds::find("tekton.dev", "v1", "taskruns").unwrap();
        for (selector, matches, is_supported_by_runs) in [
            ("", true, true),
            ("metadata.name=e", true, true),
            ("metadata.name==e,metadata.namespace!=b", true, true),
            ("metadata.name!=e", false, true),
            ("metadata.name=e\\,f", false, true),
            ("involvedObject.kind=Pod,involvedObject.name=p", true, false),
            ("involvedObject.uid=", true, false),
            ("source=tenon", true, false),
        ] {
            let parsed = FieldSelector::parse(selector).unwrap();
            assert_eq!(parsed.matches(&event), matches, "{selector}");
            assert_eq!(parsed.check(events), Ok(()));
            assert_eq!(parsed.check(runs).is_ok(), is_supported_by_runs, "{selector}");
        }
        assert_eq!(FieldSelector::parse("metadata.name=x").unwrap().name(), Some("x"));
        assert_eq!(FieldSelector::parse("metadata.name!=x").unwrap().name(), None);
        let status = FieldSelector::parse("spec.x=1").unwrap().check(runs).unwrap_err();
        assert_eq!(
            (status.code, status.message.as_str()),
            (400, "field label not supported: spec.x")
        );
        assert_eq!(FieldSelector::parse("a").unwrap_err().code, 400);
    }

    proptest! {
        #[test]
        fn no_input_causes_a_panic(text in r"[a-b=!(),<> in\\é.]{0,24}") {
            let object = json!({"metadata": {"labels": {"a": "b"}}});
            if let Ok(selector) = parse_label_selector(&text) {
                selector.matches(|_| Some("b"));
            }
            if let Ok(selector) = FieldSelector::parse(&text) {
                selector.matches(&object);
            }
        }
    }
}
