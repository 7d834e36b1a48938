//! The selectors with which a listener or a trigger group finds Triggers.

use serde_json::Value;
use tenon_labels::{LabelSelector, MAX_REQUIREMENTS};
use tenon_tekton::validate::label_faults;

use crate::reader::{Field, Reader, shorten};

pub(crate) struct Selector {
    /// Empty for the listener's namespace.
    pub namespaces: Vec<String>,
    labels: LabelSelector,
}

impl Selector {
    /// Reads the fields `namespaceSelector` and `labelSelector`. Returns `None` if neither is set.
    pub fn read(parent: &Field<'_>, reader: &mut Reader) -> Option<Selector> {
        let namespaces = parent.get("namespaceSelector");
        reader.check_fields(&namespaces, &["matchNames"]);
        let namespaces = reader.texts(&namespaces.get("matchNames"));
        let labels = parent.get("labelSelector");
        (labels.is_set() || !namespaces.is_empty())
            .then(|| Selector { namespaces, labels: read_labels(&labels, reader) })
    }

    pub fn has_all_namespaces(&self) -> bool {
        self.namespaces == ["*"]
    }

    pub fn matches_labels(&self, object: &Value) -> bool {
        self.labels.matches(|key| object["metadata"]["labels"][key].as_str())
    }
}

fn read_labels(field: &Field<'_>, reader: &mut Reader) -> LabelSelector {
    reader.check_fields(field, &["matchLabels", "matchExpressions"]);
    let mut requirements = Vec::new();
    for (key, label) in reader.entries(&field.get("matchLabels")) {
        let value = reader.text(&label);
        check_label(&label, key, value, reader);
        requirements.push(format!("{key}={value}"));
    }
    for expression in reader.list(&field.get("matchExpressions")) {
        reader.check_fields(&expression, &["key", "operator", "values"]);
        let key = reader.text(&expression.get("key"));
        check_label(&expression.get("key"), key, "", reader);
        let values = reader.texts(&expression.get("values"));
        for value in &values {
            check_label(&expression.get("values"), "key", value, reader);
        }
        match (reader.text(&expression.get("operator")), values.is_empty()) {
            ("In", false) => requirements.push(format!("{key} in ({})", values.join(","))),
            ("NotIn", false) => requirements.push(format!("{key} notin ({})", values.join(","))),
            ("Exists", true) => requirements.push(key.to_owned()),
            ("DoesNotExist", true) => requirements.push(format!("!{key}")),
            _ => reader.invalid(
                &expression.get("operator"),
                "use In or NotIn with values, or Exists or DoesNotExist without values",
            ),
        }
    }
    if requirements.len() > MAX_REQUIREMENTS {
        reader
            .invalid(field, format!("a selector can have at most {MAX_REQUIREMENTS} requirements"));
        requirements.clear();
    }
    // The text is only malformed if a label is invalid, which was reported above.
    LabelSelector::parse(&requirements.join(",")).unwrap_or_default()
}

fn check_label(field: &Field<'_>, key: &str, value: &str, reader: &mut Reader) {
    if let Some(fault) = label_faults(key, value).first() {
        reader.invalid(field, format!("invalid label: {}", shorten(fault)));
    }
}
