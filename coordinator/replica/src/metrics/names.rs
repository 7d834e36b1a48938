//! Limits the names that users can add to the labels of a metric. Each name creates time series that
//! exist until the coordinator stops.

use std::collections::{BTreeMap, BTreeSet};

/// The number of names that are accepted from any namespace.
pub(crate) const MAX_NAMED_SERIES: usize = 200;
/// The number of names that a namespace gets even if others have used up [`MAX_NAMED_SERIES`].
pub(crate) const RESERVED_PER_NAMESPACE: usize = 20;
/// Maximum number of names, including the reserved ones. With three results for each name, the
/// series stay below the limit of OpenTelemetry's SDK, which is 2,000.
const MAX_NAMES: usize = 600;

/// The names that have their own time series.
#[derive(Default)]
pub(crate) struct SeriesNames {
    names: BTreeSet<String>,
    /// The number of names that each namespace has added.
    counts: BTreeMap<String, usize>,
}

impl SeriesNames {
    /// Returns whether a name has its own series. A new name is added if its namespace has room.
    pub fn admit(&mut self, namespace: &str, name: &str) -> bool {
        if self.names.contains(name) {
            return true;
        }
        let has_reserve =
            self.counts.get(namespace).is_none_or(|count| *count < RESERVED_PER_NAMESPACE);
        if self.names.len() >= if has_reserve { MAX_NAMES } else { MAX_NAMED_SERIES } {
            return false;
        }
        *self.counts.entry(namespace.to_owned()).or_default() += 1;
        self.names.insert(name.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_namespace_has_reserved_names_until_the_total_limit() {
        let mut names = SeriesNames::default();
        let mut fill = |team: usize| {
            let namespace = format!("team-{team}");
            let all = (0..1000).map(|number| format!("{namespace}/{number}"));
            all.filter(|name| names.admit(&namespace, name)).count()
        };
        assert_eq!([fill(0), fill(1)], [MAX_NAMED_SERIES, RESERVED_PER_NAMESPACE]);
        assert_eq!((0..50).map(fill).sum::<usize>(), MAX_NAMES);
    }
}
