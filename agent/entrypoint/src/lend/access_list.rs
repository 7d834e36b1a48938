//! Reads and writes the access control lists (ACLs) with which steps of other users get access to
//! the user's files.

use std::ffi::CStr;
use std::io;
use std::sync::LazyLock;

use tenon_entrypoint::access_list::{ATTRIBUTE, AccessList, Delegate};
use tenon_entrypoint::lent::{GROUP, GROUP_VARIABLE};

/// The shared group of the steps, with the ID that this process sees.
pub static STEPS_GROUP: LazyLock<Delegate> = LazyLock::new(|| {
    let id = std::env::var(GROUP_VARIABLE).ok().and_then(|id| id.parse().ok());
    Delegate::Group(id.unwrap_or(GROUP))
});

/// Reads the ACL of a file, without following a link. Returns `None` if the file has only ordinary
/// mode bits, and an empty list if the ACL is too long to have been created by `lend`.
pub fn read(path: &CStr) -> io::Result<Option<AccessList>> {
    let mut value = [0u8; 256];
    let (buffer, capacity) = (value.as_mut_ptr().cast(), value.len());
    // SAFETY: both strings end with a null byte, and the length is that of the buffer.
    let length = unsafe { libc::lgetxattr(path.as_ptr(), ATTRIBUTE.as_ptr(), buffer, capacity) };
    let Ok(length) = usize::try_from(length) else {
        let error = io::Error::last_os_error();
        return match error.raw_os_error() {
            Some(libc::ENODATA | libc::EOPNOTSUPP | libc::ENOENT) => Ok(None),
            Some(libc::ERANGE) => Ok(Some(AccessList::default())),
            _ => Err(error),
        };
    };
    Ok(Some(AccessList::decode(&value[..length]).unwrap_or_default()))
}

/// Sets the ACL of a file, without following a link. Does nothing if the file does not exist.
pub fn write(path: &CStr, list: &AccessList) -> io::Result<()> {
    let bytes = list.encode();
    let (value, length) = (bytes.as_ptr().cast(), bytes.len());
    // SAFETY: both strings end with a null byte, and the length is that of the value.
    if unsafe { libc::lsetxattr(path.as_ptr(), ATTRIBUTE.as_ptr(), value, length, 0) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
