//! Copies extended attributes of files, and selects whether an overlay stores its own data in
//! `user.*` or `trusted.*` attributes.

use std::ffi::{CStr, CString};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tenon_entrypoint::ImageLaunch;

use super::mounts::check;

/// The kernel's limit for the value of an attribute, and for the list of a file's attributes.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;
/// The attribute with which the image store marks a directory that hides those of lower layers.
const USER_OPAQUE: &CStr = c"user.overlay.opaque";
/// The equivalent of [`USER_OPAQUE`] for an overlay without the option `userxattr`.
const TRUSTED_OPAQUE: &CStr = c"trusted.overlay.opaque";

/// Returns the mount option that selects the attributes of an overlay whose changes are in memory.
/// `work` is the work directory of the overlay.
///
/// A tmpfs supports `user.*` attributes only since Linux 6.6. Without attributes, a step cannot
/// remove directories of its image. Root can use `trusted.*` attributes instead.
pub fn option_for_memory(work: &Path, image: &ImageLaunch) -> Result<&'static str, String> {
    if set(work, c"user.tenon", b"y").is_ok() {
        return Ok("userxattr");
    }
    let layers: Vec<PathBuf> =
        image.layers.iter().map(|name| Path::new(&image.layers_dir).join(name)).collect();
    let marked = set(work, c"trusted.tenon", b"y").and_then(|()| mark_opaque_as_trusted(&layers));
    marked.map(|()| "metacopy=off").map_err(|e| {
        format!(
            "cannot store the changes to the image in memory ({e}), which needs Linux 6.6 or \
             later; put the state directory on a volume or a local disk (TENON_STATE_DIR)"
        )
    })
}

/// Adds [`TRUSTED_OPAQUE`] to the opaque directories that hide a path of a lower layer. `layers`
/// starts with the top layer.
fn mark_opaque_as_trusted(layers: &[PathBuf]) -> io::Result<()> {
    for (index, layer) in layers.iter().enumerate() {
        let exists_below = |path: &Path| {
            layers[index + 1..].iter().any(|lower| lower.join(path).symlink_metadata().is_ok())
        };
        let mut pending = vec![PathBuf::new()];
        while let Some(parent) = pending.pop() {
            for entry in fs::read_dir(layer.join(&parent))? {
                let entry = entry?;
                let path = parent.join(entry.file_name());
                if !entry.file_type()?.is_dir() || !exists_below(&path) {
                    continue;
                }
                if get(&entry.path(), USER_OPAQUE).is_ok_and(|value| value == b"y") {
                    set(&entry.path(), TRUSTED_OPAQUE, b"y")?;
                } else {
                    pending.push(path);
                }
            }
        }
    }
    Ok(())
}

/// Copies the attributes of a file, as far as the file system of `target` supports them.
pub fn copy_all(source: &Path, target: &Path) {
    let names = read(source, |path, buffer| {
        // SAFETY: `path` ends with a null byte, and the length is that of the buffer.
        unsafe { libc::llistxattr(path.as_ptr(), buffer.as_mut_ptr().cast(), buffer.len()) }
    });
    let names = names.unwrap_or_default();
    let names = names.split_inclusive(|&byte| byte == 0);
    for name in names.filter_map(|name| CStr::from_bytes_with_nul(name).ok()) {
        let _ = get(source, name).and_then(|value| set(target, name, &value));
    }
}

fn get(path: &Path, name: &CStr) -> io::Result<Vec<u8>> {
    read(path, |path, buffer| {
        // SAFETY: both strings end with a null byte, and the length is that of the buffer.
        unsafe {
            libc::lgetxattr(path.as_ptr(), name.as_ptr(), buffer.as_mut_ptr().cast(), buffer.len())
        }
    })
}

/// Returns the bytes that a system call writes to a buffer.
fn read(path: &Path, call: impl FnOnce(&CStr, &mut [u8]) -> isize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; MAX_ATTRIBUTE_BYTES];
    let length = call(&CString::new(path.as_os_str().as_bytes())?, &mut buffer);
    buffer.truncate(usize::try_from(length).map_err(|_| io::Error::last_os_error())?);
    Ok(buffer)
}

fn set(path: &Path, name: &CStr, value: &[u8]) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: both strings end with a null byte, and the length is that of the value.
    let result = unsafe {
        libc::lsetxattr(path.as_ptr(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0)
    };
    check(result.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "system test: needs root"]
    fn only_directories_that_hide_something_get_the_trusted_attribute() {
        let directory = tempfile::tempdir().unwrap();
        let layers = ["top", "base"].map(|name| directory.path().join(name));
        let names = ["usr/replaced", "usr/new", "usr/merged"];
        for name in names {
            fs::create_dir_all(layers[0].join(name)).unwrap();
        }
        for name in ["usr/replaced", "usr/merged"] {
            fs::create_dir_all(layers[1].join(name)).unwrap();
        }
        for name in ["usr/replaced", "usr/new"] {
            set(&layers[0].join(name), USER_OPAQUE, b"y").unwrap();
        }
        mark_opaque_as_trusted(&layers).unwrap();
        let is_marked = names.map(|name| get(&layers[0].join(name), TRUSTED_OPAQUE).is_ok());
        assert_eq!(is_marked, [true, false, false]);
    }
}
