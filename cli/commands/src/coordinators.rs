//! The commands that need the code of a coordinator.

use std::path::Path;

use tenon_process::exit::{Exit, Failure};

use crate::args::{
    BackupArgs, CoordinatorArgs, InitArgs, ListBackupsArgs, RecoverArgs, RestoreArgs,
    VerifyBackupArgs,
};

/// The handlers of the commands that need the coordinator implementation. The main program injects
/// them, so that this crate and the coordinator's crates compile in parallel.
pub struct CoordinatorCommands {
    /// Executes `tenon coordinator`. The parameters are its arguments, the value of `--server`, and
    /// the state directory.
    pub run: fn(&CoordinatorArgs, Option<&str>, &Path) -> Result<Exit, Failure>,
    /// Executes `tenon cluster init --data-dir`.
    pub init: fn(&InitArgs) -> Result<Exit, Failure>,
    /// Executes `tenon cluster backup --to`. The parameters are its arguments, and the values of
    /// `--to` and `--server`.
    pub backup: fn(&BackupArgs, &Path, &str) -> Result<Exit, Failure>,
    /// Executes `tenon cluster list-backups`.
    pub list_backups: fn(&ListBackupsArgs) -> Result<Exit, Failure>,
    /// Executes `tenon cluster verify-backup`.
    pub verify_backup: fn(&VerifyBackupArgs) -> Result<Exit, Failure>,
    /// Executes `tenon cluster restore`.
    pub restore: fn(&RestoreArgs) -> Result<Exit, Failure>,
    /// Executes `tenon cluster recover`.
    pub recover: fn(&RecoverArgs) -> Result<Exit, Failure>,
    /// Executes `tenon cluster reset-admin`. The parameter is the data directory of the
    /// coordinator.
    pub reset_admin: fn(&Path) -> Result<Exit, Failure>,
}
