//! Finds runs by kind, namespace and name. Several runs can have the same name; a request for a
//! name then refers to the latest one.
//!
//! The name of a TaskRun or Pod normally begins with that of its run. If it was shortened with a digest,
//! the run cannot be derived from it. For the runs of repositories, such names are indexed too.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use tenon_engine::{Event, RunId};
use tenon_store::{Batch, prefix};
use tenon_tekton::names::{pod_name, possible_parents};

use super::objects::ObjectKey;
use super::overlay::Overlay;
use super::{Replica, RunRecord};
use crate::error::Result;

/// The store key prefix of the index that maps names to runs. Each key ends with the run ID.
const NAME_PREFIX: &str = "name/";
/// The kind under which this index contains shortened names, whatever the kind of their object.
const SHORTENED_KIND: &str = "Shortened";
/// The store key prefix under which each run lists the keys of its shortened names.
const SHORTENED_KEYS_PREFIX: &str = "shortened/";
/// The batch size for writing run names to the store when the name index is built for existing
/// runs.
const NAMES_PER_BATCH: usize = 10_000;

impl RunRecord {
    /// Returns the kind, namespace and name of the run.
    pub fn object_key(&self) -> ObjectKey {
        let summary = &self.summary;
        ObjectKey::new(&summary.kind, &summary.namespace, &summary.name)
    }
}

fn name_key(record: &RunRecord) -> Vec<u8> {
    entry_key(&record.object_key(), record.summary.id)
}

fn entry_key(key: &ObjectKey, run: RunId) -> Vec<u8> {
    [key.store_key(NAME_PREFIX), format!("\0{run}").into_bytes()].concat()
}

fn shortened_keys_prefix(run: RunId) -> Vec<u8> {
    format!("{SHORTENED_KEYS_PREFIX}{run}/").into_bytes()
}

/// Returns a Pod's name without its ending. A TaskRun with this name would get the same Pod name.
fn pod_stem(pod: &str) -> &str {
    pod.rsplit_once("-pod").map_or(pod, |(stem, _)| stem)
}

fn has_digest(name: &str) -> bool {
    possible_parents(name).1.is_some()
}

/// Read access to the index for finding runs by name. Clones are cheap.
#[derive(Clone)]
pub struct RunNames {
    values: Overlay,
}

impl RunNames {
    pub(super) fn new(values: Overlay) -> RunNames {
        RunNames { values }
    }

    /// Returns the runs with exactly this kind, namespace and name, latest first.
    pub fn of(&self, key: &ObjectKey) -> Result<Vec<RunId>> {
        let mut exact = key.store_key(NAME_PREFIX);
        exact.push(0);
        self.scan(&exact)
    }

    /// Returns the runs of this kind and namespace whose names start with the name in `key`, latest
    /// first.
    pub fn beginning_with(&self, key: &ObjectKey) -> Result<Vec<RunId>> {
        self.scan(&key.store_key(NAME_PREFIX))
    }

    /// Returns the repository's run that first used this shortened name for an object, or as the
    /// beginning of a Pod's name.
    pub fn owner_of_shortened(&self, key: &ObjectKey) -> Result<Option<RunId>> {
        let name = if key.kind == "Pod" { pod_stem(&key.name) } else { &key.name };
        if !has_digest(name) {
            return Ok(None);
        }
        Ok(self.of(&ObjectKey::new(SHORTENED_KIND, &key.namespace, name))?.pop())
    }

    /// Returns the namespaces that contain runs of one of these kinds, such as `PipelineRun`.
    pub fn namespaces(&self, kinds: &[&str]) -> Result<BTreeSet<String>> {
        let mut found = BTreeSet::new();
        for kind in kinds {
            let (mut first, end) = prefix(format!("{NAME_PREFIX}{kind}\0").as_bytes());
            loop {
                let mut next = None;
                self.values.scan((first, end.clone()), &mut |stored, _| {
                    next = ObjectKey::parse(stored, NAME_PREFIX).map(|(key, _)| key.namespace);
                    ControlFlow::Break(())
                })?;
                let Some(namespace) = next else { break };
                // A zero byte follows the namespace in each key. This lower bound therefore skips
                // all names in the namespace.
                first =
                    Bound::Included(format!("{NAME_PREFIX}{kind}\0{namespace}\u{1}").into_bytes());
                found.insert(namespace);
            }
        }
        Ok(found)
    }

    fn scan(&self, first: &[u8]) -> Result<Vec<RunId>> {
        let mut found = Vec::new();
        self.values.scan(prefix(first), &mut |stored, _| {
            let run: Option<RunId> =
                ObjectKey::parse(stored, NAME_PREFIX).and_then(|(_, run)| run?.parse().ok());
            found.extend(run);
            ControlFlow::Continue(())
        })?;
        found.sort_unstable_by(|one: &RunId, other| other.cmp(one));
        Ok(found)
    }

    pub(super) fn add(&self, record: &RunRecord) {
        self.values.put(name_key(record), []);
    }

    /// Adds the shortened names of the objects in an event, if the run belongs to a repository.
    pub(super) fn add_shortened(&self, record: &RunRecord, event: &Event) {
        let Some(task_run) = event.task_run.as_deref() else { return };
        if !record.stored_origin.as_ref().is_some_and(|origin| origin.has_repository()) {
            return;
        }
        let pod = pod_name(task_run, event.attempt.unwrap_or(1).saturating_sub(1) as usize);
        let (run, namespace) = (record.summary.id, &record.summary.namespace);
        for name in [task_run, pod_stem(&pod)].into_iter().filter(|name| has_digest(name)) {
            let entry = entry_key(&ObjectKey::new(SHORTENED_KIND, namespace, name), run);
            self.values.put([&shortened_keys_prefix(run), name.as_bytes()].concat(), &*entry);
            self.values.put(entry, []);
        }
    }

    pub(super) fn remove(&self, record: &RunRecord) -> Result<()> {
        let mut keys = vec![name_key(record)];
        self.values.scan(
            prefix(&shortened_keys_prefix(record.summary.id)),
            &mut |key, entry| {
                keys.extend([key.to_vec(), entry.to_vec()]);
                ControlFlow::Continue(())
            },
        )?;
        keys.into_iter().for_each(|key| self.values.remove(key));
        Ok(())
    }
}

impl Replica {
    /// Builds the index of runs by name if it is missing. State written by early releases lacks
    /// this index.
    pub(super) fn load_names(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.meta.named, true) {
            return Ok(());
        }
        self.meta.changed = self.meta.applied;
        let mut entries = Vec::new();
        self.index.visit(None, &mut |record| {
            entries.push(name_key(&record));
            ControlFlow::Continue(())
        })?;
        for some in entries.chunks(NAMES_PER_BATCH) {
            let mut batch = Batch::default();
            some.iter().for_each(|entry| batch.put(entry.clone(), []));
            self.store.write(batch)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenon_store::MemoryStore;

    use super::*;

    #[test]
    fn similar_namespaces_are_distinguished() {
        let names = RunNames::new(Overlay::new(Arc::new(MemoryStore::new())));
        for (kind, namespace) in
            [("PipelineRun", "a"), ("PipelineRun", "a-b"), ("TaskRun", "a"), ("TaskRun", "z")]
        {
            for name in ["one", "two"] {
                let mut entry = ObjectKey::new(kind, namespace, name).store_key(NAME_PREFIX);
                entry.extend_from_slice(b"\0run");
                names.values.put(entry, []);
            }
        }
        let of = |kinds: &[&str]| names.namespaces(kinds).unwrap().into_iter().collect::<Vec<_>>();
        assert_eq!(of(&["PipelineRun"]), ["a", "a-b"]);
        assert_eq!(of(&["PipelineRun", "TaskRun"]), ["a", "a-b", "z"]);
        assert!(of(&["Pipeline"]).is_empty());
    }
}
