//! An index of all runs in memory, which needs about 200 bytes for each run.

mod columns;
mod listing;
mod pipelines;
mod repositories;
mod results;
mod select;
mod texts;

use std::collections::HashMap;

use pipelines::PipelineColumns;
use repositories::RepositoryRuns;
use results::ReservedResults;
use tenon_engine::{RunId, Time};

use crate::run_facts::RunFacts;
use crate::usage::UsageSample;
pub use listing::IndexedRun;
pub use pipelines::{EndedRun, IndexedPipeline, RunResult};
pub use repositories::{MainPipeline, RecentPipelines, RepositoryActivity, RepositoryScope};
pub use select::{CandidateRun, ListPosition, SearchScope, SearchTimeout, SortField, SortOrder};
use texts::InternedTexts;

/// The sentinel value of `Row::result` for a run that has a Tekton Results `Result` to itself. That
/// `Result` is named after the run's UID.
const OWN_RESULT: u32 = u32::MAX;
/// The sentinel value of `Row::children` for a run whose child objects are unknown.
const UNKNOWN_CHILDREN: u32 = u32::MAX;
/// Maximum length in bytes of a name in the index. Labels and annotations can supply longer ones.
const MAX_NAME_BYTES: usize = 1024;
/// Maximum total size, in bytes, of the labels that the index stores for one run. If a run exceeds
/// it, the index stores none of its labels, and a search must read them from disk.
const MAX_LABELS_BYTES: usize = 8 << 10;
/// Minimum number of removed rows before the index is compacted.
const MIN_REMOVED_ROWS: usize = 1024;

/// Minimum number of newly interned texts before the index is compacted. Compaction frees the texts
/// that no row uses any more, such as the old values of changed labels.
const MIN_NEW_TEXTS: usize = 4096;

/// An index of runs, with one row for each run in the order of their IDs.
#[derive(Debug, Default)]
pub struct Index {
    rows: Vec<Row>,
    texts: InternedTexts,
    /// The number of interned texts directly after the last load or compaction. The index is
    /// compacted again when the number has grown to about twice this value.
    used_texts: usize,
    removed: usize,
    /// The runs of each repository, by its interned name.
    repositories: HashMap<u32, RepositoryRuns>,
    reserved_results: ReservedResults,
}

#[derive(Debug)]
struct Row {
    run: RunId,
    uid: u128,
    /// The interned name of the Tekton Results `Result` that the run asks for, or [`OWN_RESULT`].
    /// [`Index::result_of`] returns the one that it gets.
    result: u32,
    started: i64,
    /// The time when the run ended, or [`i64::MAX`] if it is in progress.
    ended: i64,
    agent_ms: Option<u64>,
    name: Box<str>,
    labels: Box<[(u32, u32)]>,
    namespace: u32,
    pipeline: u32,
    key: PipelineColumns,
    reason: u32,
    /// The interned list of the run's child objects ([`tenon_replica::replica::Children`]), or
    /// [`UNKNOWN_CHILDREN`].
    children: u32,
    status: u8,
    /// False if the labels were too large for the index, so that `labels` is empty.
    are_labels_known: bool,
    is_pipeline_run: bool,
    is_main_branch: bool,
    is_from_repository: bool,
    is_unrepresentative: bool,
    is_removed: bool,
}

/// Cuts a name off after [`MAX_NAME_BYTES`].
fn shorten(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

impl Index {
    /// The number of runs in the index.
    pub fn len(&self) -> usize {
        self.rows.len() - self.removed
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a run without sorting the index, which is faster for many runs. Call [`Index::sort`]
    /// after the last run.
    pub fn load(&mut self, facts: &RunFacts) {
        let row = self.row(facts);
        self.rows.push(row);
    }

    /// Sorts the index after calls of [`Index::load`]. If a run was added twice, the first entry is
    /// kept.
    pub fn sort(&mut self) {
        self.rows.sort_by_key(|row| row.run);
        self.rows.dedup_by_key(|row| row.run);
        self.rows.shrink_to_fit();
        self.used_texts = self.texts.count();
        self.rebuild_repositories();
    }

    /// Adds or updates a run.
    pub fn put(&mut self, facts: &RunFacts) {
        let row = self.row(facts);
        let at = match self.find(row.run) {
            Ok(at) => {
                self.remove_from_repository(at);
                self.removed -= usize::from(self.rows[at].is_removed);
                self.rows[at] = row;
                at
            }
            Err(at) => {
                self.rows.insert(at, row);
                at
            }
        };
        self.add_to_repository(at);
        if self.texts.count() > MIN_NEW_TEXTS + 2 * self.used_texts {
            self.compact();
        }
    }

    fn row(&mut self, facts: &RunFacts) -> Row {
        let texts = &mut self.texts;
        let result = if facts.result == facts.uid {
            OWN_RESULT
        } else {
            texts.intern(shorten(&facts.result))
        };
        let are_labels_known = facts.label_bytes() <= MAX_LABELS_BYTES;
        let labels = facts.labels.iter().filter(|_| are_labels_known);
        let labels = labels.map(|(key, value)| (texts.intern(key), texts.intern(value)));
        Row {
            run: facts.run,
            uid: parse_uid(&facts.uid).unwrap_or_default(),
            result,
            started: facts.started.0,
            ended: facts.ended.map_or(i64::MAX, |ended| ended.0),
            agent_ms: facts.agent_ms,
            name: facts.name.as_str().into(),
            labels: labels.collect(),
            namespace: texts.intern(&facts.namespace),
            pipeline: texts.intern(shorten(&facts.pipeline)),
            key: PipelineColumns::new(&facts.key, |text| texts.intern(shorten(text))),
            reason: texts.intern(shorten(&facts.reason)),
            children: facts
                .children
                .as_ref()
                .map_or(UNKNOWN_CHILDREN, |children| texts.intern(children.as_str())),
            status: u8::try_from(facts.status).unwrap_or_default(),
            are_labels_known,
            is_pipeline_run: facts.kind == "PipelineRun",
            is_main_branch: facts.is_main_branch,
            is_from_repository: facts.is_from_repository,
            is_unrepresentative: facts.is_unrepresentative,
            is_removed: false,
        }
    }

    /// Removes a run.
    pub fn remove(&mut self, run: RunId) {
        let Ok(at) = self.find(run) else { return };
        self.remove_from_repository(at);
        let row = &mut self.rows[at];
        if !std::mem::replace(&mut row.is_removed, true) {
            (row.name, row.labels) = (Box::default(), Box::default());
            self.removed += 1;
        }
        if self.removed > MIN_REMOVED_ROWS + self.rows.len() / 4 {
            self.compact();
        }
    }

    /// Returns the time on agents of each ended run.
    pub fn usage_samples(&self) -> impl Iterator<Item = UsageSample<'_>> {
        let ended = self.rows.iter().filter(|row| !row.is_removed && row.ended != i64::MAX);
        ended.map(|row| UsageSample {
            namespace: self.texts.get(row.namespace),
            ended: Time(row.ended),
            agent_ms: row.agent_ms,
        })
    }

    /// The objects that a run has created, or `None` if they are unknown.
    fn children(&self, row: &Row) -> Option<&str> {
        (row.children != UNKNOWN_CHILDREN).then(|| self.texts.get(row.children))
    }

    /// Returns whether any run in the index has this UID.
    fn has_uid(&self, uid: u128) -> bool {
        self.rows.iter().any(|row| row.uid == uid && !row.is_removed)
    }

    fn find(&self, run: RunId) -> Result<usize, usize> {
        self.rows.binary_search_by_key(&run, |row| row.run)
    }

    /// Compacts the index by dropping removed rows and unused interned strings.
    fn compact(&mut self) {
        let old = std::mem::take(&mut self.texts);
        self.rows.retain(|row| !row.is_removed);
        self.rows.shrink_to_fit();
        for row in &mut self.rows {
            let new = &mut self.texts;
            let ids = [&mut row.namespace, &mut row.pipeline, &mut row.reason];
            row.key.ids_mut().into_iter().for_each(|id| *id = new.intern(old.get(*id)));
            let labels = row.labels.iter_mut().flat_map(|(key, value)| [key, value]);
            let result = Some(&mut row.result).filter(|it| **it != OWN_RESULT);
            let children = Some(&mut row.children).filter(|it| **it != UNKNOWN_CHILDREN);
            for id in ids.into_iter().chain(labels).chain(result).chain(children) {
                *id = new.intern(old.get(*id));
            }
        }
        self.removed = 0;
        self.used_texts = self.texts.count();
        self.rebuild_repositories();
    }
}

fn parse_uid(uid: &str) -> Option<u128> {
    let plain = uid.len() == 36 && uid.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
    if !plain {
        return None;
    }
    u128::from_str_radix(&uid.replace('-', ""), 16).ok()
}

fn format_uid(uid: u128) -> String {
    let hex = format!("{uid:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

#[cfg(test)]
mod tests;
