//! Selects the changed files that are not fetched if all of them together are too large.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_blobs::{Ignore, SearchCost};

use crate::archive::open_workspace;

const IGNORE_FILE: &str = ".tenonignore";
/// The maximum size of a `.tenonignore` file, in bytes.
const MAX_IGNORE_FILE_BYTES: u64 = 1 << 20;
/// The maximum number of groups of adjacent files that are omitted. Each becomes part of a script.
const MAX_RANGES: usize = 2_000;

/// Returns a script for `sed` that deletes the ignored files from `list`. It is empty if there are
/// none. Each line of `list` is a path that starts with the index of one of the `directories`.
///
/// The script only contains line numbers, because steps choose the names.
pub(super) fn omit_script(list: &[u8], directories: &[PathBuf]) -> io::Result<String> {
    let rules = directories.iter().map(|path| read_rules(path)).collect::<io::Result<Vec<_>>>()?;
    let mut cost = SearchCost::default();
    let mut ranges: Vec<RangeInclusive<usize>> = Vec::new();
    for (line, number) in list.split(|byte| *byte == b'\n').zip(1..) {
        cost.check().map_err(|error| io::Error::other(format!("{IGNORE_FILE}: {error}")))?;
        if !is_ignored(Path::new(OsStr::from_bytes(line)), &rules, &mut cost) {
            continue;
        }
        match ranges.last_mut() {
            Some(last) if *last.end() + 1 == number => *last = *last.start()..=number,
            _ => ranges.push(number..=number),
        }
    }
    ranges.sort_by_key(|range| std::cmp::Reverse(range.end() - range.start()));
    let ranges = ranges.iter().take(MAX_RANGES);
    Ok(ranges
        .map(|range| format!("{},{}d", range.start(), range.end()))
        .collect::<Vec<_>>()
        .join(";"))
}

fn read_rules(directory: &Path) -> io::Result<Ignore> {
    match open_workspace(directory)?.read(IGNORE_FILE, MAX_IGNORE_FILE_BYTES) {
        Ok(text) => Ignore::parse(&text).map_err(|error| io::Error::other(error.to_string())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Ignore::default()),
        Err(error) => Err(error),
    }
}

fn is_ignored(path: &Path, rules: &[Ignore], cost: &mut SearchCost) -> bool {
    let mut parts = path.components();
    let index = parts.next().and_then(|part| part.as_os_str().to_str()?.parse::<usize>().ok());
    let Some(rules) = index.and_then(|index| rules.get(index)) else { return false };
    let file = parts.as_path();
    let mut paths = file.ancestors().filter(|path| !path.as_os_str().is_empty());
    paths.any(|path| rules.decide(path, path != file, cost) == Some(true))
}
