//! Applies the changes in the user's checkout to the downloaded copy of the run's commit.
//!
//! Steps have written that copy, so it is only accessed through a [`ConfinedDir`].

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_input::pipelines_as_code::{ChangedFile, CheckoutChanges, FileMode, merge_versions};
use tenon_process::exit::{Exit, Failure};

use super::note;
use crate::codes;

/// The maximum size of a changed file.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// The number of paths that a message names.
const MAX_NAMED_PATHS: usize = 5;

/// A regular file or a symbolic link.
struct Content {
    /// The data of the file, or the target of the link.
    bytes: Vec<u8>,
    /// The permissions of a regular file. `None` for a link.
    mode: Option<u32>,
}

/// Changes the files in `target`, and returns texts about the changes that are not applied exactly.
pub fn apply_changes(
    changes: &CheckoutChanges,
    target: &ConfinedDir,
) -> Result<Vec<String>, Failure> {
    let fail = |path: &Path, error: io::Error| {
        let message = format!("cannot apply your change of {path:?}: {error}");
        Failure::new(Exit::Usage, message).code(codes::REPRODUCE_CHANGES)
    };
    let checkout = ConfinedDir::open(&changes.root).map_err(|error| fail(&changes.root, error))?;
    let mut conflicts = Vec::new();
    // A new file can need the name of a deleted one as its directory.
    let (deleted, written): (Vec<_>, Vec<_>) =
        changes.files.iter().partition(|(_, change)| change.is_deleted);
    for (path, change) in deleted.into_iter().chain(written) {
        if !apply_change(&checkout, target, path, change).map_err(|error| fail(path, error))? {
            conflicts.push(path);
        }
    }
    let all: Vec<&PathBuf> = changes.files.keys().collect();
    note(&match all.len() {
        0 => format!("no file in {} differs from the run's commit", changes.root.display()),
        1 => format!("applied your changes to 1 file: {}", list(&all)),
        count => format!("applied your changes to {count} files: {}", list(&all)),
    });
    let mut differences = Vec::new();
    if !changes.contains_commit {
        differences.push(
            "your HEAD does not contain the run's commit, so your files can undo the change that \
             the run has tested"
                .to_owned(),
        );
    }
    if !conflicts.is_empty() {
        differences.push(format!(
            "the merge or an earlier task had also changed {}; your version replaces theirs",
            list(&conflicts)
        ));
    }
    if all.iter().any(|path| path.starts_with(".tekton")) {
        differences.push(
            "the task keeps its original definition; try your changes to .tekton with `tenon run`"
                .to_owned(),
        );
    }
    if !changes.repositories.is_empty() {
        let repositories: Vec<&PathBuf> = changes.repositories.iter().collect();
        differences.push(format!("your version of {} is not applied", list(&repositories)));
    } else if checkout.metadata(".gitmodules").is_ok() {
        differences.push("changes inside submodules are not applied".to_owned());
    }
    Ok(differences)
}

fn list(paths: &[&PathBuf]) -> String {
    let named = paths.iter().take(MAX_NAMED_PATHS).map(|path| path.display().to_string());
    let more = (paths.len() > MAX_NAMED_PATHS).then(|| "…".to_owned());
    named.chain(more).collect::<Vec<_>>().join(", ")
}

/// Applies the change of one file. Returns `false` if this has overwritten another change.
fn apply_change(
    checkout: &ConfinedDir,
    target: &ConfinedDir,
    path: &Path,
    change: &ChangedFile,
) -> io::Result<bool> {
    let present = read(target, path)?;
    let present_bytes = present.as_ref().map(|content| &content.bytes);
    let mut is_exact = present_bytes == change.original.as_ref();
    let new = if change.is_deleted { None } else { read(checkout, path)? };
    let Some(mut new) = new.map(|content| as_pushed(content, change)) else {
        if present.is_some() {
            target.remove_tree(path)?;
            remove_empty_parents(target, path);
        }
        return Ok(is_exact || present.is_none());
    };
    is_exact |= present_bytes == Some(&new.bytes);
    if !is_exact
        && new.mode.is_some()
        && let (Some(original), Some(present)) = (&change.original, present_bytes)
        && let Some(merged) = merge_versions(original, present, &new.bytes)?
    {
        (new.bytes, is_exact) = (merged, true);
    }
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
    let parent = target.find_or_create(parent)?.into_directory()?;
    if let Some(mode) = new.mode {
        // Git only records whether a file is executable.
        let base = present.and_then(|content| content.mode).unwrap_or(0o644) & 0o666;
        let executable = if mode & 0o100 == 0 { 0 } else { (base & 0o444) >> 2 };
        parent.write(name, &new.bytes, base | executable)?;
    } else {
        parent.remove_tree(name)?;
        symlink(OsStr::from_bytes(&new.bytes), descriptor_path(&parent).join(name))?;
    }
    Ok(is_exact)
}

/// Converts a file's mode and line endings to those that a clone would have after a push.
fn as_pushed(content: Content, change: &ChangedFile) -> Content {
    let mode = match (content.mode, change.mode) {
        (None, _) | (_, Some(FileMode::Link)) => return Content { mode: None, ..content },
        (_, Some(FileMode::Plain)) => 0o644,
        (_, Some(FileMode::Executable)) => 0o755,
        (Some(mode), None) => mode,
    };
    Content { bytes: change.line_ends.convert(content.bytes), mode: Some(mode) }
}

/// Reads a file or a link. Returns `None` if there is none.
fn read(directory: &ConfinedDir, path: &Path) -> io::Result<Option<Content>> {
    let metadata = match directory.metadata(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        metadata => metadata?,
    };
    if metadata.is_symlink() {
        let bytes = directory.read_link(path)?.into_os_string().into_vec();
        return Ok(Some(Content { bytes, mode: None }));
    }
    let bytes = metadata.is_file().then(|| directory.read(path, MAX_FILE_BYTES)).transpose()?;
    Ok(bytes.map(|bytes| Content { bytes, mode: Some(metadata.mode()) }))
}

/// Removes the directories that a clone without the file at `path` would not have.
fn remove_empty_parents(target: &ConfinedDir, path: &Path) {
    for directory in path.ancestors().skip(1) {
        let Some((parent, name)) = directory.parent().zip(directory.file_name()) else { return };
        let parent = target.subdirectory(parent);
        if parent.and_then(|parent| fs::remove_dir(descriptor_path(&parent).join(name))).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn shell(directory: &Path, script: &str) -> String {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(directory).env("GIT_CONFIG_GLOBAL", "/dev/null");
        let output = command.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    const CREATE: &str =
        "git init -q mine; cd mine; mkdir old; seq 9 >merged; echo '*.log' >.gitignore
        for name in edited conflict old/gone script to-dir; do echo first >$name; done
        git add .; git -c user.name=t -c user.email=t@example.test commit -qm first
        cp -r . ../workspace; git rev-parse HEAD";

    fn apply(directory: &Path, commit: &str) -> Result<Vec<String>, Failure> {
        let changes = CheckoutChanges::find(&directory.join("mine"), commit)?;
        apply_changes(&changes, &ConfinedDir::open(&directory.join("workspace")).unwrap())
    }

    #[test]
    fn the_workspace_gets_all_changes_that_a_push_would_have() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let commit = shell(path, CREATE);
        shell(
            path,
            "cd workspace; sed -i s/1/theirs/ merged; echo theirs >conflict; echo 1 >built",
        );
        shell(
            path,
            "cd mine; echo fixed >edited; sed -i s/9/mine/ merged; echo mine >conflict; rm -r old
             chmod +x script; rm to-dir; mkdir to-dir; echo new >to-dir/new; ln -s edited link
             echo x >ignored.log; echo x >local; echo local >.git/info/exclude
             git config core.fsmonitor 'touch ../marker'",
        );
        let before = ConfinedDir::open(&path.join("mine")).unwrap().fingerprint();

        let differences = apply(path, &commit).unwrap();

        let files = "cd workspace; echo * $(cat link conflict to-dir/new merged); test -x script";
        assert_eq!(
            shell(path, files),
            "built conflict edited link merged script to-dir fixed mine new theirs 2 3 4 5 6 7 8 mine"
        );
        assert!(matches!(&differences[..], [only] if only.contains("also changed conflict;")));
        assert_eq!(ConfinedDir::open(&path.join("mine")).unwrap().fingerprint(), before);
        assert!(!path.join("marker").exists());
        assert!(apply(path, &"1".repeat(40)).unwrap_err().hint.unwrap().contains("git fetch"));
    }

    #[test]
    fn the_settings_of_the_checkout_decide_what_a_push_would_have() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let more = r"ln -s edited link; chmod +x script; printf 'a\r\n' | tee dos >x.bat
            echo '*.bat text eol=crlf' >.gitattributes; git add .";
        let commit = shell(path, &CREATE.replace("git add .", more));
        shell(
            path,
            r"cd mine; git config core.fileMode false; git config core.symlinks false
             git config core.autocrlf true; echo .env >../rules; git config core.excludesFile ../rules
             git config filter.own.clean 'touch ../marker'; echo 'edited filter=own' >>.gitattributes
             printf 'b\r\n' | tee edited new dos >script; echo b >x.bat; printf '\0\r\n' >binary
             printf 'first\r\n' >conflict; chmod +x edited new merged; chmod -x script
             rm link; printf merged >link; echo secret >.env",
        );

        assert_eq!(apply(path, &commit).unwrap(), [""; 0]);

        let list = "cd workspace; grep -l \"$(printf '\\r')\" * -s || true
            find * -type f -perm -100; readlink link; cat edited; test ! -e .env -a ! -e ../marker";
        assert_eq!(shell(path, list).replace('\n', " "), "binary dos x.bat script merged b");
    }

    #[test]
    fn a_checkout_without_the_tested_commit_is_a_difference() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let commit = shell(path, CREATE);
        shell(path, "cd mine; git -c user.name=t -c user.email=t@example.test commit --amend -m 2");

        assert!(apply(path, &commit).unwrap()[0].contains("does not contain the run's commit"));
    }

    #[test]
    fn a_link_of_a_step_does_not_lead_a_change_out_of_the_workspace() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let commit = shell(path, CREATE);
        shell(
            path,
            "mv workspace/old outside; ln -s ../outside workspace/old; echo 2 >mine/old/gone",
        );

        assert!(apply(path, &commit).unwrap_err().message.contains("old/gone"));
        assert_eq!(shell(path, "cat outside/gone"), "first");
    }
}
