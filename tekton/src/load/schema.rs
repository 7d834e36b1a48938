//! The JSON schema (draft 7) of Tekton's kinds for editors. It is generated from the types of the
//! decoder, so both accept the same fields.
//!
//! All fields can be null, because the decoder treats null as missing. The schema also contains the
//! validation rules that help most in an editor: the allowed values of some fields, and that a task
//! must have something to run.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::decode::types::{FieldType, StructTypes};
use super::kinds::{CORE, IGNORED_KINDS, versions};
use super::v1beta1::{self, MOVED};
use crate::object::KINDS;
use crate::{k8s, v1};

/// The descriptions of fields that editors show. The first line of the file explains its format.
const DESCRIPTIONS: &str = include_str!("descriptions.txt");

/// The fields restricted to a fixed set of values, as (type, field, allowed values).
const CHOICES: [(&str, &str, &[&str]); 6] = [
    ("ParamSpec", "type", &["string", "array", "object"]),
    ("PipelineResult", "type", &["string", "array", "object"]),
    ("PropertySpec", "type", &["string"]),
    ("StepResult", "type", &["string", "array", "object"]),
    ("TaskResult", "type", &["string", "array", "object"]),
    ("WhenExpression", "operator", &["in", "notin"]),
];

/// The fields that define what a task of a Pipeline executes. At least one of them is required.
const RUNS: [&str; 4] = ["taskRef", "taskSpec", "pipelineRef", "pipelineSpec"];

/// A regular expression for durations in the format of Go, such as `1h30m`.
const DURATION: &str = r"^[+-]?(0|(([0-9]+\.?[0-9]*|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h))+)$";

/// Returns the JSON schema with which editors check YAML documents. Objects that do not belong to
/// Tekton can have any fields.
pub fn schema() -> Value {
    let mut schema = Schema::default();
    let mut by_version: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut cases = Vec::new();
    for kind in KINDS {
        let versions = versions(kind).unwrap_or(CORE);
        for version in versions.iter().filter(|_| versions != CORE) {
            by_version.entry(version).or_default().push(kind);
            // Kinds that only exist in v1beta1, such as CustomRun, use the field names of v1.
            let is_old = *version == "tekton.dev/v1beta1" && versions.contains(&"tekton.dev/v1");
            let known = schema.reference(kind, is_old);
            let these = json!({"apiVersion": {"const": version}, "kind": {"const": kind}});
            cases.push(json!({
                "if": {"properties": these, "required": ["apiVersion", "kind"]},
                "then": known,
            }));
        }
    }
    let of_version = by_version.iter().map(|(version, kinds)| {
        let kinds: Vec<&str> = kinds.iter().copied().chain(IGNORED_KINDS).collect();
        json!({
            "if": {"properties": {"apiVersion": {"const": version}}, "required": ["apiVersion"]},
            "then": {"properties": {"kind": {"enum": kinds}}},
        })
    });
    let all: Vec<Value> = of_version.chain(cases).collect();
    let versions: Vec<&str> = by_version.into_keys().collect();
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Tekton Pipelines, as Tenon reads them",
        "type": ["object", "null"],
        "properties": {
            "apiVersion": {
                "description": schema.describe("", "apiVersion"),
                "anyOf": [
                    {"enum": versions},
                    {"type": "string", "not": {"pattern": r"^tekton\.dev/"}},
                ],
            },
            "kind": {
                "description": schema.describe("", "kind"),
                "anyOf": [{"enum": KINDS}, {"type": "string"}],
            },
        },
        "required": ["apiVersion", "kind"],
        "allOf": all,
        "definitions": schema.definitions,
    })
}

/// Returns the JSON schemas of all object types by name. The names of v1beta1 schemas have the
/// prefix `v1beta1.`. In contrast to [`schema`], they describe the `status` of objects too.
pub fn definitions() -> Map<String, Value> {
    let mut schema = Schema { has_status: true, ..Schema::default() };
    for kind in KINDS {
        let versions = versions(kind).unwrap_or(CORE);
        schema.reference(kind, false);
        if versions.contains(&"tekton.dev/v1") {
            schema.reference(kind, true);
        }
    }
    schema.definitions
}

struct Schema {
    types: StructTypes,
    /// True if the schemas describe the `status` of objects. Otherwise, the `status` can contain
    /// anything.
    has_status: bool,
    /// The descriptions of fields. The key is `Type.field`, or `field` for all types that have this
    /// field.
    descriptions: BTreeMap<&'static str, &'static str>,
    definitions: Map<String, Value>,
}

impl Default for Schema {
    fn default() -> Self {
        let mut types = StructTypes::default();
        types.add::<v1::Task>();
        types.add::<v1::Pipeline>();
        types.add::<v1::TaskRun>();
        types.add::<v1::PipelineRun>();
        types.add::<v1::StepAction>();
        types.add::<v1::CustomRun>();
        types.add::<k8s::ConfigMap>();
        types.add::<k8s::Secret>();
        types.add::<k8s::ServiceAccount>();
        types.add::<k8s::PersistentVolumeClaim>();
        let descriptions = DESCRIPTIONS.lines().filter(|line| !line.starts_with('#'));
        let descriptions = descriptions.filter_map(|line| line.split_once(": ")).collect();
        Schema { types, has_status: false, descriptions, definitions: Map::new() }
    }
}

impl Schema {
    /// Returns a reference (`$ref`) to the schema of a type. If the type has no schema yet, it is
    /// created.
    fn reference(&mut self, name: &str, is_old: bool) -> Value {
        let key = if is_old { format!("v1beta1.{name}") } else { name.to_owned() };
        if !self.definitions.contains_key(&key) {
            // The entry is added before the fields are processed, because they can refer to the
            // same struct.
            self.definitions.insert(key.clone(), Value::Null);
            let mut properties = Map::new();
            for (field, kind) in self.fields(name, is_old) {
                let field = crate::k8s::kubernetes_field_name(field);
                let mut property = self.type_schema(&kind, is_old);
                property["description"] = self.describe(name, field).into();
                let choices = CHOICES.iter().find(|it| (it.0, it.1) == (name, field));
                if let Some((_, _, choices)) = choices {
                    let choices = choices.iter().map(|choice| json!(choice));
                    property["enum"] = choices.chain([json!(""), Value::Null]).collect();
                }
                properties.insert(field.to_owned(), property);
            }
            let mut definition = json!({
                "type": ["object", "null"],
                "properties": properties,
                "additionalProperties": false,
            });
            if name == "PipelineTask" {
                let has = |field: &&str| {
                    let present = json!({"not": {"type": "null"}});
                    json!({"required": [field], "properties": {*field: present}})
                };
                definition["anyOf"] = RUNS.iter().map(has).collect();
            }
            self.definitions.insert(key.clone(), definition);
        }
        json!({"$ref": format!("#/definitions/{key}")})
    }

    /// Returns the description of a field that editors show, or an empty string.
    fn describe(&self, name: &str, field: &str) -> &'static str {
        let own = self.descriptions.get(format!("{name}.{field}").as_str());
        own.or_else(|| self.descriptions.get(field)).copied().unwrap_or_default()
    }

    /// Returns the fields of a type. If `is_old` is true, they have the names of the API version
    /// v1beta1.
    fn fields(&self, name: &str, is_old: bool) -> Vec<(&'static str, FieldType)> {
        let mut fields = self.types.fields(name).to_vec();
        if KINDS.contains(&name) && !self.has_status {
            // Kubernetes ignores the `status` of submitted objects, so it can contain anything.
            fields.retain(|(field, _)| *field != "status");
            fields.push(("status", FieldType::Any));
        }
        if !is_old {
            return fields;
        }
        let type_of = |fields: &[(&str, FieldType)], name: &str| {
            fields.iter().find(|(field, _)| *field == name).map(|(_, kind)| kind.clone())
        };
        for (old, new) in v1beta1::fields_of(name) {
            let moved = MOVED.iter().find(|(moved, ..)| name == "PipelineRunSpec" && *moved == old);
            let kind = match (moved, new) {
                (Some((_, parent, child)), _) => match type_of(&fields, parent) {
                    Some(FieldType::Struct(parent)) => type_of(self.types.fields(parent), child),
                    _ => None,
                },
                (None, "") => None,
                (None, new) => {
                    let kind = type_of(&fields, new);
                    fields.retain(|(field, _)| *field != new);
                    kind
                }
            };
            fields.push((old, kind.unwrap_or_default()));
        }
        if name == "PipelineRunSpec" {
            fields.retain(|(field, _)| *field != "taskRunTemplate");
        }
        for (field, _) in fields.iter_mut().filter(|(field, _)| *field == "results") {
            *field = match name {
                "TaskRunStatus" => "taskResults",
                "PipelineRunStatus" => "pipelineResults",
                _ => field,
            };
        }
        fields
    }

    fn type_schema(&mut self, kind: &FieldType, is_old: bool) -> Value {
        match kind {
            FieldType::Any => json!({}),
            FieldType::Bool => json!({"type": ["boolean", "null"]}),
            FieldType::Integer => json!({"type": ["integer", "null"]}),
            FieldType::Text => json!({"type": ["string", "null"]}),
            FieldType::Duration => json!({"type": ["string", "null"], "pattern": DURATION}),
            FieldType::Quantity => json!({"type": ["string", "number", "null"]}),
            FieldType::IntOrText => json!({"type": ["string", "integer", "null"]}),
            FieldType::List(item) => {
                let item = self.type_schema(item, is_old);
                json!({"type": ["array", "null"], "items": item})
            }
            FieldType::Map(item) => {
                let item = self.type_schema(item, is_old);
                json!({"type": ["object", "null"], "additionalProperties": item})
            }
            FieldType::Struct(name) => self.reference(name, is_old),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use boon::{Compiler, SchemaIndex, Schemas};

    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::decode::{DecodeMode, decode};
    use crate::load::{Severity, Source, load, yaml};
    use crate::validate::check;

    struct Validator(Schemas, SchemaIndex);

    impl Validator {
        fn new() -> Validator {
            let (mut schemas, mut compiler) = (Schemas::new(), Compiler::new());
            compiler.add_resource("tekton.json", schema()).unwrap();
            let index = compiler.compile("tekton.json", &mut schemas).unwrap();
            Validator(schemas, index)
        }

        fn check(&self, document: &Value) -> Result<(), String> {
            self.0.validate(document, self.1).map_err(|error| format!("{error:#}"))
        }
    }

    /// Returns all YAML documents of the examples and of the conformance tests, with the names of
    /// their files.
    fn documents() -> Vec<(String, Value)> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let mut documents = Vec::new();
        for folder in ["examples", "tests/conformance"] {
            let files = std::fs::read_dir(root.join(folder)).unwrap().map(|it| it.unwrap().path());
            for file in files.filter(|file| file.extension().is_some_and(|it| it == "yaml")) {
                let text = std::fs::read_to_string(&file).unwrap();
                // Each test case starts with a line `#= NAME`.
                let cases = text.split("\n#= ");
                // The schema is stricter than Tekton about upper and lower case in field names, so
                // these documents are skipped.
                let cases = cases.filter(|case| !case.starts_with("case-insensitive-fields"));
                for case in cases.map(|case| format!("# {case}")) {
                    let mode = DecodeMode::STRICT;
                    let trees = yaml::parse(&case).documents.into_iter();
                    let values = trees.map(|(_, root)| decode::<Value>(&root, &case, mode).value);
                    let name = file.file_name().unwrap().to_string_lossy();
                    documents.extend(values.map(|value| (name.clone().into_owned(), value)));
                }
            }
        }
        assert!(documents.len() > 300, "{}", documents.len());
        documents
    }

    /// Returns the first error that the loader reports for a document, or `None` if it is valid.
    fn refused(document: &Value) -> Option<String> {
        let source = Source { name: "d".to_owned(), text: document.to_string().into() };
        let found = load(&[source], &FeatureFlags::default()).diagnostics.into_iter();
        let mut faults = found.filter(|it| it.severity == Severity::Error);
        faults.find(|it| it.code.starts_with("decode/")).map(|it| it.message)
    }

    /// Calls `visit` with variants of a document, each with a different key misspelled.
    fn misspell(value: &Value, visit: &mut dyn FnMut(Value)) {
        match value {
            Value::Object(entries) => {
                for (key, inner) in entries {
                    let mut other = entries.clone();
                    other.remove(key);
                    let mut misspelt = other.clone();
                    misspelt.insert(format!("{key}x"), inner.clone());
                    visit(Value::Object(misspelt));
                    misspell(inner, &mut |inner| {
                        let mut whole = other.clone();
                        whole.insert(key.clone(), inner);
                        visit(Value::Object(whole));
                    });
                }
            }
            Value::Array(items) => {
                for (at, item) in items.iter().enumerate() {
                    misspell(item, &mut |item| {
                        let mut items = items.clone();
                        items[at] = item;
                        visit(Value::Array(items));
                    });
                }
            }
            _ => {}
        }
    }

    /// Returns true if Tekton rejects the document, because it cannot be decoded or is not valid.
    fn is_invalid(document: &Value) -> bool {
        let source = Source { name: "d".to_owned(), text: document.to_string().into() };
        let loaded = load(&[source], &FeatureFlags::default());
        loaded.has_errors() || !check(&loaded.bundle.documents, &FeatureFlags::default()).is_empty()
    }

    #[test]
    fn every_field_has_a_description() {
        let definitions = definitions();
        let known = schema()["definitions"].take();
        assert!(known.as_object().unwrap().keys().all(|name| definitions.contains_key(name)));
        let fields = definitions.iter().flat_map(|(name, definition)| {
            let properties = definition["properties"].as_object().into_iter().flatten();
            properties.map(move |(field, property)| (format!("{name}.{field}"), property))
        });
        let missing: Vec<String> =
            fields.filter(|(_, it)| it["description"] == "").map(|(name, _)| name).collect();
        assert_eq!(missing, [""; 0]);
    }

    #[test]
    fn the_schema_rejects_values_that_only_validation_rejects() {
        let validator = Validator::new();
        let task = |version: &str, param: &str| json!({"apiVersion": version, "kind": "Task", "metadata": {"name": "t"}, "spec": {"params": [{"name": "a", "type": param}], "steps": [{"image": "a"}]}});
        let pipeline = |task: Value| json!({"apiVersion": "tekton.dev/v1", "kind": "Pipeline", "metadata": {"name": "p"}, "spec": {"tasks": [task]}});
        let when = |operator: &str| json!({"name": "t", "taskRef": {"name": "t"}, "when": [{"input": "a", "operator": operator, "values": ["a"]}]});
        for (document, is_good) in [
            (task("tekton.dev/v1", "array"), true),
            (task("tekton.dev/v1", "int"), false),
            (task("tekton.dev/v2", "array"), false),
            (pipeline(when("notin")), true),
            (pipeline(when("equals")), false),
            (pipeline(json!({"name": "t"})), false),
            (pipeline(json!({"name": "t", "taskRef": null})), false),
            (json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {}}), true),
        ] {
            assert_eq!(validator.check(&document).is_ok(), is_good, "{document}");
        }
    }

    #[test]
    fn the_schema_accepts_the_same_documents_as_the_decoder() {
        let validator = Validator::new();
        let (mut valid, mut misspelt) = (0, 0);
        for (file, document) in documents() {
            let refused_as_it_is = refused(&document);
            let checked = validator.check(&document);
            let is_right = match &checked {
                Ok(()) => refused_as_it_is.is_none(),
                Err(_) => refused_as_it_is.is_some() || is_invalid(&document),
            };
            assert!(is_right, "{file}: {refused_as_it_is:?} {checked:?} {document}");
            if checked.is_err() {
                continue;
            }
            valid += 1;
            misspell(&document, &mut |document| {
                let refused = refused(&document);
                misspelt += usize::from(refused.is_some());
                assert_eq!(
                    validator.check(&document).is_ok(),
                    refused.is_none(),
                    "{file}: {refused:?} {document}"
                );
            });
        }
        assert!(valid > 250 && misspelt > 2500, "{valid} {misspelt}");
    }

    #[test]
    fn v1beta1_fields_have_their_own_names() {
        let validator = Validator::new();
        let run = |version: &str, spec: Value| json!({"apiVersion": version, "kind": "PipelineRun", "metadata": {"name": "r"}, "spec": spec});
        let step = |field: &str| json!({"pipelineSpec": {"tasks": [{"taskSpec": {"steps": [{field: {}}]}}]}});
        for (spec, in_v1, in_v1beta1) in [
            (json!({"timeout": "1h"}), false, true),
            (json!({"timeouts": {"pipeline": "1h30m"}}), true, true),
            (json!({"timeouts": {"pipeline": "1d"}}), false, false),
            (json!({"serviceAccountName": "s"}), false, true),
            (json!({"podTemplate": {"hostNetwork": true}}), false, true),
            (json!({"taskRunTemplate": {"serviceAccountName": "s"}}), true, false),
            (step("resources"), false, true),
            (step("computeResources"), true, false),
        ] {
            for (version, good) in [("tekton.dev/v1", in_v1), ("tekton.dev/v1beta1", in_v1beta1)] {
                let document = run(version, spec.clone());
                assert_eq!(refused(&document).is_none(), good, "{document}");
                assert_eq!(validator.check(&document).is_ok(), good, "{document}");
            }
        }
    }
}
