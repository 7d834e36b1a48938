//! Reads from a Git repository which files are tracked, and which patterns of ignored files apply
//! everywhere in it.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use tenon_blobs::Ignore;
use tenon_confined::ConfinedDir;

use super::index::tracked_paths;
use crate::input::{ResolvedPath, read_limited};

/// Maximum size in bytes of a file of a repository. The index is the largest one.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// A Git repository with a working tree, including its lists of tracked and ignored files.
pub struct Repository {
    /// The top directory of the working tree, which contains `.git`.
    pub root: PathBuf,
    /// The repository-wide ignore patterns, with one set per file that defines them. The first set
    /// with a match takes precedence.
    pub excludes: Vec<Ignore>,
    /// The paths of all files that Git tracks, relative to `root`, sorted. `None` if the index cannot
    /// be read. All files then count as tracked, so that they are saved.
    tracked: Option<Vec<Vec<u8>>>,
}

impl Repository {
    /// Opens the repository whose working tree begins at `root`. Returns `None` if there is no
    /// `.git` in this directory.
    pub fn open(root: &Path) -> Option<Repository> {
        let git = root.join(".git");
        let git = match git.symlink_metadata().ok()?.is_dir() {
            true => git,
            // In a worktree or submodule, `.git` is a file that contains the path of the
            // repository.
            false => {
                let text = read_text(&git, root).ok()?;
                root.join(text.strip_prefix("gitdir:")?.trim())
            }
        };
        // Several worktrees share this directory.
        let common = read_text(&git.join("commondir"), root);
        let common = common.map_or_else(|_| git.clone(), |path| git.join(path.trim()));
        let read = |path: PathBuf| {
            Ignore::parse(&read_file(&path, root).unwrap_or_default()).unwrap_or_default()
        };
        let everywhere = find_excludes_file(&common, root).map(read).unwrap_or_default();
        Some(Repository {
            root: root.to_owned(),
            excludes: vec![read(common.join("info/exclude")), everywhere],
            tracked: match read_file(&git.join("index"), root) {
                Ok(index) => Some(tracked_paths(&index)),
                Err(error) => (error.kind() == io::ErrorKind::NotFound).then(Vec::new),
            },
        })
    }

    /// Creates a repository without tracked files and patterns, for a directory that Git does not
    /// manage.
    pub fn empty(root: &Path) -> Repository {
        Repository { root: root.to_owned(), excludes: Vec::new(), tracked: Some(Vec::new()) }
    }

    /// Returns whether Git tracks a file. For a directory, returns whether Git tracks any file in
    /// it. The path is relative to `root`.
    pub fn tracks(&self, path: &Path) -> bool {
        let Some(all) = &self.tracked else { return true };
        let path = path.as_os_str().as_bytes();
        let inside = [path, b"/"].concat();
        let has = |from: &[u8], is: &dyn Fn(&[u8]) -> bool| {
            let at = all.partition_point(|tracked| &tracked[..] < from);
            all.get(at).is_some_and(|tracked| is(tracked))
        };
        has(path, &|tracked| tracked == path)
            || has(&inside, &|tracked| tracked.starts_with(&inside))
    }
}

/// Returns the path of the user's global Git ignore file: `core.excludesFile` if set, or else Git's
/// default.
fn find_excludes_file(repository: &Path, root: &Path) -> Option<PathBuf> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let config = std::env::var_os("XDG_CONFIG_HOME").filter(|it| !it.is_empty()).map(PathBuf::from);
    let config = config.or_else(|| Some(home.as_ref()?.join(".config")));
    let of_user = [
        home.as_ref().map(|it| it.join(".gitconfig")),
        config.as_ref().map(|it| it.join("git/config")),
    ];
    let files = std::iter::once(Some(repository.join("config"))).chain(of_user).flatten();
    let named = files.filter_map(|file| read_text(&file, root).ok()).find_map(|text| {
        let value = parse_excludes_file(&text)?;
        Some(match value.strip_prefix("~/") {
            Some(inner) => home.as_ref()?.join(inner),
            None => PathBuf::from(value),
        })
    });
    named.or_else(|| Some(config?.join("git/ignore")))
}

/// Returns the value of the setting `core.excludesFile` from the text of a Git configuration file.
fn parse_excludes_file(config: &str) -> Option<String> {
    let mut is_core = false;
    let mut value = None;
    for line in config.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[') {
            is_core =
                section.split(']').next().is_some_and(|it| it.trim().eq_ignore_ascii_case("core"));
        } else if let Some((key, text)) = line.split_once('=')
            && is_core
            && key.trim().eq_ignore_ascii_case("excludesfile")
        {
            value = Some(text.trim().trim_matches('"').to_owned());
        }
    }
    value
}

/// Reads a regular file, unless a link leads its path out of the working tree `root`. A step can put
/// a named pipe or a link in the place of any file there.
fn read_file(path: &Path, root: &Path) -> io::Result<Vec<u8>> {
    let resolved = ResolvedPath::current(path);
    if resolved.leaves(&root.canonicalize()?) {
        return Err(io::Error::other("a symbolic link leads out of the repository"));
    }
    let entry = ConfinedDir::open(Path::new("/"))?.find_without_links(&resolved.real)?;
    read_limited(entry.open_file()?, MAX_FILE_BYTES)
}

fn read_text(path: &Path, root: &Path) -> io::Result<String> {
    String::from_utf8(read_file(path, root)?).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn files_of_git_are_not_read_through_a_link_out_of_the_repository() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let [index, exclude] = ["index", "exclude"].map(|name| root.path().join(name));
        fs::write(root.path().join("file"), "inside").unwrap();
        fs::write(outside.path().join("file"), "outside").unwrap();
        symlink("file", &exclude).unwrap();
        symlink(outside.path().join("file"), &index).unwrap();
        assert_eq!(read_text(&exclude, root.path()).unwrap(), "inside");
        assert!(read_text(&index, root.path()).is_err());

        fs::create_dir(root.path().join(".git")).unwrap();
        assert!(!Repository::open(root.path()).unwrap().tracks(Path::new("file")));
        fs::rename(&index, root.path().join(".git/index")).unwrap();
        assert!(Repository::open(root.path()).unwrap().tracks(Path::new("file")));
    }
}
