//! Drafts: requests whose remote references have not all been fetched yet.
//!
//! An object that was fetched can contain further references. A draft is therefore prepared several
//! times, until all references are known. Each time, the runs get the same names and IDs:
//!
//! ```text
//! let mut draft = Draft::new(request, now);
//! let runs = loop {
//!     let runs = draft.prepare(shelf, random, remark)?;
//!     let Some(references) = draft.wanted(&runs) else { break runs };
//!     draft.answers.extend(fetch(references).await);   // one answer for each reference, even if fetching it failed
//! };
//! ```
//!
//! In a cluster, `tenon_node::Handle::complete` does this before a run is accepted.
//! Alternatively, the cluster accepts the run with the draft ([`RequestDraft::leave_to_cluster`]),
//! and the leader fetches the references later.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_engine::resolved::{Reference, ResolvedReference};
use tenon_tekton::load::Source;

use super::error::Result;
use super::{
    FetchedReference, FetchedReferencesByKey, PreparedRun, RequestNotice, RunRequest, RunSeed,
    SecretAccess, StoredObjects, prepare_with,
};

/// A request to start runs, together with the remote Tasks and Pipelines that were fetched for it
/// so far.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct RequestDraft {
    request: RunRequest,
    now: Time,
    /// The random numbers drawn so far. They are replayed each time the runs are prepared, so that
    /// names and IDs stay the same; references may contain them.
    drawn: Vec<u64>,
    /// The stored objects read from the cluster so far. They are kept for later use, possibly by a
    /// process that cannot access all of them.
    seen: Vec<StoredObject>,
    /// The results of fetching remote Tasks and Pipelines so far, including errors, by reference
    /// key.
    pub answers: FetchedReferencesByKey,
    /// The stored Secrets that the runs can get, besides those from [`RequestDraft::add`].
    #[serde(default, skip_serializing_if = "SecretAccess::is_all")]
    pub secret_access: SecretAccess,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct StoredObject {
    namespace: String,
    kind: String,
    name: String,
    object: Source,
}

impl RequestDraft {
    /// Creates a draft for which no remote objects have been fetched yet.
    pub fn new(request: RunRequest, now: Time) -> RequestDraft {
        RequestDraft {
            request,
            now,
            drawn: Vec::new(),
            seen: Vec::new(),
            answers: FetchedReferencesByKey::new(),
            secret_access: SecretAccess::All,
        }
    }

    /// Adds an object from the cluster's storage to the draft, so that a process without access to
    /// the storage can use it.
    pub fn add(&mut self, namespace: &str, kind: &str, name: &str, object: Source) {
        let seen = StoredObject {
            namespace: namespace.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            object,
        };
        self.seen.push(seen);
    }

    /// The original request to start runs.
    pub fn request(&self) -> &RunRequest {
        &self.request
    }

    /// Creates the requested runs with the remote objects that were fetched so far; see
    /// [`prepare_with`].
    pub fn prepare(
        &mut self,
        shelf: Option<&mut dyn StoredObjects>,
        random: &mut dyn FnMut() -> u64,
        remark: &mut dyn FnMut(RequestNotice),
    ) -> Result<Vec<PreparedRun>> {
        let mut at = 0;
        let drawn = &mut self.drawn;
        let mut next_random = || {
            if at == drawn.len() {
                drawn.push(random());
            }
            at += 1;
            drawn[at - 1]
        };
        let mut chance = RunSeed { now: self.now, random: &mut next_random };
        let secret_access = &self.secret_access;
        let mut recording_shelf =
            shelf.map(|shelf| RecordingShelf { shelf, seen: &mut self.seen, secret_access });
        let shelf = recording_shelf
            .as_mut()
            .map(|recording_shelf| recording_shelf as &mut dyn StoredObjects);
        let mut runs = prepare_with(&self.request, &self.answers, shelf, &mut chance, remark)?;
        for run in &mut runs {
            run.materials.secret_access.clone_from(secret_access);
        }
        Ok(runs)
    }

    /// Returns the distinct remote objects that still need to be fetched, or `None` if the runs are
    /// complete. The list may be empty, because references that cannot be fetched are recorded as
    /// errors in `answers` instead.
    pub fn wanted(&mut self, runs: &[PreparedRun]) -> Option<Vec<Reference>> {
        let mut references = BTreeMap::new();
        let open: Vec<Reference> =
            runs.iter().flat_map(|run| run.submission.unresolved()).collect();
        if open.is_empty() {
            return None;
        }
        for reference in open {
            match reference.open_variable() {
                Some(variable) => {
                    let why = format!(
                        "{variable} has no value before the run starts, but references are resolved before the first task"
                    );
                    let found = FetchedReference::nothing(&reference, why, self.now);
                    self.answers.insert(reference.key(), found);
                }
                None => _ = references.insert(reference.key(), reference),
            }
        }
        Some(references.into_values().collect())
    }

    /// Defers fetching the missing remote objects until the cluster has accepted the run. Does
    /// nothing if none are missing.
    pub fn leave_to_cluster(self, run: &mut PreparedRun) {
        if !run.submission.unresolved().is_empty() {
            run.submission.to_resolve = true;
            run.materials.draft = Some(Box::new(self));
        }
    }
}

impl FetchedReference {
    /// Records that a remote object could not be fetched. `why` is the error message.
    pub fn nothing(reference: &Reference, why: String, now: Time) -> FetchedReference {
        let what = reference.resolver.clone();
        FetchedReference {
            what,
            text: Err(why),
            source: serde_json::Value::Null,
            start: now,
            duration_ms: 0,
        }
    }
}

impl PreparedRun {
    /// Records that the missing remote objects cannot be fetched. The run then fails with the
    /// reason `why`.
    pub fn give_up(&mut self, why: &str, now: Time) {
        for reference in self.submission.unresolved() {
            let resolved = ResolvedReference {
                what: reference.resolver.clone(),
                error: Some(why.to_owned()),
                start: now,
                ..ResolvedReference::default()
            };
            self.submission.resolved.insert(reference.key(), resolved);
        }
        self.submission.to_resolve = false;
        self.materials.draft = None;
    }
}

/// Reads objects from the cluster's storage and records them, so that later reads return the same
/// content.
struct RecordingShelf<'a> {
    shelf: &'a mut dyn StoredObjects,
    seen: &'a mut Vec<StoredObject>,
    secret_access: &'a SecretAccess,
}

impl StoredObjects for RecordingShelf<'_> {
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source> {
        let is_same =
            |it: &&StoredObject| (&*it.namespace, &*it.kind, &*it.name) == (namespace, kind, name);
        if let Some(seen) = self.seen.iter().find(is_same) {
            return Some(seen.object.clone());
        }
        if kind == "Secret" && !self.secret_access.allows(name) {
            return None;
        }
        let object = self.shelf.get(namespace, kind, name)?;
        self.seen.push(StoredObject {
            namespace: namespace.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            object: object.clone(),
        });
        Some(object)
    }

    fn names(&mut self, namespace: &str, kind: &str) -> Vec<String> {
        let seen = self.seen.iter().filter(|it| it.namespace == namespace && it.kind == kind);
        let mut names: BTreeSet<String> = seen.map(|it| it.name.clone()).collect();
        names.extend(self.shelf.names(namespace, kind));
        names.into_iter().collect()
    }
}
