//! Resource versions. They increase with every change of any object, and are the same on every
//! coordinator.
//!
//! One entry of the Raft log can change several objects. Each of these changes has its own version.
//! The last change of a log entry has the highest version of the entry, and only this version means
//! that the client knows all changes of the entry. If a watch resumes from another version, it
//! receives all changes of that entry again. A client may therefore see a change twice, but misses
//! none.
//!
//! Some clients compare versions as floating-point numbers. Versions are exact as such up to log
//! index 2^43.

use std::fmt;

use crate::status::Status;

/// The number of Kubernetes resource versions reserved for each Raft log entry.
const VERSIONS_PER_INDEX: u64 = 1024;

/// A resource version. It consists of the index of a Raft log entry, and the position of a change
/// in that entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourceVersion(u64);

impl ResourceVersion {
    /// Returns the resource version that follows all changes of a Raft log entry. It is used for
    /// lists and bookmarks.
    pub fn complete(index: u64) -> Self {
        ResourceVersion(
            index.saturating_mul(VERSIONS_PER_INDEX).saturating_add(VERSIONS_PER_INDEX - 1),
        )
    }

    /// Returns the resource version of one change within a Raft log entry.
    ///
    /// `position` is the change's zero-based index among the entry's `count` changes. This order
    /// must be the same on every coordinator. If there are more than 1024 changes, some share a
    /// version.
    pub fn of_change(index: u64, position: usize, count: usize) -> Self {
        if position + 1 >= count {
            return ResourceVersion::complete(index);
        }
        let position = (position as u64).min(VERSIONS_PER_INDEX - 2);
        ResourceVersion(index.saturating_mul(VERSIONS_PER_INDEX).saturating_add(position))
    }

    /// The index of the Raft log entry that the version belongs to.
    pub fn index(self) -> u64 {
        self.0 / VERSIONS_PER_INDEX
    }

    /// Returns the index of the last Raft log entry that this version fully covers. A watch from
    /// this version resumes after that entry.
    pub fn seen(self) -> u64 {
        if self.0 % VERSIONS_PER_INDEX == VERSIONS_PER_INDEX - 1 {
            self.index()
        } else {
            self.index().saturating_sub(1)
        }
    }

    /// Parses the version in a request. Returns `None` for an empty text and for `0`, which stand
    /// for any version.
    pub fn parse(text: &str) -> Result<Option<Self>, Status> {
        if text.is_empty() {
            return Ok(None);
        }
        let number = text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok());
        match number.flatten() {
            Some(0) => Ok(None),
            Some(number) => Ok(Some(ResourceVersion(number))),
            None => Err(Status::bad_request(format!(
                "resourceVersion: Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
            ))),
        }
    }
}

impl fmt::Display for ResourceVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_change_of_an_index_has_the_complete_version() {
        let versions: Vec<ResourceVersion> =
            (0..3).map(|at| ResourceVersion::of_change(7, at, 3)).collect();
        assert!(versions.is_sorted_by(|before, after| before < after));
        assert_eq!(versions[2], ResourceVersion::complete(7));
        assert_eq!(versions.iter().map(|it| it.seen()).collect::<Vec<_>>(), [6, 6, 7]);
        assert!(versions.iter().all(|it| it.index() == 7));
        assert!(
            ResourceVersion::complete(6) < versions[0]
                && ResourceVersion::complete(7) < ResourceVersion::of_change(8, 0, 2)
        );
        let many = ResourceVersion::of_change(7, 5000, 6000);
        assert!(many < ResourceVersion::complete(7) && many.seen() == 6);
    }

    #[test]
    fn formatted_versions_can_be_parsed() {
        let version = ResourceVersion::of_change(3, 0, 2);
        assert_eq!(ResourceVersion::parse(&version.to_string()), Ok(Some(version)));
        assert_eq!((ResourceVersion::parse(""), ResourceVersion::parse("0")), (Ok(None), Ok(None)));
        for text in ["-1", "+1", "1.0", "x", "99999999999999999999999"] {
            assert_eq!(ResourceVersion::parse(text).unwrap_err().code, 400, "{text}");
        }
        assert_eq!(
            ResourceVersion::parse("18446744073709551615").unwrap().unwrap().seen(),
            u64::MAX / 1024
        );
    }
}
