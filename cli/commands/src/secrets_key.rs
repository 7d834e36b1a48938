//! The key with which a cluster encrypts its Secrets.
//!
//! The key is in a file, or a command prints it, for example from a key management service. Neither
//! the key nor the output of the command is ever shown.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_replica::seal::SealKey;

use crate::args::{CoordinatorArgs, RestoreArgs};
use crate::codes;

/// The name of the file in the data directory that contains the secrets key, unless the user
/// selects another file.
const KEY_FILE: &str = "secrets.key";
/// The name of the file that contains the fingerprint of the cluster's secrets key. With it, a
/// coordinator detects a wrong key when it starts.
const FINGERPRINT_FILE: &str = "secrets.key.known-by";

/// Returns the secrets key for a coordinator that starts, or `None` if the cluster has no key.
/// Fails if the coordinator has used a different key in this cluster before.
pub fn load_coordinator_key(
    args: &CoordinatorArgs,
    data_dir: &Path,
) -> Result<Option<SealKey>, Failure> {
    let known = read_fingerprint(data_dir);
    let file = key_path(args.secrets_key.as_deref(), data_dir);
    if known.is_some() && args.secrets_key_command.is_none() && !file.exists() {
        return Err(wrong_key(args, data_dir, None));
    }
    // A secured or restored cluster already has encrypted data, which a new key could not decrypt.
    let is_new = args.bootstrap && known.is_none() && !data_dir.join("tls").exists();
    let key = find_or_create(args, data_dir, is_new)?;
    match &known {
        Some(known) if key.as_ref().map(SealKey::fingerprint).as_ref() != Some(known) => {
            Err(wrong_key(args, data_dir, key.as_ref()))
        }
        _ => Ok(key),
    }
}

/// Creates the error for a coordinator whose secrets key is missing, or is not the one of its
/// cluster.
pub fn wrong_key(args: &CoordinatorArgs, data_dir: &Path, key: Option<&SealKey>) -> Failure {
    let path = key_path(args.secrets_key.as_deref(), data_dir);
    let source = match &args.secrets_key_command {
        Some(_) => "the secrets key that --secrets-key-command prints".to_owned(),
        None => format!("the secrets key {}", path.display()),
    };
    let expected = match read_fingerprint(data_dir) {
        Some(known) => format!("the cluster's key has the fingerprint {known}"),
        None => "it cannot decrypt the data of the cluster".to_owned(),
    };
    let message = match key {
        Some(key) => format!(
            "{source} (fingerprint {}) is not the key of the cluster in {}: {expected}",
            key.fingerprint(),
            data_dir.display()
        ),
        None => format!(
            "{source} is missing, but the cluster in {} needs its secrets key",
            data_dir.display()
        ),
    };
    let lost = match data_dir.join("tls").exists() {
        true => {
            "if all copies are lost, no machine can join this cluster any more, so create a new cluster"
                .to_owned()
        }
        false => format!(
            "if all copies are lost, remove {}: the Secrets of the cluster are lost too",
            data_dir.join(FINGERPRINT_FILE).display()
        ),
    };
    Failure::new(Exit::Usage, message).code(codes::CONFLICT_SECRETS_KEY).hint(format!(
        "copy the key from another coordinator of the cluster (secrets.key in its data directory), or from \
         your own backup; {lost}"
    ))
}

/// Returns the stored fingerprint of the cluster's secrets key, or `None` if this coordinator has
/// not used a key yet.
fn read_fingerprint(data_dir: &Path) -> Option<String> {
    let text = fs::read_to_string(data_dir.join(FINGERPRINT_FILE)).ok()?;
    Some(text.trim().to_owned()).filter(|known| !known.is_empty())
}

/// Fails if the secrets key on this machine cannot decrypt a backup. `known` is the fingerprint of
/// the right key, from the backup.
pub fn check_backup_key(args: &RestoreArgs, known: Option<&str>) -> Result<(), Failure> {
    let path = key_path(args.secrets_key.as_deref(), &args.data_dir);
    let key = read_key(&path)?;
    if key.is_none() && args.secrets_key.is_some() {
        return Err(Failure::new(
            Exit::Usage,
            format!("the secrets key {} does not exist", path.display()),
        ));
    }
    match (key, known) {
        (Some(key), Some(known)) if key.fingerprint() != known => {
            let message =
                format!("the backup requires a different secrets key than {}", path.display());
            Err(Failure::new(Exit::Usage, message)
                .hint("use the key of the cluster that made the backup: --secrets-key FILE"))
        }
        _ => Ok(()),
    }
}

/// Stores the fingerprint of the cluster's secrets key, so that the coordinator rejects a different
/// key when it starts again.
pub fn store_fingerprint(data_dir: &Path, fingerprint: &str) -> Result<(), Failure> {
    if read_fingerprint(data_dir).as_deref() == Some(fingerprint) {
        return Ok(());
    }
    let path = data_dir.join(FINGERPRINT_FILE);
    fs::write(&path, format!("{fingerprint}\n")).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
    })
}

/// Returns the existing secrets key. If there is none, creates one if `new` is true, or else
/// returns `None`.
fn find_or_create(
    args: &CoordinatorArgs,
    data_dir: &Path,
    new: bool,
) -> Result<Option<SealKey>, Failure> {
    if let Some(command) = &args.secrets_key_command {
        return read_from_command(command).map(Some);
    }
    let path = key_path(args.secrets_key.as_deref(), data_dir);
    match read_key(&path)? {
        Some(key) => Ok(Some(key)),
        None if args.secrets_key.is_some() => {
            let message = format!("the secrets key {} does not exist", path.display());
            Err(Failure::new(Exit::Environment, message)
                .hint("create one: head -c 32 /dev/urandom | od -An -vtx1 | tr -d ' \\n' > FILE"))
        }
        None if new => create_key(&path, data_dir).map(Some),
        None => Ok(None),
    }
}

/// Returns the secrets key for a new cluster, from the command or the file that the user has
/// selected. If the file does not exist, creates it with a new key.
pub fn load_or_create_key(
    named: Option<&Path>,
    command: Option<&str>,
    data_dir: &Path,
) -> Result<SealKey, Failure> {
    if let Some(command) = command {
        return read_from_command(command);
    }
    let path = key_path(named, data_dir);
    match read_key(&path)? {
        Some(key) => Ok(key),
        None => create_key(&path, data_dir),
    }
}

/// Stores the secrets key that the cluster has sent when this coordinator joined it. Fails if the
/// coordinator already has a different key.
pub fn store_received_key(
    text: &str,
    own: Option<SealKey>,
    args: &CoordinatorArgs,
    data_dir: &Path,
) -> Result<SealKey, Failure> {
    let key = SealKey::parse(text).map_err(|error| Failure::new(Exit::Environment, error))?;
    match own {
        Some(own) if own.fingerprint() == key.fingerprint() => Ok(key),
        Some(_) => {
            let message = "this coordinator has a different secrets key than the cluster";
            Err(Failure::new(Exit::Usage, message)
                .hint("omit --secrets-key: the coordinator receives the key when it joins"))
        }
        None => {
            let path = key_path(args.secrets_key.as_deref(), data_dir);
            write_key(&path, &key).map_err(|error| {
                Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
            })?;
            Ok(key)
        }
    }
}

fn key_path(named: Option<&Path>, data_dir: &Path) -> PathBuf {
    named.map_or_else(|| data_dir.join(KEY_FILE), Path::to_owned)
}

fn read_key(path: &Path) -> Result<Option<SealKey>, Failure> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(read_failure(path, &error)),
    };
    SealKey::parse(&text).map(Some).map_err(|error| {
        let found = text.trim().chars().count();
        let message = format!("{} has {found} characters: {error}", path.display());
        Failure::new(Exit::Usage, message)
            .hint("copy the file again from another coordinator, or from your own backup")
    })
}

fn read_failure(path: &Path, error: &std::io::Error) -> Failure {
    let message = format!("cannot read the secrets key {}: {error}", path.display());
    let failure = Failure::new(Exit::Environment, message);
    let user = fs::metadata("/proc/self").map(|process| process.uid());
    match (error.kind(), user) {
        (ErrorKind::PermissionDenied, Ok(user)) => failure.hint(format!(
            "the coordinator runs as user {user}, who must be able to read it: as root, `chown {user} {}`",
            path.display()
        )),
        _ => failure,
    }
}

/// Executes a command that prints the secrets key, and parses its output. No shell is used.
fn read_from_command(command: &str) -> Result<SealKey, Failure> {
    let fail = |why: String| {
        let program = command.split_whitespace().next().unwrap_or_default();
        Failure::new(Exit::Environment, format!("--secrets-key-command: {program} {why}"))
            .hint("run it by hand: it must print 64 hexadecimal digits, and nothing else")
    };
    let mut words = command.split_whitespace();
    let Some(program) = words.next() else { return Err(fail("no command is named".to_owned())) };
    // Messages on stderr could also contain the key, so they are discarded.
    let output = Command::new(program)
        .args(words)
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output()
        .map_err(|error| fail(format!("cannot be executed: {error}")))?;
    if !output.status.success() {
        return Err(fail(format!("failed ({})", output.status)));
    }
    let text = String::from_utf8(output.stdout).map_err(|_| fail("printed no text".to_owned()))?;
    // The error does not contain the text, because it may be the key.
    SealKey::parse(&text).map_err(|_| fail("printed no key".to_owned()))
}

/// Creates a random secrets key for a new cluster, and writes it to a file.
fn create_key(path: &Path, data_dir: &Path) -> Result<SealKey, Failure> {
    let key = SealKey::random()?;
    let make_dir = || fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
    make_dir().and_then(|()| write_key(path, &key)).map_err(|error| {
        let message = format!("cannot write the secrets key {}: {error}", path.display());
        Failure::new(Exit::Environment, message).hint("--data-dir selects another directory")
    })?;
    terminal::note(&format!(
        "created the secrets key {}: all coordinators of the cluster need it, and it is required \
         to restore a backup",
        path.display()
    ));
    Ok(key)
}

fn write_key(path: &Path, key: &SealKey) -> std::io::Result<()> {
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(format!("{}\n", key.to_text()).as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_read_from_a_command_and_never_appears_in_errors() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        fs::write(&file, "ab".repeat(32)).unwrap();
        let key = read_from_command(&format!("cat  {}", file.display())).unwrap();
        assert_eq!(key.to_text(), "ab".repeat(32));
        fs::write(&file, "hunter2 of the key").unwrap();
        for (command, why) in [
            (format!("cat {}", file.display()), "cat printed no key"),
            // The command is not executed by a shell, so `$HOME` is not replaced.
            ("echo $HOME".to_owned(), "echo printed no key"),
            ("false".to_owned(), "false failed (exit status: 1)"),
            ("/no/such/program x".to_owned(), "/no/such/program cannot be executed"),
            (" ".to_owned(), "no command is named"),
        ] {
            let error = read_from_command(&command).unwrap_err().message;
            assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
        }
    }
}
