//! Finds test reports by glob patterns in the directories of an attempt.

use std::io::ErrorKind;

use super::encoding::decode;
use crate::pod::Bind;
use crate::task_files::WritableMounts;

/// The maximum number of files and directories that are examined in a search for test reports.
const MAX_ENTRIES: usize = 20_000;
/// The maximum number of test reports that are read after a task.
const MAX_REPORTS: usize = 1_000;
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
        for base in bases {
            search(places, &format!("{base}/{pattern}"), &mut left, &mut found);
            if found.len() > before {
                break;
            }
        }
        if found.len() == before {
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

/// Searches for files that match a pattern with an absolute path.
fn search(places: &WritableMounts, pattern: &str, left: &mut usize, found: &mut Vec<ReportFile>) {
    let parts: Vec<&str> = pattern.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let fixed = parts.iter().take_while(|part| !part.contains(['*', '?'])).count();
    // The last part is the file name, even if it contains no wildcard.
    let fixed = fixed.min(parts.len().saturating_sub(1));
    let directory = format!("/{}", parts[..fixed].join("/"));
    if parts.is_empty() || parts.contains(&"..") {
        return;
    }
    if let Some((mount, rest)) = places.find(&directory) {
        let walk = DirectorySearch { mount, directory: &directory, rest: &rest };
        walk.visit("", &parts[fixed..], MAX_DEPTH, left, found);
    }
}

struct DirectorySearch<'a> {
    mount: &'a Bind,
    /// The path in containers of the directory in which the search starts.
    directory: &'a str,
    /// The path of the directory in which the search starts, relative to the mount.
    rest: &'a str,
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
        let Ok(mount) = self.mount.open_directory() else { return };
        let Ok(directory) = mount.subdirectory(format!("{}/{below}", self.rest)) else { return };
        let mut names: Vec<(String, bool)> = Vec::new();
        for (name, metadata) in directory.entries().into_iter().flatten() {
            if *left == 0 {
                break;
            }
            *left -= 1;
            names.extend(name.into_string().ok().map(|name| (name, metadata.is_dir())));
        }
        names.sort();
        for (name, is_dir) in names {
            let path = if below.is_empty() { name.clone() } else { format!("{below}/{name}") };
            match *part {
                "**" if is_dir => self.visit(&path, parts, depth - 1, left, found),
                "**" => {}
                part if !matches_pattern(part, &name) => {}
                _ if !next.is_empty() => self.visit(&path, next, depth - 1, left, found),
                _ if !is_dir => found.push(ReportFile {
                    name: format!("{}/{path}", self.directory.trim_end_matches('/')),
                    mount: self.mount.clone(),
                    path: format!("{}/{path}", self.rest),
                }),
                _ => {}
            }
        }
    }
}

/// Returns whether a name matches a pattern with the wildcards `*` and `?`.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) =
        (pattern.chars().collect(), name.chars().collect());
    let (mut at, mut of) = (0, 0);
    // The position after the last `*`, from which the comparison continues if the `*` must match
    // more characters.
    let mut star = None;
    while of < name.len() {
        match pattern.get(at) {
            Some('*') => {
                star = Some((at + 1, of));
                at += 1;
            }
            Some(wanted) if *wanted == '?' || *wanted == name[of] => (at, of) = (at + 1, of + 1),
            _ => match star {
                Some((after, taken)) => {
                    star = Some((after, taken + 1));
                    (at, of) = (after, taken + 1);
                }
                None => return false,
            },
        }
    }
    pattern[at..].iter().all(|rest| *rest == '*')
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
    }
}
