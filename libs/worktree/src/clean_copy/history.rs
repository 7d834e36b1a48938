//! Gives a clean copy a `.git` that depends on no other directory.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use tenon_confined::ConfinedDir;

use crate::copier::unless_missing;
use crate::objects::{check_objects, read_alternates};
use crate::{Copier, GitConfig, GitDirectories, Scope, copy_references};

const MAX_PACKED_BYTES: u64 = 512 << 20;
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

/// Creates the directory `git_dir`. Returns whether the original is a sparse checkout.
pub fn copy_history(
    original: &GitDirectories,
    scope: &Scope,
    git_dir: &Path,
    copier: &mut Copier<'_>,
) -> io::Result<bool> {
    copier.create_directory(git_dir)?;
    let mut is_sparse = false;
    // Git writes objects before the references and the index, so they are copied last.
    let shared = copy_references(original, git_dir, copier, |config| {
        is_sparse = config.get("core.sparsecheckout") == Some("true");
        edit_config(config, original.common.join("lfs/objects").is_dir());
    })?;
    remove_stash(&ConfinedDir::open(&shared)?)?;
    let is_index =
        |path: &Path| path == Path::new("index") || has_name_prefix(path, "sharedindex.");
    let own = ConfinedDir::open_without_links(&original.own)?;
    copier.copy_content(&own, git_dir, &|path| !is_index(path))?;
    for name in ["hooks", "info", "objects", "objects/info"] {
        copier.create_directory(&shared.join(name))?;
    }
    copy_objects(&original.common.join("objects"), scope, &shared.join("objects"), copier)?;
    // A checkout only stores the current LFS files, but a user's repository has all old versions too.
    if matches!(scope, Scope::Directory(_)) {
        copier.copy_all(&ConfinedDir::open_without_links(&original.common)?, &["lfs"], &shared)?;
    }
    Ok(is_sparse)
}

/// Removes the reference `refs/stash`, which no clone has. It stays in the format reftable.
fn remove_stash(git_dir: &ConfinedDir) -> io::Result<()> {
    git_dir.remove_tree("refs/stash")?;
    let Some(packed) = unless_missing(git_dir.read("packed-refs", MAX_PACKED_BYTES))? else {
        return Ok(());
    };
    let lines = packed.split_inclusive(|byte| *byte == b'\n');
    let kept: Vec<u8> =
        lines.filter(|line| !line.ends_with(b" refs/stash\n")).flatten().copied().collect();
    git_dir.write("packed-refs", &kept, 0o644)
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

/// Hard links would be faster, but a step could then change the user's objects.
fn copy_objects(from: &Path, scope: &Scope, to: &Path, copier: &mut Copier<'_>) -> io::Result<()> {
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
    directories.iter().try_for_each(|directory| {
        copier.copy_content(&ConfinedDir::open_without_links(directory)?, to, &is_optional)
    })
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
