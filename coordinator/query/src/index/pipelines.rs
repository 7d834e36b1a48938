//! Finds pipelines and their runs in the index.

use std::collections::HashSet;

use tenon_engine::{PipelineKey, RunId};
use tenon_proto::control::v1::PipelineSelector;

use super::columns::text_number;
use super::texts::InternedTexts;
use super::{Index, Row};
use crate::run_facts::status_number;

/// The interned parts of a run's [`PipelineKey`]. The namespace is a separate column of the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct PipelineColumns {
    pub name: u32,
    pub repository: u32,
    branch: u32,
    /// The number of the pull request as an interned string, which is empty for other runs.
    pull_request: u32,
}

impl PipelineColumns {
    /// Converts each part of a key to the ID that `intern` returns for it.
    pub fn new(key: &PipelineKey, mut intern: impl FnMut(&str) -> u32) -> PipelineColumns {
        let pull_request = key.pull_request.map(|number| number.to_string()).unwrap_or_default();
        PipelineColumns {
            name: intern(&key.name),
            repository: intern(&key.repository),
            branch: intern(&key.branch),
            pull_request: intern(&pull_request),
        }
    }

    /// Returns the IDs of all interned strings, so that compaction can replace them.
    pub fn ids_mut(&mut self) -> [&mut u32; 4] {
        [&mut self.name, &mut self.repository, &mut self.branch, &mut self.pull_request]
    }

    pub fn to_key(self, namespace: u32, texts: &InternedTexts) -> PipelineKey {
        PipelineKey {
            namespace: texts.get(namespace).to_owned(),
            repository: texts.get(self.repository).to_owned(),
            branch: texts.get(self.branch).to_owned(),
            pull_request: texts.get(self.pull_request).parse().ok(),
            name: texts.get(self.name).to_owned(),
        }
    }
}

/// A pipeline that has runs in the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexedPipeline {
    pub key: PipelineKey,
    /// Whether the newest run of the pipeline was for the main branch of its repository.
    pub is_main_branch: bool,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunResult {
    Succeeded,
    /// The run failed or timed out.
    Failed,
    Cancelled,
}

/// The result and the times of an ended run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedRun {
    pub id: RunId,
    pub result: RunResult,
    /// The start time, in milliseconds since the Unix epoch.
    pub started: i64,
    /// The end time, in milliseconds since the Unix epoch.
    pub ended: i64,
}

impl Index {
    /// Returns the pipelines that match all fields that are set in `selector`. The pipeline with
    /// the newest run comes first.
    pub fn find_pipelines(&self, selector: &PipelineSelector) -> Vec<IndexedPipeline> {
        let id = |text: &str| text_number(&self.texts, text);
        let id_unless_empty = |text: &str| (!text.is_empty()).then(|| id(text));
        let namespace = id_unless_empty(&selector.namespace);
        let name = id_unless_empty(&selector.name);
        let repository = selector.repository.as_deref().map(id);
        let branch = selector.branch.as_deref().map(id);
        let pull_request = selector.pull_request.map(|number| id(&number.to_string()));
        let is_match = |row: &&Row| {
            name.is_none_or(|id| id == row.key.name)
                && namespace.is_none_or(|id| id == row.namespace)
                && repository.is_none_or(|id| id == row.key.repository)
                && branch.is_none_or(|id| id == row.key.branch)
                && pull_request.is_none_or(|id| id == row.key.pull_request)
        };
        let mut seen = HashSet::new();
        self.newest_rows()
            .filter(is_match)
            .filter(|row| seen.insert((row.namespace, row.key)))
            .map(|row| IndexedPipeline {
                key: row.key.to_key(row.namespace, &self.texts),
                is_main_branch: row.is_main_branch,
            })
            .collect()
    }

    /// Returns the ended runs of a pipeline, with the most recently submitted one first. Omits
    /// reruns of older commits, and runs with params from a submitter.
    pub fn ended_runs(&self, key: &PipelineKey) -> impl Iterator<Item = EndedRun> {
        let namespace = text_number(&self.texts, &key.namespace);
        let columns = PipelineColumns::new(key, |text| text_number(&self.texts, text));
        self.newest_rows()
            .filter(move |row| row.key == columns && row.namespace == namespace)
            .filter(|row| row.ended != i64::MAX && !row.is_unrepresentative)
            .map(to_ended_run)
    }

    fn newest_rows(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().rev().filter(|row| !row.is_removed)
    }
}

pub(super) fn to_ended_run(row: &Row) -> EndedRun {
    let result = match i32::from(row.status) {
        status if status == status_number("succeeded") => RunResult::Succeeded,
        status if status == status_number("cancelled") => RunResult::Cancelled,
        _ => RunResult::Failed,
    };
    EndedRun { id: row.run, result, started: row.started, ended: row.ended }
}
