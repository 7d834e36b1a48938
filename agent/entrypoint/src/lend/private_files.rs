//! The commands `open-private` and `close-private`, which let an agent without root read the private
//! files of steps for a while. See [`tenon_entrypoint::private_access`].

use std::ffi::CStr;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::ExitCode;

use tenon_entrypoint::access_list::AccessList;
use tenon_entrypoint::lent::ChangeLog;
use tenon_entrypoint::private_access::Reader;

use super::{access_list, change_files, change_recorded, report_result, set_list, to_c_path};

/// Lets the owner of the file `note` read all files of steps in the directory that it records.
pub fn open_private(directory: &Path, note: &Path) -> ExitCode {
    change_all(directory, note, |path, file, reader| {
        // An existing ACL could not be restored.
        if reader.can_read(file.mode()) || access_list::read(path)?.is_some() {
            return Ok(());
        }
        set_list(path, file, &reader.grant(file.mode()), &ChangeLog::default())
    })
}

/// Reverses [`open_private`].
pub fn close_private(directory: &Path, note: &Path) -> ExitCode {
    change_all(directory, note, |path, file, reader| {
        let original = access_list::read(path)?.and_then(|list| reader.original_mode(&list));
        original.map_or(Ok(()), |mode| {
            set_list(path, file, &AccessList::from_mode(mode), &ChangeLog::default())
        })
    })
}

fn change_all(
    directory: &Path,
    note: &Path,
    change: fn(&CStr, &Metadata, Reader) -> io::Result<()>,
) -> ExitCode {
    let changed = change_recorded(directory, note, |top, lent, user| {
        let visit = |path: &CStr, file: &Metadata| {
            Reader::for_file(user.uid(), file).map_or(Ok(()), |reader| change(path, file, reader))
        };
        visit(&to_c_path(top)?, &fs::metadata(top)?)?;
        change_files(top, &|file, path| {
            if lent.others.has(file.metadata) {
                return Ok(false);
            }
            visit(path, file.metadata).map(|()| true)
        })
    });
    report_result(directory, changed)
}
