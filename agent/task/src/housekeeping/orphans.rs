//! Finds the data of attempts that the agent no longer knows.
//!
//! An attempt can start after the list of needed attempts was created and before the existing data
//! is listed. Therefore data is only deleted if two consecutive passes have found it. This is safe,
//! because the key of an attempt is never used again.

use std::collections::BTreeSet;

/// The orphaned attempts found by the last housekeeping pass: their data exists, but the agent does
/// not know them. Their data is deleted if the next pass finds them again.
#[derive(Debug, Default)]
pub struct Orphans {
    suspects: BTreeSet<String>,
}

impl Orphans {
    /// Returns the attempts in `there` that were unneeded in both this and the previous
    /// housekeeping pass, so their data can be deleted. The caller must compute `needed` before
    /// `there`.
    pub fn find(
        &mut self,
        there: impl IntoIterator<Item = String>,
        needed: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let found: BTreeSet<String> =
            there.into_iter().filter(|key| !needed.contains(key)).collect();
        let orphans = found.intersection(&self.suspects).cloned().collect();
        self.suspects = found;
        orphans
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(keys: &[&str]) -> BTreeSet<String> {
        keys.iter().map(|&key| key.to_owned()).collect()
    }

    #[test]
    fn orphans_must_be_found_in_two_consecutive_passes() {
        let mut orphans = Orphans::default();
        // The attempt "new" has started after the list of needed attempts was created.
        assert_eq!(orphans.find(keys(&["live", "new", "dead"]), &keys(&["live"])), keys(&[]));
        let needed = keys(&["live", "new"]);
        assert_eq!(orphans.find(keys(&["live", "new", "dead"]), &needed), keys(&["dead"]));
        // If an item could not be removed, it is returned again.
        assert_eq!(orphans.find(keys(&["new", "dead"]), &keys(&["new"])), keys(&["dead"]));
        assert_eq!(orphans.find(keys(&["new"]), &keys(&[])), keys(&[]));
        assert_eq!(orphans.find(keys(&[]), &keys(&[])), keys(&[]));
    }
}
