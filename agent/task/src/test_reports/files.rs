//! Finds test reports by glob patterns in the directories of an attempt.

use std::collections::HashSet;
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use tenon_blobs::SearchCost;
use tenon_confined::{Entry, Visit, Visitor, WalkEntry, WalkLimits};

use super::pattern::Pattern;
use super::start_time::StartTime;
use crate::task_files::WritableMounts;

/// The limits for the search of one pattern.
const LIMITS: WalkLimits = WalkLimits { depth: 256, entries: 2_000_000 };
/// The [`SearchCost`] of examining a file, and of parsing or resolving one byte of a path.
const ENTRY_COST: u64 = 100;
/// The maximum total length in bytes of the paths of the reports, and of the links to search.
const MAX_PATH_BYTES: usize = 8 << 20;
/// The maximum number of warnings that the search for test reports produces.
const MAX_WARNINGS: usize = 100;
/// The maximum size of a single test report, in bytes.
const MAX_REPORT_BYTES: u64 = 32 << 20;

/// The files among which test reports are searched.
pub struct TaskFiles {
    pub mounts: WritableMounts,
    /// The working directories of the steps.
    pub working_dirs: HashSet<String>,
    pub start: StartTime,
    /// The start and end of each period from which the reports of other tasks count, including the
    /// kept tasks of a rerun. Empty for a repeated attempt, which cannot distinguish these reports
    /// from those of its predecessors.
    pub earlier_tasks: Vec<(SystemTime, SystemTime)>,
}

/// The result of a search for test reports.
#[derive(Default)]
pub struct FoundReports {
    /// The sorted paths of the reports in the containers.
    pub paths: Vec<String>,
    pub warnings: Vec<String>,
    /// The reason why the search has ended early.
    pub error: Option<io::Error>,
}

impl TaskFiles {
    /// Finds the files that match the patterns and are not stale.
    ///
    /// Relative patterns are searched in all working directories of the steps. Without a match
    /// there, they are searched in the workspaces and then in the results, up to the first match.
    pub fn find_reports(&self, patterns: &str) -> FoundReports {
        let mut search = Search::default();
        let mut patterns = patterns.split([',', ' ', '\n']).filter(|pattern| !pattern.is_empty());
        let error = patterns.try_for_each(|pattern| search.add_pattern(self, pattern)).err();
        search.paths.sort();
        FoundReports { paths: search.paths, warnings: search.warnings, error }
    }

    /// Returns the content of a test report, or an error message if the file cannot be read.
    pub fn read_report(&self, path: &str) -> Result<Vec<u8>, String> {
        let (mount, rest) = self.mounts.find(path).ok_or("it is not in a volume")?;
        match mount.open_directory().and_then(|mount| mount.read(rest, MAX_REPORT_BYTES)) {
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                Err(format!("it is larger than {} MiB", MAX_REPORT_BYTES >> 20))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns whether this attempt or an earlier task of its run has written a file.
    fn is_current(&self, path: &str, file: &Metadata) -> bool {
        let is_of_run = file.modified().is_ok_and(|modified| {
            self.earlier_tasks.iter().any(|(from, until)| *from < modified && modified <= *until)
        });
        // The files in a cached directory can get new times when they are restored.
        let cache = || self.mounts.find(path).and_then(|(mount, _)| self.mounts.start_time(mount));
        self.start.precedes(file) || (is_of_run && cache().is_none())
    }

    /// Opens a path of the containers. Links cannot leave their mount.
    fn open(&self, path: &str, cost: &mut SearchCost) -> io::Result<Entry> {
        cost.add(ENTRY_COST * path.len() as u64);
        let (mount, rest) = self.mounts.find(path).ok_or(ErrorKind::NotFound)?;
        mount.open_directory()?.find(rest)
    }
}

#[derive(Default)]
struct Search {
    paths: Vec<String>,
    warnings: Vec<String>,
    /// The devices and inodes of the reports, so that none is counted twice.
    known_files: HashSet<(u64, u64)>,
    path_bytes: usize,
    cost: SearchCost,
    /// Whether the current pattern has matched a report.
    has_match: bool,
    /// The first file that matches the current pattern, but is stale.
    stale: Option<String>,
}

impl Search {
    fn add_pattern(&mut self, files: &TaskFiles, pattern: &str) -> io::Result<()> {
        self.has_match = false;
        // Names such as `[id]` are common, so brackets are only wildcards if no such name exists.
        self.search_bases(files, pattern, &['*', '?'])?;
        if !self.has_match && pattern.contains('[') {
            self.search_bases(files, pattern, &['*', '?', '['])?;
        }
        if let Some(path) = self.stale.take() {
            self.warn(format!(
                "test reports from before this run or retry are ignored, such as {path}"
            ));
        } else if !self.has_match {
            self.warn(format!("no test report matches {pattern}"));
        }
        Ok(())
    }

    fn search_bases(
        &mut self,
        files: &TaskFiles,
        pattern: &str,
        wildcards: &[char],
    ) -> io::Result<()> {
        let root = [String::new()];
        let bases: &[String] = if pattern.starts_with('/') { &root } else { &files.mounts.bases };
        for base in bases {
            if self.has_match && !files.working_dirs.contains(base) {
                break;
            }
            self.charge(ENTRY_COST * (base.len() + pattern.len()) as u64)?;
            if let Some(pattern) = Pattern::parse(&format!("{base}/{pattern}"), wildcards) {
                self.walk(files, &pattern)?;
            }
        }
        Ok(())
    }

    fn walk(&mut self, files: &TaskFiles, pattern: &Pattern) -> io::Result<()> {
        let mut pending = vec![(pattern.directory.clone(), vec![0])];
        while let Some((root, positions)) = pending.pop() {
            let opened = files.open(&root, &mut self.cost).and_then(Entry::into_directory);
            let Ok(directory) = opened else { continue };
            let positions = vec![positions];
            let mut walk =
                PatternWalk { search: self, files, pattern, root, positions, links: &mut pending };
            directory.walk(LIMITS, &mut walk)?;
        }
        Ok(())
    }

    fn charge(&mut self, cost: u64) -> io::Result<()> {
        self.cost.add(cost);
        self.cost.check().map_err(io::Error::other)
    }

    /// Counts a path that stays in memory.
    fn keep(&mut self, path: &str) -> io::Result<String> {
        self.path_bytes += path.len();
        if self.path_bytes > MAX_PATH_BYTES {
            let limit = MAX_PATH_BYTES >> 20;
            return Err(io::Error::other(format!("their paths exceed the limit of {limit} MiB")));
        }
        Ok(path.to_owned())
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(warning);
        }
    }
}

/// The search for one pattern below one directory.
struct PatternWalk<'a> {
    search: &'a mut Search,
    files: &'a TaskFiles,
    pattern: &'a Pattern,
    /// The path of the directory in the containers.
    root: String,
    /// For the root and each entered directory, the positions in the pattern for its entries.
    positions: Vec<Vec<usize>>,
    /// The links that match a directory of the pattern other than `**`, with their positions.
    links: &'a mut Vec<(String, Vec<usize>)>,
}

impl PatternWalk<'_> {
    fn path_in_container(&self, path: &Path) -> String {
        format!("{}/{}", self.root.trim_end_matches('/'), path.display())
    }

    fn add_report(&mut self, path: String, entry: &WalkEntry<'_>) -> io::Result<()> {
        let search = &mut *self.search;
        let target = entry.metadata.is_symlink().then(|| self.files.open(&path, &mut search.cost));
        let target = target.and_then(Result::ok);
        let metadata = target.as_ref().map_or(entry.metadata, |target| &target.metadata);
        if metadata.is_dir() {
            return Ok(());
        }
        if !self.files.is_current(&path, metadata) {
            search.stale.get_or_insert(path);
            return Ok(());
        }
        search.has_match = true;
        if search.known_files.insert((metadata.dev(), metadata.ino())) {
            let path = search.keep(&path)?;
            search.paths.push(path);
        }
        Ok(())
    }
}

impl Visitor for PatternWalk<'_> {
    fn enter(&mut self, entry: &WalkEntry<'_>) -> io::Result<Visit> {
        let path = self.path_in_container(entry.path);
        self.search.charge(ENTRY_COST + path.len() as u64)?;
        let Some(positions) = self.positions.last() else { return Ok(Visit::Skip) };
        let progress =
            self.pattern.advance(positions, entry.name.as_bytes(), &mut self.search.cost);
        if !entry.metadata.is_dir() {
            if entry.metadata.is_symlink() && !progress.advanced.is_empty() {
                self.links.push((self.search.keep(&path)?, progress.advanced));
            }
            if progress.is_complete {
                self.add_report(path, entry)?;
            }
            return Ok(Visit::Skip);
        }
        let mut positions = [progress.advanced, progress.repeated].concat();
        if positions.is_empty() {
            return Ok(Visit::Skip);
        }
        positions.sort_unstable();
        positions.dedup();
        self.positions.push(positions);
        let mount = self.files.mounts.find(&path).filter(|(_, rest)| rest.is_empty());
        let mounted = mount.and_then(|(mount, _)| mount.open_directory().ok());
        Ok(mounted.map_or(Visit::Enter, Visit::Substitute))
    }

    fn leave(&mut self, _directory: &WalkEntry<'_>) -> io::Result<()> {
        self.positions.pop();
        Ok(())
    }

    fn unreadable(&mut self, path: &Path, error: io::Error) -> io::Result<()> {
        let path = self.path_in_container(path);
        self.search.warn(format!("cannot search {path} for test reports: {error}"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::pod::Bind;

    fn task_files(mounts: WritableMounts) -> TaskFiles {
        let working_dirs = mounts.bases.iter().cloned().collect();
        TaskFiles { mounts, working_dirs, start: StartTime(UNIX_EPOCH), earlier_tasks: Vec::new() }
    }

    #[test]
    fn each_new_report_is_found_once() {
        let dir = tempfile::tempdir().unwrap();
        let deep = format!("z/{}r.xml", "d/".repeat(20));
        for file in ["api/r.xml", "node_modules/0", "web/r.xml", &deep] {
            std::fs::create_dir_all(dir.path().join(file).parent().unwrap()).unwrap();
            std::fs::write(dir.path().join(file), "").unwrap();
        }
        let module = |number: u32| dir.path().join(format!("node_modules/{number}"));
        (1..10_500).for_each(|number| std::fs::hard_link(module(0), module(number)).unwrap());
        std::os::unix::fs::symlink("api", dir.path().join("link")).unwrap();
        let binds = vec![Bind::new(dir.path().to_owned(), "/w", false)];
        let bases = vec!["/w/api".to_owned(), "/w/web".to_owned()];
        let mut files = task_files(WritableMounts { binds, bases, ..Default::default() });
        for (pattern, count) in
            [("r.xml", 2), ("/w/**/r.xml", 3), ("../l*/r.xml", 1), ("/w/l*/r.xml r.xml", 2)]
        {
            assert_eq!(files.find_reports(pattern).paths.len(), count, "{pattern}");
        }
        files.start = StartTime(SystemTime::now() + Duration::from_secs(2));
        let found = files.find_reports("r.xml");
        assert!(found.paths.is_empty() && found.warnings[0].contains("before this run"));
        let (start, yesterday) = (files.start.0, files.start.0 - Duration::from_hours(24));
        for (periods, count) in [
            (vec![(UNIX_EPOCH, start)], 2),
            (vec![(start, start)], 0),
            // In a rerun, a report counts unless it was written after the end of the kept tasks.
            (vec![(yesterday, start), (start, start)], 2),
            (vec![(UNIX_EPOCH, yesterday), (start, start)], 0),
        ] {
            files.earlier_tasks = periods;
            assert_eq!(files.find_reports("r.xml").paths.len(), count, "reports of other tasks");
        }
    }

    #[test]
    fn patterns_match_only_files_of_the_task() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("source");
        std::fs::create_dir_all(root.join("a/target/reports")).unwrap();
        std::fs::write(root.join("a/target/reports/one.xml"), "<a/>").unwrap();
        std::fs::write(root.join("a/target/reports/two.tap"), "1..0").unwrap();
        std::fs::write(dir.path().join("outside.xml"), "<secret/>").unwrap();
        std::os::unix::fs::symlink("../outside.xml", root.join("away.xml")).unwrap();
        let places = WritableMounts {
            binds: vec![Bind::new(root, "/workspace/source", false)],
            bases: vec!["/elsewhere".to_owned(), "/workspace/source".to_owned()],
            ..WritableMounts::default()
        };
        let files = task_files(places);
        let names = |patterns: &str| {
            let found = files.find_reports(patterns);
            let texts =
                found.paths.iter().map(|path| (path.clone(), files.read_report(path).is_ok()));
            (texts.collect::<Vec<_>>(), found.warnings.len())
        };
        let one = ("/workspace/source/a/target/reports/one.xml".to_owned(), true);
        assert_eq!(names("a/target/reports/*.xml"), (vec![one.clone()], 0));
        assert_eq!(names("**/reports/o?e.*, /workspace/source/a/target/reports/one.xml").0, [one]);
        assert_eq!(names("**/*.*").0.len(), 3);
        assert_eq!(names("away.xml"), (vec![("/workspace/source/away.xml".to_owned(), false)], 0));
        assert_eq!(names("../outside.xml /etc/* nothing.xml"), (Vec::new(), 3));
        assert_eq!(names(&"nothing.xml ".repeat(1_000)), (Vec::new(), MAX_WARNINGS));
    }

    #[test]
    fn classes_match_unless_a_name_contains_the_brackets() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["[id]/a.xml", "i/a.xml", "i/7.xml", "{x}\\.tap", "éüé.txt", "üüé.txt"] {
            std::fs::create_dir_all(dir.path().join(file).parent().unwrap()).unwrap();
            std::fs::write(dir.path().join(file), "").unwrap();
        }
        let binds = vec![Bind::new(dir.path().to_owned(), "/w", false)];
        let places = WritableMounts { binds, bases: vec!["/w".to_owned()], ..Default::default() };
        let files = task_files(places);
        for (pattern, expected) in [
            ("[id]/*.xml", "/w/[id]/a.xml"),
            ("[h-j]/[0-9].xml", "/w/i/7.xml"),
            ("**/**/[!a].xml", "/w/i/7.xml"),
            ("i/**", "/w/i/7.xml /w/i/a.xml"),
            ("{x}\\.*", "/w/{x}\\.tap"),
            ("é*.txt", "/w/éüé.txt"),
        ] {
            assert_eq!(files.find_reports(pattern).paths.join(" "), expected, "{pattern}");
        }
    }
}
