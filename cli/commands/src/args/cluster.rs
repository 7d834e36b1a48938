//! The arguments of `tenon cluster`, which manages the coordinators of a cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;

/// Create a Tenon cluster and manage its coordinators
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon cluster status --server http://10.0.0.1:7070")]
pub struct ClusterArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ClusterCommand,
}

/// The subcommands of `tenon cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    Init(InitArgs),
    Status(StatusArgs),
    Ready(ReadyArgs),
    Add(AddArgs),
    Remove(RemoveArgs),
    Transfer(TransferArgs),
    Kubeconfig(KubeconfigArgs),
    Backup(BackupArgs),
    ListBackups(ListBackupsArgs),
    VerifyBackup(VerifyBackupArgs),
    Restore(RestoreArgs),
    Recover(RecoverArgs),
    ResetAdmin(ResetAdminArgs),
}

/// Create a Tenon cluster
///
/// For a cluster with TLS and tokens, use --data-dir on the machine of the first coordinator,
/// before you start the coordinator. The command prints the first admin token, which is shown only
/// once. Other coordinators join with `tenon coordinator --join`.
///
/// Without --data-dir, the command creates a cluster without TLS and tokens, which everybody who
/// can connect can use. The running coordinators that --server and --peer name become its members.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon cluster init --data-dir /var/lib/tenon --advertise https://c1:7070\n  \
    tenon cluster init --server http://c1:7070 --peer http://c2:7070 --peer http://c3:7070")]
pub struct InitArgs {
    /// Directory in which the first coordinator will store its data, e.g. /var/lib/tenon; it must
    /// be empty or not exist yet
    #[arg(long, value_name = "DIR", requires = "advertise")]
    pub data_dir: Option<PathBuf>,

    /// URL at which other coordinators, agents and clients will reach the first coordinator, e.g.
    /// https://c1:7070
    #[arg(long, value_name = "URL", requires = "data_dir")]
    pub advertise: Option<String>,

    /// Name of the first coordinator [default: the host name]
    #[arg(long, value_name = "NAME", requires = "data_dir")]
    pub name: Option<String>,

    /// File with the encryption key for stored Secrets [default: secrets.key in the data directory,
    /// which is created]
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    pub secrets_key: Option<PathBuf>,

    /// Command that prints the encryption key for stored Secrets, e.g. the client of a key
    /// management service; replaces --secrets-key
    ///
    /// Its arguments are separated by spaces, and no shell interprets them.
    #[arg(long, value_name = "COMMAND", requires = "data_dir", conflicts_with = "secrets_key")]
    pub secrets_key_command: Option<String>,

    /// URL of another running coordinator that becomes a member of the new cluster, e.g.
    /// http://c2:7070; can be repeated
    #[arg(long, value_name = "URL", conflicts_with = "data_dir")]
    pub peer: Vec<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the coordinators, the leader and the agents of the cluster
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon cluster status -o json")]
pub struct StatusArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Check whether a coordinator is ready to serve requests
///
/// Use this command for health checks. It sends a request for `/readyz` to the first coordinator in
/// --server. It needs no token; for a cluster with TLS, specify its CA certificate with --ca. The
/// exit code is 0 if the coordinator is ready, and 3 otherwise.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon cluster ready --server http://127.0.0.1:7070\n  \
    tenon cluster ready --server https://127.0.0.1:7070 --ca /var/lib/tenon/tls/ca.crt")]
pub struct ReadyArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Print a kubeconfig, with which kubectl, tkn and the Tekton Dashboard can use the Tenon cluster
///
/// The kubeconfig contains your API token, so keep it secret. With --merge, the command adds a
/// context to your own kubeconfig instead, and changes nothing else in it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    TENON_TOKEN=... tenon cluster kubeconfig --server https://c1:7070 --merge\n  \
    kubectl --context tenon get pipelineruns")]
pub struct KubeconfigArgs {
    /// Name of the cluster, the user and the context in the kubeconfig
    #[arg(long, default_value = "tenon", value_name = "NAME")]
    pub name: String,

    /// Add the cluster to your own kubeconfig instead of printing a new one: to the first file in
    /// $KUBECONFIG, or to ~/.kube/config
    #[arg(long)]
    pub merge: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Add a running coordinator to the cluster
///
/// The coordinator must not belong to a cluster yet. It can vote as soon as it has copied the
/// state and the events. `tenon cluster status` shows when it also has all files.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon cluster add http://c4:7070")]
pub struct AddArgs {
    /// URL of the new coordinator
    #[arg(value_name = "URL")]
    pub url: String,

    /// Name of the new coordinator [default: the name with which it was started]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Add the coordinator as a learner, which receives all data but has no vote in elections
    #[arg(long)]
    pub learner: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove a coordinator from the cluster
///
/// The command waits until a majority of the remaining coordinators has the files of all artifacts,
/// claims, caches and workspaces. Keep the coordinator running until then.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon cluster remove c2")]
pub struct RemoveArgs {
    /// ID, name or URL of the coordinator
    #[arg(value_name = "MEMBER")]
    pub member: String,

    /// Remove the coordinator even if too few of the others respond for the cluster to keep
    /// working, and without waiting for copies; files that only this coordinator has are lost
    #[arg(long)]
    pub force: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Make another coordinator the leader
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon cluster transfer c3")]
pub struct TransferArgs {
    /// ID, name or URL of the new leader [default: the coordinator with the most recent data]
    #[arg(value_name = "MEMBER")]
    pub to: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Write a backup of the cluster to a file, a directory or an object store
///
/// With --to, the backup contains the state, the events, the audit logs, and the files of
/// artifacts, claims and cached tasks. Later backups to the same place write only new data. A
/// backup to a FILE contains only the state and the events.
///
/// The cluster keeps working, and the backup is consistent. Secrets in it are encrypted with the
/// secrets key, which is not part of the backup. Keep a copy of the key in another place.
///
/// If the cluster lacks the files of an artifact, a claim or a cached task, the backup is written
/// without them. The exit code is then 3, unless the cluster already lists them as lost. It is also
/// 3 if the audit log of a coordinator is missing, or if --keep cannot delete old backups.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon cluster backup --to /mnt/backups --keep 14\n  \
    tenon cluster backup --to s3://bucket/ci\n  \
    tenon cluster backup tenon-backup")]
pub struct BackupArgs {
    /// New file for a backup without files and audit logs, which must not exist yet
    #[arg(value_name = "FILE", required_unless_present = "to", conflicts_with = "to")]
    pub file: Option<PathBuf>,

    /// Directory, or URL of an object store, to which a complete backup is added, e.g.
    /// s3://bucket/ci
    ///
    /// The credentials come from the AWS_, GOOGLE_ or AZURE_ environment variables.
    #[arg(long, value_name = "DIR|URL")]
    pub to: Option<PathBuf>,

    /// After the backup, delete all but the newest N backups of this cluster from the place in --to,
    /// unless the new backup is incomplete [default: keep all]
    #[arg(
        long,
        value_name = "N",
        conflicts_with = "file",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub keep: Option<u32>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the backups in a directory or an object store
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon cluster list-backups /mnt/backups")]
pub struct ListBackupsArgs {
    /// Directory or URL to which `tenon cluster backup --to` has written
    #[arg(value_name = "DIR|URL")]
    pub location: PathBuf,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Check a backup without restoring it
///
/// The command reads the whole backup, compares all checksums, and lists everything that is missing
/// or damaged. It needs no cluster and no secrets key. The exit code is 0 if the backup is intact,
/// and 3 if it is not.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon cluster verify-backup /mnt/backups\n  \
    tenon cluster verify-backup tenon-backup -o json")]
pub struct VerifyBackupArgs {
    /// File, directory or URL to which `tenon cluster backup` has written
    #[arg(value_name = "FILE|DIR|URL")]
    pub location: PathBuf,

    /// Name of the backup in the directory or the object store, from `tenon cluster list-backups`
    /// [default: the newest one]
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Create the data directory of a new cluster from a backup
///
/// Then start a coordinator with this directory. It is the first coordinator of the new cluster, to
/// which you can add others. It needs the secrets key of the old cluster.
///
/// The command lists the claims, artifacts and cached tasks whose files are missing.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    tenon cluster restore /mnt/backups --data-dir /var/lib/tenon --advertise http://c1:7070")]
pub struct RestoreArgs {
    /// File, directory or URL to which `tenon cluster backup` has written
    #[arg(value_name = "FILE|DIR|URL")]
    pub file: PathBuf,

    /// Name of the backup in the directory or the object store, from `tenon cluster list-backups`
    /// [default: the newest one]
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,

    /// Object store for the files of the new cluster, if its coordinators will use --blobs, e.g.
    /// s3://bucket/tenon [default: blobs/ in the data directory]
    #[arg(long, value_name = "URL")]
    pub blobs: Option<String>,

    /// Directory in which the new coordinator will store its data, e.g. /var/lib/tenon; it must be
    /// empty or not exist yet
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Name of the new coordinator [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// URL at which other coordinators, agents and clients will reach the new coordinator, e.g.
    /// https://c1:7070
    #[arg(long, default_value = "http://127.0.0.1:7070", value_name = "URL")]
    pub advertise: String,

    /// File with the encryption key for Secrets of the old cluster [default: secrets.key in the
    /// data directory, if it exists]
    #[arg(long, value_name = "FILE")]
    pub secrets_key: Option<PathBuf>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Create a new cluster from one coordinator, after most of the others were lost
///
/// Use this command only if more than half of the coordinators will never return. Stop the
/// remaining coordinator first. Changes that it had not received yet are lost. If other
/// coordinators return later, delete their data directories before you add them.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    tenon cluster recover --data-dir /var/lib/tenon --i-know-that-the-others-are-lost")]
pub struct RecoverArgs {
    /// Data directory of the coordinator that was not lost and becomes the first one of the new
    /// cluster, e.g. /var/lib/tenon
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Confirm that the other coordinators are lost, and that none of them will return with its
    /// data
    #[arg(long)]
    pub i_know_that_the_others_are_lost: bool,
}

/// Create a new admin token, if all others are lost
///
/// Run the command on the machine of any coordinator, as root or as the user of the coordinator. It
/// prints the new token, which is shown only once. If the coordinator is running, the token is
/// valid in the whole cluster within seconds. Otherwise it becomes valid when you start the
/// coordinator.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon cluster reset-admin --data-dir /var/lib/tenon")]
pub struct ResetAdminArgs {
    /// Data directory of the coordinator on this machine, e.g. /var/lib/tenon
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
}
