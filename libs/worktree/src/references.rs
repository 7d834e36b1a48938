//! Selects the branches, tags and settings of a repository for a new Git directory.
//!
//! All of them are read at once, so that they never name an object that Git writes later.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_confined::{ConfinedDir, SelectedEntry, Selection, Visit, WalkEntry};

use crate::entry_list::{EntryList, is_lock, unless_missing};
use crate::packed_refs::PackedRefs;
use crate::{CopyLimits, GitConfig, GitDirectories, write_selection};

const FORMAT_SETTINGS: [&str; 2] = ["extensions.objectformat", "extensions.refstorage"];
const KNOWN_FORMATS: [&str; 4] = ["sha1", "sha256", "files", "reftable"];
const MAX_CONFIG_BYTES: u64 = 16 << 20;
/// No clone has this reference. It stays in the format reftable.
const STASH: &str = "refs/stash";

/// Fills the empty directory `git_dir` with everything but objects and the index. `edit_config` must
/// remove all settings that can name files or programs; the repository's format is always kept. Fails
/// if the repository belongs to another working tree.
pub fn copy_references(
    original: &GitDirectories,
    git_dir: &Path,
    limits: CopyLimits,
    edit_config: impl FnOnce(&mut GitConfig),
) -> io::Result<()> {
    let mut list = EntryList::new(&original.common, limits, &|| false);
    select_references(original, Path::new(""), &mut list, edit_config)?;
    list.sort_from(0);
    write_selection(&Selection { root: original.common.clone(), entries: list.entries }, git_dir)
}

/// Like [`copy_references`], but adds unsorted entries below `git_dir` to a list. Returns the directory
/// in which Git expects `objects`.
pub(crate) fn select_references(
    original: &GitDirectories,
    git_dir: &Path,
    list: &mut EntryList<'_>,
    edit_config: impl FnOnce(&mut GitConfig),
) -> io::Result<PathBuf> {
    let own = ConfinedDir::open_without_links(&original.own)?;
    let common = ConfinedDir::open_without_links(&original.common)?;
    let mut config = read_config(&common, "config")?;
    config.0.extend(read_config(&own, "config.worktree")?.0);
    check_ownership(original, &config)?;
    let formats = read_formats(&config)?;
    let has_tables = config.get("extensions.refstorage") == Some("reftable");
    let head = own.find_without_links("HEAD")?;
    let head_text = list.read(&head)?;
    let generate = |path, content| SelectedEntry::generated(path, content, &head.metadata);
    let mut shared = git_dir.to_owned();
    // The reference tables of a linked worktree cannot be merged with the shared ones.
    if has_tables && original.own != original.common {
        shared.push("common");
        list.push(SelectedEntry::directory(shared.clone()))?;
        list.push(generate(git_dir.join("commondir"), b"common\n".to_vec()))?;
        select_contents(&own, &["reftable"], git_dir, list)?;
        select_contents(&common, &["HEAD"], &shared, list)?;
    }
    if has_tables {
        select_contents(&common, &["refs", "reftable"], &shared, list)?;
    } else {
        let branch = head_text.strip_prefix(b"ref:").unwrap_or_default().trim_ascii();
        let id_digits =
            if config.get("extensions.objectformat") == Some("sha256") { 64 } else { 40 };
        let packed = pack_references(&common, branch, id_digits, &shared, list)?;
        list.push(generate(shared.join("packed-refs"), packed.encode()))?;
    }
    select_contents(&common, &["shallow"], &shared, list)?;
    list.push(generate(git_dir.join("HEAD"), head_text))?;
    edit_config(&mut config);
    config.0.extend(formats);
    list.push(generate(shared.join("config"), config.to_string().into_bytes()))?;
    Ok(shared)
}

/// Adds the references that need their own files, and returns the others. As in a clone, the current
/// `branch` has a file.
fn pack_references(
    common: &ConfinedDir,
    branch: &[u8],
    id_digits: usize,
    git_dir: &Path,
    list: &mut EntryList<'_>,
) -> io::Result<PackedRefs> {
    for name in ["refs", "refs/heads", "refs/tags"] {
        list.push(SelectedEntry::directory(git_dir.join(name)))?;
    }
    let mut packed = PackedRefs::default();
    // `git pack-refs` removes a file only after it has packed it, so the files are read first.
    if let Some(references) = unless_missing(common.find_without_links("refs"))? {
        references.into_directory()?.walk(list.walk_limits(), &mut |entry: &WalkEntry<'_>| {
            let name = Path::new("refs").join(entry.path);
            if is_lock(&name) || name == Path::new(STASH) {
                return Ok(Visit::Skip);
            }
            if !entry.metadata.is_dir()
                && let Some(file) = unless_missing(entry.open())?
            {
                let (bytes, content) = (name.as_os_str().as_bytes(), list.read(&file)?);
                if bytes == branch || !packed.add_loose(bytes, &content, id_digits) {
                    for parent in name.ancestors().skip(1).take(entry.depth) {
                        list.push(SelectedEntry::directory(git_dir.join(parent)))?;
                    }
                    list.push(SelectedEntry::generated(
                        git_dir.join(name),
                        content,
                        &file.metadata,
                    ))?;
                }
            }
            Ok(Visit::Enter)
        })?;
    }
    if let Some(file) = unless_missing(common.find_without_links("packed-refs"))? {
        packed.add_packed(&list.read(&file)?);
    }
    packed.remove(STASH.as_bytes());
    Ok(packed)
}

/// Adds the files and trees with these names and their present content, and skips missing ones. Fails
/// for links.
fn select_contents(
    from: &ConfinedDir,
    names: &[&str],
    to: &Path,
    list: &mut EntryList<'_>,
) -> io::Result<()> {
    for name in names {
        let Some(top) = unless_missing(from.find_without_links(name))? else { continue };
        if !top.metadata.is_dir() {
            list.push_content(&top, to.join(name))?;
            continue;
        }
        list.push(SelectedEntry::directory(to.join(name)))?;
        top.into_directory()?.walk(list.walk_limits(), &mut |entry: &WalkEntry<'_>| {
            let path = to.join(name).join(entry.path);
            if entry.metadata.is_dir() {
                list.push(SelectedEntry::directory(path))?;
            } else if let Some(file) = unless_missing(entry.open())?.filter(|_| !is_lock(&path)) {
                let content = list.read(&file)?;
                if entry.name == "tables.list" {
                    check_table_list(&content)?;
                }
                list.push(SelectedEntry::generated(path, content, &file.metadata))?;
            }
            Ok(Visit::Enter)
        })?;
    }
    Ok(())
}

fn read_config(directory: &ConfinedDir, name: &str) -> io::Result<GitConfig> {
    let bytes = unless_missing(directory.read(name, MAX_CONFIG_BYTES))?;
    Ok(GitConfig::parse(&bytes.unwrap_or_default()))
}

fn check_ownership(original: &GitDirectories, config: &GitConfig) -> io::Result<()> {
    if original.is_owned(config) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its repository {} is outside, and does not name this working tree; a step may have \
         changed .git; if the repository is the right one, run in the working tree: {}",
        original.common.display(),
        if original.own == original.common {
            "git config core.worktree \"$PWD\""
        } else {
            "git worktree repair"
        }
    )))
}

/// Returns the formats of objects and references. Fails for an unknown one, which can be a path.
fn read_formats(config: &GitConfig) -> io::Result<Vec<(String, String)>> {
    let mut formats = Vec::new();
    for key in FORMAT_SETTINGS {
        let Some(value) = config.get(key) else { continue };
        if !KNOWN_FORMATS.contains(&value) {
            return Err(io::Error::other(format!("its setting {key} is not supported")));
        }
        formats.push((key.to_owned(), value.to_owned()));
    }
    Ok(formats)
}

/// Fails if the list of reference tables names a file elsewhere.
fn check_table_list(names: &[u8]) -> io::Result<()> {
    if names.contains(&b'/') {
        return Err(io::Error::other("its file reftable/tables.list names another directory"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_cannot_be_stored_outside_the_copy() {
        let check = |value: &str| {
            read_formats(&GitConfig(vec![("extensions.refstorage".into(), value.into())]))
        };
        assert!(check("reftable").is_ok() && check("files:///other/.git").is_err());

        for (names, is_valid) in [("a.ref\n", true), ("a.ref\n../../other/b.ref\n", false)] {
            assert_eq!(check_table_list(names.as_bytes()).is_ok(), is_valid);
        }
    }
}
