//! Copies the selected files into a new directory. This serves temporary copies, which gain nothing
//! from the pool of trees.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use tenon_confined::{SelectedContent, Selection};

const SECOND_NS: i64 = 1_000_000_000;

/// Creates the entries of a selection in an empty directory, to which no step may have access yet.
/// They belong to the current user.
pub fn write_selection(selection: &Selection, directory: &Path) -> io::Result<()> {
    let mut reader = selection.reader();
    for entry in &selection.entries {
        let target = directory.join(&entry.path);
        let permissions = Permissions::from_mode(entry.mode);
        match &entry.content {
            SelectedContent::Directory => {
                fs::create_dir(&target)?;
                fs::set_permissions(&target, permissions)?;
                continue;
            }
            SelectedContent::Link(destination) => symlink(destination, &target)?,
            SelectedContent::HardLink(first) => fs::hard_link(directory.join(first), &target)?,
            SelectedContent::Generated(content) => {
                let mut file = File::create_new(&target)?;
                file.write_all(content)?;
                file.set_permissions(permissions)?;
            }
            SelectedContent::File(selected) => {
                let Some(original) = reader.open(&entry.path, selected)? else { continue };
                let mut file = File::create_new(&target)?;
                let bytes = original.metadata()?.len();
                io::copy(&mut original.take(bytes), &mut file)?;
                file.set_permissions(permissions)?;
            }
        }
        let time = Timespec {
            tv_sec: entry.modified_ns.div_euclid(SECOND_NS),
            tv_nsec: entry.modified_ns.rem_euclid(SECOND_NS),
        };
        let times = Timestamps { last_access: time, last_modification: time };
        utimensat(CWD, &target, &times, AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(())
}
