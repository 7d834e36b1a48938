//! The jobs that find the references to Secrets in a repository's files.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_intake::{GIT_SECRET_NAME, PreparedRun, find_native_secrets};
use tenon_service::parser::{Job, NoQuestion, Worker};
use tenon_tekton::Object;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::k8s::Secret;
use tenon_tekton::load::{Bundle, Document, Node, Source, Value, load};
use tenon_tekton::references::referenced_objects;

/// Finds the first reference to each missing Secret or key.
#[derive(Serialize, Deserialize)]
pub struct FindMissingSecrets {
    files: Vec<Source>,
    /// The keys of each stored Secret.
    keys: BTreeMap<String, BTreeSet<String>>,
    /// The positions of the runs whose references count. `None` for all documents.
    runs: Option<Vec<usize>>,
}

/// A place in a repository's files that requires a Secret.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretReference {
    pub name: String,
    /// The required key, or `None` if the reference is to the whole Secret.
    pub key: Option<String>,
    /// The file and the line of the reference.
    pub location: String,
}

impl FindMissingSecrets {
    /// If several `stored` Secrets have the same name, the last one counts. A Secret in the files
    /// takes precedence over them.
    pub fn new(files: &[Source], stored: &[Secret]) -> FindMissingSecrets {
        FindMissingSecrets {
            files: files.to_vec(),
            keys: stored.iter().map(name_and_keys).collect(),
            runs: None,
        }
    }

    /// Limits the search to the runs at these positions, and to the objects that they use.
    pub fn only_for(self, runs: Vec<usize>) -> FindMissingSecrets {
        FindMissingSecrets { runs: Some(runs), ..self }
    }
}

impl Job for FindMissingSecrets {
    const NAME: &str = "find-secrets";
    type Question = NoQuestion;
    type Output = Vec<SecretReference>;

    fn execute(self, _: &Worker) -> Vec<SecretReference> {
        find_unresolved_references(self)
    }
}

/// Checks whether params can make a run select the Secret with the forge's token.
#[derive(Serialize, Deserialize)]
pub struct CanSelectToken(pub PreparedRun);

impl Job for CanSelectToken {
    const NAME: &str = "can-select-token";
    type Question = NoQuestion;
    type Output = bool;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> bool {
        self.0.can_select_secret(GIT_SECRET_NAME)
    }
}

fn name_and_keys(secret: &Secret) -> (String, BTreeSet<String>) {
    let keys = secret.data.keys().chain(secret.string_data.keys());
    (secret.metadata.name.clone(), keys.cloned().collect())
}

#[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
fn find_unresolved_references(job: FindMissingSecrets) -> Vec<SecretReference> {
    let bundle = load(&job.files, &FeatureFlags::default()).bundle;
    let mut secrets = job.keys;
    let mut references = Vec::new();
    for document in &bundle.documents {
        if let Object::Secret(secret) = &document.object {
            secrets.extend([name_and_keys(secret)]);
        }
    }
    let documents = match job.runs {
        Some(runs) => find_used_documents(&bundle, &runs),
        None => bundle.documents.iter().collect(),
    };
    for document in documents {
        if !matches!(document.object, Object::Secret(_)) {
            collect_references(&document.root, &document.source.name, &mut references);
        }
        for (name, span) in find_native_secrets(document) {
            let location = format!("{}:{}", document.source.name, span.line);
            let reference = SecretReference { name, key: None, location };
            references.extend(is_literal(&reference.name).then_some(reference));
        }
    }
    references.retain(|reference| match (secrets.get(&*reference.name), &reference.key) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(keys), Some(key)) => !keys.contains(key),
    });
    references.sort_by(|one, other| (&one.name, &one.key).cmp(&(&other.name, &other.key)));
    references.dedup_by(|one, other| (&one.name, &one.key) == (&other.name, &other.key));
    references
}

/// Returns the runs at these positions, and the objects that they use directly or indirectly.
fn find_used_documents<'a>(bundle: &'a Bundle, runs: &[usize]) -> Vec<&'a Document> {
    let mut pending: Vec<&Document> =
        runs.iter().filter_map(|position| bundle.documents.get(*position)).collect();
    let (mut used, mut seen) = (Vec::new(), BTreeSet::new());
    while let Some(document) = pending.pop() {
        let new = referenced_objects(&document.object).filter(|object| seen.insert(object.clone()));
        pending.extend(new.filter_map(|(kind, name)| bundle.find(kind, &name)));
        used.push(document);
    }
    used
}

/// Collects the references to Secrets in a part of a document. Omits optional references, and names
/// that contain variables.
fn collect_references(node: &Node, file: &str, references: &mut Vec<SecretReference>) {
    for item in node.as_seq().unwrap_or_default() {
        collect_references(item, file, references);
    }
    for entry in node.as_map().unwrap_or_default() {
        let value = &entry.value;
        match &*entry.key {
            // These fields can contain arbitrary data of the user.
            "params" | "metadata" => {}
            "secretKeyRef" | "secretRef" | "secret" => {
                references.extend(parse_reference(value, file));
            }
            _ => collect_references(value, file, references),
        }
    }
}

/// Returns whether a name is known without the values of variables and placeholders.
fn is_literal(name: &str) -> bool {
    !name.is_empty() && !name.contains("$(") && !name.contains("{{")
}

fn parse_reference(node: &Node, file: &str) -> Option<SecretReference> {
    let literal = |node: &Node| node.as_str().filter(|text| is_literal(text)).map(str::to_owned);
    if matches!(node.get("optional"), Some(Node { value: Value::Bool(true), .. })) {
        return None;
    }
    let name = node.get("secretName").or_else(|| node.get("name"))?;
    let location = format!("{file}:{}", name.span.line);
    Some(SecretReference { name: literal(name)?, key: node.get("key").and_then(literal), location })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const RUN: &str = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: release}
spec:
  workspaces:
  - {name: auth, secret: {secretName: '{{ git_auth_secret }}'}}
  - {name: keys, secret: {secretName: signing}}
  taskSpec:
    workspaces: [{name: auth}, {name: keys}]
    steps:
    - name: publish
      image: busybox
      env:
      - {name: A, valueFrom: {secretKeyRef: {name: deploy, key: token}}}
      - {name: B, valueFrom: {secretKeyRef: {name: deploy, key: user}}}
      - {name: C, valueFrom: {secretKeyRef: {name: deploy, key: user}}}
      - {name: D, valueFrom: {secretKeyRef: {name: extra, key: x, optional: true}}}
      - {name: E, valueFrom: {secretKeyRef: {name: $(params.secret), key: x}}}
";

    fn secret(key: &str) -> Secret {
        serde_json::from_value(json!({"metadata": {"name": "deploy"}, "data": {key: ""}})).unwrap()
    }

    #[test]
    fn the_secrets_of_runs_that_do_not_start_are_not_missing() {
        let others = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: test}
spec: {taskRef: {name: test}}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: test}
spec: {steps: [{image: busybox, envFrom: [{secretRef: {name: npm}}]}]}
";
        let text = format!("{RUN}---\n{others}").into();
        let job = FindMissingSecrets::new(&[Source { name: "run.yaml".to_owned(), text }], &[]);
        let missing = find_unresolved_references(job.only_for(vec![1]));
        assert_eq!(missing.iter().map(|it| &*it.name).collect::<Vec<_>>(), ["npm"]);
    }

    #[test]
    fn a_secret_of_the_repository_hides_all_keys_of_the_namespace_secret() {
        let files = [Source { name: "run.yaml".to_owned(), text: RUN.into() }];
        let job = FindMissingSecrets::new(&files, &[secret("user"), secret("token")]);
        let missing = find_unresolved_references(job);
        let missing: Vec<_> =
            missing.iter().map(|it| (&*it.name, it.key.as_deref(), &*it.location)).collect();
        assert_eq!(
            missing,
            [("deploy", Some("user"), "run.yaml:15"), ("signing", None, "run.yaml:7")]
        );
    }
}
