//! Warns about missing objects that would otherwise only be noticed when a task starts: Secrets and
//! ConfigMaps that are not in the documents, missing keys in them, and volumes that are not
//! declared.

use std::collections::BTreeMap;

use crate::codes;
use crate::load::{Bundle, Diagnostic, Document, Node, Severity, Span, Value, nearest};
use crate::object::Object;

/// The name of the source of an object that a cluster is assumed to have. Its keys are unknown.
pub const ASSUMED_SOURCE: &str = "<cluster>";
/// Maximum number of names and bytes to compare. The check only creates warnings, so it may stop.
const MAX_WORK: usize = 5_000_000;
/// The work to find a similar name for a warning.
const WARNING_WORK: usize = 10_000;

/// Returns a warning for each Secret, ConfigMap, key or volume that the documents refer to, but do
/// not contain.
pub fn check(bundle: &Bundle) -> Vec<Diagnostic> {
    // A run can define volumes for all of its tasks in a podTemplate. Undeclared volumes are then
    // not an error.
    let has_pod_template = bundle.documents.chunk_by(|a, b| a.source == b.source).any(|same| {
        let text = &same[0].source.text;
        text.contains("podTemplate") || text.contains("PodTemplate")
    });
    let mut found = Vec::new();
    let (mut work, mut keys) = (0, BTreeMap::new());
    for document in &bundle.documents {
        if matches!(
            document.object,
            Object::Task(_) | Object::Pipeline(_) | Object::TaskRun(_) | Object::PipelineRun(_)
        ) {
            let mut check = MissingObjectCheck {
                bundle,
                document,
                has_pod_template,
                work,
                keys,
                found: Vec::new(),
            };
            check.visit(&document.root);
            (work, keys) = (check.work, check.keys);
            found.append(&mut check.found);
        }
    }
    found
}

struct MissingObjectCheck<'b> {
    bundle: &'b Bundle,
    document: &'b Document,
    has_pod_template: bool,
    /// The work for all documents so far. The check ends at [`MAX_WORK`].
    work: usize,
    /// The keys of the objects that were looked up so far, by kind and name.
    keys: BTreeMap<(&'static str, &'b str), Vec<String>>,
    found: Vec<Diagnostic>,
}

impl MissingObjectCheck<'_> {
    fn visit(&mut self, node: &Node) {
        if self.work > MAX_WORK {
            return;
        }
        node.as_seq().unwrap_or_default().iter().for_each(|item| self.visit(item));
        if let Some(steps) = node.get("steps")
            && !self.has_pod_template
        {
            self.check_volume_mounts(node, steps);
        }
        for entry in node.as_map().unwrap_or_default() {
            let value = &entry.value;
            match &*entry.key {
                // These fields can contain arbitrary data of the user.
                "params" | "metadata" | "status" => continue,
                "secretKeyRef" | "secretRef" => self.check_data_reference("Secret", value, "name"),
                "configMapKeyRef" | "configMapRef" | "configMap" => {
                    self.check_data_reference("ConfigMap", value, "name");
                }
                "secret" if value.get("secretName").is_some() => {
                    self.check_data_reference("Secret", value, "secretName");
                }
                _ => {}
            }
            self.visit(value);
        }
    }

    /// Adds a warning if a Secret or ConfigMap is not in the documents, or does not contain the key
    /// in the reference.
    fn check_data_reference(&mut self, kind: &'static str, reference: &Node, field: &str) {
        let Some(named) = reference.get(field) else { return };
        let is_optional =
            matches!(reference.get("optional"), Some(Node { value: Value::Bool(true), .. }));
        let Some(name) = named.as_str().filter(|name| !is_optional && is_literal_name(name)) else {
            return;
        };
        let key = reference.get("key").filter(|key| key.as_str().is_some_and(is_literal_name));
        let Some(there) = self.bundle.find(kind, name) else {
            let help = match (kind, key.and_then(Node::as_str)) {
                ("Secret", Some(key)) => format!(
                    "add the file that defines it, or set its value: --secret {name}:{key}=VARIABLE"
                ),
                ("Secret", None) => format!(
                    "add the file that defines it, or set its values: --secret {name}:KEY=VARIABLE"
                ),
                _ => "add the file that defines it: -f FILE".to_owned(),
            };
            return self.add_warning(
                codes::REFERENCE_MISSING,
                format!("{kind} {name:?} is not in the files"),
                named.span,
                help,
            );
        };
        let Some((place, key)) = key.and_then(|key| Some((key.span, key.as_str()?))) else {
            return;
        };
        let keys =
            self.keys.entry((kind, there.name())).or_insert_with(|| data_keys(&there.object));
        self.work += keys.iter().map(|key| key.len() + 1).sum::<usize>();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        if !keys.contains(&key) && there.source.name != ASSUMED_SOURCE {
            let help = match nearest(key, keys.iter().copied()) {
                Some(near) => format!("did you mean {near:?}?"),
                None => format!("its keys are: {}", keys.join(", ")),
            };
            self.add_warning(
                codes::REFERENCE_NOWHERE,
                format!("{kind} {name:?} has no key {key:?}"),
                place,
                help,
            );
        }
    }

    /// Adds a warning for each volume that a step or sidecar mounts, but that the task does not
    /// declare.
    fn check_volume_mounts(&mut self, task: &Node, steps: &Node) {
        let declared = items(task.get("volumes")).iter();
        let declared: Vec<&str> = declared.filter_map(|it| it.get("name")?.as_str()).collect();
        let containers = items(Some(steps)).iter().chain(items(task.get("sidecars")));
        let containers = containers.chain(task.get("stepTemplate"));
        for mount in containers.flat_map(|container| items(container.get("volumeMounts"))) {
            let Some(named) = mount.get("name") else { continue };
            let Some(name) = named.as_str().filter(|name| is_literal_name(name)) else { continue };
            self.work += declared.len();
            if self.work > MAX_WORK {
                return;
            }
            if !declared.contains(&name) {
                let help = match nearest(name, declared.iter().copied()) {
                    Some(near) => format!("did you mean {near:?}?"),
                    None => format!(
                        "declare it next to `steps`: `volumes: [{{name: {name}, emptyDir: {{}}}}]`"
                    ),
                };
                self.add_warning(
                    codes::REFERENCE_NOWHERE,
                    format!("the volume {name:?} is not declared"),
                    named.span,
                    help,
                );
            }
        }
    }

    fn add_warning(&mut self, code: &'static str, message: String, span: Span, help: String) {
        self.work += WARNING_WORK;
        if self.found.iter().all(|it| it.message != message) {
            self.found.push(Diagnostic {
                severity: Severity::Warning,
                span,
                help: Some(help),
                ..self.document.diagnostic(code, message, "")
            });
        }
    }
}

fn items(node: Option<&Node>) -> &[Node] {
    node.and_then(Node::as_seq).unwrap_or_default()
}

/// Returns true if the name of an object is already known, because it contains no variables or
/// placeholders.
fn is_literal_name(name: &str) -> bool {
    !name.is_empty() && !name.contains("$(") && !name.contains("{{")
}

fn data_keys(object: &Object) -> Vec<String> {
    if let Object::Secret(secret) = object
        && let Some(external) = crate::external_secret::ExternalSecret::from_placeholder(secret)
    {
        return external.data.into_keys().collect();
    }
    let keys: Vec<&String> = match object {
        Object::Secret(it) => it.data.keys().chain(it.string_data.keys()).collect(),
        Object::ConfigMap(it) => it.data.keys().chain(it.binary_data.keys()).collect(),
        _ => Vec::new(),
    };
    keys.into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::load::{Source, load};

    fn find_warnings(spec: &str) -> Vec<String> {
        let text = format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: db}}\nstringData: {{password: x}}\n---\napiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n{spec}"
        );
        let source = Source { name: "a.yaml".to_owned(), text: text.into() };
        let loaded = load(&[source], &FeatureFlags::default());
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        let found = check(&loaded.bundle);
        found
            .iter()
            .map(|it| format!("{}:{} {}", it.span.line, it.span.column, it.message))
            .collect()
    }

    #[test]
    fn missing_secrets_and_keys_are_reported() {
        let env = |reference: &str| {
            find_warnings(&format!(
                "  steps:\n  - image: a\n    env:\n    - {{name: P, valueFrom: {{{reference}}}}}\n"
            ))
        };
        for (reference, expected) in [
            ("secretKeyRef: {name: db, key: password}", &[][..]),
            (
                "secretKeyRef: {name: db, key: pasword}",
                &["13:59 Secret \"db\" has no key \"pasword\""],
            ),
            (
                "secretKeyRef: {name: api, key: token}",
                &["13:50 Secret \"api\" is not in the files"],
            ),
            ("secretKeyRef: {name: api, key: token, optional: true}", &[]),
            ("secretKeyRef: {name: $(params.secret), key: token}", &[]),
            ("configMapKeyRef: {name: c, key: k}", &["13:53 ConfigMap \"c\" is not in the files"]),
        ] {
            assert_eq!(env(reference), expected, "{reference}");
        }
    }

    #[test]
    fn the_keys_of_an_assumed_secret_are_not_checked() {
        let secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}}";
        let env = "[{name: P, valueFrom: {secretKeyRef: {name: db, key: password}}}]";
        let task = format!(
            "{{apiVersion: tekton.dev/v1, kind: Task, metadata: {{name: t}}, spec: {{steps: [{{image: a, env: {env}}}]}}}}"
        );
        for (name, warnings) in [("secret.yaml", 1), (ASSUMED_SOURCE, 0)] {
            let sources = [(name, secret), ("task.yaml", &task)]
                .map(|(name, text)| Source { name: name.to_owned(), text: text.into() });
            assert_eq!(check(&load(&sources, &FeatureFlags::default()).bundle).len(), warnings);
        }
    }

    #[test]
    fn mounts_of_undeclared_volumes_are_reported() {
        let steps = "  steps: [{image: a, volumeMounts: [{name: cache, mountPath: /c}]}]\n";
        assert_eq!(find_warnings(steps), ["10:44 the volume \"cache\" is not declared"]);
        assert_eq!(
            find_warnings(&format!("{steps}  volumes: [{{name: cache, emptyDir: {{}}}}]\n")),
            [""; 0]
        );
        let secret = "  steps: [{image: a}]\n  volumes: [{name: v, secret: {secretName: gone}}]\n";
        assert_eq!(find_warnings(secret), ["11:44 Secret \"gone\" is not in the files"]);
    }
}
