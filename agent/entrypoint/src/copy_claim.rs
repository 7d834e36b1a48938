//! Gives a task its own copy of a claim whose files are next to a remote Docker daemon.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};

use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};

const LIMITS: WalkLimits = WalkLimits { depth: 250, entries: 2_000_000 };
const MAX_BYTES: u64 = 64 << 30;
/// The directory through which the tasks of imported pipelines exchange files.
const EXCHANGE_DIRECTORY: &str = ".tenon-artifacts";

/// Fills the empty directory `to`, which no step can access yet. All users can write to the files,
/// because the users of the steps are unknown.
pub fn copy_claim(from: &ConfinedDir, to: &ConfinedDir) -> io::Result<()> {
    let mut bytes = 0_u64;
    from.walk(LIMITS, &mut |entry: &WalkEntry<'_>| {
        if entry.depth == 0 && entry.name == EXCHANGE_DIRECTORY {
            return Ok(Visit::Skip);
        }
        let target = descriptor_path(to).join(entry.path);
        let metadata = entry.metadata;
        if metadata.is_dir() {
            fs::create_dir(&target)?;
            fs::set_permissions(&target, Permissions::from_mode(0o777))?;
        } else if metadata.is_symlink() {
            symlink(entry.read_link()?, &target)?;
        } else if metadata.is_file() {
            bytes = bytes.saturating_add(metadata.len());
            if bytes > MAX_BYTES {
                let message = format!("the files exceed the limit of {} GiB", MAX_BYTES >> 30);
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            let mut file = File::create_new(&target)?;
            io::copy(&mut entry.open_file()?.take(metadata.len()), &mut file)?;
            let is_program = metadata.permissions().mode() & 0o100 != 0;
            file.set_permissions(Permissions::from_mode(if is_program { 0o777 } else { 0o666 }))?;
            file.set_modified(metadata.modified()?)?;
        }
        Ok(Visit::Enter)
    })
}
