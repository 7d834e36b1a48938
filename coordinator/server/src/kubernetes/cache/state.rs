//! The content of the watch cache: the current objects, and their recent changes.
//!
//! The coordinator applies further log entries while its objects are read. Some objects may
//! therefore be newer than the log index at which reading began. For this reason, each change has
//! two numbers:
//! - The `resourceVersion` that clients see. It is never higher than the log index up to which all
//!   changes are known. A client that continues from it misses nothing.
//! - `newest_index`, the log index of the newest change that may already be included in the object.
//!   A client that comes from another coordinator with a lower version still needs this change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use serde_json::Value;
use tenon_engine::RunId;
use tenon_kubernetes::ResourceVersion;
use tenon_replica::replica::ObjectKey;
use tenon_service::json_size::estimate_size;

use super::object::{CachedObject, PackedObject, SMALL_METADATA_BYTES, key_of, uid_of};

/// Maximum number of recent changes kept in the watch cache. An interrupted watch can only be
/// resumed while all the changes that it missed are still cached.
const MAX_CHANGES: usize = 20_000;
/// Approximate memory limit, in bytes, for the recent changes in the watch cache.
pub(super) const MAX_CHANGES_BYTES: usize = 128 << 20;
/// Maximum number of ended runs in the watch cache. Requests for older runs read the history.
const MAX_ENDED_RUNS: usize = 200;
/// Approximate memory limit, in bytes, for the ended runs in the watch cache.
const MAX_ENDED_RUNS_BYTES: usize = 32 << 20;

/// The internal entity, such as a run, from which a group of Kubernetes objects is derived. The
/// objects of one source are always loaded together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectSource {
    /// A run. Its objects are the PipelineRun or TaskRun, and the TaskRuns, Pods and Events that
    /// belong to it.
    Run(RunId),
    Stored(ObjectKey),
    /// A namespace that contains runs or objects.
    Namespace(String),
    /// All persistent workspace volumes (claims) that outlive a run.
    Claims,
}

/// The current Kubernetes objects derived from one source, such as a run.
#[derive(Clone, Debug)]
pub struct SourceObjects {
    pub source: ObjectSource,
    /// An upper bound on the log index of the changes reflected in these objects.
    pub newest_index: u64,
    /// The objects, without `resourceVersion`. The first object of a run is its PipelineRun or
    /// TaskRun. The list is empty if the source was deleted.
    pub objects: Vec<Value>,
    /// The content of a stored definition. `objects` then only contains its outline.
    pub packed: Option<PackedObject>,
    /// Whether the source is a run that has ended.
    pub is_over: bool,
}

impl SourceObjects {
    /// Returns the approximate memory of the objects in bytes if they belong to an ended run.
    pub fn ended_run_bytes(&self) -> Option<usize> {
        self.is_over.then(|| self.objects.iter().map(estimate_size).sum())
    }
}

/// A change of a Kubernetes object in the watch cache.
#[derive(Debug)]
pub struct CacheChange {
    /// The kind, namespace and name of the changed object.
    pub key: ObjectKey,
    /// An upper bound on the log index of the changes reflected in the object.
    pub newest_index: u64,
    /// The object before the change, or `None` if the change has created it.
    pub before: Option<Arc<CachedObject>>,
    /// The object after the change, or `None` if the change has deleted it.
    pub after: Option<Arc<CachedObject>>,
    /// The `resourceVersion` that clients get with this change.
    pub version: ResourceVersion,
    /// The lazily created payload of a `DELETED` event: the object's previous content with the
    /// `resourceVersion` of this change.
    deleted: OnceLock<Arc<CachedObject>>,
}

impl CacheChange {
    fn new(
        key: ObjectKey,
        newest_index: u64,
        before: Option<Arc<CachedObject>>,
        after: Option<Arc<CachedObject>>,
        version: ResourceVersion,
    ) -> CacheChange {
        CacheChange { key, newest_index, before, after, version, deleted: OnceLock::new() }
    }

    /// Returns the object for a `DELETED` event: its content before the change, with the
    /// `resourceVersion` of the change. Returns `None` if the object did not exist before.
    pub fn deleted_object(&self) -> Option<&Arc<CachedObject>> {
        let before = self.before.as_ref()?;
        Some(self.deleted.get_or_init(|| before.with_version(self.version)))
    }
}

/// The content of the watch cache: the current Kubernetes objects, and their recent changes.
#[derive(Debug)]
pub struct CacheState {
    /// The Raft log index up to which the cache is current.
    index: u64,
    /// The log index after which `entries` is complete. Older changes may have been evicted.
    since: u64,
    /// The number of `resourceVersion`s already assigned to changes beyond the log index `index`.
    assigned_versions: usize,
    objects: BTreeMap<ObjectKey, CurrentObject>,
    sources: BTreeMap<ObjectSource, Vec<ObjectKey>>,
    /// The finished runs in the cache with their size in bytes, in the order in which they ended.
    /// They are evicted in the same order.
    ended_runs: VecDeque<(RunId, usize)>,
    entries: VecDeque<Arc<CacheChange>>,
    size: usize,
    /// The position of the first change in `entries`. Positions are consecutive numbers.
    first: u64,
}

/// A Kubernetes object that currently exists.
#[derive(Debug)]
struct CurrentObject {
    shown: Arc<CachedObject>,
    source: ObjectSource,
    /// An upper bound on the log index of the changes reflected in the object.
    newest_index: u64,
}

impl CurrentObject {
    /// Returns whether the cached object is identical to its latest content `value`.
    ///
    /// For stored objects, the log index must match too. Only the log index reveals a change of a
    /// hidden Secret value or of packed content.
    fn is_same(&self, value: &Value, source: &ObjectSource, newest_index: u64) -> bool {
        let is_stored = matches!(source, ObjectSource::Stored(_));
        self.shown.has_outline(value) && (!is_stored || self.newest_index == newest_index)
    }
}

impl CacheState {
    /// Creates the cache state from all objects as of the log index `index`. Change positions are
    /// numbered starting at `first`.
    pub fn new(index: u64, first: u64, found: Vec<SourceObjects>) -> CacheState {
        let mut state = CacheState {
            index,
            since: index,
            assigned_versions: 0,
            objects: BTreeMap::new(),
            sources: BTreeMap::new(),
            ended_runs: VecDeque::new(),
            entries: VecDeque::new(),
            size: 0,
            first,
        };
        for found in found {
            let version = ResourceVersion::complete(found.newest_index.min(index));
            let mut keys = Vec::new();
            for value in found.objects {
                let key = key_of(&value);
                let shown = CachedObject::from_parts(value, found.packed.clone(), version);
                if found.newest_index > index {
                    let (before, after) = (Some(shown.clone()), Some(shown.clone()));
                    let (key, newest_index) = (key.clone(), found.newest_index);
                    state.add_entry(CacheChange::new(key, newest_index, before, after, version));
                }
                let (source, newest_index) = (found.source.clone(), found.newest_index);
                state.objects.insert(key.clone(), CurrentObject { shown, source, newest_index });
                keys.push(key);
            }
            state.sources.insert(found.source, keys);
        }
        state
    }

    /// Returns the Raft log index up to which the cache is current.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the position that the next change will get.
    pub fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Updates the cache with the new content of changed objects. After that, the cache includes
    /// all changes up to the log index `index`.
    pub fn apply(&mut self, index: u64, found: Vec<SourceObjects>) {
        let mut changes = Vec::new();
        for found in found {
            self.detect_changes(found, &mut changes);
        }
        let count = changes.len();
        let is_later = index > self.index;
        for (at, (key, newest_index, after, source)) in changes.into_iter().enumerate() {
            let version = match is_later && at + 1 == count {
                true => ResourceVersion::complete(index),
                false => {
                    ResourceVersion::of_change(self.index + 1, self.assigned_versions, usize::MAX)
                }
            };
            self.assigned_versions += 1;
            let after =
                after.map(|(value, packed)| CachedObject::from_parts(value, packed, version));
            let before = match &after {
                Some(after) => {
                    let object = CurrentObject { shown: after.clone(), source, newest_index };
                    self.objects.insert(key.clone(), object)
                }
                None => self.objects.remove(&key),
            };
            let before = before.map(|object| object.shown);
            self.add_entry(CacheChange::new(key, newest_index, before, after, version));
        }
        if is_later {
            (self.index, self.assigned_versions) = (index, 0);
        }
    }

    fn detect_changes(&mut self, found: SourceObjects, changes: &mut Vec<DetectedChange>) {
        let ended_run_bytes = found.ended_run_bytes();
        let SourceObjects { source, newest_index, objects, packed, .. } = found;
        if matches!(source, ObjectSource::Namespace(_))
            && objects.iter().any(|it| self.objects.contains_key(&key_of(it)))
        {
            return;
        }
        // If a new run has the same name as an older run, the objects of the older run disappear.
        let owner = objects.first().and_then(|run| self.objects.get(&key_of(run)));
        let owner = owner.map(|object| object.source.clone()).filter(|owner| *owner != source);
        if let Some(ObjectSource::Run(_)) = owner {
            self.drop_source(&owner, newest_index, changes);
        }
        let keys: Vec<ObjectKey> = objects.iter().map(key_of).collect();
        let before = match keys.is_empty() {
            true => self.sources.remove(&source),
            false => self.sources.insert(source.clone(), keys.clone()),
        };
        let remaining: BTreeSet<&ObjectKey> = keys.iter().collect();
        for key in before.unwrap_or_default() {
            if !remaining.contains(&key) && self.owns(&source, &key) {
                changes.push((key, newest_index, None, source.clone()));
            }
        }
        for (key, value) in keys.into_iter().zip(objects) {
            match self.objects.get(&key) {
                Some(object) if object.is_same(&value, &source, newest_index) => continue,
                Some(CurrentObject { shown, .. })
                    if uid_of(shown.outline()) != uid_of(&value)
                        && !changes.iter().any(|(gone, ..)| *gone == key) =>
                {
                    changes.push((key.clone(), newest_index, None, source.clone()));
                }
                _ => {}
            }
            changes.push((key, newest_index, Some((value, packed.clone())), source.clone()));
        }
        if let (ObjectSource::Run(run), Some(bytes)) = (source, ended_run_bytes) {
            match self.ended_runs.iter_mut().find(|(known, _)| *known == run) {
                Some((_, known_bytes)) => *known_bytes = bytes,
                None => self.ended_runs.push_back((run, bytes)),
            }
        }
    }

    fn drop_source(
        &mut self,
        source: &Option<ObjectSource>,
        newest_index: u64,
        changes: &mut Vec<DetectedChange>,
    ) {
        let Some(source) = source else { return };
        for key in self.sources.remove(source).unwrap_or_default() {
            if self.owns(source, &key) {
                changes.push((key, newest_index, None, source.clone()));
            }
        }
    }

    fn owns(&self, source: &ObjectSource, key: &ObjectKey) -> bool {
        self.objects.get(key).is_some_and(|object| object.source == *source)
    }

    fn add_entry(&mut self, entry: CacheChange) {
        // Only `after` counts for the memory usage, because `before` shares its memory with an
        // earlier entry.
        self.size += entry.after.as_ref().map_or(0, |it| it.kept_bytes());
        self.entries.push_back(Arc::new(entry));
        while self.entries.len() > MAX_CHANGES
            || self.size > MAX_CHANGES_BYTES && self.entries.len() > 1
        {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.size -= oldest.after.as_ref().map_or(0, |it| it.kept_bytes());
            self.since = self.since.max(oldest.newest_index);
            self.first += 1;
        }
    }

    /// Evicts the oldest finished runs until their number and their size are within the limits.
    pub fn remove_old_runs(&mut self) {
        let mut total: usize = self.ended_runs.iter().map(|(_, bytes)| bytes).sum();
        while (self.ended_runs.len() > MAX_ENDED_RUNS || total > MAX_ENDED_RUNS_BYTES)
            && let Some((run, bytes)) = self.ended_runs.pop_front()
        {
            total -= bytes;
            let source = ObjectSource::Run(run);
            for key in self.sources.remove(&source).unwrap_or_default() {
                if self.owns(&source, &key) {
                    self.objects.remove(&key);
                }
            }
        }
    }

    /// Returns an object, or `None` if it is not in the cache.
    pub fn get(&self, key: &ObjectKey) -> Option<&Arc<CachedObject>> {
        self.objects.get(key).map(|object| &object.shown)
    }

    /// Returns the objects of a kind, sorted by namespace and name, each with its source. An empty
    /// namespace means all namespaces.
    pub fn list<'a>(
        &'a self,
        kind: &'a str,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<CachedObject>, &'a ObjectSource)> {
        let range = self.objects.range(ObjectKey::new(kind, namespace, "")..);
        let is_meant = move |key: &ObjectKey| {
            key.kind == kind && (namespace.is_empty() || key.namespace == namespace)
        };
        let objects = range.take_while(move |(key, _)| is_meant(key));
        objects.map(|(_, object)| (&object.shown, &object.source))
    }

    /// Returns the total size of the large metadata in the objects of active runs, for one kind. An
    /// empty namespace means all namespaces.
    pub fn large_metadata_bytes(&self, kind: &str, namespace: &str) -> usize {
        let has_ended = |source: &ObjectSource| {
            self.ended_runs.iter().any(|(run, _)| *source == ObjectSource::Run(*run))
        };
        self.list(kind, namespace)
            .filter(|(object, source)| object.size > SMALL_METADATA_BYTES && !has_ended(source))
            .map(|(object, _)| estimate_size(&object.outline()["metadata"]))
            .filter(|bytes| *bytes > SMALL_METADATA_BYTES)
            .sum()
    }

    /// Returns the runs whose objects are in the cache.
    pub fn runs(&self) -> impl Iterator<Item = RunId> {
        self.sources.keys().filter_map(|source| match source {
            ObjectSource::Run(run) => Some(*run),
            _ => None,
        })
    }

    /// Returns the position of the first change that follows the log index `index`, for resuming a
    /// watch. Returns `None` if some of the needed changes have been evicted.
    pub fn position_after(&self, index: u64) -> Option<u64> {
        (index >= self.since).then_some(self.first)
    }

    /// Returns the log index after which the cached change history is complete. Older changes may
    /// have been evicted.
    pub fn since(&self) -> u64 {
        self.since
    }

    /// Returns the changes of objects of one kind with their positions, beginning at the position
    /// `from`. Returns `None` if some of them are no longer in the cache. An empty namespace means
    /// all namespaces.
    pub fn changes<'a>(
        &'a self,
        from: u64,
        kind: &'a str,
        namespace: &'a str,
    ) -> Option<impl Iterator<Item = (u64, &'a Arc<CacheChange>)>> {
        let skip = usize::try_from(from.checked_sub(self.first)?).ok()?;
        let is_meant = move |(_, entry): &(u64, &Arc<CacheChange>)| {
            entry.key.kind == kind && (namespace.is_empty() || entry.key.namespace == namespace)
        };
        Some((from..).zip(self.entries.iter().skip(skip)).filter(is_meant))
    }
}

/// A difference between the old and new version of an object, as (key, log index, new content,
/// source).
///
/// The log index is an upper bound on the changes reflected in the new content. The content is
/// `None` if the object was deleted.
type DetectedChange = (ObjectKey, u64, Option<(Value, Option<PackedObject>)>, ObjectSource);
