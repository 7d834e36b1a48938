//! Selects the runs of a list by simple conditions, so that the summaries of others need not be read.

use tenon_engine::RunId;
use tenon_labels::LabelSelector;
use tenon_replica::replica::Children;

use super::{Index, Row};

/// What the index knows about one run.
#[derive(Clone, Copy)]
pub struct IndexedRun<'a> {
    index: &'a Index,
    row: &'a Row,
}

impl<'a> IndexedRun<'a> {
    pub fn id(self) -> RunId {
        self.row.run
    }

    pub fn namespace(self) -> &'a str {
        self.index.texts.get(self.row.namespace)
    }

    pub fn name(self) -> &'a str {
        &self.row.name
    }

    pub fn kind(self) -> &'static str {
        if self.row.is_pipeline_run { "PipelineRun" } else { "TaskRun" }
    }

    /// Returns the status as a number; see [`crate::run_facts::status_number`].
    pub fn status(self) -> i32 {
        self.row.status.into()
    }

    pub fn has_ended(self) -> bool {
        self.row.ended != i64::MAX
    }

    /// Returns the value of a label, or `None` if the run lacks it or has too many labels.
    pub fn label(self, key: &str) -> Option<&'a str> {
        let texts = &self.index.texts;
        let (_, value) = self.row.labels.iter().find(|(own, _)| texts.get(*own) == key)?;
        Some(texts.get(*value))
    }

    /// Returns false only if the labels of the run's summary do not match.
    pub fn may_have_labels(self, selector: &LabelSelector) -> bool {
        !self.row.are_labels_known || selector.matches(|key| self.label(key))
    }

    /// Returns false only if the run has ended without creating an object of this kind.
    pub fn may_have_children(self, kind: &str) -> bool {
        let children = self.index.children(self.row);
        children.is_none_or(|all| Children::parse(all, self.name()).any(|it| it.kind == kind))
    }
}

impl Index {
    /// Returns up to `limit` wanted runs that are older than `before`, starting with the newest.
    pub fn find_runs(
        &self,
        is_wanted: &dyn Fn(IndexedRun<'_>) -> bool,
        before: Option<RunId>,
        limit: usize,
    ) -> Vec<RunId> {
        let end = self.rows.partition_point(|row| before.is_none_or(|before| row.run < before));
        let rows = self.rows[..end].iter().rev();
        let wanted =
            rows.filter(|row| !row.is_removed && is_wanted(IndexedRun { index: self, row }));
        wanted.take(limit).map(|row| row.run).collect()
    }
}
