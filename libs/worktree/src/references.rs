//! Copies the branches, tags and settings of a repository into a new Git directory.

use std::io;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

use crate::copier::unless_missing;
use crate::{Copier, GitConfig, GitDirectories};

/// The entries that all working trees of a repository share.
const COMMON_ENTRIES: [&str; 4] = ["refs", "packed-refs", "reftable", "shallow"];
const FORMAT_SETTINGS: [&str; 2] = ["extensions.objectformat", "extensions.refstorage"];
const KNOWN_FORMATS: [&str; 4] = ["sha1", "sha256", "files", "reftable"];
const MAX_CONFIG_BYTES: u64 = 16 << 20;

/// Fills the empty directory `git_dir`, and returns the directory in which Git expects `objects`.
/// `edit_config` must remove all settings that can name files or programs; the repository's format
/// is always kept. Fails if the repository belongs to another working tree.
pub fn copy_references(
    original: &GitDirectories,
    git_dir: &Path,
    copier: &mut Copier<'_>,
    edit_config: impl FnOnce(&mut GitConfig),
) -> io::Result<PathBuf> {
    let own = ConfinedDir::open_without_links(&original.own)?;
    let common = ConfinedDir::open_without_links(&original.common)?;
    let mut config = read_config(&common, "config")?;
    config.0.extend(read_config(&own, "config.worktree")?.0);
    check_ownership(original, &config)?;
    let formats = read_formats(&config)?;
    let has_tables = config.get("extensions.refstorage") == Some("reftable");
    let mut shared = git_dir.to_owned();
    // The reference tables of a linked worktree cannot be merged with the shared ones.
    if has_tables && original.own != original.common {
        shared.push("common");
        copier.create_directory(&shared)?;
        ConfinedDir::open(git_dir)?.write("commondir", b"common\n", 0o644)?;
        copier.copy_all(&own, &["reftable"], git_dir)?;
        copier.copy_all(&common, &["HEAD"], &shared)?;
    }
    copier.copy_all(&own, &["HEAD"], git_dir)?;
    copier.copy_all(&common, &COMMON_ENTRIES, &shared)?;
    check_table_list(git_dir)?;
    check_table_list(&shared)?;
    edit_config(&mut config);
    config.0.extend(formats);
    ConfinedDir::open(&shared)?.write("config", config.to_string().as_bytes(), 0o644)?;
    Ok(shared)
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

/// Fails if the list of reference tables in a copied directory names a file elsewhere.
fn check_table_list(git_dir: &Path) -> io::Result<()> {
    let list = ConfinedDir::open(git_dir)?.read("reftable/tables.list", MAX_CONFIG_BYTES);
    if unless_missing(list)?.is_some_and(|names| names.contains(&b'/')) {
        return Err(io::Error::other("its file reftable/tables.list names another directory"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn references_cannot_be_stored_outside_the_copy() {
        let check = |value: &str| {
            read_formats(&GitConfig(vec![("extensions.refstorage".into(), value.into())]))
        };
        assert!(check("reftable").is_ok() && check("files:///other/.git").is_err());

        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("reftable")).unwrap();
        for (names, is_valid) in [("a.ref\n", true), ("a.ref\n../../other/b.ref\n", false)] {
            fs::write(directory.path().join("reftable/tables.list"), names).unwrap();
            assert_eq!(check_table_list(directory.path()).is_ok(), is_valid);
        }
    }
}
