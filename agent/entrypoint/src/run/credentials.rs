//! Writes the credential files to `/tekton/creds`, to which `$(credentials.path)` refers, and to
//! `$HOME`, where Git, SSH and Docker search for them. If a file cannot be written, this only
//! causes a warning, because the step may not need it.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Component, Path};

use tenon_entrypoint::{CredentialFile, Spec};

use crate::sys;

/// Writes the credential files of a step with this environment. Returns the warnings.
pub fn install(spec: &Spec, env: &BTreeMap<OsString, OsString>) -> Vec<String> {
    // Native steps do not read `$HOME`, in which earlier steps can have left links.
    let home = env.get(OsStr::new("HOME")).filter(|_| !spec.is_native).map(Path::new);
    let directories = [Path::new(&spec.credentials_dir)].into_iter().chain(home);
    let directories: Vec<&Path> = directories.filter(|path| !path.as_os_str().is_empty()).collect();
    write(&spec.credentials, &directories)
}

/// Writes all credential files to each of the directories. Returns a warning for each file that
/// cannot be written.
fn write(files: &[CredentialFile], directories: &[&Path]) -> Vec<String> {
    let mut warnings = Vec::new();
    for directory in directories {
        for file in files {
            if let Err(error) = write_one(file, directory) {
                warnings.push(format!(
                    "warning: unsuccessful cred copy: {:?} to {:?}: {}",
                    file.path,
                    directory.display(),
                    sys::describe_error(&error)
                ));
            }
        }
    }
    warnings
}

fn write_one(file: &CredentialFile, directory: &Path) -> io::Result<()> {
    let relative = Path::new(&file.path);
    if !relative.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a path below the directory"));
    }
    let path = directory.join(relative);
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    }
    let mut open =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    open.write_all(&file.contents)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn file(path: &str) -> CredentialFile {
        CredentialFile { path: path.into(), contents: b"secret".to_vec() }
    }

    #[test]
    fn files_are_written_to_both_directories_with_restricted_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let (creds, home) = (directory.path().join("creds"), directory.path().join("home"));
        let warnings = write(&[file(".gitconfig"), file(".ssh/id_a")], &[&creds, &home]);
        assert!(warnings.is_empty(), "{warnings:?}");
        for root in [creds, home] {
            let mode =
                |path: &str| root.join(path).metadata().unwrap().permissions().mode() & 0o777;
            assert_eq!(mode(".gitconfig"), 0o600);
            assert_eq!(mode(".ssh"), 0o700);
            assert_eq!(mode(".ssh/id_a"), 0o600);
            assert_eq!(std::fs::read(root.join(".ssh/id_a")).unwrap(), b"secret");
        }
    }

    #[test]
    fn errors_cause_warnings() {
        let directory = tempfile::tempdir().unwrap();
        let in_the_way = directory.path().join("file");
        std::fs::write(&in_the_way, "").unwrap();
        let good = directory.path().join("good");
        let warnings = write(&[file(".a"), file("../b"), file("/c")], &[&in_the_way, &good]);
        assert_eq!(warnings.len(), 5, "{warnings:?}");
        assert!(good.join(".a").exists());
        assert!(!directory.path().join("b").exists());
    }

    #[test]
    fn a_native_step_writes_nothing_to_its_home() {
        for is_native in [false, true] {
            let home = tempfile::tempdir().unwrap();
            let spec = Spec { credentials: vec![file(".gitconfig")], is_native, ..Spec::default() };
            assert!(install(&spec, &[("HOME".into(), home.path().into())].into()).is_empty());
            assert_eq!(home.path().join(".gitconfig").exists(), !is_native);
        }
    }
}
