//! An index of all artifacts in memory, by ID, run and namespace. The apply thread updates it, and
//! other threads read it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_engine::RunId;
use tenon_engine::artifacts::SavedArtifact;
use tenon_proto::control::v1::NamespaceArtifacts;

use super::ArtifactRecord;

/// An index of all artifacts. Clones are cheap and share their content.
#[derive(Clone, Default)]
pub struct ArtifactIndex(Arc<Mutex<IndexTables>>);

#[derive(Default)]
struct IndexTables {
    records: BTreeMap<u64, Arc<ArtifactRecord>>,
    by_run: BTreeSet<(RunId, u64)>,
    by_namespace: BTreeMap<String, NamespaceEntry>,
}

/// The IDs and the total size of the artifacts in one namespace.
#[derive(Default)]
struct NamespaceEntry {
    ids: BTreeSet<u64>,
    /// The size in which equal snapshots count once.
    bytes: u64,
    /// The number of artifacts with each snapshot and size.
    snapshots: BTreeMap<(String, u64), usize>,
}

impl NamespaceEntry {
    fn add(&mut self, record: &ArtifactRecord) {
        self.ids.insert(record.id);
        let count = self.snapshots.entry(snapshot_key(&record.saved)).or_default();
        *count += 1;
        if *count == 1 {
            self.bytes += record.saved.bytes;
        }
    }

    fn remove(&mut self, record: &ArtifactRecord) {
        self.ids.remove(&record.id);
        let key = snapshot_key(&record.saved);
        match self.snapshots.get_mut(&key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.snapshots.remove(&key);
                self.bytes -= record.saved.bytes;
            }
        }
    }
}

/// Identifies the files of an artifact. It includes the size, so that the totals do not depend on the
/// order of the artifacts if agents report different sizes for a snapshot.
fn snapshot_key(saved: &SavedArtifact) -> (String, u64) {
    (saved.snapshot.clone().unwrap_or_default(), saved.bytes)
}

/// Selects artifacts from the index. The default selects all artifacts.
#[derive(Clone, Copy, Debug, Default)]
pub struct ArtifactFilter<'a> {
    pub namespace: Option<&'a str>,
    pub run: Option<RunId>,
    /// Selects only artifacts with a lower ID, which are older.
    pub before: Option<u64>,
}

impl ArtifactIndex {
    /// Returns the artifact with this ID, or `None` if it does not exist.
    pub fn get(&self, id: u64) -> Option<Arc<ArtifactRecord>> {
        self.tables().records.get(&id).cloned()
    }

    /// Returns up to `limit` artifacts that match both `filter` and `accepts`, newest first.
    pub fn list(
        &self,
        filter: ArtifactFilter<'_>,
        limit: usize,
        accepts: &dyn Fn(&ArtifactRecord) -> bool,
    ) -> Vec<Arc<ArtifactRecord>> {
        let tables = self.tables();
        let before = filter.before.unwrap_or(u64::MAX);
        let find = |id: &u64| tables.records.get(id);
        let records: Box<dyn Iterator<Item = _>> = match (filter.run, filter.namespace) {
            (Some(run), _) => {
                let ids = tables.by_run.range((run, 0)..(run, before)).rev();
                Box::new(ids.filter_map(|(_, id)| find(id)))
            }
            (None, Some(namespace)) => {
                let entry = tables.by_namespace.get(namespace).into_iter();
                Box::new(entry.flat_map(|it| it.ids.range(..before).rev()).filter_map(find))
            }
            (None, None) => Box::new(tables.records.range(..before).rev().map(|(_, it)| it)),
        };
        let records = records.filter(|it| filter.namespace.is_none_or(|name| name == it.namespace));
        records.filter(|record| accepts(record)).take(limit).cloned().collect()
    }

    /// Returns all artifacts of a run, newest first.
    pub fn list_run(&self, run: RunId) -> Vec<Arc<ArtifactRecord>> {
        self.list(ArtifactFilter { run: Some(run), ..Default::default() }, usize::MAX, &|_| true)
    }

    /// Returns the total size of the artifacts in a namespace, in bytes before compression. Equal
    /// snapshots count once.
    pub fn namespace_bytes(&self, namespace: &str) -> u64 {
        self.tables().by_namespace.get(namespace).map_or(0, |entry| entry.bytes)
    }

    /// Returns the number of other namespaces that have artifacts, and their total size in bytes.
    pub(crate) fn other_namespaces(&self, namespace: &str) -> (u64, u64) {
        let tables = self.tables();
        let others = tables.by_namespace.iter().filter(|(name, _)| *name != namespace);
        others.fold((0, 0), |(count, bytes), (_, entry)| (count + 1, bytes + entry.bytes))
    }

    /// Returns whether an artifact in a namespace has the same files as `saved`.
    pub(crate) fn has_files_of(&self, namespace: &str, saved: &SavedArtifact) -> bool {
        let tables = self.tables();
        let entry = tables.by_namespace.get(namespace);
        entry.is_some_and(|entry| entry.snapshots.contains_key(&snapshot_key(saved)))
    }

    /// Returns the number of artifacts in a namespace.
    pub(crate) fn namespace_count(&self, namespace: &str) -> usize {
        self.tables().by_namespace.get(namespace).map_or(0, |entry| entry.ids.len())
    }

    /// Returns the number of all artifacts, and their total size in bytes.
    pub fn totals(&self) -> (u64, u64) {
        let tables = self.tables();
        (tables.records.len() as u64, tables.by_namespace.values().map(|it| it.bytes).sum())
    }

    /// Returns the used part of the limit of the fullest namespace or of the cluster, whichever is
    /// higher. The limits are in bytes.
    pub fn used_percent(&self, (namespace_limit, cluster_limit): (u64, u64)) -> u64 {
        let tables = self.tables();
        let sizes = || tables.by_namespace.values().map(|entry| entry.bytes);
        let percent = |bytes: u64, limit| bytes.saturating_mul(100).checked_div(limit).unwrap_or(0);
        percent(sizes().max().unwrap_or(0), namespace_limit)
            .max(percent(sizes().sum(), cluster_limit))
    }

    /// Returns the number and size of the artifacts in each namespace, sorted by namespace.
    pub fn usage(&self) -> Vec<NamespaceArtifacts> {
        let to_usage = |(namespace, entry): (&String, &NamespaceEntry)| NamespaceArtifacts {
            namespace: namespace.clone(),
            artifacts: entry.ids.len() as u64,
            bytes: entry.bytes,
        };
        self.tables().by_namespace.iter().map(to_usage).collect()
    }

    pub(crate) fn insert(&self, record: ArtifactRecord) {
        self.tables().insert(record);
    }

    /// Replaces a record with one that has the same ID, run, namespace and size.
    pub(crate) fn update(&self, record: ArtifactRecord) {
        self.tables().records.insert(record.id, Arc::new(record));
    }

    pub(crate) fn remove(&self, id: u64) {
        let mut tables = self.tables();
        let Some(record) = tables.records.remove(&id) else { return };
        tables.by_run.remove(&(record.run, id));
        let Some(entry) = tables.by_namespace.get_mut(&record.namespace) else { return };
        entry.remove(&record);
        if entry.ids.is_empty() {
            tables.by_namespace.remove(&record.namespace);
        }
    }

    /// Replaces the whole content at once, so that readers never see a partial index.
    pub(crate) fn replace(&self, records: Vec<ArtifactRecord>) {
        let mut tables = IndexTables::default();
        records.into_iter().for_each(|record| tables.insert(record));
        *self.tables() = tables;
    }

    fn tables(&self) -> MutexGuard<'_, IndexTables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IndexTables {
    fn insert(&mut self, record: ArtifactRecord) {
        self.by_run.insert((record.run, record.id));
        self.by_namespace.entry(record.namespace.clone()).or_default().add(&record);
        self.records.insert(record.id, Arc::new(record));
    }
}
