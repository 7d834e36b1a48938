//! Gives the preparation of a run access to the stored objects to which the run refers by name.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde_json::Value;
use tenon_fault::{Fault, Result};
use tenon_intake as intake;
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_tekton::load::Source;

use crate::{ReadState, is_definition};

/// Reads the stored objects, such as Tasks, to which a new run refers by name. Blocks the thread if
/// the objects are not in memory.
pub struct StoredObjectReader<'a> {
    node: &'a dyn ReadState,
    /// The namespaces whose objects the run may use. An empty set allows all namespaces.
    namespaces: BTreeSet<String>,
    /// Further namespaces, of which the run may only use Tasks, Pipelines and StepActions.
    pub task_namespaces: BTreeSet<String>,
    fault: Option<Fault>,
    /// Whether the new run depends on stored objects. The ServiceAccount `default` and its connection
    /// do not count if they are missing, because every run looks for them.
    pub was_used: bool,
}

impl<'a> StoredObjectReader<'a> {
    /// Creates a reader that only finds objects in `namespaces`, or in all namespaces if the set is
    /// empty.
    pub fn new(node: &'a dyn ReadState, namespaces: BTreeSet<String>) -> StoredObjectReader<'a> {
        let task_namespaces = BTreeSet::new();
        StoredObjectReader { node, namespaces, task_namespaces, fault: None, was_used: false }
    }

    /// Returns an error if stored objects could not be read.
    pub fn check(&mut self) -> Result<()> {
        self.fault.take().map_or(Ok(()), Err)
    }

    fn can_access(&self, namespace: &str) -> bool {
        self.namespaces.is_empty() || self.namespaces.contains(namespace)
    }

    /// Unwraps `result`, or returns the default value on error. The error is saved for
    /// [`StoredObjectReader::check`].
    fn found<T: Default>(&mut self, result: Result<T>) -> T {
        result.unwrap_or_else(|fault| {
            self.fault = Some(fault);
            T::default()
        })
    }
}

impl intake::StoredObjects for StoredObjectReader<'_> {
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source> {
        let is_shared = is_definition(kind) && self.task_namespaces.contains(namespace);
        if !is_shared && !self.can_access(namespace) {
            return None;
        }
        let found = self
            .node
            .state()
            .and_then(|state| state.stored_object(&ObjectKey::new(kind, namespace, name)));
        let found: Option<StoredObject> = self.found(found);
        self.was_used |= found.is_some() || !is_read_by_every_run(kind, name);
        let StoredObject { uid, content, .. } = found?;
        let mut content = Value::clone(&content);
        tenon_kubernetes::apply::FieldOwners::take(&mut content);
        // `status.provenance` contains the UID that clients see.
        if let Some(metadata) = content.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.insert("uid".to_owned(), uid.into());
        }
        Some(Source { name: format!("{kind} {name}"), text: content.to_string().into() })
    }

    fn names(&mut self, namespace: &str, kind: &str) -> Vec<String> {
        if !self.can_access(namespace) {
            return Vec::new();
        }
        self.was_used = true;
        let mut names = Vec::new();
        let visited = self.node.state().and_then(|state| {
            Ok(state.objects.visit(kind, Some(namespace), &mut |key, _| {
                names.push(key.name);
                ControlFlow::Continue(())
            })?)
        });
        self.found(visited);
        names
    }
}

fn is_read_by_every_run(kind: &str, name: &str) -> bool {
    (kind, name) == ("ServiceAccount", "default")
        || kind == "Secret" && tenon_tekton::connection::account_name(name) == Some("default")
}
