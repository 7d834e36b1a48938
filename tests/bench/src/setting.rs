//! The command-line options of the benchmarks.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::{Result, SUITES};

/// The file system type that `statfs` returns for tmpfs.
const TMPFS: i64 = 0x0102_1994;

/// The parsed command-line options.
pub struct Setting {
    /// The `tenon` binary.
    pub tenon: PathBuf,
    /// The directory in which all measured programs store their data.
    dir: PathBuf,
    /// The names of the selected benchmarks.
    names: Vec<&'static str>,
    /// Whether to run fewer and shorter rounds, with less precise results.
    quick: bool,
    /// The size of the loads, in percent of the usual size.
    size: usize,
}

impl Setting {
    pub fn of_arguments(mut arguments: impl Iterator<Item = String>) -> Result<Setting> {
        let usage = || {
            let suites: Vec<String> = SUITES
                .iter()
                .map(|(suite, names)| format!("{suite}: {}", names.join(", ")))
                .collect();
            let suites = suites.join("; ");
            format!(
                "usage: SUITE TENON DIRECTORY [--quick] [--size PERCENT] [--only NAME].. ({suites})"
            )
        };
        let suite =
            arguments.next().and_then(|name| SUITES.iter().find(|(suite, _)| *suite == name));
        let (Some((_, names)), Some(tenon), Some(dir)) =
            (suite, arguments.next(), arguments.next())
        else {
            return Err(usage());
        };
        let mut only = Vec::new();
        let mut quick = false;
        let mut size = None;
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--quick" => quick = true,
                "--size" => {
                    let percent = arguments.next().and_then(|text| text.parse().ok());
                    size = Some(percent.filter(|percent| *percent > 0).ok_or_else(usage)?);
                }
                "--only" => {
                    let name = arguments.next().filter(|name| names.contains(&name.as_str()));
                    only.push(name.ok_or_else(usage)?);
                }
                _ => return Err(usage()),
            }
        }
        let dir = Path::new(&dir).join(format!("bench-{}", std::process::id()));
        fs::create_dir_all(&dir).map_err(|error| format!("create {}: {error}", dir.display()))?;
        if file_system(&dir) == Some(TMPFS) {
            return Err(format!("{} is in memory: a sync would cost nothing there", dir.display()));
        }
        let wanted = |name: &&&str| only.is_empty() || only.iter().any(|only| only == **name);
        let names = names.iter().filter(wanted).copied().collect();
        let size = size.unwrap_or(if quick { 10 } else { 100 });
        Ok(Setting { tenon: tenon.into(), dir, names, quick, size })
    }

    /// Returns the names of the selected benchmarks, in the order in which they run.
    pub fn names(&self) -> &[&'static str] {
        &self.names
    }

    /// Creates an empty directory with this name.
    pub fn dir(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.join(name);
        if dir.exists() {
            fs::remove_dir_all(&dir)
                .map_err(|error| format!("empty {}: {error}", dir.display()))?;
        }
        fs::create_dir_all(&dir).map_err(|error| format!("create {}: {error}", dir.display()))?;
        Ok(dir)
    }

    pub fn clean(&self) -> Result<()> {
        fs::remove_dir_all(&self.dir)
            .map_err(|error| format!("remove {}: {error}", self.dir.display()))
    }

    /// Returns `quick` if the option `--quick` is set, and otherwise `full`.
    pub fn count(&self, full: usize, quick: usize) -> usize {
        if self.quick { quick } else { full }
    }

    /// Adapts the usual size of a load to the options `--size` and `--quick`.
    pub fn scale(&self, usual: usize) -> usize {
        usual.saturating_mul(self.size).div_ceil(100)
    }

    /// Returns the duration of one round of a throughput benchmark.
    pub fn round(&self) -> Duration {
        Duration::from_secs(if self.quick { 2 } else { 8 })
    }
}

fn file_system(path: &Path) -> Option<i64> {
    Some(rustix::fs::statfs(path).ok()?.f_type)
}
