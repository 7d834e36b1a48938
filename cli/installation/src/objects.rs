//! Reads the objects of an installation as plain JSON, including kinds that Tenon does not know.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;
use tenon_tekton::ignored::is_setting;
use tenon_tekton::load::{self, Diagnostic, MAX_NAME_BYTES, MAX_YAML_SIZE, Node, Source};

use crate::category::{Category, categorise, is_installation};

/// The namespace from which a cluster reads Tekton's settings.
const SETTINGS_NAMESPACE: &str = "tekton-pipelines";

/// A Kubernetes object in the files.
pub struct Object {
    /// The position in [`Installation::objects`].
    pub index: usize,
    pub category: Category,
    /// The API group, which is empty for Kubernetes' core objects.
    pub group: String,
    pub kind: String,
    /// The name, or the `generateName` of an object without one.
    pub name: String,
    pub namespace: Option<String>,
    pub file: String,
    /// The line and column at which the object starts.
    pub position: (u32, u32),
    /// Whether the object is an item of a `List`, as in the output of `kubectl get`.
    pub is_in_list: bool,
    pub json: Value,
}

impl Object {
    /// Returns the namespace in which `kubectl apply` stores the object by default.
    pub fn namespace_or_default(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
    }

    /// Returns whether objects of this kind belong to a namespace.
    pub fn is_namespaced(&self) -> bool {
        !self.kind.starts_with("Cluster") && self.kind != "Namespace"
    }

    /// Returns the [`fields`] of the object, except for its metadata and status.
    pub fn fields(&self) -> Vec<(&str, &Value)> {
        let mut found = Vec::new();
        for (key, value) in self.json.as_object().into_iter().flatten() {
            if key != "metadata" && key != "status" {
                add_fields(key, value, &mut found);
            }
        }
        found
    }
}

/// All objects in the selected files.
pub struct Installation {
    pub objects: Vec<Object>,
    /// The files that are not valid YAML, or that exceed the size limit.
    pub unread_files: Vec<String>,
    /// The paths that the user has selected. Empty for stdin and for the default files.
    pub paths: Vec<String>,
    /// The namespace that the user has chosen for the objects without one.
    pub namespace: Option<String>,
    /// The indexes of the objects, by kind and name. An ExternalSecret counts as its Secret.
    by_name: BTreeMap<(String, String), Vec<usize>>,
}

impl Installation {
    pub fn read(sources: &[Source], paths: &[PathBuf], namespace: Option<&str>) -> Installation {
        let paths = paths.iter().map(|path| path.display().to_string());
        let mut installation = Installation {
            objects: Vec::new(),
            unread_files: Vec::new(),
            paths: paths.filter(|path| path != "-").collect(),
            namespace: namespace.map(str::to_owned),
            by_name: BTreeMap::new(),
        };
        // YAML aliases can make the values much larger than their text.
        let text_bytes: usize = sources.iter().map(|source| source.text.len()).sum();
        let mut remaining_bytes = MAX_YAML_SIZE.as_usize() + text_bytes;
        for source in sources {
            let roots = (remaining_bytes > 0).then(|| load::parse_values(&source.text)).flatten();
            let Some(roots) = roots else {
                installation.unread_files.push(source.name.clone());
                continue;
            };
            for root in &roots {
                let kind = root.get("kind").and_then(Node::as_str).unwrap_or_default();
                let list = root.get("items").and_then(Node::as_seq);
                let list = list.filter(|_| kind.ends_with("List"));
                for node in list.unwrap_or(std::slice::from_ref(root)) {
                    let json = to_json(node, &mut remaining_bytes);
                    installation.add(json, source, node, list.map(|_| root));
                }
            }
        }
        installation
    }

    fn add(&mut self, json: Value, source: &Source, node: &Node, list: Option<&Node>) {
        // The items of a list such as `TaskList` can omit their kind and version.
        let of_list = |key| list?.get(key)?.as_str();
        let kind = text(&json["kind"]).or_else(|| of_list("kind")?.strip_suffix("List"));
        let version = text(&json["apiVersion"]).or_else(|| of_list("apiVersion"));
        let (Some(kind), Some(version)) = (kind, version) else { return };
        let shorten = |text: &str| text[..text.floor_char_boundary(MAX_NAME_BYTES)].to_owned();
        let metadata = &json["metadata"];
        let name = text(&metadata["name"]).or(text(&metadata["generateName"]));
        let mut object = Object {
            index: self.objects.len(),
            category: Category::Other,
            group: shorten(version.split_once('/').map_or("", |(group, _)| group)),
            kind: shorten(kind),
            name: shorten(name.unwrap_or_default()),
            namespace: text(&metadata["namespace"]).map(shorten),
            file: source.name.clone(),
            position: (node.span.line, node.span.column),
            is_in_list: list.is_some(),
            json,
        };
        if object.namespace.is_none() && object.is_namespaced() {
            object.namespace.clone_from(&self.namespace);
        }
        object.category = categorise(&object);
        let key = if object.category == Category::ExternalSecret {
            let target = text(&object.json["spec"]["target"]["name"]).unwrap_or(&object.name);
            ("Secret".to_owned(), shorten(target))
        } else {
            (object.kind.clone(), object.name.clone())
        };
        self.by_name.entry(key).or_default().push(object.index);
        self.objects.push(object);
    }

    /// Returns whether the files are more than pipelines, and therefore get a report.
    pub fn needs_report(&self) -> bool {
        is_installation(&self.objects)
    }

    /// Returns the settings that a cluster has after the files are applied.
    pub fn settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let maps = self.of_category(Category::Settings);
        let maps = maps.filter(|map| map.namespace.as_deref() == Some(SETTINGS_NAMESPACE));
        let entries = maps.flat_map(|map| map.json["data"].as_object().into_iter().flatten());
        let entries = entries.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
        entries.filter(|(name, _)| is_setting(name))
    }

    pub fn of_category(&self, category: Category) -> impl Iterator<Item = &Object> {
        self.objects.iter().filter(move |object| object.category == category)
    }

    /// Returns the objects of a kind that Tenon supports.
    pub fn supported<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Object> {
        self.of_category(Category::Supported).filter(move |object| object.kind == kind)
    }

    /// Returns the objects that contain the positions of the diagnostics.
    pub fn objects_at<'a>(
        &self,
        diagnostics: impl IntoIterator<Item = &'a Diagnostic>,
    ) -> Vec<&Object> {
        let objects = self.objects.iter();
        let by_position: BTreeMap<_, usize> =
            objects.map(|object| ((object.file.as_str(), object.position), object.index)).collect();
        let found = diagnostics.into_iter().filter_map(|found| {
            let file = found.source.name.as_str();
            let before = (file, (0, 0))..=(file, (found.span.line, found.span.column));
            by_position.range(before).next_back().map(|(_, &index)| &self.objects[index])
        });
        found.collect()
    }

    /// Finds an object. A missing namespace matches any other, because `kubectl -n` can set it.
    pub fn find(&self, kind: &str, name: &str, namespace: Option<&str>) -> Option<&Object> {
        let indexes = self.by_name.get(&(kind.to_owned(), name.to_owned()))?;
        indexes.iter().map(|&index| &self.objects[index]).find(|object| {
            let both = object.namespace.as_deref().zip(namespace);
            both.is_none_or(|(actual, wanted)| actual == wanted)
        })
    }
}

fn to_json(node: &Node, remaining_bytes: &mut usize) -> Value {
    let size = size_of::<Value>() + node.as_str().map_or(0, str::len);
    *remaining_bytes = remaining_bytes.saturating_sub(size);
    match &node.value {
        load::Value::Null => Value::Null,
        load::Value::Bool(value) => (*value).into(),
        load::Value::Int(value) => (*value).into(),
        load::Value::Uint(value) => (*value).into(),
        load::Value::Float(value) => (*value).into(),
        load::Value::String(value) => (&**value).into(),
        load::Value::Seq(items) => {
            items.iter().map(|item| to_json(item, remaining_bytes)).collect()
        }
        load::Value::Map(entries) => entries
            .iter()
            .map(|entry| {
                *remaining_bytes = remaining_bytes.saturating_sub(entry.key.len());
                (entry.key.to_string(), to_json(&entry.value, remaining_bytes))
            })
            .collect(),
    }
}

/// Returns a string that is not empty.
pub fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// Returns the items of a list, and none for other values.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the entry with this `name` in a list such as `params` or `env`, or else null.
pub fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    items(list).iter().find(|item| item["name"] == name).unwrap_or(&Value::Null)
}

/// Returns all values inside `value` with their keys, at any depth. Each item of a list has the key
/// of the list. Descriptions are omitted.
pub fn fields(value: &Value) -> Vec<(&str, &Value)> {
    let mut found = Vec::new();
    add_fields("", value, &mut found);
    found
}

fn add_fields<'a>(key: &'a str, value: &'a Value, found: &mut Vec<(&'a str, &'a Value)>) {
    match value {
        _ if key == "description" => {}
        Value::Array(items) => items.iter().for_each(|item| add_fields(key, item, found)),
        Value::Object(entries) => {
            found.push((key, value));
            entries.iter().for_each(|(key, value)| add_fields(key, value, found));
        }
        _ => found.push((key, value)),
    }
}

/// Returns whether a text contains no variables or placeholders.
pub fn is_literal(text: &str) -> bool {
    !text.contains('$') && !text.contains("{{")
}
