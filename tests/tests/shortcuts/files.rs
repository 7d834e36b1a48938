//! Writes sources, and compares the files that runs have left.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::operation::{ENVIRONMENT, OBJECTS, TOOL_CACHES};
use super::scenario::{SOURCE_DIRECTORIES, Sources};

/// A description of each file, link and directory, by path.
pub type Listing = BTreeMap<String, String>;

/// Replaces the sources in a directory, and keeps the outputs of earlier runs.
pub fn write_sources(directory: &Path, sources: &Sources) {
    for name in SOURCE_DIRECTORIES {
        let path = directory.join(name);
        if path.exists() {
            fs::remove_dir_all(&path).unwrap();
        }
        fs::create_dir_all(path).unwrap();
    }
    for (name, text) in sources {
        let path = directory.join(name);
        fs::write(&path, format!("{text}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    }
}

/// Lists a directory. Omits everything that can depend on the order of independent tasks: times,
/// the modes of directories, and caches. Caches are tested through the outputs of their tools.
pub fn list(root: &Path) -> Listing {
    let mut listing = Listing::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            if name == OBJECTS || name == ENVIRONMENT || TOOL_CACHES.contains(&name.as_str()) {
                continue;
            }
            let metadata = path.symlink_metadata().unwrap();
            let description = if metadata.is_dir() {
                directories.push(path);
                "directory".to_owned()
            } else if metadata.is_symlink() {
                format!("link to {}", fs::read_link(path).unwrap().display())
            } else {
                let content = fs::read_to_string(path).unwrap();
                let text = content.trim_start_matches('\0');
                let zeros = content.len() - text.len();
                let mode = metadata.permissions().mode() & 0o7777;
                format!("mode {mode:o}, {zeros} zeros, {text:?}")
            };
            listing.insert(name, description);
        }
    }
    listing
}

/// Returns one line for each path that differs.
pub fn differences(plain: &Listing, actual: &Listing) -> Vec<String> {
    let paths: BTreeSet<&String> = plain.keys().chain(actual.keys()).collect();
    let differing = paths.into_iter().filter(|path| plain.get(*path) != actual.get(*path));
    let describe = |path: &String| {
        let [plain, actual] =
            [plain, actual].map(|listing| listing.get(path).map_or("nothing", String::as_str));
        format!("{path}: the plain run has {plain}, but this one has {actual}")
    };
    differing.map(describe).collect()
}
