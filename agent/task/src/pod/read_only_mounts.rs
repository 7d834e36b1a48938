//! The field `recursiveReadOnly` of a mount, and the file systems that it protects.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_tekton::k8s::VolumeMount;

use super::{Bind, PodRefusal};

/// The request to make the file systems that are mounted in a read-only volume read-only too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecursiveReadOnly {
    /// A backend that cannot do this refuses the task.
    Enabled,
    /// A backend that cannot do this only protects the volume itself.
    IfPossible,
}

impl RecursiveReadOnly {
    /// Reads the field of a mount. Fails for the values that Kubernetes rejects.
    pub(super) fn of(mount: &VolumeMount) -> Result<Option<RecursiveReadOnly>, PodRefusal> {
        let problem = match mount.recursive_read_only.as_deref() {
            None | Some("" | "Disabled") => return Ok(None),
            Some("Enabled") if mount.read_only => return Ok(Some(RecursiveReadOnly::Enabled)),
            Some("IfPossible") if mount.read_only => {
                return Ok(Some(RecursiveReadOnly::IfPossible));
            }
            Some("Enabled" | "IfPossible") => "requires readOnly: true",
            Some(_) => "must be Disabled, IfPossible or Enabled",
        };
        let message = format!("recursiveReadOnly of the volume \"{}\" {problem}", mount.name);
        Err(PodRefusal { reason: "PodCreationFailed", message })
    }

    /// Returns the error for a mount that a backend cannot protect. `why` includes the remedy.
    pub fn refusal(container: &str, bind: &Bind, why: &str) -> PodRefusal {
        PodRefusal {
            reason: "CreateContainerConfigError",
            message: format!(
                "{container}: cannot enforce recursiveReadOnly for {}: {why}",
                bind.target
            ),
        }
    }
}

/// Returns the mount points inside a directory of this machine, as relative paths.
#[expect(
    clippy::disallowed_methods,
    reason = "a file of the kernel, and a path that is not opened"
)]
pub fn mounts_below(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    Ok(find_below(&std::fs::read("/proc/self/mountinfo")?, &directory.canonicalize()?))
}

fn find_below(mount_info: &[u8], directory: &Path) -> BTreeSet<PathBuf> {
    let lines = mount_info.split(|byte| *byte == b'\n');
    let paths = lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(4)).map(unescape);
    let inside = paths.filter_map(|path| Some(path.strip_prefix(directory).ok()?.to_owned()));
    inside.filter(|path| !path.as_os_str().is_empty()).collect()
}

/// Decodes a path in which the kernel has replaced special bytes with octal codes, such as `\040`.
fn unescape(text: &[u8]) -> PathBuf {
    let mut parts = text.split(|byte| *byte == b'\\');
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for (code, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        bytes.extend(u8::from_str_radix(&String::from_utf8_lossy(code), 8));
        bytes.extend(rest);
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_mounts_inside_the_directory_are_found() {
        let info = br"1 0 8:1 / /my\040data rw - ext4 /dev/sda1 rw
2 1 0:5 / /my\040data/a\134b/c rw - tmpfs tmpfs rw
3 0 0:6 / /my\040database rw - tmpfs tmpfs rw";
        assert_eq!(find_below(info, Path::new("/my data")), [PathBuf::from(r"a\b/c")].into());
    }

    #[test]
    fn a_value_that_would_protect_nothing_is_refused() {
        let read = |value: &str, read_only: bool| {
            let mount = json!({"name": "v", "readOnly": read_only, "recursiveReadOnly": value});
            RecursiveReadOnly::of(&serde_json::from_value(mount).unwrap())
        };
        assert_eq!(read("Disabled", false), Ok(None));
        assert_eq!(read("Enabled", true), Ok(Some(RecursiveReadOnly::Enabled)));
        assert!(read("Enabled", false).unwrap_err().message.contains("readOnly: true"));
        assert!(read("enabled", true).unwrap_err().message.contains("must be"));
    }
}
