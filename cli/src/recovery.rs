//! The commands that repair a cluster through the data directory of a coordinator: `tenon cluster
//! restore`, `recover` and `reset-admin`.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use tenon_client::connect::urls;
use tenon_commands::args::{RecoverArgs, RestoreArgs};
use tenon_commands::cluster::ByteProgress;
use tenon_commands::output::print_output;
use tenon_commands::secrets_key;
use tenon_node::TLS_DIR;
use tenon_node::backup::{self, Backup, RestoreTarget, RestoredBackup};
use tenon_process::exit::{Exit, Failure};
use tenon_process::{machine, terminal};
use tenon_trust::AdminReset;

use crate::backups::{format_missing, to_failure};
use crate::owner::keep_owner;

/// Entries that may already exist in a data directory when a backup is restored into it. These are
/// the secrets key, the saved workspaces, ext4's `lost+found`, and the record of a refused start.
const FILES_KEPT_BY_RESTORE: [&str; 4] =
    ["secrets.key", "blobs", "lost+found", crate::lost_data::FORMER_MEMBER_FILE];
/// How long `tenon cluster reset-admin` waits for a running coordinator to accept the new token.
const RESET_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `tenon cluster restore`, which creates a data directory from a backup.
pub fn restore(args: &RestoreArgs) -> Result<Exit, Failure> {
    let url = urls(&[&args.advertise])?.remove(0);
    let name = args.name.clone().unwrap_or_else(machine::name);
    let source = Backup::open(&args.file, args.backup.as_deref()).map_err(to_failure)?;
    let key = source.key_fingerprint().map_err(to_failure)?;
    secrets_key::check_backup_key(args, key.as_deref())?;
    let dir = &args.data_dir;
    let present = find_unexpected_files(dir)?;
    if !present.is_empty() {
        let names: Vec<_> = present.iter().filter_map(|path| path.file_name()?.to_str()).collect();
        let message = format!("{} is not empty: it has {}", dir.display(), names.join(", "));
        return Err(Failure::new(Exit::Environment, message).hint(
            "use a new or empty directory, which can contain only secrets.key and blobs/; if the files belong to a \
             coordinator that you replace, move them away",
        ));
    }
    let is_new = !dir.exists();
    let target = RestoreTarget { dir, name: &name, url: &url, blobs: args.blobs.as_deref() };
    let restored = keep_owner(dir, || {
        let progress = ByteProgress::new();
        let show = |activity: &str, bytes: u64| progress.show(activity, bytes);
        let restored = backup::restore_backup(&source, &target, &show);
        let restored = restored.map_err(to_failure).and_then(|restored| {
            key.iter().try_for_each(|key| secrets_key::store_fingerprint(dir, key))?;
            Ok(restored)
        });
        if restored.is_err() {
            delete_partial_restore(dir, is_new);
        }
        restored
    })?;
    terminal::note(&format!(
        "restored the backup {} to {} as the new cluster {}; its only coordinator is {name} at {}; start \
         it with the secrets key of the old cluster",
        restored.backup,
        dir.display(),
        restored.cluster,
        restored.url
    ));
    print_output(args.output, &restored, || format_restored(&restored))?;
    if !restored.missing_files.is_empty() && !restored.includes_files {
        terminal::note(
            "a backup in a single file contains no files; unless the old blobs/ directory or the \
             object store of --blobs still exists, they are lost",
        );
    }
    Ok(Exit::Success)
}

/// Formats the report of a restore.
fn format_restored(restored: &RestoredBackup) -> String {
    let mut text = String::new();
    if restored.includes_files {
        let size = tenon_reporter::pretty::format_size(restored.file_bytes);
        let entries = restored.audit_entries;
        text = format!("restored {size} of files and {entries} entries of the audit log\n");
    }
    text + &format_missing(&restored.missing_files, &restored.missing_audit_logs)
}

/// Lists the files in `dir` that would block restoring a backup, sorted by name. Only
/// [`FILES_KEPT_BY_RESTORE`] may be present.
fn find_unexpected_files(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => {
            let message = format!("cannot read {}: {error}", dir.display());
            return Err(Failure::new(Exit::Environment, message));
        }
    };
    let is_kept = |path: &PathBuf| {
        path.file_name().is_some_and(|name| FILES_KEPT_BY_RESTORE.iter().any(|kept| name == *kept))
    };
    let mut others: Vec<_> =
        entries.flatten().map(|it| it.path()).filter(|it| !is_kept(it)).collect();
    others.sort();
    Ok(others)
}

/// Deletes the files that a failed restore of a backup has already written, so that the user can
/// repeat the command.
fn delete_partial_restore(dir: &Path, is_new: bool) {
    // If a file cannot be deleted, the next attempt reports it.
    if is_new {
        let _ = fs::remove_dir_all(dir);
        return;
    }
    for path in find_unexpected_files(dir).unwrap_or_default() {
        let _ = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
    }
}

/// Runs `tenon cluster recover`. If all other coordinators of a cluster are lost, this command
/// creates a new cluster from the data of the remaining one.
pub fn recover(args: &RecoverArgs) -> Result<Exit, Failure> {
    if !args.i_know_that_the_others_are_lost {
        let message = "this command is only for a cluster whose other coordinators are lost: if one of \
                       them returned with its data, there would be two clusters with the same runs";
        return Err(Failure::new(Exit::Usage, message)
            .hint("if they will never return, add --i-know-that-the-others-are-lost"));
    }
    let dir = &args.data_dir;
    let cluster = keep_owner(dir, || backup::recover(dir).map_err(Failure::from))?;
    terminal::note(&format!(
        "{} now contains the new cluster {cluster}; start its coordinator, delete the data of the other \
         coordinators, and add them again",
        dir.display()
    ));
    Ok(Exit::Success)
}

/// Runs `tenon cluster reset-admin`, which creates a new admin token directly in the data directory
/// of a coordinator. No existing token is needed.
pub fn reset_admin(dir: &Path) -> Result<Exit, Failure> {
    let shown = dir.display();
    if !dir.join("node.json").exists() {
        let message =
            format!("{shown} is not the data directory of a coordinator that belongs to a cluster");
        return Err(Failure::new(Exit::Usage, message)
            .hint("specify the directory that `tenon coordinator --data-dir` uses; for packages it is /var/lib/tenon"));
    }
    let tls = dir.join(TLS_DIR);
    if !tls.join("ca.crt").exists() {
        let (message, hint) = match tls.exists() || dir.join("audit").exists() {
            true => (
                "has no CA certificate of its cluster",
                "start the coordinator, which writes the certificate, and repeat the command",
            ),
            false => (
                "belongs to a cluster without tokens",
                "no token is needed: everybody who can connect to this cluster can do everything",
            ),
        };
        return Err(
            Failure::new(Exit::Usage, format!("the coordinator in {shown} {message}")).hint(hint)
        );
    }
    let token = AdminReset::write(dir, &tls, &describe_caller())?;
    terminal::print(&format!("{}\n", token.reveal()))?;
    terminal::note(
        "this admin token is shown only once; set the environment variable TENON_TOKEN to use it",
    );
    let started = Instant::now();
    while AdminReset::is_pending(dir, &token) {
        if started.elapsed() >= RESET_TIMEOUT {
            terminal::note(&format!(
                "the token is not valid yet; it becomes valid when the coordinator with the data directory {shown} \
                 is running, and more than half of the coordinators are connected"
            ));
            return Ok(Exit::Success);
        }
        #[expect(clippy::disallowed_methods, reason = "the loop ends at its deadline")]
        std::thread::sleep(Duration::from_millis(50));
    }
    terminal::note(
        "the token is valid on all coordinators; revoke the lost one with `tenon tokens list` and `tenon tokens revoke ID`",
    );
    Ok(Exit::Success)
}

/// Returns the user who runs this command, for the audit log.
fn describe_caller() -> String {
    let user = match fs::metadata("/proc/self").map(|process| process.uid()) {
        Ok(0) => "root".to_owned(),
        Ok(user) => format!("user {user}"),
        Err(_) => "unknown user".to_owned(),
    };
    let is_name =
        |name: &String| name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it));
    match std::env::var("SUDO_USER").ok().filter(is_name) {
        Some(name) if !name.is_empty() => format!("{user} (sudo by {name})"),
        _ => user,
    }
}
