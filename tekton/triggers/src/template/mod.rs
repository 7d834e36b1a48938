//! Reads the `spec` of a TriggerTemplate.

mod render;
mod values;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::limits::MAX_RESOURCES;
use crate::reader::{Field, Reader, shorten};

pub(crate) use values::{ParamValue, Piece};

const PARAM_PREFIX: &str = "$(tt.params.";
const UID: &str = "$(uid)";

const RUN_KINDS: [&str; 2] = ["PipelineRun", "TaskRun"];
/// The API groups and kinds of the objects that Tenon can submit together with a run.
const COMPANION_KINDS: [(&str, &str); 5] = [
    ("", "PersistentVolumeClaim"),
    ("", "ConfigMap"),
    ("", "Secret"),
    ("tekton.dev", "Task"),
    ("tekton.dev", "Pipeline"),
];

/// The fields that contain maps of strings, whose keys are data. `value` is an object param.
const STRING_MAPS: [&str; 8] = [
    "labels",
    "annotations",
    "data",
    "stringData",
    "binaryData",
    "nodeSelector",
    "matchLabels",
    "value",
];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Template {
    /// The declared params, with their defaults.
    pub params: BTreeMap<String, Option<String>>,
    resources: Vec<Value>,
}

pub(crate) fn is_run(object: &Value) -> bool {
    RUN_KINDS.iter().any(|kind| object["kind"] == *kind)
}

impl Template {
    pub fn read(spec: &Field<'_>, reader: &mut Reader) -> Template {
        reader.check_fields(spec, &["params", "resourcetemplates"]);
        let mut template = Template { params: BTreeMap::new(), resources: Vec::new() };
        for param in reader.list(&spec.get("params")) {
            reader.check_fields(&param, &["name", "description", "default"]);
            let name = reader.text(&param.get("name")).to_owned();
            let default = reader.optional_text(&param.get("default")).map(str::to_owned);
            let earlier = template.params.remove(&name).flatten();
            template.params.insert(name, default.or(earlier));
        }
        let list = spec.get("resourcetemplates");
        let resources = reader.list(&list);
        let mut has_valid_kinds = true;
        for resource in &resources {
            has_valid_kinds &= check_kind(resource, reader);
            template.check_placeholders(resource, false, reader);
            template.resources.push(resource.value.clone());
        }
        if resources.is_empty() {
            reader.invalid(&list, "a template needs at least one resource");
        } else if let Err(limit) = MAX_RESOURCES.check(resources.len() as u64) {
            reader.invalid(&list, limit.to_string());
        } else if has_valid_kinds && !template.resources.iter().any(is_run) {
            let kind = resources[0].get("kind");
            let message = format!(
                "a template with a {} is not supported unless it also has a PipelineRun or TaskRun",
                kind.value.as_str().unwrap_or("")
            );
            reader.unsupported(&kind, message);
        }
        template
    }

    /// Checks that all params are declared, and that none of them can add a field.
    fn check_placeholders(&self, field: &Field<'_>, is_string_map: bool, reader: &mut Reader) {
        match field.value {
            Value::String(text) => self.check_declarations(text, field, reader),
            Value::Array(_) => {
                field.items().for_each(|item| self.check_placeholders(&item, false, reader));
            }
            Value::Object(map) => {
                for (key, value) in map {
                    let child = field.child(key, value);
                    if key.contains(PARAM_PREFIX) && !(is_string_map && value.is_string()) {
                        let message = "a param cannot be the name of a field; it can only be in the \
                                       keys of maps such as labels, annotations and data";
                        reader.unsupported(&child, message);
                    }
                    self.check_declarations(key, &child, reader);
                    self.check_placeholders(&child, STRING_MAPS.contains(&key.as_str()), reader);
                }
            }
            _ => {}
        }
    }

    fn check_declarations(&self, text: &str, field: &Field<'_>, reader: &mut Reader) {
        let names = text.split(PARAM_PREFIX).skip(1).filter_map(|rest| rest.split_once(')'));
        for (name, _) in names {
            let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
            if is_name && !self.params.contains_key(name) {
                let name = shorten(name);
                reader.invalid(
                    field,
                    format!(
                        "undeclared param {PARAM_PREFIX}{name}); add it to the template's params"
                    ),
                );
            }
        }
    }
}

/// Returns whether Tenon can create this resource, and reports it otherwise.
fn check_kind(resource: &Field<'_>, reader: &mut Reader) -> bool {
    let exact = |name| resource.child(name, &resource.value[name]);
    let api_version = reader.required_text(&exact("apiVersion"));
    let kind = reader.required_text(&exact("kind"));
    if api_version.is_empty() || kind.is_empty() {
        return false;
    }
    let metadata = exact("metadata");
    reader.entries(&metadata);
    reader.entries(&metadata.get("labels"));
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    if let Some(name) = ["apiVersion", "kind"]
        .into_iter()
        .find(|name| resource.value[name].as_str().is_some_and(|text| text.contains("$(")))
    {
        reader.unsupported(&exact(name), format!("a param cannot select the {name} of a resource"));
        return false;
    }
    let is_supported = group == "tekton.dev" && RUN_KINDS.contains(&kind)
        || COMPANION_KINDS.contains(&(group, kind));
    if !is_supported {
        let message = format!(
            "the kind {} of {} is not supported in a template; Tenon creates PipelineRuns and \
             TaskRuns, and with them {}",
            shorten(kind),
            shorten(api_version),
            COMPANION_KINDS.map(|(_, kind)| format!("{kind}s")).join(", ")
        );
        reader.unsupported(&exact("kind"), message);
    }
    is_supported
}
