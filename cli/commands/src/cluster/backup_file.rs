//! The command `tenon cluster backup FILE`, which writes the state and the events to one file.

use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use tenon_client::{BackupError, Client};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::ConfirmBackupRequest;
use tenon_replica::seal::key_of;
use tenon_reporter::pretty::format_size;

use super::ByteProgress;
use crate::args::BackupArgs;
use crate::output::print_output;
use crate::remote::Remote;

/// The reminder after the backup of a cluster that has a secrets key.
pub const SECRETS_KEY_NOTE: &str = "the backup does not contain the cluster's secrets key, which is \
                                    needed to restore it: keep a copy of the key in another place";

/// Tells the cluster that a complete backup exists. A failure leaves the backup usable, and the
/// cluster's alert for old backups stays active.
pub async fn confirm_backup(client: &Client) {
    if let Err(error) = client.confirm_backup(ConfirmBackupRequest {}).await {
        let failure = Failure::from(error);
        terminal::note(&format!("cannot record the time of the backup: {}", failure.message));
    }
}

/// Downloads a backup to a new file.
pub(super) async fn write(remote: &Remote, args: &BackupArgs) -> Result<Exit, Failure> {
    let path = args.file.as_deref().ok_or_else(|| Failure::new(Exit::Usage, "FILE is missing"))?;
    let cannot = |error: &dyn std::fmt::Display| {
        Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
    };
    if path.to_string_lossy().contains("://") {
        return Err(Failure::new(Exit::Usage, "FILE cannot be a URL")
            .hint("to write to an object store, use --to URL"));
    }
    if path.exists() {
        let failure = Failure::new(Exit::Usage, format!("{} already exists", path.display()));
        return Err(failure.hint("use another name, or add a backup to a directory with --to DIR"));
    }
    // The backup gets its final name after it is complete.
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = Path::new(&part);
    // A file left by a crash could have other permissions.
    let _ = fs::remove_file(part);
    let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(part);
    let mut file = BufWriter::new(made.map_err(|error| cannot(&error))?);
    let mut size = 0;
    let progress = ByteProgress::new();
    let download = remote.client.backup(|piece| {
        size += piece.len() as u64;
        progress.show("writing the backup", size);
        file.write_all(piece)
    });
    let written = match download.await {
        Ok(()) => file.flush().and_then(|()| file.get_ref().sync_all()),
        Err(error) => {
            let _ = fs::remove_file(part);
            return Err(match error {
                BackupError::Cluster(error) => error.into(),
                BackupError::Write(error) => cannot(&error),
            });
        }
    };
    drop(progress);
    written.and_then(|()| fs::rename(part, path)).map_err(|error| cannot(&error))?;
    terminal::note(&format!(
        "{} written to {}, without the files of artifacts, claims and cached tasks; --to DIR \
         includes them",
        format_size(size),
        path.display()
    ));
    let needs_key = File::open(path).is_ok_and(|file| key_of(&mut BufReader::new(file)).is_some());
    if needs_key {
        terminal::note(SECRETS_KEY_NOTE);
    }
    let name = path.display().to_string();
    let result =
        serde_json::json!({"name": name, "writtenBytes": size, "needsSecretsKey": needs_key});
    print_output(args.output, &result, String::new)?;
    confirm_backup(&remote.client).await;
    Ok(Exit::Success)
}
