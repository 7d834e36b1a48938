//! Finds test reports by glob patterns in the directories of an attempt.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;

use tenon_blobs::{Globs, SearchCost};

use super::encoding::decode;
use crate::pod::Bind;
use crate::task_files::WritableMounts;

/// The maximum number of files and directories that are examined in a search for test reports.
const MAX_ENTRIES: usize = 20_000;
/// The length of a pattern, in bytes, that counts as one further examined entry.
const BYTES_PER_ENTRY: usize = 64;
/// The maximum number of test reports that are read after a task.
const MAX_REPORTS: usize = 1_000;
/// The maximum number of warnings about patterns without a match.
const MAX_UNMATCHED: usize = 100;
/// The maximum size of a single test report, in bytes.
const MAX_REPORT_BYTES: u64 = 32 << 20;
/// The maximum depth of subdirectories in which test reports are searched.
const MAX_DEPTH: usize = 16;

/// A test report that was found by a pattern.
pub struct ReportFile {
    /// The path of the report in the container.
    pub name: String,
    mount: Bind,
    /// The path of the report relative to the mount.
    path: String,
}

impl ReportFile {
    /// Returns the text of the test report, or an error message if the file cannot be read.
    pub fn text(&self) -> Result<String, String> {
        let mount = self.mount.open_directory();
        match mount.and_then(|mount| mount.read(&self.path, MAX_REPORT_BYTES)) {
            Ok(bytes) => Ok(decode(&bytes)),
            Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                Err(format!("it is larger than {} MiB", MAX_REPORT_BYTES >> 20))
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Returns all test reports that match the patterns, sorted by name.
///
/// Relative patterns are searched in the working directories of the steps, then in the workspaces,
/// and then in the results. Only the first directory with a match is used.
pub fn find(
    patterns: &str,
    places: &WritableMounts,
    warnings: &mut Vec<String>,
) -> Vec<ReportFile> {
    let mut found = Vec::new();
    let mut left = MAX_ENTRIES;
    for pattern in patterns.split([',', ' ', '\n']).filter(|pattern| !pattern.is_empty()) {
        let before = found.len();
        let (none, is_absolute) = ([String::new()], pattern.starts_with('/'));
        let bases: &[String] = if is_absolute { &none } else { &places.bases };
        // Names such as `[id]` are common, so brackets are only wildcards if no such name exists.
        let wildcards = ["*?"].into_iter().chain(pattern.contains('[').then_some("*?["));
        for (wildcards, base) in wildcards.flat_map(|set| bases.iter().map(move |base| (set, base)))
        {
            if left == 0 {
                break;
            }
            left -= left.min(1 + (base.len() + pattern.len()) / BYTES_PER_ENTRY);
            search(places, &format!("{base}/{pattern}"), wildcards, &mut left, &mut found);
            if found.len() > before {
                break;
            }
        }
        if found.len() == before && warnings.len() < MAX_UNMATCHED {
            warnings.push(format!("no test report matches {pattern}"));
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found.dedup_by(|one, other| one.name == other.name);
    if found.len() > MAX_REPORTS || left == 0 {
        let count = found.len();
        found.truncate(MAX_REPORTS);
        warnings.push(format!(
            "there are too many test reports: only {} of at least {count} were read",
            found.len()
        ));
    }
    found
}

/// Searches for files that match a pattern with an absolute path. Only the characters in
/// `wildcards` have a special meaning.
fn search(
    places: &WritableMounts,
    pattern: &str,
    wildcards: &str,
    left: &mut usize,
    found: &mut Vec<ReportFile>,
) {
    let mut parts: Vec<&str> =
        pattern.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    parts.dedup_by(|one, other| *one == "**" && *other == "**");
    if parts.last() == Some(&"**") {
        parts.push("*");
    }
    let fixed = parts.iter().take_while(|part| !part.contains(|c| wildcards.contains(c))).count();
    // The last part is the file name, even if it contains no wildcard.
    let fixed = fixed.min(parts.len().saturating_sub(1));
    let directory = format!("/{}", parts[..fixed].join("/"));
    if parts.is_empty() || parts.contains(&"..") || *left == 0 {
        return;
    }
    let Some((mount, rest)) = places.find(&directory) else { return };
    let parts = &parts[fixed..];
    // Compiling the patterns counts as work too.
    *left = left.saturating_sub(parts.len());
    let to_glob = |part: &&str| {
        let glob = part.replace('\\', "\\\\");
        if wildcards.contains('[') { glob } else { glob.replace('[', "\\[") }
    };
    let globs = parts.iter().rev().map(|part| Globs::new([to_glob(part)]));
    let Ok(globs) = globs.collect() else { return };
    let walk = DirectorySearch { places, mount, directory: &directory, rest: &rest, globs };
    walk.visit("", parts, MAX_DEPTH, left, found);
}

struct DirectorySearch<'a> {
    places: &'a WritableMounts,
    mount: &'a Bind,
    /// The path in containers of the directory in which the search starts.
    directory: &'a str,
    /// The path of the directory in which the search starts, relative to the mount.
    rest: &'a str,
    /// The patterns for the names below this directory, starting with the file name.
    globs: Vec<Globs>,
}

impl DirectorySearch<'_> {
    fn visit(
        &self,
        below: &str,
        parts: &[&str],
        depth: usize,
        left: &mut usize,
        found: &mut Vec<ReportFile>,
    ) {
        let Some((part, next)) = parts.split_first().filter(|_| depth > 0) else { return };
        if *part == "**" {
            self.visit(below, next, depth, left, found);
        }
        let cache = self.places.find(&format!("{}/{below}", self.directory));
        let cache = cache.filter(|(mount, _)| self.places.start_time(mount).is_some());
        let (mount, rest) = cache.unwrap_or((self.mount, format!("{}/{below}", self.rest)));
        let Ok(directory) = mount.open_directory().and_then(|it| it.subdirectory(&rest)) else {
            return;
        };
        let started = self.places.start_time(mount);
        let mut names: Vec<(String, bool)> = Vec::new();
        for (name, metadata) in directory.entries().into_iter().flatten() {
            if *left == 0 {
                break;
            }
            *left -= 1;
            // A cached directory can contain the reports of earlier runs.
            let changed = (metadata.ctime(), metadata.ctime_nsec());
            if !metadata.is_dir() && started.is_some_and(|started| changed <= started) {
                continue;
            }
            names.extend(name.into_string().ok().map(|name| (name, metadata.is_dir())));
        }
        names.sort();
        // Each entry is compared with only one name, so the limit for entries also limits this cost.
        let cost = &mut SearchCost::default();
        for (name, is_dir) in names {
            let path = if below.is_empty() { name.clone() } else { format!("{below}/{name}") };
            match *part {
                "**" if is_dir => self.visit(&path, parts, depth - 1, left, found),
                "**" => {}
                _ if self.globs[next.len()].matching(name.as_bytes(), cost).is_empty() => {}
                _ if !next.is_empty() => self.visit(&path, next, depth - 1, left, found),
                _ if !is_dir => found.push(ReportFile {
                    name: format!("{}/{path}", self.directory.trim_end_matches('/')),
                    mount: mount.clone(),
                    path: format!("{rest}/{name}"),
                }),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let names = |patterns: &str| {
            let mut warnings = Vec::new();
            let found = find(patterns, &places, &mut warnings);
            let texts = found.iter().map(|it| (it.name.clone(), it.text().is_ok()));
            (texts.collect::<Vec<_>>(), warnings.len())
        };
        let one = ("/workspace/source/a/target/reports/one.xml".to_owned(), true);
        assert_eq!(names("a/target/reports/*.xml"), (vec![one.clone()], 0));
        assert_eq!(names("**/reports/o?e.*, /workspace/source/a/target/reports/one.xml").0, [one]);
        assert_eq!(names("**/*.*").0.len(), 3);
        assert_eq!(names("away.xml"), (vec![("/workspace/source/away.xml".to_owned(), false)], 0));
        assert_eq!(names("../outside.xml /etc/* nothing.xml"), (Vec::new(), 3));
        assert_eq!(names(&"nothing.xml ".repeat(1_000)), (Vec::new(), MAX_UNMATCHED));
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
        for (pattern, expected) in [
            ("[id]/*.xml", "/w/[id]/a.xml"),
            ("[h-j]/[0-9].xml", "/w/i/7.xml"),
            ("**/**/[!a].xml", "/w/i/7.xml"),
            ("i/**", "/w/i/7.xml /w/i/a.xml"),
            ("{x}\\.*", "/w/{x}\\.tap"),
            ("é*.txt", "/w/éüé.txt"),
        ] {
            let found = find(pattern, &places, &mut Vec::new());
            let names: Vec<&str> = found.iter().map(|report| report.name.as_str()).collect();
            assert_eq!(names.join(" "), expected, "{pattern}");
        }
    }
}
