//! Finds runs by kind, namespace and name. Several runs can have the same name; a request for a
//! name then refers to the latest one.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use tenon_engine::RunId;
use tenon_store::{Batch, prefix};

use super::objects::ObjectKey;
use super::overlay::Overlay;
use super::{Replica, RunRecord};
use crate::error::Result;

/// The store key prefix of the index that maps names to runs. Each key ends with the run ID.
const NAME_PREFIX: &str = "name/";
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
    let mut entry = record.object_key().store_key(NAME_PREFIX);
    entry.extend_from_slice(format!("\0{}", record.summary.id).as_bytes());
    entry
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

    pub(super) fn remove(&self, record: &RunRecord) {
        self.values.remove(name_key(record));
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
