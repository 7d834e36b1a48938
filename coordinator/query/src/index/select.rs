//! Searches the index for runs that match a filter.

use std::collections::{BTreeSet, BinaryHeap, HashMap};

use tenon_engine::RunId;
use tenon_replica::replica::Children;

use super::columns::{
    IndexColumn, PIPELINE, RowView, Subject, bind_filter, round_to_seconds, text_number,
    unindexed_fields,
};
use super::{Index, OWN_RESULT, Row};
use crate::filter::{Expression, Filter, FilterResult, evaluate};
use crate::run_facts::{RecordRole, created};
use crate::summary::{REPOSITORY, RecordStatistics, StatisticsSample};

/// Number of rows between two checks of the timeout. One row can have thousands of TaskRuns.
const ROWS_PER_TIMEOUT_CHECK: usize = 16;

/// The timeout expired before all rows of the index were searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the search of the index timed out")]
pub struct SearchTimeout;

/// Restricts a search to some runs and types of records.
#[derive(Clone, Debug)]
pub struct SearchScope<'a> {
    /// The namespace of the runs to search. `None` allows all namespaces.
    pub parent: Option<&'a str>,
    /// The namespaces to which the search is restricted. An empty set allows all namespaces.
    pub among: &'a BTreeSet<String>,
    /// The runs to which the search is restricted, sorted by their IDs. `None` allows all runs.
    pub runs: Option<&'a [RunId]>,
    /// If true, only the oldest run of each Tekton Results `Result` is searched.
    pub first_only: bool,
    /// The types of records that are searched.
    pub roles: &'a [RecordRole],
}

/// The time by which runs are sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortField {
    /// The time when the run was accepted.
    #[default]
    Created,
    /// The time of the last change.
    Updated,
    /// The time when the run started.
    Started,
    /// The time when the run ended. Runs in progress come last.
    Ended,
}

/// The sort order of runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SortOrder {
    pub by: SortField,
    /// Whether the latest run comes first.
    pub descending: bool,
}

/// A pagination cursor: the position of a run in a sorted list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListPosition {
    /// The run's sort key, a time in milliseconds since the epoch.
    pub time: i64,
    /// The run ID, which breaks ties between runs with the same time.
    pub run: RunId,
}

/// A run with records that may match the filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CandidateRun {
    /// The position of the run in the sorted list.
    pub place: ListPosition,
    /// Whether the run object itself matches the filter.
    pub object: FilterResult,
    /// Whether any of the run's other records, such as its TaskRuns or logs, may match the filter.
    pub others: bool,
}

impl Index {
    /// Returns up to `most` runs that may match the filter, starting after the cursor `after`.
    /// Fails with a timeout as soon as `is_late` returns true.
    pub fn candidates(
        &self,
        filter: &Filter,
        scope: &SearchScope<'_>,
        order: SortOrder,
        after: Option<ListPosition>,
        most: usize,
        is_late: &dyn Fn() -> bool,
    ) -> Result<Vec<CandidateRun>, SearchTimeout> {
        let row_filter = RowFilter::new(self, filter, scope);
        if order.by == SortField::Created {
            let mut found = Vec::new();
            for (number, row) in self.rows_after(after, order, scope).enumerate() {
                if found.len() >= most {
                    break;
                }
                if number % ROWS_PER_TIMEOUT_CHECK == 0 && is_late() {
                    return Err(SearchTimeout);
                }
                found.extend(row_filter.match_row(row, order));
            }
            return Ok(found);
        }
        // The best candidates found so far. The worst of them is on top.
        let mut first: BinaryHeap<RankedCandidate> = BinaryHeap::new();
        for (number, row) in self.rows_after(None, order, scope).enumerate() {
            if number % ROWS_PER_TIMEOUT_CHECK == 0 && is_late() {
                return Err(SearchTimeout);
            }
            let rank = rank(order, row_place(row, order));
            let is_full = first.len() >= most;
            let is_worse = is_full && first.peek().is_none_or(|last| rank > last.rank);
            if is_worse || after.is_some_and(|after| rank <= self::rank(order, after)) {
                continue;
            }
            if let Some(candidate) = row_filter.match_row(row, order) {
                first.push(RankedCandidate { rank, candidate });
                if is_full {
                    first.pop();
                }
            }
        }
        Ok(first.into_sorted_vec().into_iter().map(|it| it.candidate).collect())
    }

    /// Evaluates a filter against the only run in the index. The run's child objects and logs are
    /// ignored.
    pub fn says(&self, filter: &Filter) -> FilterResult {
        let (among, roles) = (&BTreeSet::new(), &[RecordRole::Run]);
        let scope = SearchScope { parent: None, among, runs: None, first_only: false, roles };
        let row_filter = RowFilter::new(self, filter, &scope);
        let found =
            self.rows.first().and_then(|row| row_filter.match_row(row, SortOrder::default()));
        found.map_or(FilterResult::No, |found| found.object)
    }

    /// Returns the run fields that a filter uses but the index does not contain.
    pub fn beyond(&self, filter: &Filter) -> Vec<String> {
        filter.expression().map(|filter| unindexed_fields(filter, &self.texts)).unwrap_or_default()
    }

    /// Adds all records that match the filter to the statistics.
    ///
    /// Returns the runs that cannot be evaluated from the index alone. The caller must read their
    /// documents. The scan stops once there are more than `most` such runs.
    pub fn survey(
        &self,
        filter: &Filter,
        scope: &SearchScope<'_>,
        most: usize,
        is_late: &dyn Fn() -> bool,
        summary: &mut RecordStatistics,
    ) -> Result<Vec<RunId>, SearchTimeout> {
        let row_filter = RowFilter::new(self, filter, scope);
        let [pipeline, repository] =
            [PIPELINE, REPOSITORY].map(|key| text_number(&self.texts, key));
        let order = SortOrder::default();
        let mut unread = Vec::new();
        for (number, row) in self.rows_after(None, order, scope).enumerate() {
            if number % ROWS_PER_TIMEOUT_CHECK == 0 && is_late() {
                return Err(SearchTimeout);
            }
            let Some(found) = row_filter.match_row(row, order) else { continue };
            let others = match found.others {
                false => Some(0),
                // The index contains the names of other records, but not their times and statuses.
                true if summary.only_counts() => row_filter.count_others(row),
                true => None,
            };
            let is_known = found.object != FilterResult::Unknown && row.are_labels_known;
            let Some(others) = others.filter(|_| is_known) else {
                unread.push(row.run);
                if unread.len() > most {
                    break;
                }
                continue;
            };
            let view = RowView { index: self, row, subject: Subject::Run };
            let namespace = view.namespace();
            if found.object == FilterResult::Yes {
                summary.add(&StatisticsSample {
                    namespace,
                    pipeline: view.pipeline(pipeline),
                    repository: view.label(repository),
                    reason: Some(view.reason()),
                    created: created(row.run).0,
                    started: Some(round_to_seconds(row.started)),
                    ended: (row.ended != i64::MAX).then(|| round_to_seconds(row.ended)),
                });
            }
            for _ in 0..others {
                summary.add(&StatisticsSample { namespace, ..StatisticsSample::default() });
            }
        }
        Ok(unread)
    }

    /// The rows that follow the position `after`, in the order in which the runs were accepted.
    fn rows_after(
        &self,
        after: Option<ListPosition>,
        order: SortOrder,
        scope: &SearchScope<'_>,
    ) -> Box<dyn Iterator<Item = &Row> + '_> {
        let after = after.map(|after| after.run);
        let follows = move |run: RunId| match after {
            None => true,
            Some(after) if order.descending => run < after,
            Some(after) => run > after,
        };
        if let Some(runs) = scope.runs {
            let found =
                runs.iter().filter(|run| follows(**run)).filter_map(|run| self.find(*run).ok());
            let mut rows: Vec<&Row> = found.map(|at| &self.rows[at]).collect();
            if order.descending {
                rows.reverse();
            }
            return Box::new(rows.into_iter());
        }
        let rows = &self.rows[..];
        match (order.descending, after) {
            (false, None) => Box::new(rows.iter()),
            (true, None) => Box::new(rows.iter().rev()),
            (false, Some(run)) => {
                Box::new(rows[rows.partition_point(|row| row.run <= run)..].iter())
            }
            (true, Some(run)) => {
                Box::new(rows[..rows.partition_point(|row| row.run < run)].iter().rev())
            }
        }
    }
}

struct RankedCandidate {
    rank: (i64, u128),
    candidate: CandidateRun,
}

impl Ord for RankedCandidate {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.rank.cmp(&other.rank)
    }
}

impl PartialOrd for RankedCandidate {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RankedCandidate {
    fn eq(&self, other: &Self) -> bool {
        self.rank == other.rank
    }
}

impl Eq for RankedCandidate {}

/// Returns the sort key of a run. Runs with smaller keys come first in the given order.
fn rank(order: SortOrder, place: ListPosition) -> (i64, u128) {
    match order.descending {
        false => (place.time, place.run.0.0),
        true => (!place.time, !place.run.0.0),
    }
}

fn row_place(row: &Row, order: SortOrder) -> ListPosition {
    let time = match order.by {
        SortField::Created => created(row.run).0,
        SortField::Updated => row.updated().0,
        SortField::Started => row.started,
        SortField::Ended => row.ended,
    };
    ListPosition { time, run: row.run }
}

/// A filter and search scope, compiled for fast evaluation against index rows.
struct RowFilter<'a> {
    index: &'a Index,
    /// The interned IDs of the allowed namespaces, or `None` to allow all namespaces.
    namespaces: Option<Vec<u32>>,
    /// The oldest run of each Tekton Results `Result` with several runs, keyed by namespace and
    /// result name. `None` unless the search is limited to these oldest runs.
    first: Option<HashMap<(u32, u32), RunId>>,
    /// The filter for each type of records. A filter of `None` matches every record.
    roles: Vec<(RecordRole, Option<Expression<IndexColumn>>)>,
}

impl<'a> RowFilter<'a> {
    fn new(index: &'a Index, filter: &Filter, scope: &SearchScope<'_>) -> RowFilter<'a> {
        let roles = scope.roles.iter().map(|role| {
            (*role, filter.expression().map(|filter| bind_filter(filter, *role, index)))
        });
        let is_possible = |(_, it): &(RecordRole, _)| !matches!(it, Some(Expression::Literal(value)) if value.truth() == FilterResult::No);
        let among = scope.among.iter().map(String::as_str);
        let namespaces: Option<Vec<&str>> = match scope.parent {
            Some(parent) if scope.among.is_empty() || scope.among.contains(parent) => {
                Some(vec![parent])
            }
            Some(_) => Some(Vec::new()),
            None if scope.among.is_empty() => None,
            None => Some(among.collect()),
        };
        let number = |name: &str| index.texts.find(name);
        let first = scope.first_only.then(|| {
            let mut first = HashMap::new();
            for row in index.rows.iter().filter(|row| !row.is_removed) {
                let result = index.result_of(row);
                if result != OWN_RESULT {
                    first.entry((row.namespace, result)).or_insert(row.run);
                }
            }
            first
        });
        RowFilter {
            index,
            first,
            namespaces: namespaces.map(|all| all.into_iter().filter_map(number).collect()),
            roles: roles.filter(is_possible).collect(),
        }
    }

    fn match_row(&self, row: &Row, order: SortOrder) -> Option<CandidateRun> {
        let is_elsewhere = |all: &Vec<u32>| !all.contains(&row.namespace);
        if row.is_removed || self.namespaces.as_ref().is_some_and(is_elsewhere) {
            return None;
        }
        let is_other = |first: &HashMap<(u32, u32), RunId>| {
            let result = self.index.result_of(row);
            first.get(&(row.namespace, result)).is_some_and(|first| *first != row.run)
        };
        if self.first.as_ref().is_some_and(is_other) {
            return None;
        }
        let (mut object, mut others) = (FilterResult::No, false);
        for (role, expression) in &self.roles {
            let mut truths = self.truths(row, *role, expression.as_ref());
            match role {
                RecordRole::Run => {
                    object = truths.next().map_or(FilterResult::No, |(_, truth)| truth);
                }
                _ => others = others || truths.any(|(_, truth)| truth != FilterResult::No),
            }
        }
        let is_wanted = object != FilterResult::No || others;
        is_wanted.then(|| CandidateRun { place: row_place(row, order), object, others })
    }

    /// Counts a run's matching records, excluding the record of the run itself. Returns `None` if
    /// the index alone cannot decide.
    fn count_others(&self, row: &Row) -> Option<usize> {
        let roles = self.roles.iter().filter(|(role, _)| *role != RecordRole::Run);
        let mut truths =
            roles.flat_map(|(role, expression)| self.truths(row, *role, expression.as_ref()));
        truths.try_fold(0, |count, (subject, truth)| match (subject, truth) {
            (_, FilterResult::No) => Some(count),
            (Subject::AnyChild, _) | (_, FilterResult::Unknown) => None,
            (_, FilterResult::Yes) => Some(count + 1),
        })
    }

    /// Evaluates a filter against each of a run's records of the type `role`.
    fn truths<'r>(
        &'r self,
        row: &'r Row,
        role: RecordRole,
        expression: Option<&'r Expression<IndexColumn>>,
    ) -> impl Iterator<Item = (Subject<'r>, FilterResult)> {
        let kinds: &[&str] = match role {
            RecordRole::Run => &[],
            RecordRole::InnerRun => &["PipelineRun"],
            RecordRole::TaskRun => &["TaskRun"],
            RecordRole::CustomRun => &["CustomRun"],
            RecordRole::Log => &["PipelineRun", "TaskRun"],
        };
        let own = matches!(role, RecordRole::Run | RecordRole::Log).then_some(Subject::Run);
        let children = self.index.children(row);
        let known = Children::parse(children.unwrap_or_default(), &row.name)
            .filter(move |child| kinds.contains(&child.kind))
            .map(Subject::Child);
        let is_unknown = children.is_none() && row.is_pipeline_run;
        let may_have_others = is_unknown && !matches!(role, RecordRole::Run | RecordRole::InnerRun);
        let others = may_have_others.then_some(Subject::AnyChild);
        own.into_iter().chain(known).chain(others).map(move |subject| {
            let view = RowView { index: self.index, row, subject };
            let truth = expression.map_or(FilterResult::Yes, |it| evaluate(it, &view).truth());
            (subject, truth)
        })
    }
}
