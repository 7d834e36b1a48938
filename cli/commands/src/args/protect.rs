//! The options that protect directories of this machine during a run, and the arguments of `tenon
//! runs restore`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use tenon_protect::ProtectionSettings;

use super::Output;

/// The heading of these options in help texts.
const HEADING: &str = "Protection of local directories";

/// How `tenon run` saves the directories of this machine before a run.
#[derive(Clone, Debug, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProtectArgs {
    /// Whether to save a copy of the --workspace directories before the run, so that `tenon runs
    /// restore` can undo its changes: yes, no, or strict to refuse the run if a file cannot be
    /// saved
    #[arg(
        long,
        value_enum,
        default_value = "yes",
        value_name = "HOW",
        help_heading = HEADING
    )]
    pub protect: ProtectMode,

    /// Maximum size of the copy that is saved of each --workspace directory before the run, e.g.
    /// 500MB; if a directory is larger, its largest files are not saved
    #[arg(
        long,
        default_value = "20GB",
        value_name = "SIZE",
        help_heading = HEADING
    )]
    pub protect_most: Size,

    /// Maximum total size of the copies of --workspace directories that are saved for all runs,
    /// e.g. 500MB; the oldest copies are deleted first
    #[arg(
        long,
        default_value = "5GB",
        value_name = "SIZE",
        help_heading = HEADING
    )]
    #[serde(default = "default_total")]
    pub protect_total: Size,

    /// Free disk space to keep when backing up your directories before a run, e.g. 500MB; the
    /// largest files are skipped if necessary
    #[arg(
        long,
        default_value = "1GB",
        value_name = "SIZE",
        help_heading = HEADING
    )]
    pub protect_free: Size,
}

impl ProtectArgs {
    pub fn to_settings(&self) -> ProtectionSettings {
        ProtectionSettings {
            is_enabled: self.protect != ProtectMode::No,
            is_strict: self.protect == ProtectMode::Strict,
            max_directory_bytes: self.protect_most.0,
            max_total_bytes: self.protect_total.0,
            min_free_bytes: self.protect_free.0,
        }
    }
}

impl Default for ProtectArgs {
    fn default() -> ProtectArgs {
        ProtectArgs {
            protect: ProtectMode::Yes,
            protect_most: Size(20_000_000_000),
            protect_total: default_total(),
            protect_free: Size(1_000_000_000),
        }
    }
}

fn default_total() -> Size {
    Size(5_000_000_000)
}

/// Whether `tenon run` saves directories before a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProtectMode {
    /// Save all files that can be saved, and list the others before the run starts
    Yes,
    /// Do not start the run if a file cannot be saved
    Strict,
    /// Save nothing
    No,
}

/// A number of bytes. It can be parsed from text with a unit, such as `500MB` or `1.5TiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size(pub u64);

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Size, String> {
        tenon_images::parse_size(text).map(Size)
    }
}

/// Restore files that a run has deleted or changed
///
/// `tenon run` saves the directories that steps can write to before it starts them. This command
/// restores only files that the run itself has deleted or changed. If you have edited, deleted or
/// replaced a file since the run, the file does not change, and the saved version is written next
/// to it. A Git repository is restored as a whole.
///
/// The command lists each file with a sign: + a deleted file is restored, ~ a changed file is
/// restored, - a file is deleted, ! your own version stays.
///
/// --undo reverts the latest restore. Repeat it to revert earlier ones.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs restore --dry-run\n  \
    tenon runs restore 01J9 --only .git src/main.rs\n  \
    tenon runs restore 01J9 --to /tmp/before\n  \
    tenon runs restore --undo")]
pub struct RunsRestoreArgs {
    /// The run: its ID, the beginning of its ID, its name, or `latest` [default: the newest run
    /// that changed the current directory, a parent or a child of it]
    pub run: Option<String>,

    /// Write all saved files to this directory, which must be empty or not exist yet, and change
    /// nothing else
    #[arg(long, value_name = "DIR")]
    pub to: Option<PathBuf>,

    /// Restore only these files and directories, e.g. .git src/main.rs
    #[arg(long, value_name = "PATH", num_args = 1..)]
    pub only: Vec<PathBuf>,

    /// Also delete files that did not exist before the run, including files that you have created
    /// since
    #[arg(long, conflicts_with_all = ["to", "undo"])]
    pub exact: bool,

    /// Undo the latest `tenon runs restore` of RUN, or without RUN of the current directory
    #[arg(long, conflicts_with = "to")]
    pub undo: bool,

    /// List the files that would be restored, and change nothing
    #[arg(long)]
    pub dry_run: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_with_decimal_and_binary_units() {
        for (text, bytes) in [
            ("0", 0),
            ("1500", 1500),
            ("20GB", 20_000_000_000),
            ("20g", 20_000_000_000),
            ("1.5 kB", 1500),
            ("1KiB", 1024),
        ] {
            assert_eq!(text.parse(), Ok(Size(bytes)), "{text}");
        }
        for text in ["", "GB", "-1", "20 apples", "1..2"] {
            assert!(text.parse::<Size>().is_err(), "{text}");
        }
        assert_eq!("20GB".parse(), Ok(ProtectArgs::default().protect_most));
        assert_eq!("5GB".parse(), Ok(ProtectArgs::default().protect_total));
        assert_eq!("1GB".parse(), Ok(ProtectArgs::default().protect_free));
    }

    /// `docs/reference/limits.md` shows the value of `default_total`.
    #[test]
    fn the_option_has_the_default_total() {
        let command = ProtectArgs::augment_args(clap::Command::new("run"));
        let matches = command.try_get_matches_from(["run"]).unwrap();
        assert_eq!(matches.get_one::<Size>("protect_total"), Some(&default_total()));
    }
}
