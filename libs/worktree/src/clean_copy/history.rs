//! Gives a clean copy a `.git` that depends on no other directory.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use tenon_confined::{ConfinedDir, SelectedEntry};

use crate::entry_list::{EntryList, is_lock, unless_missing};
use crate::objects::{check_objects, read_alternates};
use crate::references::select_references;
use crate::{GitConfig, GitDirectories, Scope};

/// The settings that a clone has, and those that explain the state of the copied files.
const KEPT_SETTINGS: [&str; 13] = [
    "core.filemode",
    "core.symlinks",
    "core.autocrlf",
    "extensions.partialclone",
    "remote.*.url",
    "remote.*.fetch",
    "remote.*.promisor",
    "remote.*.partialclonefilter",
    "branch.*.remote",
    "branch.*.merge",
    "submodule.active",
    "submodule.*.url",
    "submodule.*.active",
];
/// With these settings, the index stays valid for the copied files, so Git need not read them all.
const INDEX_SETTINGS: [(&str, &str); 2] =
    [("core.checkstat", "minimal"), ("core.trustctime", "false")];

/// These fixed commands replace the original ones, which a step can have changed.
const LFS_SETTINGS: [(&str, &str); 2] =
    [("filter.lfs.clean", "git-lfs clean -- %f"), ("filter.lfs.smudge", "git-lfs smudge -- %f")];

/// Adds the sorted entries of the repository whose working tree begins at `root`, at the path `git_dir`.
/// Returns whether the original is a sparse checkout.
pub fn select_history(
    root: &Path,
    scope: &Scope,
    git_dir: &Path,
    list: &mut EntryList<'_>,
) -> io::Result<bool> {
    let found = GitDirectories::find(root, scope).filter(|found| found.root == root);
    let original = found.ok_or_else(|| {
        io::Error::other(
            "it does not lead to a repository that this task can use; run in a normal clone, or \
             remove this entry",
        )
    })?;
    // Git does not regard a directory without this file as a repository.
    if unless_missing(original.own.join("HEAD").symlink_metadata())?.is_none() {
        return Ok(false);
    }
    let start = list.entries.len();
    list.push(SelectedEntry::directory(git_dir.to_owned()))?;
    let mut is_sparse = false;
    // Git writes objects before the references and the index, so they are listed last.
    let shared = select_references(&original, git_dir, list, |config| {
        is_sparse = config.get("core.sparsecheckout") == Some("true");
        edit_config(config, original.common.join("lfs/objects").is_dir());
    })?;
    let own = ConfinedDir::open_without_links(&original.own)?;
    for (name, _) in own.entries()? {
        if (name == "index" || has_name_prefix(Path::new(&name), "sharedindex."))
            && let Some(file) = unless_missing(own.entry(&name))?
        {
            list.push_content(&file, git_dir.join(name))?;
        }
    }
    for name in ["hooks", "info", "objects", "objects/info"] {
        list.push(SelectedEntry::directory(shared.join(name)))?;
    }
    select_objects(&original.common.join("objects"), scope, &shared.join("objects"), list)?;
    // A checkout only stores the current LFS files, but a user's repository has all old versions too.
    let lfs = original.common.join("lfs");
    if matches!(scope, Scope::Directory(_)) && unless_missing(lfs.symlink_metadata())?.is_some() {
        list.push(SelectedEntry::directory(shared.join("lfs")))?;
        list.push_tree(&lfs, &shared.join("lfs"), &is_lock)?;
    }
    list.sort_from(start);
    Ok(is_sparse)
}

fn edit_config(config: &mut GitConfig, has_lfs_objects: bool) {
    let has_lfs = has_lfs_objects || config.get("filter.lfs.clean").is_some();
    config.retain(&KEPT_SETTINGS);
    if has_lfs {
        config.0.extend(LFS_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    // The name of a remote can be a URL too.
    config.0.retain(|(key, _)| !key.contains("://"));
    for (_, value) in &mut config.0 {
        if let Some(url) = remove_credentials(value) {
            *value = url;
        }
    }
    config.0.splice(..0, INDEX_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
}

/// Returns a URL without its password or token, or `None` if the text is not a URL.
fn remove_credentials(url: &str) -> Option<String> {
    let mut url = url.contains("://").then(|| tenon_url_credentials::remove_credentials(url))?;
    // A query can contain a token too.
    url.truncate(url.find('?').unwrap_or(url.len()));
    Some(url)
}

fn select_objects(
    from: &Path,
    scope: &Scope,
    to: &Path,
    list: &mut EntryList<'_>,
) -> io::Result<()> {
    let directories = match scope {
        Scope::Machine => check_objects(from)?,
        Scope::Directory(_) if read_alternates(from)?.is_empty() => vec![from.to_owned()],
        Scope::Directory(_) => {
            return Err(io::Error::other(
                "it uses the objects of another repository; clone it with --dissociate",
            ));
        }
    };
    let is_optional = |path: &Path| {
        ["info", "multi-pack-index", "tmp_"].iter().any(|prefix| has_name_prefix(path, prefix))
    };
    directories.iter().try_for_each(|directory| list.push_tree(directory, to, &is_optional))
}

fn has_name_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.as_bytes().starts_with(prefix.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_lose_their_credentials() {
        for (url, expected) in [
            ("https://me:secret@host/app", "https://host/app"),
            ("HTTPS://secret@host:8443/app", "HTTPS://host:8443/app"),
            ("https://me:sec/ret@host/app", "https://host/app"),
            ("https://host/app?token=secret", "https://host/app"),
            ("https://host/@team/app", "https://host/@team/app"),
            ("ssh://git:secret@host/app", "ssh://git@host/app"),
        ] {
            assert_eq!(remove_credentials(url).as_deref(), Some(expected));
        }
    }
}
