//! The commands `tenon cluster backup --to`, `list-backups` and `verify-backup`.

use std::path::Path;

use tenon_commands::args::{BackupArgs, ListBackupsArgs, VerifyBackupArgs};
use tenon_commands::cluster::{ByteProgress, SECRETS_KEY_NOTE, confirm_backup};
use tenon_commands::output::{format_table, print_output};
use tenon_commands::{codes, remote};
use tenon_node::backup::{
    Backup, BackupError, CreatedBackup, Destination, FileOwner, OwnerKind, Verification,
};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_reporter::pretty::format_size;

/// The maximum number of lines of one list on the terminal.
const MAX_LISTED: usize = 50;

/// Runs `tenon cluster backup --to`.
pub fn backup(args: &BackupArgs, to: &Path, server: &str) -> Result<Exit, Failure> {
    let (destination, mut created) = remote::with_cluster(server, async |remote| {
        let (to, runtime) = (to.to_owned(), tokio::runtime::Handle::current());
        let task = tokio::task::spawn_blocking(move || {
            let progress = ByteProgress::new();
            let show = |activity: &str, bytes: u64| progress.show(activity, bytes);
            tenon_node::backup::create(&remote.client, &runtime, &to, &show)
        });
        task.await.map_err(|error| Failure::new(Exit::Internal, error))?.map_err(to_failure)
    })?;
    let size = format_size(created.written_bytes);
    terminal::note(&format!("backup {} written, with {size} of new data", created.name));
    if created.needs_secrets_key {
        terminal::note(SECRETS_KEY_NOTE);
    }
    let pruning = args.keep.map(|keep| {
        let progress = ByteProgress::new();
        let show = |activity: &str, bytes: u64| progress.show(activity, bytes);
        tenon_node::backup::prune(&destination, &created, keep as usize, &show)
    });
    let pruning = pruning.transpose().map(|deleted| created.deleted = deleted);
    print_output(args.output, &created, || format_created(&created))?;
    pruning.map_err(|error| {
        let failure = to_failure(error);
        let message = format!("the backup is written, but old data remains: {}", failure.message);
        let failure = Failure { message, ..failure };
        failure.hint(
            "find damaged backups with `tenon cluster verify-backup`, and delete their files in \
             tenon-backups/backups/",
        )
    })?;
    if !created.missing_audit_logs.is_empty() {
        let logs = created.missing_audit_logs.iter();
        let reasons: Vec<String> = logs.map(|(node, why)| format!("{node}: {why}")).collect();
        let message = format!("the backup is written, but incomplete: {}", reasons.join("; "));
        let hint = "start these coordinators and repeat the command; if you remove one instead, \
                    only older backups contain its audit log";
        let failure = Failure::new(Exit::Environment, message);
        return Err(failure.code(tenon_replica::codes::STATE_DAMAGED).hint(hint));
    }
    if !created.is_complete() {
        let message = "the backup is written, but the cluster lacks some files";
        return Err(Failure::new(Exit::Environment, message).code(codes::NOT_FOUND_CHUNK).hint(
            "bring back their disk or agent, or restore an older backup; to give the files up, run \
             `tenon claims remove`, `tenon artifacts remove` or `tenon cache clear --tasks`",
        ));
    }
    remote::with_cluster(server, async |remote| {
        confirm_backup(&remote.client).await;
        Ok(Exit::Success)
    })
}

fn format_created(created: &CreatedBackup) -> String {
    let mut text = String::new();
    if let Some(deleted) = &created.deleted {
        text.extend(deleted.backups.iter().map(|name| format!("deleted the backup {name}\n")));
        if deleted.backups_postponed {
            text += "no old backups were deleted, because the new one is incomplete\n";
        }
        if deleted.chunks_postponed {
            text += "unused data is deleted next time, because another backup may be running\n";
        }
    }
    text + &format_missing(&created.missing_files, created.missing_audit_logs.keys())
}

/// Runs `tenon cluster list-backups`.
pub fn list(args: &ListBackupsArgs) -> Result<Exit, Failure> {
    let backups = Destination::open(&args.location).and_then(|destination| destination.list());
    let backups = backups.map_err(to_failure)?;
    print_output(args.output, &backups, || {
        let rows = backups.iter().map(|backup| {
            [backup.name.clone(), backup.cluster.as_deref().unwrap_or("(damaged)").to_owned()]
        });
        let rows: Vec<[String; 2]> = rows.collect();
        if rows.is_empty() {
            return "no backups\n".to_owned();
        }
        format_table(&["BACKUP", "CLUSTER"], &rows)
    })?;
    Ok(Exit::Success)
}

/// Runs `tenon cluster verify-backup`.
pub fn verify(args: &VerifyBackupArgs) -> Result<Exit, Failure> {
    let backup = Backup::open(&args.location, args.backup.as_deref()).map_err(to_failure)?;
    let progress = ByteProgress::new();
    let show = |activity: &str, bytes: u64| progress.show(activity, bytes);
    let result = tenon_node::backup::verify(&backup, &show).map_err(to_failure)?;
    drop(progress);
    print_output(args.output, &result, || format_verification(&result))?;
    if result.ok {
        return Ok(Exit::Success);
    }
    let message = format!("the backup {} is damaged or incomplete", result.backup);
    let hint = if result.damaged_chunks.is_empty() {
        "create a new backup"
    } else {
        "delete the damaged chunks, and create a new backup, which copies them again"
    };
    Err(Failure::new(Exit::Environment, message)
        .code(tenon_replica::codes::STATE_DAMAGED)
        .hint(hint))
}

fn format_verification(result: &Verification) -> String {
    if result.ok {
        let mut text = format!("{} is intact: {}\n", result.backup, format_size(result.bytes));
        if !result.events_have_checksum {
            text += "its events have no checksum, so only their format was checked\n";
        }
        if !result.includes_files {
            text +=
                "as a single file, it contains no files of artifacts, claims and cached tasks\n";
        }
        return text + &format_missing_files(&result.missing_files);
    }
    let mut text: String = result.errors.iter().map(|error| format!("{error}\n")).collect();
    for (state, paths) in [("missing", &result.missing_chunks), ("damaged", &result.damaged_chunks)]
    {
        text.extend(paths.iter().take(MAX_LISTED).map(|path| format!("{state}: {path}\n")));
        text += &format_omitted(paths.len());
    }
    text + &format_missing(&result.missing_files, &result.missing_audit_logs)
}

/// Formats the owners of missing files, and the coordinators whose audit logs are missing.
pub fn format_missing<'a>(
    files: &[FileOwner],
    audit_logs: impl IntoIterator<Item = &'a String>,
) -> String {
    let logs = audit_logs.into_iter();
    let logs = logs.map(|node| format!("the audit log of {node} is missing or incomplete\n"));
    logs.collect::<String>() + &format_missing_files(files)
}

fn format_missing_files(owners: &[FileOwner]) -> String {
    if owners.is_empty() {
        return String::new();
    }
    let rows = owners.iter().take(MAX_LISTED).map(|owner| {
        let kind = match owner.kind {
            OwnerKind::Claim => "claim",
            OwnerKind::Artifact => "artifact",
            OwnerKind::CachedTask => "cached task",
            OwnerKind::Workspace => "workspace",
        };
        let run = owner.run.map_or_else(|| "-".to_owned(), |run| run.to_string());
        [kind.to_owned(), owner.namespace.clone(), owner.name.clone(), run]
    });
    let table = format_table(&["KIND", "NAMESPACE", "NAME", "RUN"], &rows.collect::<Vec<_>>());
    format!("the files of these objects are missing:\n{table}{}", format_omitted(owners.len()))
}

fn format_omitted(count: usize) -> String {
    match count.saturating_sub(MAX_LISTED) {
        0 => String::new(),
        omitted => format!("and {omitted} more, which -o json lists\n"),
    }
}

/// Converts the error of an operation on a backup to a failure of the command.
pub fn to_failure(error: BackupError) -> Failure {
    match error {
        BackupError::Cluster(error) => error.into(),
        BackupError::DataDirectory(error) => error.into(),
        BackupError::NotFound(fault) => Failure { exit: Exit::Usage, ..Failure::from(fault) },
        BackupError::Storage(fault) => fault.into(),
    }
}
