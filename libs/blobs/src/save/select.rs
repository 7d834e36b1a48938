//! Lists the entries of a directory that the options of a save select.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use tenon_limits::Limit;

use crate::glob::{MAX_SEARCH_COST, SearchCost};
use crate::{
    Choice, Error, FoundEntry, MARKER, OpenDirectory, Options, Result, Scan, ScanEntry, ScanLimits,
    Selector, sys,
};

const MAX_IGNORE_COST: Limit = Limit { name: "the patterns in .tenonignore", ..MAX_SEARCH_COST };

struct SaveSelector<'a> {
    options: &'a Options,
    /// Counts the comparisons between paths and ignore patterns.
    cost: AtomicU64,
}

impl Scan {
    /// Lists the entries of a directory that [`save`](crate::save) records with these options.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be listed, is incomplete, or exceeds a limit.
    pub fn with_options(dir: &Path, options: &Options) -> Result<Scan> {
        let top = sys::open_top(dir, options.refuses_links).map_err(Error::io("open", dir))?;
        if !options.unfinished && sys::stat(&top, MARKER.as_bytes()).is_ok() {
            return Err(Error::Unfinished { dir: dir.to_owned() });
        }
        let selector = SaveSelector { options, cost: AtomicU64::new(0) };
        let is_cancelled = &|| options.check().is_err();
        let limits = ScanLimits { is_cancelled, ..ScanLimits::default() };
        let mut scan = Scan::of(top, dir, &selector, (), limits)?;
        scan.left_out.retain(|path| path.as_os_str() != MARKER);
        Ok(scan)
    }
}

impl Selector for SaveSelector<'_> {
    type State = ();

    fn select(&self, entry: &ScanEntry, _: &OpenDirectory<'_>, (): &mut ()) -> io::Result<Choice> {
        let (path, is_directory) = (&*entry.path, entry.is_directory());
        let mut cost = SearchCost::default();
        let is_ignored = self.options.ignore.leaves_out(path, is_directory, &mut cost);
        if cost.0 > 0 {
            let total = self.cost.fetch_add(cost.0, Ordering::Relaxed) + cost.0;
            MAX_IGNORE_COST.check(total).map_err(|limit| io::Error::other(Error::from(limit)))?;
        }
        let found = FoundEntry { path, is_directory, bytes: entry.disk_bytes };
        let is_included =
            !is_ignored && path.as_os_str() != MARKER && self.options.filter.includes(&found);
        Ok(if is_included { Choice::Enter(()) } else { Choice::Skip })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ignore;

    #[test]
    fn the_comparisons_with_ignore_patterns_are_limited() {
        let dir = tempfile::tempdir().unwrap();
        let top = sys::open_top(dir.path(), false).unwrap();
        std::fs::write(dir.path().join("a.txt"), "").unwrap();
        let options = Options { ignore: Ignore::parse(b"*.log").unwrap(), ..Options::default() };
        let selector = SaveSelector { options: &options, cost: MAX_SEARCH_COST.value.into() };
        let scan = Scan::of(top, dir.path(), &selector, (), ScanLimits::default());
        assert!(matches!(scan, Err(Error::TooLarge { limit }) if limit == MAX_IGNORE_COST));
    }
}
