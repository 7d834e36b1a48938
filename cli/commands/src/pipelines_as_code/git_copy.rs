//! A private copy of a project's Git directory, which is safe to run Git on.
//!
//! A step or an unpacked archive can control `.git`. Git would follow its links, read the files that
//! it names, and start the programs in its configuration. The copy therefore contains only the
//! references and a few settings, all read from regular files.
//!
//! `.git/objects` is too large to copy, so Git reads commits and trees from the original, by ID.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tenon_confined::ConfinedDir;

use super::git_objects;
use super::git_process::{git_command, read_text};
use crate::input::GitDirectories;

/// The entries that all working trees of a repository share.
const COMMON_ENTRIES: [&str; 6] = ["config", "HEAD", "refs", "packed-refs", "reftable", "shallow"];
/// The entries that belong to one working tree.
const WORKTREE_ENTRIES: [&str; 2] = ["HEAD", "reftable"];
/// Matches the keys of the settings that the copy keeps. None of them names a program.
const KEPT_SETTINGS: &str = r"^(remote\..*\.url|branch\..*\.remote|url\..*\.insteadof|user\.name|extensions\.(objectformat|refstorage))$";
const KNOWN_FORMATS: [&str; 4] = ["sha1", "sha256", "files", "reftable"];
const URL_REWRITES: &str = r"^url\..*\.insteadof$";

const MAX_ENTRIES: usize = 100_000;
const MAX_BYTES: u64 = 512 << 20;
const MAX_LEVELS: usize = 32;

/// A temporary Git directory with the history of a project.
pub struct GitCopy {
    directory: TempDir,
    git_dir: PathBuf,
    objects: PathBuf,
}

impl GitCopy {
    /// Copies a repository's references and settings. Fails if `.git` leads to another project.
    pub fn new(original: &GitDirectories) -> io::Result<GitCopy> {
        let directory = create_temporary_directory()?;
        let (mut copier, common) = (Copier::default(), directory.path());
        let own = ConfinedDir::open_without_links(&original.own)?;
        copier.copy(
            &ConfinedDir::open_without_links(&original.common)?,
            &COMMON_ENTRIES,
            common,
        )?;
        copier.copy(&own, &["config.worktree"], common)?;
        check_ownership(original, common)?;
        // The user's configuration can depend on the path of the repository.
        let mut settings = read_settings(&original.root, &["--global", "--includes"], URL_REWRITES);
        settings.extend(read_copied_settings(common, KEPT_SETTINGS));
        check_formats(&settings)?;
        fs::write(common.join("config"), format_config(&settings))?;
        let mut git_dir = common.to_owned();
        if original.own != original.common {
            git_dir.push("worktrees/own");
            fs::create_dir_all(&git_dir)?;
            fs::write(git_dir.join("commondir"), "../..")?;
            copier.copy(&own, &WORKTREE_ENTRIES, &git_dir)?;
        }
        check_table_list(common)?;
        check_table_list(&git_dir)?;
        let objects = original.common.join("objects");
        git_objects::check(&objects)?;
        Ok(GitCopy { directory, git_dir, objects })
    }

    /// Returns the output of a Git command in the copy, or `None` if it fails.
    pub fn read(&self, args: &[&str]) -> Option<String> {
        let mut command = git_command(self.directory.path(), &["-c", "log.showSignature=false"]);
        command.args(args).env("GIT_DIR", &self.git_dir);
        // With a link instead, a symbolic reference could name any file below `objects`.
        command.env("GIT_OBJECT_DIRECTORY", &self.objects);
        read_text(command)
    }
}

fn create_temporary_directory() -> io::Result<TempDir> {
    // The configuration can contain passwords.
    let private = Permissions::from_mode(0o700);
    let create_in = |parent: &Path| {
        tempfile::Builder::new()
            .prefix("tenon-git-")
            .permissions(private.clone())
            .tempdir_in(parent)
    };
    // In a read-only container, `/dev/shm` is still writable.
    create_in(&std::env::temp_dir()).or_else(|error| {
        create_in(Path::new("/dev/shm")).map_err(|_| {
            io::Error::other(format!(
                "there is no temporary directory: {error}; set TMPDIR to a writable directory"
            ))
        })
    })
}

/// Fails unless the repository belongs to the working tree. `copy` contains its configuration.
fn check_ownership(original: &GitDirectories, copy: &Path) -> io::Result<()> {
    let common = &original.common;
    if original.is_owned(|| Some(read_copied_settings(copy, r"^core\.worktree$").pop()?.1)) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its repository {} is outside, and does not name this working tree; a step may have \
         changed .git; if the repository is the right one, run in the working tree: {}",
        common.display(),
        if original.own == *common {
            "git config core.worktree \"$PWD\""
        } else {
            "git worktree repair"
        }
    )))
}

/// Fails for an unknown format of objects or references. Its name can contain a path.
fn check_formats(settings: &[Setting]) -> io::Result<()> {
    let is_unknown = |(key, value): &&Setting| {
        key.starts_with("extensions.") && !KNOWN_FORMATS.contains(&value.as_str())
    };
    match settings.iter().find(is_unknown) {
        Some((key, _)) => Err(io::Error::other(format!("its setting {key} is not supported"))),
        None => Ok(()),
    }
}

/// Fails if the list of reference tables in a copied directory names a file elsewhere.
fn check_table_list(git_dir: &Path) -> io::Result<()> {
    match fs::read(git_dir.join("reftable/tables.list")) {
        Ok(names) if names.contains(&b'/') => {
            Err(io::Error::other("its file reftable/tables.list names another directory"))
        }
        _ => Ok(()),
    }
}

/// The key and the value of a Git setting.
type Setting = (String, String);

/// Returns the settings whose keys match a pattern. `source` selects the configuration file.
fn read_settings(directory: &Path, source: &[&str], pattern: &str) -> Vec<Setting> {
    let args = [&["config", "--null"], source, &["--get-regexp", pattern]].concat();
    let entries = read_text(git_command(directory, &args)).unwrap_or_default();
    let pairs = entries.split('\0').filter_map(|entry| entry.split_once('\n'));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn read_copied_settings(copy: &Path, pattern: &str) -> Vec<Setting> {
    let read = |file| read_settings(copy, &["--no-includes", "--file", file], pattern);
    ["config", "config.worktree"].map(read).concat()
}

fn format_config(settings: &[Setting]) -> String {
    let quote = |text: &str| {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
    };
    let mut config = "[core]\nrepositoryFormatVersion = 1\n".to_owned();
    for (key, value) in settings {
        let Some((section, name)) = key.rsplit_once('.') else { continue };
        let section = match section.split_once('.') {
            Some((section, subsection)) => format!("{section} {}", quote(subsection)),
            None => section.to_owned(),
        };
        config.push_str(&format!("[{section}]\n{name} = {}\n", quote(value)));
    }
    config
}

/// Copies regular files and directories, up to a total size.
#[derive(Default)]
struct Copier {
    entries: usize,
    bytes: u64,
    level: usize,
}

impl Copier {
    /// Copies the entries with these names, and skips those that do not exist.
    fn copy(
        &mut self,
        from: &ConfinedDir,
        names: &[impl AsRef<Path>],
        to: &Path,
    ) -> io::Result<()> {
        for name in names.iter().map(AsRef::as_ref) {
            let entry = match from.find_without_links(name) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                found => found?,
            };
            self.entries += 1;
            let target = to.join(name);
            if entry.metadata.is_dir() {
                self.copy_directory(&entry.into_directory()?, &target)?;
            } else {
                let mut content = entry.open_file()?.take(MAX_BYTES - self.bytes + 1);
                self.bytes += io::copy(&mut content, &mut File::create_new(target)?)?;
            }
            if self.entries > MAX_ENTRIES || self.bytes > MAX_BYTES {
                return Err(limit_error());
            }
        }
        Ok(())
    }

    fn copy_directory(&mut self, from: &ConfinedDir, to: &Path) -> io::Result<()> {
        if self.level == MAX_LEVELS {
            return Err(limit_error());
        }
        fs::create_dir(to)?;
        let names: Vec<_> = from.entries()?.map(|(name, _)| name).take(MAX_ENTRIES + 1).collect();
        self.level += 1;
        self.copy(from, &names, to)?;
        self.level -= 1;
        Ok(())
    }
}

fn limit_error() -> io::Error {
    io::Error::other(format!(
        "its references exceed the limit of {MAX_ENTRIES} files, {MAX_LEVELS} levels or {} MiB; run \
         `git gc`",
        MAX_BYTES >> 20
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_cannot_be_stored_outside_the_copy() {
        let check = |value: &str| check_formats(&[("extensions.refstorage".into(), value.into())]);
        assert!(check("reftable").is_ok() && check("files:///other/.git").is_err());

        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("reftable")).unwrap();
        for (names, is_valid) in [("a.ref\n", true), ("a.ref\n../../other/b.ref\n", false)] {
            fs::write(directory.path().join("reftable/tables.list"), names).unwrap();
            assert_eq!(check_table_list(directory.path()).is_ok(), is_valid);
        }
    }

    #[test]
    fn other_users_cannot_read_the_copy() {
        let directory = create_temporary_directory().unwrap();
        assert_eq!(directory.path().metadata().unwrap().permissions().mode() & 0o077, 0);
    }
}
