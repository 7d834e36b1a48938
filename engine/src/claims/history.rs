//! The history of a claim whose tasks work on separate copies.
//!
//! Each attempt that writes adds a *layer*: a snapshot with only its changes. A task starts with the
//! *merge* of the layers of the tasks that it depends on. The engine only decides which layers belong
//! to a merge. The leader reads their manifests, and reports the resulting snapshot.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::RunId;

/// A set of layers, by their indexes in a [`History`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct LayerSet(Vec<u32>);

impl LayerSet {
    const BITS: usize = u32::BITS as usize;

    fn contains(&self, index: usize) -> bool {
        self.0.get(index / Self::BITS).is_some_and(|word| word >> (index % Self::BITS) & 1 == 1)
    }

    fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.0.len() * Self::BITS).filter(|index| self.contains(*index))
    }

    fn len(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    fn is_subset(&self, other: &LayerSet) -> bool {
        self.0.len() <= other.0.len()
            && self.0.iter().zip(&other.0).all(|(own, all)| own & !all == 0)
    }
}

impl FromIterator<usize> for LayerSet {
    fn from_iter<I: IntoIterator<Item = usize>>(indexes: I) -> LayerSet {
        let mut words = Vec::new();
        for index in indexes {
            words.resize(words.len().max(index / Self::BITS + 1), 0);
            words[index / Self::BITS] |= 1 << (index % Self::BITS);
        }
        LayerSet(words)
    }
}

/// The TaskRun that has written a layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Writer {
    pub run: RunId,
    /// The name of the task in events.
    pub task: String,
    pub task_run: String,
    /// The name for messages, which includes the combination of a matrix.
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Layer {
    writer: Writer,
    /// `None` if the changes could not be saved.
    snapshot: Option<String>,
    bytes: u64,
    /// The layers with which the attempt started.
    seen: LayerSet,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Merge {
    layers: LayerSet,
    /// `None` until the leader has merged the layers.
    outcome: Option<MergeOutcome>,
}

/// The result of merging layers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MergeOutcome {
    /// The layers were merged.
    Merged(MergedFiles),
    /// The layers could not be read, or the result could not be stored. Contains the reason.
    Failed(String),
}

/// The files that result from a merge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MergedFiles {
    /// The ID of the snapshot. `None` if the claim is empty.
    pub snapshot: Option<String>,
    /// The total size of the files, in bytes.
    pub bytes: u64,
    /// The paths that the snapshot lacks, and that a task may need.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conflicts: Option<Conflicts>,
    /// The paths in the caches of tools that the snapshot lacks, and that the tools can create again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_conflicts: Option<Conflicts>,
}

/// Paths that independent tasks have changed in different ways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflicts {
    /// One of the paths.
    pub path: String,
    /// The names of two tasks that have changed `path`.
    pub writers: [String; 2],
    /// The number of paths.
    pub count: usize,
}

impl std::fmt::Display for Conflicts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Conflicts { path, writers: [first, second], count } = self;
        let path = if path.is_empty() { "." } else { path };
        write!(f, "tasks {first} and {second} have changed {path:?} in different ways")?;
        match count {
            0 | 1 => Ok(()),
            _ => write!(f, " (one of {count} such paths)"),
        }
    }
}

/// Identifies a merge of an active run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MergeId {
    pub run: RunId,
    /// The name of the claim, without the namespace.
    pub claim: String,
    /// The number of the merge in the history of the claim.
    pub number: usize,
}

/// The layers that the leader has to merge. Their order does not depend on when the tasks ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeJob {
    pub id: MergeId,
    /// The snapshot with which all layers have started, or `None` for an empty directory.
    pub base: Option<String>,
    /// The snapshots of the layers. Each comes after those with which it has started.
    pub layers: Vec<String>,
    /// The name of the task of each layer.
    pub writers: Vec<String>,
    /// For each layer, its index in the history and the layers with which it has started.
    order: Vec<(usize, LayerSet)>,
}

impl MergeJob {
    /// Returns whether the layer `later` has started with the changes of the layer `earlier`.
    pub fn follows(&self, later: usize, earlier: usize) -> bool {
        self.order[later].1.contains(self.order[earlier].0)
    }
}

/// The layers and merges of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// The snapshot with which the claim was created.
    initial: Option<String>,
    layers: Vec<Layer>,
    /// For a nested run, the indexes that the first layers have in the history of its parent. All
    /// tasks start with these layers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inherited: Vec<usize>,
    merges: Vec<Merge>,
    /// The merge with which each task has started, by the name of the task in events.
    starts: BTreeMap<String, usize>,
}

impl History {
    pub fn new(initial: Option<&str>) -> History {
        History { initial: initial.map(str::to_owned), ..History::default() }
    }

    pub fn layer_count(&self) -> usize {
        self.layers.len()
    }

    /// Returns the merge with which a task has started. All rows of a matrix share it.
    pub fn start_of(&self, task: &str) -> Option<usize> {
        self.starts.get(task).copied()
    }

    /// Lets a task start with the layers of the tasks that `depends_on` selects by their names.
    pub fn start_task(&mut self, task: &str, depends_on: impl Fn(&str) -> bool) -> usize {
        let merge = self.request(self.select_with_inherited(|writer| depends_on(&writer.task)));
        self.starts.insert(task.to_owned(), merge);
        merge
    }

    /// Returns the merge for a retry, which also sees the changes of its earlier attempts.
    pub fn start_retry(&mut self, start: usize, run: RunId, task_run: &str) -> usize {
        let before = self.layers_of(start);
        self.request(self.select(|index, writer| {
            before.contains(index) || (writer.run == run && writer.task_run == task_run)
        }))
    }

    /// Returns the merge of all layers.
    pub fn request_all(&mut self) -> usize {
        self.request(self.select(|_, _| true))
    }

    /// Adds the changes of an attempt that has started with the merge `start`.
    pub fn add_layer(
        &mut self,
        writer: Writer,
        start: usize,
        snapshot: Option<String>,
        bytes: u64,
    ) {
        self.layers.push(Layer { writer, snapshot, bytes, seen: self.layers_of(start) });
    }

    /// Returns the outcome of a merge, or `None` if the leader has not reported it yet.
    pub fn outcome(&self, merge: usize) -> Option<&MergeOutcome> {
        self.merges.get(merge)?.outcome.as_ref()
    }

    /// Returns the files of a merge, unless it is pending or has failed.
    pub fn files(&self, merge: usize) -> Option<&MergedFiles> {
        match self.outcome(merge)? {
            MergeOutcome::Merged(files) => Some(files),
            MergeOutcome::Failed(_) => None,
        }
    }

    /// Returns the outcome of the merge of all layers, if there is one.
    pub fn final_outcome(&self) -> Option<&MergeOutcome> {
        let all = self.select(|_, _| true);
        self.merges.iter().find(|merge| merge.layers == all)?.outcome.as_ref()
    }

    /// Records the outcome of a pending merge.
    pub fn complete(&mut self, merge: usize, outcome: MergeOutcome) {
        if let Some(merge) = self.merges.get_mut(merge) {
            merge.outcome.get_or_insert(outcome);
        }
    }

    /// Returns the numbers of the merges that wait for the leader.
    pub fn pending(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.merges.len()).filter(|merge| self.outcome(*merge).is_none())
    }

    /// Describes a pending merge. Its base is the largest earlier merge that all other layers have
    /// started with.
    pub fn job(&self, id: MergeId) -> Option<MergeJob> {
        let wanted = &self.merges.get(id.number).filter(|merge| merge.outcome.is_none())?.layers;
        let mut bases: Vec<_> = (0..self.merges.len())
            .filter_map(|merge| Some((&self.merges[merge].layers, self.files(merge)?)))
            .filter(|(layers, files)| {
                files.conflicts.is_none()
                    && files.cache_conflicts.is_none()
                    && layers.is_subset(wanted)
            })
            .collect();
        bases.sort_by_cached_key(|(layers, _)| layers.len());
        let base = bases.into_iter().rfind(|(base, _)| {
            wanted
                .iter()
                .all(|layer| base.contains(layer) || base.is_subset(&self.layers[layer].seen))
        });
        let is_in_base = |layer: usize| base.is_some_and(|(base, _)| base.contains(layer));
        let rest = wanted.iter().filter(|layer| !is_in_base(*layer));
        let mut rest: Vec<(usize, &Layer)> =
            rest.map(|index| (index, &self.layers[index])).collect();
        rest.sort_by_cached_key(|(_, layer)| (layer.seen.len(), &layer.writer.name));
        Some(MergeJob {
            id,
            base: base.map_or(&self.initial, |(_, files)| &files.snapshot).clone(),
            layers: rest.iter().map(|(_, layer)| layer.snapshot.clone()).collect::<Option<_>>()?,
            writers: rest.iter().map(|(_, layer)| layer.writer.name.clone()).collect(),
            order: rest.iter().map(|(index, layer)| (*index, layer.seen.clone())).collect(),
        })
    }

    /// Returns all snapshots of the history.
    pub fn snapshots(&self) -> impl Iterator<Item = &str> {
        let layers = self.layers.iter().map(|layer| &layer.snapshot);
        let merges = (0..self.merges.len()).filter_map(|merge| Some(&self.files(merge)?.snapshot));
        layers.chain(merges).chain([&self.initial]).filter_map(Option::as_deref)
    }

    pub fn initial(&self) -> Option<&str> {
        self.initial.as_deref()
    }

    /// Returns the history with which a rerun starts. It has the layers of the kept writers.
    pub fn for_rerun(&self, is_kept: impl Fn(&Writer) -> bool) -> History {
        self.with_layers(&Vec::from_iter(self.select(|_, writer| is_kept(writer)).iter()))
    }

    /// Returns the history with which a nested run starts. It has the layers of the selected writers.
    pub fn for_nested_run(&self, is_selected: impl Fn(&Writer) -> bool) -> History {
        let inherited: Vec<usize> = self.select_with_inherited(is_selected).iter().collect();
        let history = self.with_layers(&inherited);
        History { inherited, ..history }
    }

    /// Adds the layers that a nested run has written. `as_own` converts each of its writers.
    pub fn adopt_layers(&mut self, nested: &History, as_own: impl Fn(&Writer) -> Writer) {
        let (first, count) = (self.layers.len(), nested.inherited.len());
        let index_here = |index: usize| {
            nested.inherited.get(index).copied().unwrap_or_else(|| first + index - count)
        };
        self.layers.extend(nested.layers.iter().skip(count).map(|layer| Layer {
            writer: as_own(&layer.writer),
            seen: layer.seen.iter().map(index_here).collect(),
            ..layer.clone()
        }));
    }

    /// Returns a history without merges that has the layers with these sorted indexes.
    fn with_layers(&self, kept: &[usize]) -> History {
        let layers = kept.iter().map(|index| {
            let layer = &self.layers[*index];
            let seen =
                layer.seen.iter().filter_map(|seen| kept.binary_search(&seen).ok()).collect();
            Layer { seen, ..layer.clone() }
        });
        History { layers: layers.collect(), ..History::new(self.initial()) }
    }

    /// Returns the writers whose layers were not saved, or no longer exist.
    pub fn writers_without_files(&self, exists: &dyn Fn(&str) -> bool) -> Vec<&Writer> {
        let lost =
            self.layers.iter().filter(|layer| !layer.snapshot.as_deref().is_some_and(exists));
        lost.map(|layer| &layer.writer).collect()
    }

    fn layers_of(&self, merge: usize) -> LayerSet {
        self.merges.get(merge).map(|merge| merge.layers.clone()).unwrap_or_default()
    }

    fn select_with_inherited(&self, is_selected: impl Fn(&Writer) -> bool) -> LayerSet {
        self.select(|index, writer| index < self.inherited.len() || is_selected(writer))
    }

    fn select(&self, is_selected: impl Fn(usize, &Writer) -> bool) -> LayerSet {
        (0..self.layers.len())
            .filter(|index| is_selected(*index, &self.layers[*index].writer))
            .collect()
    }

    /// Returns the number of the merge of these layers, and adds it if it is new.
    fn request(&mut self, layers: LayerSet) -> usize {
        if let Some(known) = self.merges.iter().position(|merge| merge.layers == layers) {
            return known;
        }
        let outcome = self.outcome_without_merging(&layers);
        self.merges.push(Merge { layers, outcome });
        self.merges.len() - 1
    }

    fn outcome_without_merging(&self, selected: &LayerSet) -> Option<MergeOutcome> {
        let layers: Vec<&Layer> = selected.iter().map(|index| &self.layers[index]).collect();
        if let Some(unsaved) = layers.iter().find(|layer| layer.snapshot.is_none()) {
            let writer = &unsaved.writer.name;
            return Some(MergeOutcome::Failed(format!(
                "the changes of task {writer} were not saved"
            )));
        }
        let (snapshot, bytes) = match layers[..] {
            [] => (self.initial.clone(), 0),
            // The layer of an empty directory is a whole snapshot.
            [only] if self.initial.is_none() => (only.snapshot.clone(), only.bytes),
            _ => return None,
        };
        Some(MergeOutcome::Merged(MergedFiles { snapshot, bytes, ..MergedFiles::default() }))
    }
}
