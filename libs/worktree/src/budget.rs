//! Limits the memory and time for all Git files in a directory tree. A step can create any number
//! of repositories and ignore files there.

use std::io::{self, Read as _};
use std::path::Path;

use tenon_blobs::{Ignore, SearchCost};
use tenon_confined::ConfinedDir;
use tenon_limits::{Limit, Meter};

/// The limit for the files that are read, the paths of all indexes, and all compiled patterns.
const MAX_BYTES: Limit = Limit::bytes("the Git indexes and ignore files of a project", 256 << 20);
/// The charge for patterns that exceed their own limit, because they were partly compiled.
const REFUSED_PATTERN_BYTES: usize = 32 << 20;

/// The resources that have been used, including the first charge that did not fit.
pub struct Budget {
    bytes: Meter,
    /// Counts the comparisons between paths and ignore patterns, which have their own limit.
    pub search: SearchCost,
    /// The reason why some rules or tracked files are unknown, if any are.
    pub problem: Option<String>,
    /// Whether Git may use an ignore file that was not read.
    pub has_unread_excludes: bool,
}

impl Default for Budget {
    fn default() -> Budget {
        let bytes = Meter::new(MAX_BYTES);
        Budget { bytes, search: SearchCost::default(), problem: None, has_unread_excludes: false }
    }
}

impl Budget {
    pub fn is_exceeded(&self) -> bool {
        self.bytes.check_room(0).is_err() || self.search.check().is_err()
    }

    /// Charges a number of bytes. Returns `None` if this exceeds the budget.
    pub fn charge(&mut self, bytes: usize) -> Option<()> {
        self.bytes.charge(bytes).and(self.search.check()).ok()
    }

    /// Reads a regular file, whose absolute path must not contain links.
    pub fn read(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let entry = ConfinedDir::open(Path::new("/"))?.find_without_links(path)?;
        let file = entry.open_file()?;
        let length = file.metadata()?.len();
        self.charge(usize::try_from(length).unwrap_or(usize::MAX))
            .ok_or(io::ErrorKind::FileTooLarge)?;
        let mut bytes = Vec::new();
        file.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Compiles the patterns of an ignore file. If there are too many, they ignore nothing.
    pub fn compile(&mut self, text: &[u8]) -> Ignore {
        let patterns = Ignore::parse(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text));
        if let Err(error) = &patterns {
            self.problem = Some(format!("cannot use an ignore file: {error}"));
        }
        let bytes = patterns.as_ref().map(Ignore::memory_bytes);
        self.charge(bytes.unwrap_or(REFUSED_PATTERN_BYTES)).and(patterns.ok()).unwrap_or_default()
    }
}
