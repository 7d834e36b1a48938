//! Searches for runs and their records. The index finds the runs that may match the filter. If the
//! index cannot decide, the stored documents of the run are read.

use prost::Message;
use tenon_fault::{Fault, Result, codes};
use tenon_query::runs::check_filter_cost;
use tenon_query::{
    CandidateRun, Filter, FilterResult, ListPosition, RecordRole, SearchScope, SearchTimeout,
    SortOrder,
};
use tokio::time::Instant;

use super::search_index::SearchIndex;

/// The sentinel item number in a page token that marks the end of a run. The next page starts with
/// the next run.
pub const END_OF_RUN: usize = usize::MAX;
/// Maximum number of consecutive non-matching runs that a search reads from the history before it
/// gives up.
pub const MAX_UNMATCHED_RUNS: usize = 2000;
/// Approximate maximum size, in bytes, of a page of search results.
const MAX_PAGE_BYTES: usize = 32 << 20;
/// Minimum batch size for fetching candidate runs from the index. It is large because each fetch
/// may scan the whole index.
const MIN_CANDIDATES: usize = 256;

/// A search for runs or their records.
pub struct Search<'a> {
    pub search_index: &'a SearchIndex,
    pub filter: &'a Filter,
    pub scope: SearchScope<'a>,
    pub order: SortOrder,
    /// The time at which the search stops. The response then contains the items found so far, and a
    /// token for the next page.
    pub until: Instant,
}

/// One page of search results.
pub struct SearchPage<T> {
    pub items: Vec<T>,
    /// The cursor for the next page: the run position and item number of the last item examined.
    /// `None` on the last page.
    pub last: Option<(ListPosition, usize)>,
}

/// A function that returns the items of a run that match the search. Each item has a number, and
/// the numbers are in ascending order.
pub type ReadItems<'a, T> = dyn FnMut(&CandidateRun) -> Result<Vec<(usize, T)>> + 'a;

impl Search<'_> {
    /// Returns up to `most` items that match the search, beginning after the item `after`.
    pub fn page<T: Message>(
        &self,
        after: Option<(ListPosition, usize)>,
        most: usize,
        read: &mut ReadItems<'_, T>,
    ) -> Result<SearchPage<T>> {
        let page = self.find_page(after, most, read);
        check_filter_cost(self.filter)?;
        page
    }

    fn find_page<T: Message>(
        &self,
        after: Option<(ListPosition, usize)>,
        most: usize,
        read: &mut ReadItems<'_, T>,
    ) -> Result<SearchPage<T>> {
        let mut page = SearchPage { items: Vec::new(), last: None };
        // The previous page may have ended in the middle of this run.
        let mut batch = match after {
            Some((place, number)) if number != END_OF_RUN => {
                let scope = SearchScope { runs: Some(&[place.run]), ..self.scope.clone() };
                let is_late = || false;
                let again = self.search_index.read(|index| {
                    index.candidates(self.filter, &scope, self.order, None, 1, &is_late)
                });
                again.unwrap_or_default()
            }
            _ => Vec::new(),
        };
        let mut place = after.map(|(place, _)| place);
        let (mut in_vain, mut bytes) = (0, 0);
        loop {
            for candidate in &batch {
                let is_known = |number: usize| {
                    after.is_some_and(|(place, last)| {
                        place.run == candidate.place.run && number <= last
                    })
                };
                let found = read(candidate)?;
                let is_read = candidate.others || candidate.object == FilterResult::Unknown;
                in_vain = if found.is_empty() { in_vain + usize::from(is_read) } else { 0 };
                for (number, item) in found.into_iter().filter(|(number, _)| !is_known(*number)) {
                    if page.items.len() == most || bytes > MAX_PAGE_BYTES {
                        return Ok(page);
                    }
                    bytes += item.encoded_len();
                    page.items.push(item);
                    page.last = Some((candidate.place, number));
                }
                if in_vain > MAX_UNMATCHED_RUNS || Instant::now() >= self.until {
                    return self.partial_page(page, Some(candidate.place));
                }
                place = Some(candidate.place);
            }
            let next = self.search_index.read(|index| {
                let (scope, order, is_late) =
                    (&self.scope, self.order, || Instant::now() >= self.until);
                let most = (most + 1).max(MIN_CANDIDATES);
                index.candidates(self.filter, scope, order, place, most, &is_late)
            });
            batch = match next {
                Err(SearchTimeout) => return self.partial_page(page, place),
                Ok(next) if next.is_empty() => return Ok(SearchPage { last: None, ..page }),
                Ok(next) => next,
            };
        }
    }

    /// Returns the items that were found before the search reached a limit. Fails if no items were
    /// found.
    fn partial_page<T: Message>(
        &self,
        page: SearchPage<T>,
        looked_at: Option<ListPosition>,
    ) -> Result<SearchPage<T>> {
        match looked_at {
            Some(place) if !page.items.is_empty() => {
                Ok(SearchPage { last: Some((place, END_OF_RUN)), ..page })
            }
            _ => Err(self.too_expensive_error()),
        }
    }

    /// Creates the error for a search that would read too many runs. Its hint explains how to
    /// change the filter.
    pub fn too_expensive_error(&self) -> Fault {
        let beyond = self.search_index.read(|index| index.beyond(self.filter));
        let (why, hint) = match &beyond[..] {
            [] if self.scope.roles.len() > 1 => (
                "it also applies to the TaskRuns of these runs, of which the index only contains the names"
                    .to_owned(),
                "add the condition data_type == PIPELINE_RUN, or select one run: \
                 data.metadata.labels['tekton.dev/pipelineRun'] == 'NAME'",
            ),
            [] => (
                "the search took too long".to_owned(),
                "use a more specific filter or a longer timeout",
            ),
            fields => (
                format!("it uses {}, which is not in the index", fields.join(", ")),
                "add a condition for a field in the index: data.metadata.name, namespace or \
                 labels, data_type, data.status.startTime, completionTime or conditions[0], \
                 summary.status, create_time",
            ),
        };
        let message = format!("this filter would read too many runs: {why}; {hint}");
        Fault::new(codes::INVALID_FILTER_COST, message).hint(hint).field("filter")
    }
}

/// Selects all records of a run: the run itself, the objects that it has created, and its output.
pub const ALL_ROLES: [RecordRole; 5] = RecordRole::ALL;
/// Selects only the PipelineRun or TaskRun that represents the run itself.
pub const RUN_ROLES: [RecordRole; 1] = [RecordRole::Run];
/// Selects only the output of a run.
pub const LOG_ROLES: [RecordRole; 1] = [RecordRole::Log];
