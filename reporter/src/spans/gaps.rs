//! Finds the parts of a span that none of its children covers.

use super::span::Interval;

/// A gap of this length always gets a span, in milliseconds.
const LONG_GAP_MS: i64 = 1_000;
/// The share of a span that may remain without children, in percent. Spans are nested four deep, so
/// less than 5 % of a run remains unexplained.
const MAX_UNCOVERED_PERCENT: i64 = 1;

/// Returns the parts of `parent` that are outside of all `children`, in chronological order.
///
/// The shortest gaps are left out as long as they add up to a negligible share of `parent`. Traces
/// of long runs would otherwise be full of spans that last a few milliseconds.
pub(super) fn find_gaps(
    parent: Interval,
    children: impl IntoIterator<Item = Interval>,
) -> Vec<Interval> {
    let mut children: Vec<Interval> =
        children.into_iter().map(|child| child.limit_to(parent)).collect();
    // A child without duration would split a gap in two.
    children.retain(|child| child.duration_ms() > 0);
    children.sort_unstable();
    let mut gaps = Vec::new();
    let mut covered_until = parent.start;
    for child in children.into_iter().chain([Interval::starting_at(parent.end, 0)]) {
        if child.start > covered_until {
            gaps.push(Interval { start: covered_until, end: child.start });
        }
        covered_until = covered_until.max(child.end);
    }

    gaps.sort_by_key(|gap| gap.duration_ms());
    let mut allowance_ms = parent.duration_ms() / 100 * MAX_UNCOVERED_PERCENT;
    gaps.retain(|gap| {
        allowance_ms -= gap.duration_ms();
        allowance_ms < 0 || gap.duration_ms() >= LONG_GAP_MS
    });
    gaps.sort_unstable();
    gaps
}
